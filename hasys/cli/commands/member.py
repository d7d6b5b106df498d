"""The ``hasys node`` commands, which list and change the membership of a running cluster."""

import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from hasys.api.schema.json_output import pick_fields
from hasys.api.schema.proofs import ProofOutcome, proof_monitors
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.quorum_mode_restrictions import check_replica_commands
from hasys.cli import cluster_connection
from hasys.cli.cluster_connection import timeout_option
from hasys.cli.cluster_context_selection import context_option, context_path, current_cluster_dir
from hasys.cli.confirmation import confirm_plan
from hasys.cli.copy_instructions import print_copy_instructions
from hasys.cli.join_token_output import print_tokens
from hasys.cli.name_completion import GROUP, NODE
from hasys.cli.output.printing import format_role_and_site, output_option, print_json, print_table
from hasys.cli.output_translation import echo, translate, warn
from hasys.cli.site_address_option import site_address_option
from hasys.config import SAFE, Member, NodeConfig, endpoint
from hasys.config.editable_keys import advise_same_settings
from hasys.config.member_conversion import member_from_proto
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, TimedOut, Unavailable
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.model.terms import standard_term
from hasys.node import paths as node_paths
from hasys.node.creation.init_validation import check_dns_label, parse_member
from hasys.node.join_server import remove_member_dir
from hasys.node.membership import invitations
from hasys.node.membership.join_server_launcher import invite_members, load_local_member
from hasys.node.membership.join_summary import describe_groups_without_node, probe_raft_port
from hasys.node.membership.machine_verification import load_local_members
from hasys.node.membership.new_member import NewMember, create_member_dir
from hasys.node.membership.peer_replacement import has_third_voter
from hasys.util import grpc_event_loop
from hasys.util.files import lock_directory
from hasys.util.role_lock import RoleLock
from hasys.util.systemd import UNIT_DIR
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manager_enrollment import NOTIFIER_PREFIX, notifier_name
from hasys.workflows.manager_protection import find_manager_group
from hasys.workflows.membership.group_nodes import list_groups, list_groups_of_node, load_group, node_names
from hasys.workflows.membership.members import add_member, check_no_group_stranded, remove_from_groups
from hasys.workflows.membership.policy_changes import describe_policy, wait_for_policy_change
from hasys.workflows.membership.replacement import include_node, replace_member

_ROLES = ("Voter", "Witness", "Observer")
_CA_OPTION = click.option(
    "--ca",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="The CA directory that 'hasys init' created. Default: 'ca' next to the client settings.",
)
_ADDRESS_OPTION = click.option(
    "--address", required=True, metavar="ADDR[:PORT][,ADDR2]", help="The member's IP addresses, one per network."
)
_ROLE_OPTION = click.option("--role", type=click.Choice(_ROLES), default="Voter", show_default=True)
_SITE_OPTION = click.option(
    "--site",
    metavar="SITE",
    default="",
    help="The member's site, if it is not the primary site. By default, groups move there only on an "
    "operator's command. An Observer at a remote site replicates the store's log.",
)
_OUT_OPTION = click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Write the new member's directory to DIR/NAME, for you to copy. Default: write it next to the client "
    "settings and print the command to run on NAME.",
)
_SECRET_OPTION = click.option("--lease-secret", "secret", type=click.Path(path_type=Path), metavar="FILE",
                       help="The cluster's lease.secret file. Default: the one next to the CA.")  # fmt: skip


@click.command("list")
@output_option("table", "json")
@context_option
def list_(output: str) -> None:
    """List the members of the cluster with their roles and states."""
    response = grpc_event_loop.run(_list_members())
    if output == "json":
        print_json({"members": [_member_json(view) for view in response.members]})
        return
    print_table(
        ("NAME", "ROLE", "STATE", "ADDRESSES"),
        [
            (
                v.name,
                format_role_and_site(v),
                v.state,
                ",".join(endpoint(a, v.api_port) for a in v.addresses),
            )
            for v in response.members
        ],
    )


