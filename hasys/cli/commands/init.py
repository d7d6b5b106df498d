"""The ``hasys init`` command, which creates the CA, the keys and one directory for each member.

Either all of them are written or none.
"""

import os
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click
from click.core import ParameterSource

from hasys.api.join.token import JOIN_PORT
from hasys.cli.arbiter_options import bucket_options
from hasys.cli.copy_instructions import print_copy_instructions
from hasys.cli.join_token_output import JOIN_PORT_OPTION, print_tokens
from hasys.cli.output_translation import echo, translate, warn
from hasys.cli.router_setup import ACCEPT_LOSS_OPTION, accept_router, recommend_policy
from hasys.config import ALONE_ALLOWED, ARBITER, GATEWAY, POLICIES, SAFE
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.detection import Detection
from hasys.model.durations import UNITS, parse_nanoseconds
from hasys.model.timing import PROFILES, format_seconds
from hasys.node import paths as node_paths
from hasys.node.config_discovery import load_local_config
from hasys.node.creation.arbiter_setting import ArbiterOptions, check_no_bucket_options
from hasys.node.creation.bootstrap import (
    add_arbiter,
    check_ports_free,
    find_local_member,
    probe_other_members,
    require_local_member,
    start_service_and_invite_members,
)
from hasys.node.creation.cluster_directory import check_directories_absent, write_cluster_directories
from hasys.node.creation.etcd_settings import ETCD_PROFILE, access_from_options, check_etcd_compatibility
from hasys.node.creation.init_validation import ClusterPlan, assign_sites, check_dns_label, parse_member, plan_cluster
from hasys.node.creation.router_check import find_default_router
from hasys.node.creation.virtual_machine import recommend_detection
from hasys.node.doctor.host_checks import require_supported_machine
from hasys.node.membership.join_server_launcher import load_local_member
from hasys.util import systemd
from hasys.util.files import PUBLIC_MODE, create_and_sync_file
lazy from hasys.node.creation import init_undo

_POLICY_NOTICES = {
    SAFE: msg("cli_init.policy_safe", "the groups of a lost node do not fail over automatically"),
    GATEWAY: msg(
        "cli_init.policy_gateway",
        "the router decides which node continues; 'hasys doctor' tests the router on each node",
    ),
    ARBITER: msg(
        "cli_init.policy_arbiter",
        "a lock on shared storage decides which node continues; 'hasys doctor' checks the storage on each node",
    ),
    ALONE_ALLOWED: msg(
        "cli_init.policy_alone_allowed",
        "the groups of a lost node fail over, and BOTH nodes serve if only the link between them fails",
    ),
}
"""What an operator must know about each two-node policy, in one line."""


@click.command()
@click.option("--cluster", metavar="NAME", help="Name of the cluster. Must be a DNS label.")
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="NAME=ADDR[:PORT][,ADDR2]",
    help="A server that votes and runs groups. ADDR2 is its address on the second (heartbeat) network. Can be "
    "repeated.",
)
@click.option("--witness", "witnesses", multiple=True, metavar="NAME=ADDR[:PORT][,ADDR2]",
              help="A small machine that votes but runs no groups.")  # fmt: skip
@click.option("--observer", "observers", multiple=True, metavar="NAME=ADDR[:PORT][,ADDR2]",
              help="A server that runs groups but does not vote.")  # fmt: skip
