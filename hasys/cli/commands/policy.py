"""The ``hasys cluster policy`` commands, which show and change the policy of a running two-node cluster."""

import sys
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import click

from hasys.api.client import Client
from hasys.api.schema.prose_fields import get_prose
from hasys.cli import cluster_connection
from hasys.cli.arbiter_options import bucket_options
from hasys.cli.cluster_connection import timeout_option
from hasys.cli.cluster_context_selection import context_option, context_path
from hasys.cli.output.printing import output_option, print_json
from hasys.cli.output_translation import echo, translate, warn
from hasys.cli.router_setup import ACCEPT_LOSS_OPTION, accept_router
from hasys.config import ALONE_ALLOWED, ARBITER, GATEWAY, POLICIES, Member, NodeConfig, router_address_error
from hasys.config.arbiter import DISK
from hasys.config.member_conversion import member_from_proto
from hasys.config.policy_mode import Mode
from hasys.guard.arbiter_disk import ArbiterSlot, DiskRoundRunner
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.node.creation.arbiter_setting import ArbiterOptions, check_no_bucket_options, prepare_arbiter
from hasys.node.creation.router_check import find_default_router
from hasys.node.doctor.arbiter import call_with_timeout, lock_lifetime_of
from hasys.node.membership.machine_verification import load_local_members
from hasys.store import sealed_arbiter_files
from hasys.store.policy_record_conversion import mode_message, policy_record_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.policy_changes import describe_policy, wait_for_policy_change

_TIMEOUT_OPTION = timeout_option("1m", "for the change. It continues after a timeout")


@click.group()
def policy() -> None:
    """Show and change the policy of a two-node cluster."""


@policy.command()
@output_option("table", "json")
@context_option
def show(output: str) -> None:
    """Show the policy, its settings and any change in progress."""

    async def query(client: Client) -> None:
        cluster = (await client.status()).cluster
        objects = (await client.list("Cluster", stale=not cluster.quorum)).objects
        record = policy_record_of(objects[0].cluster) if objects else None
        settings = dict(record.mode.settings if record is not None else {}) or _local_settings(cluster.policy)
        if output == "json":
            print_json({"policy": cluster.policy, "settings": settings, "change": cluster.policy_change})
            return
        echo(describe_policy(cluster))
        for key, value in sorted(settings.items()):
            echo(f"{key}: {value}")
        if cluster.policy_change:
            echo(get_prose(cluster, "policy_change"))

    cluster_connection.run_with_client(query)


@policy.command("set")
@click.argument("name", type=click.Choice(POLICIES), metavar="POLICY")
@click.option(
    "--router",
    metavar="ADDRESS",
    default="",
    help="IPv4 address of the router for the policy gateway. Default: the present router, or else this machine's "
    "default gateway.",
)
@click.option(
    "--arbiter",
    metavar="PATH",
    default="",
    help="Storage for the policy arbiter: a shared disk, a directory or file on a mounted NFS or SMB share, or "
    "s3://BUCKET[/PREFIX]. A path must be the same on both nodes. See 'hasys help arbiter'.",
)
@bucket_options
@click.option("-y", "--yes", is_flag=True, help="Confirm the conditions of gateway, or the risk of alone-allowed.")
@ACCEPT_LOSS_OPTION
@_TIMEOUT_OPTION
@context_option
def set_(
    name: str,
    router: str,
    arbiter: str,
    arbiter_endpoint: str,
    arbiter_region: str,
    arbiter_credentials: Path | None,
    arbiter_ca: Path | None,
    yes: bool,
    accept_loss: bool,
    timeout: float,
) -> None:
    """Change the policy while the groups keep running.

    POLICY is safe, gateway, arbiter or alone-allowed. Both nodes must be running, unless one has continued alone after
    'hasys recover'. Run the command on a node, so that it can test the router or the arbiter first. To replace either,
    set the same policy with the new value.

    No group fails over automatically until the change is complete, which takes some seconds.
    """
    storage = ArbiterOptions(arbiter, arbiter_endpoint, arbiter_region, arbiter_credentials, arbiter_ca)
    if not arbiter.startswith("s3://"):
        check_no_bucket_options(storage)
    for option, value, required in (("--router", router, GATEWAY), ("--arbiter", arbiter, ARBITER)):
        if value and name != required:
            raise click.UsageError(
                msg(
                    "cli_policy.option_unused",
                    "{option} applies only to policy {policy}",
                    option=option,
                    policy=required,
                )
            )
    status, membership = cluster_connection.run_with_client(_query_cluster)
    present = status.cluster.policy
    members = [member_from_proto(view.name, view) for view in membership.members]
    pair = members if len(members) == 2 else []  # Otherwise the cluster refuses the change, or a member is leaving.
    mode = Mode(name)
    if name == GATEWAY and (router or present != GATEWAY):
        mode = _choose_router(
            router or find_default_router(pair), pair, status, is_confirmed=yes, accepts_loss=accept_loss
        )
    elif name == ARBITER and (arbiter or present != ARBITER):
        mode = _choose_arbiter(storage, membership.cluster_id, pair)
    elif name == ALONE_ALLOWED and present != ALONE_ALLOWED and not yes:
        question = msg(
            "cli_policy.confirm_alone_allowed", "BOTH nodes will serve whenever the link between them fails. Continue"
        )
        click.confirm(translate(question, err=True), abort=True, err=True)
    _change(mode_message(mode), timeout, accepts_loss=accept_loss)