@click.command()
@output_option("table", "json")
def here(output: str) -> None:
    """Show which member this machine is and whether it is running.

    The command does not contact any server.
    """
    from hasys.node.membership.join import JoinMarker
    from hasys.node.supervision.process_specs import member_roles

    rows = []
    for config in load_local_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml")):
        marker = JoinMarker.read(config.path.parent)
        if marker is None or marker.confirmed:  # Otherwise 'hasys join' was interrupted.
            is_running = any(RoleLock(config.run_dir, role).is_held() for role in member_roles(config))
            rows.append((config.name, config.cluster, str(config.path), is_running))
    if output == "json":
        print_json({"members": [dict(zip(("name", "cluster", "config", "runs"), row, strict=True)) for row in rows]})
        return
    print_table(("NAME", "CLUSTER", "CONFIG", "RUNNING"), [(*row[:3], "yes" if row[3] else "no") for row in rows])


@click.command()
@click.argument("name")
@_ROLE_OPTION
@_SITE_OPTION
@_ADDRESS_OPTION
@_CA_OPTION
@_OUT_OPTION
@_SECRET_OPTION
@click.option("--include", "included", type=GROUP, multiple=True, metavar="GROUP",
              help="Wait for the member to join, then do as 'hasys node include' does. Repeatable.")  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="With --include: confirm the installation of the groups' software.")
@timeout_option("1h", "with --include, for the member to join, and then for its replicas")
@context_option
def add(
    name: str,
    role: str,
    site: str,
    address: str,
    ca: Path | None,
    out: Path | None,
    secret: Path | None,
    included: Sequence[str],
    yes: bool,
    timeout: float,
) -> None:
    """Add a member to the cluster.

    Registers the member and prints the command to run on its machine. Run this command on a server that has the CA key.
    A voter or witness first copies the log and votes once it has caught up. If the member already exists, its addresses
    are changed.

    A two-node cluster keeps its policy until the third voter has joined. From then on, a majority decides.

    Existing groups do not use the new member until you name them with --include, or run 'hasys node include'.
    """
    new = _prepare_new_member(_member_from_options(name, role, site, address), ca, out, secret)
    if included and not new.member.runs_groups:
        raise click.UsageError(msg("cli_member.witness_has_no_groups", "a witness runs no groups; omit --include"))
    response, has_directory, groups = grpc_event_loop.run(_add_member(new, included))
    _print_membership(response)
    if has_directory:
        _print_next_steps(new, [group for group in groups if group not in included])
    if included:
        # A prompt would block a script that was started from a terminal.
        cluster_connection.run_with_client(
            lambda client: include_node(client, name, included, timeout, echo, warn, lambda: yes)
        )


def _print_next_steps(new: NewMember, groups_without_member: Sequence[str]) -> None:
    _print_join_instructions(new)
    if new.member.is_voter:
        echo(
            msg(
                "cli_member.votes_after_sync",
                "the member votes once it has caught up; until then, 'hasys node list' shows it as Joining",
            )
        )
    if groups_without_member and new.member.runs_groups:
        echo(describe_groups_without_node(new.member.name, groups_without_member))


@click.command()
@click.argument("name", type=NODE, metavar="NODE")
@click.argument("groups", nargs=-1, required=True, type=GROUP, metavar="GROUP...")
@site_address_option
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@timeout_option("10m", "for the replicas on NODE. They keep synchronizing after a timeout")
@context_option
def include(name: str, groups: Sequence[str], elsewhere: Sequence[str], yes: bool, timeout: float) -> None:
    """Let existing groups run on NODE too.

    The command offers to install the groups' software on NODE, stops and disables their services, adds NODE to each
    group with the lowest priority, and waits until NODE has a replica of their data. Files that NODE already has in a
    replicated directory go to the quarantine.
    """
    if not yes and _is_interactive():
        question = msg(
            "cli_member.confirm_include",
            "The services of {groups} will be stopped on {node}, and replicas will replace their data there. Continue",
            groups=", ".join(groups),
            node=name,
        )
        click.confirm(translate(question, err=True), default=True, abort=True, err=True)
    confirm = partial(confirm_plan, yes=yes)
    cluster_connection.run_with_client(
        lambda client: include_node(client, name, groups, timeout, echo, warn, confirm, site_addresses=elsewhere)
    )