@click.option(
    "--site",
    "sites",
    multiple=True,
    metavar="NAME=SITE",
    help="Place member NAME at a remote site, as in dr1=busan. By default, groups move there only on an "
    "operator's command.",
)
@click.option(
    "--profile",
    type=click.Choice(list(PROFILES)),
    show_default="default",
    help="Timing profile: default (failover in about 1.1 s), fast (about 0.6 s, for quiet networks), fastest "
    "(about 0.25 s, for small clusters whose machines never pause) or wan (about 5 s, for slow networks). On two "
    "nodes without a witness, an automatic failover takes five times as long or more.",
)
@click.option(
    "--heartbeat-interval",
    metavar="DURATION",
    help="Longest time between two heartbeats, such as 1s. A node has failed when no heartbeat has arrived for this "
    "time multiplied by --heartbeat-misses. Default: the profile sets the detection time.",
)
@click.option(
    "--heartbeat-misses",
    type=int,
    metavar="COUNT",
    help="Number of intervals without a heartbeat after which a node has failed, such as 3.",
)
@click.option(
    "--policy",
    metavar="NAME",
    default="",
    shell_complete=lambda _context, _parameter, text: [p for p in POLICIES if p.startswith(text)],
    help="What two nodes without a witness do when they lose contact. safe (default): the Active keeps "
    "serving, and a takeover needs an operator's command. gateway: the router decides (physical servers only). "
    "arbiter: a lock on shared storage decides. alone-allowed: the Standby takes over, so both nodes serve if only the "
    "link between them has failed.",
)
@click.option(
    "--router",
    metavar="ADDRESS",
    default="",
    help="IPv4 address of the router for --policy gateway. It must be in the subnet of both nodes. Default: this "
    "machine's default gateway.",
)
@click.option(
    "--arbiter",
    metavar="LOCATION",
    default="",
    help="Storage for --policy arbiter: a shared disk, a directory or file on a mounted NFS or SMB share, or "
    "s3://BUCKET[/PREFIX]. A path must be the same on both nodes. See 'hasys help arbiter'.",
)
@bucket_options
@click.option(
    "--store",
    type=click.Choice(["members", "etcd"]),
    default="members",
    show_default=True,
    help="Where the cluster state is stored: on the members, or in an etcd that you operate. See 'hasys help etcd'.",
)
@click.option("--etcd", "etcd_servers", multiple=True, metavar="HOST:PORT",
              help="An etcd server, for --store etcd. Repeat for each server.")  # fmt: skip