async def _query_cluster(client: Client) -> tuple[api.StatusResponse, api.ListMembersResponse]:
    membership = await client.members()
    return await client.status(), membership


def _choose_router(
    router: str, pair: Sequence[Member], status: api.StatusResponse, *, is_confirmed: bool, accepts_loss: bool
) -> Mode:
    if not router:
        raise click.UsageError(msg("cli_policy.router_required", "policy gateway requires --router ADDRESS"))
    if error := router_address_error(router, pair):
        raise click.UsageError(concat("--router: ", error))
    if pair:
        accept_router(
            router,
            pair,
            is_confirmed=is_confirmed,
            is_interactive=sys.stdin.isatty(),
            accepts_loss=accepts_loss or status.cluster.policy == GATEWAY,  # Another router adds no risk.
            reported_platforms={node.name: node.virtual_platform for node in status.nodes},
        )
    return Mode(GATEWAY, settings={"router": router})


def _choose_arbiter(storage: ArbiterOptions, cluster_id: str, pair: Sequence[Member]) -> Mode:
    """Test the storage if this machine is one of the two nodes, and return the mode that uses it."""
    if not storage.location:
        raise click.UsageError(msg("cli_policy.arbiter_required", "policy arbiter requires --arbiter PATH"))
    config = _local_member()
    node = config.name if config is not None and any(member.name == config.name for member in pair) else ""
    lifetime = lock_lifetime_of(config) if config is not None else 0.0
    setting = prepare_arbiter(
        storage, cluster_id, pair, node, lifetime,
        lambda text: warn(msg("cli_member.warning", "warning: {message}", message=text)),
    )  # fmt: skip
    if node and setting.location.kind == DISK:
        peer = next(member.name for member in pair if member.name != node)
        slot = ArbiterSlot(Path(setting.location.path), cluster_id, node, peer)
        call_with_timeout(setting.location.name, lambda: _read_disk(slot))
    if not setting.files:
        return Mode(ARBITER, settings={"arbiter": str(setting.location)})
    if config is None:
        raise Refused(msg("cli_policy.bucket_needs_node", "to use a bucket, run this command on one of the two nodes"))
    return Mode(ARBITER, "", {"arbiter": str(setting.location)}, sealed_arbiter_files.seal(config, setting.files))


def _read_disk(slot: ArbiterSlot) -> None:
    """Raise ``Refused`` unless the disk is readable, and is empty or belongs to this cluster."""
    with closing(DiskRoundRunner(slot, time.monotonic)) as run_round:
        if isinstance(result := run_round(None), Refused):
            raise result


@policy.command()
@_TIMEOUT_OPTION
@context_option
def undo(timeout: float) -> None:
    """Undo the change that is in progress.

    This applies to a change of the policy, and to the addition or removal of the third voter.
    """
    _change(None, timeout)


def _change(mode: pb.PolicyMode | None, timeout: float, *, accepts_loss: bool = False) -> None:
    async def change(client: Client) -> None:
        await client.set_policy(mode, accept_loss=accepts_loss)
        echo(describe_policy(await wait_for_policy_change(client, timeout, echo)))

    cluster_connection.run_with_client(change)


def _local_member() -> NodeConfig | None:
    """Return the settings of this machine's member of the current cluster, or None if it is not a member."""
    path = context_path().expanduser().resolve()
    cluster_dir = path.parent if path.is_dir() else path.parent.parent
    return next(iter(load_local_members(cluster_dir.glob("*/node.yaml"))), None)


def _local_settings(name: str) -> dict[str, str]:
    """Return the settings of the policy in this machine's node.yaml, which apply until the first change."""
    config = _local_member()
    if config is None or config.policy != name:
        return {}
    return {key: str(value) for key, value in (("arbiter", config.arbiter), ("router", config.router)) if value}