@click.command()
@click.argument("name", type=NODE)
@click.option("--update-groups", is_flag=True, help="First remove the member from the groups that list it.")
@timeout_option("1m", "for two remaining servers to adopt their policy")
@context_option
def remove(name: str, update_groups: bool, timeout: float) -> None:
    """Remove a member permanently.

    The command is refused if the cluster would lose its majority of live members, or while any group can run on the
    member. With --update-groups, it is refused only if the member runs a group, or is the only one that can.

    If only two servers remain, they continue with the policy safe. Use 'hasys cluster policy set' to choose another.
    """
    response, cluster = grpc_event_loop.run(_remove_member(name, update_groups, timeout))
    _print_membership(response)
    if cluster.policy:
        echo(describe_policy(cluster))
    if cluster.policy == SAFE:
        warn(
            msg(
                "cli_member.no_automatic_failover",
                "warning: no group fails over automatically now; see 'hasys cluster policy set --help' for other "
                "policies",
            )
        )
    echo(
        msg(
            "cli_member.removed",
            "{node} is no longer a member; if the machine still works, run 'hasys node leave' there",
            node=name,
        )
    )


@click.command()
@click.argument("old", type=NODE)
@click.argument("name", metavar="NEW")
@_ROLE_OPTION
@_SITE_OPTION
@_ADDRESS_OPTION
@_CA_OPTION
@_OUT_OPTION
@_SECRET_OPTION
@timeout_option("10m", "for NEW to join, and then for its replicas. After a timeout, run the command again to resume")
@click.option(
    "-y",
    "--yes",
    is_flag=True,
    help="Confirm the changes to NEW, and with two nodes that OLD is powered off and will be erased.",
)
@click.option("--accept-loss", is_flag=True, help="With two nodes: give up the writes that only OLD may have had.")
@context_option
@click.pass_context
def replace(
    ctx: click.Context,
    old: str,
    name: str,
    role: str,
    site: str,
    address: str,
    ca: Path | None,
    out: Path | None,
    secret: Path | None,
    timeout: float,
    yes: bool,
    accept_loss: bool,
) -> None:
    """Replace the member OLD, which may have failed, with the new machine NEW.

    Install hasys on NEW, and run this command on any other server. It prints the command to run on NEW. Once NEW has
    joined, it offers to install the groups' software there, stops and disables their services, gives NEW the place of
    OLD in every group, removes OLD, and waits until NEW has a replica of the data. If it is interrupted, run it again.

    NEW may be the same name as OLD. The command is refused if a failed OLD has the only current replica of some data.

    In a two-node cluster without a witness, OLD must be powered off and NEW must be the same name. Run the command as
    root on the surviving node. It revokes the keys of OLD. See 'hasys help servers'.
    """
    if (survivor := _prepare_local_server(needs_ca=ca is None)) is not None:
        from hasys.cli.commands.member_replace_peer import replace_peer

        peer = _prepare_new_member(_member_from_options(name, role, site, address), ca, out, secret)
        show = partial(_print_join_instructions, peer)
        replace_peer(survivor, old, peer, timeout, confirmed=yes, accept_loss=accept_loss, print_instructions=show)
        _advise_on_alerts(old, name)
        return
    if all(ctx.get_parameter_source(option) is ParameterSource.DEFAULT for option in ("role", "site")):
        role, site = _choose_role_and_site(old, name) or (role, site)
    new = _prepare_new_member(_member_from_options(name, role, site, address), ca, out, secret)
    _print_membership(grpc_event_loop.run(_replace_member(old, new, timeout, yes=yes)))
    _advise_on_alerts(old, name)