@click.option(
    "--etcd-ca", type=click.Path(path_type=Path), metavar="FILE", help="Certificate of the CA that etcd trusts."
)
@click.option("--etcd-cert", type=click.Path(path_type=Path), metavar="FILE", help="Client certificate for etcd.")
@click.option("--etcd-key", type=click.Path(path_type=Path), metavar="FILE", help="Private key for --etcd-cert.")
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Output directory. Default for root: /etc/hasys/CLUSTER.",
)
@click.option(
    "--start/--no-start",
    "start",
    default=None,
    help="If this machine is a member, start its service and let the others join with 'hasys join'. Default: "
    "start if the default directory is used; on a terminal, ask first.",
)
@JOIN_PORT_OPTION
@click.option(
    "--undo",
    is_flag=True,
    help="Remove a cluster that has no groups from this machine, so that you can create it again.",
)
@click.option(
    "-y", "--yes", is_flag=True, help="Do not ask for confirmation of --undo, or of the conditions of --policy gateway."
)
@ACCEPT_LOSS_OPTION
@click.pass_context
def init(
    ctx: click.Context,
    cluster: str | None,
    nodes: Sequence[str],
    witnesses: Sequence[str],
    observers: Sequence[str],
    sites: Sequence[str],
    profile: str | None,
    heartbeat_interval: str | None,
    heartbeat_misses: int | None,
    policy: str,
    router: str,
    arbiter: str,
    arbiter_endpoint: str,
    arbiter_region: str,
    arbiter_credentials: Path | None,
    arbiter_ca: Path | None,
    store: str,
    etcd_servers: Sequence[str],
    etcd_ca: Path | None,
    etcd_cert: Path | None,
    etcd_key: Path | None,
    out: Path | None,
    start: bool | None,
    door_port: int | None,
    undo: bool,
    yes: bool,
    accept_loss: bool,
) -> None:
    """Create a cluster, with keys and settings for every member.

    When run on one of the members, this command starts the service there and prints a 'hasys join TOKEN' command for
    each of the other members. On a terminal, it prompts for required settings that were not given as options.

    Two servers are enough, but by default a failover then waits for 'hasys recover'. To make it automatic, choose a
    --policy or add a --witness. You can also do either later.

    With --save-to, it only writes DIR/NODE/ for every node and the witness, DIR/client/ and DIR/ca/.

    After a mistake, such as a wrong address, run 'hasys init --undo' here and on each machine that has joined.
    """
    if undo:
        given = {name for name in ctx.params if ctx.get_parameter_source(name) is not ParameterSource.DEFAULT}
        if given - {"undo", "yes", "cluster", "out"}:
            raise click.UsageError(msg("cli_init.undo_options", "--undo accepts only --cluster, --save-to and --yes"))
        _undo(out or (node_paths.CLUSTERS_DIR / check_dns_label("--cluster", cluster) if cluster else None), yes)
        return
    members = [parse_member(n, "Voter") for n in nodes]
    members += [parse_member(w, "Witness") for w in witnesses]
    members += [parse_member(o, "Observer") for o in observers]
    members = assign_sites(members, sites)
    detection = _parse_detection(heartbeat_interval, heartbeat_misses)
    storage = ArbiterOptions(arbiter, arbiter_endpoint, arbiter_region, arbiter_credentials, arbiter_ca)
    if not arbiter.startswith("s3://"):
        check_no_bucket_options(storage)
    if policy == GATEWAY:
        router = router or find_default_router(members)
    etcd = None
    if store == "etcd":
        check_etcd_compatibility(profile, policy, sites)
        etcd, profile = access_from_options(etcd_servers, etcd_ca, etcd_cert, etcd_key), ETCD_PROFILE
    elif etcd_servers or etcd_ca or etcd_cert or etcd_key:
        raise click.UsageError(
            msg("cli_init.etcd_options_need_store", "--etcd and its file options require --store etcd")
        )
    if cluster and (nodes or observers) and (out is not None or os.geteuid() == 0):
        plan, first_group = plan_cluster(cluster, members, profile or "default", policy, arbiter, etcd, router), None
        plan = plan.with_detection(detection)
        if out is None:
            require_local_member(plan)
        start = start if start is not None or out is None else False
        out = out or node_paths.CLUSTERS_DIR / cluster
        check_directories_absent(plan, out)
        _check_machine(plan, start=start)  # Preparing the arbiter writes to its storage.
        plan = add_arbiter(plan, storage, _print_warning)
        if plan.router:
            accept_router(
                plan.router, plan.members, is_confirmed=yes, is_interactive=_is_interactive(), accepts_loss=accept_loss
            )
        elif plan.policy and not policy and start is not False:
            recommend_policy(plan.members)
    elif _is_interactive() and etcd is None:
        from hasys.cli.init_prompts import InitOptions, prompt_for_cluster

        options = InitOptions(
            cluster,
            tuple(members),
            profile,
            policy,
            storage,
            out,
            router,
            detection,
            is_confirmed=yes,
            accepts_loss=accept_loss,
        )
        plan, out, first_group = prompt_for_cluster(
            options, check_directories_absent, partial(_check_machine, start=start)
        )
    else:
        raise click.UsageError(
            msg(
                "cli_init.options_required",
                "--cluster, --node and --save-to are required; on a terminal, 'hasys init' prompts for them",
            )
        )
    local_member = find_local_member(plan) if start is not False else None
    if local_member and (problems := probe_other_members(plan, local_member)):
        for problem in problems:
            _print_warning(problem)
        if _is_interactive():
            question = msg("cli_init.ask_despite_warnings", "Create the cluster with these addresses")
            click.confirm(translate(question), default=True, abort=True)
        else:
            warn(msg("cli_init.undo_hint", "if an address is wrong, run 'hasys init --undo' and start again"))
    if local_member and (advice := recommend_detection(plan)):
        warn(advice)
    if local_member and start is None and _is_interactive():
        question = (
            msg("cli_init.ask_install", "Install its service and start it now")
            if systemd.is_running()
            else msg("cli_init.ask_serve_joins", "Let the other members join through this machine")
        )
        question = msg(
            "cli_init.this_machine", "This machine is {node}. {question}", node=local_member.name, question=question
        )
        local_member = local_member if click.confirm(translate(question), default=True) else None
    if local_member:
        check_ports_free(local_member, door_port or JOIN_PORT)
    write_cluster_directories(plan, out)
    _print_summary(plan, out)
    if first_group:
        create_and_sync_file(out / first_group.filename, first_group.render_manifest(plan), PUBLIC_MODE)
    if local_member:
        if tokens := start_service_and_invite_members(plan, out, local_member, door_port, echo, warn):
            print_tokens(tokens)
    else:
        _print_next_steps(plan, out)
    if first_group:
        echo(
            msg(
                "cli_init.then_apply",
                "  then: hasys apply -f {path} --wait",
                path=shell_word(out / first_group.filename),
            )
        )