def _advise_on_alerts(old: str, new: str) -> None:
    """Say how to restore the alerts, because the old machine may have had the web manager or a fallback notifier."""
    with suppress(HasysError):  # The replacement itself has succeeded.
        managers = cluster_connection.run_with_client(lambda cluster: cluster.list("Manager")).objects
        names = [obj.manager.metadata.name for obj in managers]
        web_managers = [name for name in names if not name.startswith(NOTIFIER_PREFIX)]
        has_notifiers, is_manager_here = len(web_managers) < len(names), (UNIT_DIR / MANAGER_UNIT).exists()
        if has_notifiers and (is_manager_here or not web_managers):
            advice = msg(
                "alert_setup.after_replacement", "{node} sends no alerts yet; run 'hasys manager alerts'", node=new
            )
            echo(advice, err=True)
        elif not is_manager_here and not cluster_connection.run_with_client(find_manager_group):
            for name in web_managers:
                advice = msg(
                    "alert_setup.manager_may_be_lost",
                    "if the web manager {name} ran on the previous {node}, restore the alerts: run 'hasys manager "
                    "revoke {name}' and then 'hasys manager alerts'",
                    name=name,
                    node=old,
                )
                echo(advice, err=True)
            if has_notifiers:
                advice = msg(
                    "alert_setup.manager_elsewhere",
                    "if the web manager still runs, run 'hasys manager alerts' on its server, so that {node} sends "
                    "alerts too",
                    node=new,
                )
                echo(advice, err=True)
        if old != new and notifier_name(old) in names:
            advice = msg(
                "alert_setup.revoke_replaced",
                "the old notifier still has access; run 'hasys manager revoke {name}' and 'hasys manager notifier "
                "revoke {node}'",
                name=notifier_name(old),
                node=old,
            )
            echo(advice, err=True)


def _is_interactive() -> bool:
    return sys.stdin.isatty()


def _prepare_local_server(*, needs_ca: bool) -> NodeConfig | None:
    """Return this machine's member of a two-node cluster. On any other member, copy the CA key here if necessary."""
    cluster_dir = context_path().expanduser().resolve()
    cluster_dir = cluster_dir.parent if cluster_dir.is_dir() else cluster_dir.parent.parent
    for config in load_local_members(cluster_dir.glob("*/node.yaml"))[:1]:
        if config.policy and not has_third_voter(config):
            if needs_ca and not (cluster_dir / "ca" / "ca.key").exists():
                raise Refused(
                    msg(
                        "cli_member.survivor_has_no_ca",
                        "{node} does not have the CA key; specify a copy with --ca, or restore it with 'hasys "
                        "cluster restore FILE --ca-only'",
                        node=config.name,
                    )
                )
            return config
        if needs_ca and not (cluster_dir / "ca" / "ca.key").exists():
            from hasys.cli.commands.cert import copy_ca_key

            copy_ca_key(config)
    return None


def _choose_role_and_site(old: str, name: str) -> tuple[str, str] | None:
    """Return the role and site for the replacement of ``old``, or None if the defaults of the options apply.

    The replacement of a member that no group lists is a Voter unless the user chooses otherwise, because scripts rely
    on that default.
    """

    async def query() -> tuple[dict[str, api.MemberView], list[str]]:
        async with cluster_connection.connect() as client:
            views = {view.name: view for view in (await client.members()).members}
            return views, await list_groups_of_node(client, old)

    views, groups = grpc_event_loop.run(query())
    if name in views:  # The name is reused, or an interrupted replacement is resumed.
        return views[name].role, views[name].site
    if (view := views.get(old)) is None or (view.role, view.site) == ("Voter", ""):
        return None
    question = msg(
        "cli_member.ask_same_role",
        "{old} has the role {role}. Give {node} the same role",
        old=old,
        role=format_role_and_site(view),
        node=name,
    )
    if groups or (_is_interactive() and click.confirm(translate(question, err=True), default=True, err=True)):
        return view.role, view.site
    return None


def _member_from_options(name: str, role: str, site: str, address: str) -> Member:
    return parse_member(f"{name}={address}", role, check_dns_label("--site", site) if site else "")


def _prepare_new_member(new: Member, ca: Path | None, out: Path | None, secret: Path | None) -> NewMember:
    """Return a :class:`NewMember` whose missing paths default to the current cluster directory.

    Raises :class:`Refused` if no CA is named and that directory has no CA key.
    """
    if ca is None:
        ca = current_cluster_dir() / "ca"
        if not (ca / "ca.key").exists():
            raise Refused(
                msg(
                    "cli_member.no_ca",
                    "no CA found in {path}; copy it from another server with 'hasys cluster cert fetch-ca', or "
                    "specify --ca",
                    path=ca,
                )
            )
    return NewMember(new, ca, out or current_cluster_dir(), secret or ca / "lease.secret", uses_token=out is None)


# ---------------------------------------------------------------- API requests
async def _list_members() -> api.ListMembersResponse:
    async with cluster_connection.connect() as client:
        return await client.members()


async def _add_member(new: NewMember, included: Sequence[str]) -> tuple[api.ChangeMemberResponse, bool, list[str]]:
    """Return the response, whether a directory was created, and the groups that do not list the member."""
    name, spec = new.member.name, pb.NodeSpec(**_member_fields(new.member))
    # The certificate and settings in a directory that has not been fetched would have the wrong address.
    # A repeated command with --include would otherwise wait for a machine whose token may have expired.
    is_corrected = _is_awaited(new) and (bool(included) or load(new.out / name).me != new.member)
    async with cluster_connection.connect() as client:
        for group in included:  # A misspelled name is refused before the member is added.
            await load_group(client, group)
        groups = [
            g.metadata.name for g in await list_groups(client) if not g.metadata.owner and name not in node_names(g)
        ]
        response, is_new = await add_member(
            client, name, spec, partial(_create_member_dir, new), warn, recreate_directory=is_corrected
        )
    return response, is_new or is_corrected, groups


def _is_awaited(new: NewMember) -> bool:
    """Return whether this machine has issued a token for the member, and the member has not fetched its directory."""
    name = new.member.name
    return new.uses_token and (new.out / name / "node.yaml").exists() and invitations.read(new.out).is_awaited(name)


async def recreate_member_dir(name: str) -> None:
    """Create a new directory, with a new certificate, for a member whose machine has lost its own.

    Raises :class:`Refused` while the member is running, because two machines must never be the same member.
    """
    async with cluster_connection.connect() as client:
        try:
            membership = await client.members()
            alive = {node.name for node in (await client.status()).nodes if node.state in ("Ready", "Drained")}
            monitors = proof_monitors((await client.list("Monitor")).objects)
        except Unavailable:  # A new cluster has no leader until this member is up.
            local_config, monitors = load_local_member(current_cluster_dir()), []
            is_pair = local_config.policy and not local_config.absent_voter
            if is_pair and local_config.object_cache_file.exists():  # Only a leader could admit the member.
                raise Refused(
                    msg(
                        "cli_member.invite_without_quorum",
                        "a two-node cluster without quorum cannot admit an empty machine; run 'hasys node replace "
                        "{node} {node} --address ADDR' instead",
                        node=name,
                    )
                ) from None
            views = [api.MemberView(name=m.name, **_member_fields(m)) for m in local_config.members]
            membership = api.ListMembersResponse(cluster_id=local_config.cluster_id, members=views)
            alive = {
                m.name
                for m in local_config.voters
                if m.name == name and not probe_raft_port(m, local_config.cluster_id)
            }
    view = next((view for view in membership.members if view.name == name), None)
    if view is None:
        raise Refused(
            msg(
                "cli_member.not_a_member",
                "{node} is not a member of this cluster; add it with 'hasys node add {node} --address ADDR'",
                node=name,
            )
        )
    if name in alive or view.state in ("Leader", "Follower"):
        raise Refused(
            msg(
                "cli_member.already_running",
                "{node} has already joined and is running; a new token is only for a machine that has lost its keys",
                node=name,
            )
        )
    new = _prepare_new_member(member_from_proto(view.name, view), None, None, None)
    # The same machine may return instead, so a failure must stay on record.
    if monitors and all(monitor.status.proof.results[name].outcome != ProofOutcome.FAILED for monitor in monitors):
        async with cluster_connection.connect() as client:
            await client.add_member(name, pb.NodeSpec(**_member_fields(new.member)), new_machine=True)
    _create_member_dir(new, membership)