def _check_machine(plan: ClusterPlan, *, start: bool | None) -> None:
    """Raise :class:`Refused` if the plan needs this machine to run groups and the machine cannot."""
    if start is not False and (member := find_local_member(plan)) and member.runs_groups:
        require_supported_machine()


def _parse_detection(interval: str | None, misses: int | None) -> Detection | None:
    if interval is None and misses is None:
        return None
    if interval is None or misses is None:
        raise click.UsageError(
            msg("cli_init.detection_incomplete", "--heartbeat-interval and --heartbeat-misses must be used together")
        )
    try:
        return Detection(parse_nanoseconds(interval) / UNITS["s"], misses)
    except ValueError as error:
        raise click.BadParameter(error.args[0], param_hint="--heartbeat-interval") from None


def _undo(cluster_dir: Path | None, yes: bool) -> None:
    config = load_local_member(cluster_dir) if cluster_dir else load_local_config()
    init_undo.check_cluster_unused(config)
    if not yes:
        question = msg(
            "cli_init.confirm_undo",
            "{node} will stop, and the keys and state of cluster {cluster} on this machine will be deleted. Continue",
            node=config.name,
            cluster=config.cluster,
        )
        click.confirm(translate(question, err=True), abort=True, err=True)
        init_undo.check_cluster_unused(config)  # The question may have been open for long.
    init_undo.remove_cluster(config, echo)


def _print_warning(problem: str) -> None:
    warn(msg("cli_member.warning", "warning: {message}", message=problem))


def _is_interactive() -> bool:
    return sys.stdin.isatty()


def _print_summary(plan: ClusterPlan, out: Path) -> None:
    echo(
        msg(
            "cli_init.summary",
            "cluster {cluster}: {count} member{en_s}, {voters} voting; written to {path}",
            cluster=plan.cluster,
            count=len(plan.members),
            en_s="s" * (len(plan.members) != 1),
            voters=len(plan.voters),
            path=out,
        )
    )
    if plan.detection is not None:
        echo(
            msg(
                "cli_init.detection_summary",
                "  a node has failed after {duration} without a heartbeat ('hasys help networks')",
                duration=format_seconds(plan.detection.seconds),
            )
        )
    if plan.etcd is not None:
        echo(
            msg(
                "cli_init.etcd_summary",
                "  the state is stored in etcd at {names}; run 'hasys doctor' on a member to test the connection",
                names=", ".join(plan.etcd.servers),
            )
        )
    if plan.policy:
        echo(
            msg(
                "cli_init.two_node_summary",
                "  two nodes, policy {policy}: {notice} ('hasys help two-servers'); a witness on a third machine "
                "is the safest way to fail over automatically",
                policy=plan.policy,
                notice=_POLICY_NOTICES[plan.policy],
            )
        )


def _print_next_steps(plan: ClusterPlan, out: Path) -> None:
    for member in plan.members:
        print_copy_instructions(member, plan.cluster, out)
    echo(
        msg(
            "cli_init.use_context",
            "  here: export HASYS_CONTEXT={path}; hasys status -w",
            path=(out / "client" / "client.yaml").resolve(),
        )
    )
    echo(msg("cli_init.protect_ca", "  keep {path}/ in a safe place, off the servers", path=out / "ca"))