def _member_fields(m: Member) -> dict[str, Any]:
    """Return the fields of a member that ``NodeSpec`` and ``MemberView`` have in common."""
    return {
        "role": m.role, "addresses": m.addresses, "api_port": m.api_port, "raft_port": m.raft_port,
        "lease_port": m.lease_port, "site": m.site, "copies": m.copies,
    }  # fmt: skip


async def _remove_member(
    name: str, update_groups: bool, timeout: float
) -> tuple[api.ChangeMemberResponse, api.ClusterView]:
    async with cluster_connection.connect() as client:
        if update_groups:
            check_no_group_stranded(name, await list_groups(client))
            await remove_from_groups(client, name, echo)
        try:
            response = await client.remove_member(name)
        except TimedOut:  # With long leases, the policy change that removes a third voter outlasts the call.
            if not (await client.status()).cluster.policy_change:
                raise
            await wait_for_policy_change(client, timeout, echo)
            response = api.ChangeMemberResponse(members=(await client.members()).members)
            if any(view.name == name for view in response.members):
                raise
        if len(response.members) > 2:
            return response, api.ClusterView()
        cluster = await wait_for_policy_change(client, timeout, echo)
        if cluster.policy == SAFE:
            with suppress(HasysError):  # The removal has succeeded in any case.
                for fault in check_replica_commands((await client.list("Command", stale=True)).objects):
                    warn(
                        msg(
                            "cli_member.data_at_risk",
                            "warning: {name} is at risk: {cause}",
                            name=fault.ref,
                            cause=fault.message,
                        )
                    )
        return response, cluster


async def _replace_member(old: str, new: NewMember, timeout: float, *, yes: bool) -> api.ChangeMemberResponse:
    name, spec = new.member.name, pb.NodeSpec(**_member_fields(new.member))
    async with cluster_connection.connect() as client:
        return await replace_member(
            client,
            old,
            name,
            spec,
            timeout,
            create_directory=partial(_create_member_dir, new),
            is_awaited=_is_awaited(new),
            confirm=partial(confirm_plan, yes=yes),
            on_registered=partial(_print_join_instructions, new),
            on_progress=echo,
            on_warning=warn,
        )


def _create_member_dir(new: NewMember, membership: api.ListMembersResponse) -> Path:
    from hasys.api.client import load_context

    if _is_awaited(new):
        with lock_directory(new.out):
            remove_member_dir(new.out, new.member.name)
    for config in load_local_members(current_cluster_dir().glob("*/node.yaml"))[:1]:
        if advice := advise_same_settings(config, new.member):
            warn(advice)
    return create_member_dir(new, membership, current_cluster_dir(), load_context(context_path()).cluster)


# ---------------------------------------------------------------- Output
def _print_join_instructions(new: NewMember) -> None:
    """Print how a new member's configuration directory gets to its machine. Issue a join token if it uses one."""
    name = new.member.name
    if new.uses_token:
        print_tokens(invite_members(new.out, [name], ca_dir=new.ca_dir))
    else:
        from hasys.api.client import load_context

        print_copy_instructions(new.member, load_context(context_path()).cluster, new.out)


def _print_membership(response: api.ChangeMemberResponse) -> None:
    if not response.members:  # An earlier attempt succeeded; its response was lost in a leader change.
        return
    names: Sequence[str] = [f"{view.name} ({standard_term(view.state)})" for view in response.members]
    echo(msg("cli_member.members", "members: {names}", names=", ".join(names)))
    for warning in get_prose(response, "warnings"):
        warn(msg("cli_member.warning", "warning: {message}", message=warning))


def _member_json(view: api.MemberView) -> dict[str, object]:
    return {
        **pick_fields(view, "name", "role", "site", "state"),
        "addresses": list(view.addresses),
        **pick_fields(view, "api_port", "raft_port", "lease_port"),
    }
