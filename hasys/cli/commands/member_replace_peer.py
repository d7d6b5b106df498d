"""The form of ``hasys node replace`` for a two-node cluster, whose survivor has no majority."""

import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import click

from hasys.cli import cluster_connection
from hasys.cli.confirmation import confirm_plan
from hasys.cli.output_translation import echo, translate, warn
from hasys.config import NodeConfig
from hasys.config.editable_keys import advise_same_settings
from hasys.config.replacement_request import REQUEST_FILE
from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.node.membership import peer_replacement
from hasys.node.membership.new_member import NewMember
from hasys.node.membership.peer_replacement import ReplacementPlan
from hasys.util import grpc_event_loop
from hasys.util.waiting import Attempts
from hasys.workflows.membership.replacement import POLL_SECONDS, finish_reinstallation


def replace_peer(
    config: NodeConfig,
    old: str,
    new: NewMember,
    timeout: float,
    *,
    confirmed: bool,
    accept_loss: bool,
    print_instructions: Callable[[], None],
) -> None:
    """Replace the lost peer of the node ``config``, or resume that, and wait until the new machine has its replicas."""
    _check_request(config, old, new)
    try:
        if not (peer_replacement.is_in_progress(config, new.member) and grpc_event_loop.run(_has_joined(old))):
            plan = peer_replacement.plan_replacement(config, new, echo)
            _confirm(plan, confirmed=confirmed, accept_loss=accept_loss)
            if not confirmed:  # The peer may have returned, or a group may have stopped, while the prompt was open.
                _check_loss(plan := peer_replacement.plan_replacement(config, new, echo), accept_loss=accept_loss)
            peer_replacement.execute_replacement(plan)
            echo(msg("peer_replacement.revoked", "revoked the keys of the previous {node}", node=old))
            if advice := advise_same_settings(config, new.member):
                echo(advice)
            print_instructions()
        grpc_event_loop.run(_finish(old, timeout, confirmed=confirmed))
        records.remove(config.data_dir / REQUEST_FILE)
    except OSError as e:
        raise Refused(f"{e.filename or config.data_dir}: {e.strerror}") from None
    echo(
        msg(
            "peer_replacement.done",
            "replaced {node}; take a new backup, because earlier backups have the revoked keys",
            node=old,
        )
    )


def _check_request(config: NodeConfig, old: str, new: NewMember) -> None:
    peer = next(member for member in config.members if member.name != config.name)
    if (old, new.member.name, new.member.role, new.member.site) != (peer.name, peer.name, peer.role, peer.site):
        raise Refused(
            msg(
                "peer_replacement.same_name",
                "in a two-node cluster, the new machine takes the name and the role of the lost node; on {node}, run "
                "'hasys node replace {peer} {peer} --address {address}'",
                node=config.name,
                peer=peer.name,
                address=",".join(new.member.addresses),
            )
        )


def _check_loss(plan: ReplacementPlan, *, accept_loss: bool) -> None:
    if plan.groups_at_risk and not accept_loss:
        raise Refused(
            msg(
                "peer_replacement.may_lose_writes",
                "{node} does not run {groups}, so {peer} may have had writes that {node} lacks; repair {peer} if you "
                "can, or add --accept-loss to continue with the data on {node}",
                node=plan.config.name,
                peer=plan.lost.name,
                groups=", ".join(plan.groups_at_risk),
            )
        )


def _confirm(plan: ReplacementPlan, *, confirmed: bool, accept_loss: bool) -> None:
    _check_loss(plan, accept_loss=accept_loss)
    peer = plan.lost.name
    if plan.groups_at_risk:
        warn(
            msg(
                "peer_replacement.loss_accepted",
                "warning: {groups} will start with the data on {node} when the new machine has joined",
                groups=", ".join(plan.groups_at_risk),
                node=plan.config.name,
            )
        )
    if plan.has_fencing:
        warn(
            msg(
                "peer_replacement.fencing_kept",
                "warning: Fencing/{node} addresses the previous machine; if the hardware has changed, correct it "
                "with 'hasys config edit fencing {node}' as soon as {node} has joined",
                node=peer,
            )
        )
    if confirmed:
        return
    if not sys.stdin.isatty():
        raise Refused(
            msg(
                "cli_failover.not_confirmed",
                "not confirmed, so nothing was done; run this command on a terminal, or add --yes in a script",
            )
        )
    question = msg(
        "peer_replacement.confirm",
        "The previous {node} can never rejoin. Is it powered off, and will you erase it before it starts again",
        node=peer,
    )
    click.confirm(translate(question, err=True), abort=True, err=True)


async def _has_joined(peer: str) -> bool:
    with suppress(HasysError):
        async with cluster_connection.connect() as client:
            if (await client.status()).cluster.quorum:  # A survivor can have quorum alone.
                return any(view.name == peer and view.state != "Joining" for view in (await client.members()).members)
    return False


async def _has_quorum() -> bool:
    with suppress(HasysError):
        async with cluster_connection.connect() as client:
            return (await client.status()).cluster.quorum
    return False


async def _finish(peer: str, timeout: float, *, confirmed: bool) -> None:
    async def wait_until(condition: Callable[[], Awaitable[bool]]) -> None:
        async for _ in Attempts(timeout, POLL_SECONDS):
            if await condition():
                return
        raise TimedOut(
            msg(
                "peer_replacement.not_joined",
                "{node} has not joined yet; run this command again after it has joined, or now for a new token",
                node=peer,
            )
        )

    echo(msg("peer_replacement.waiting", "waiting for {node} to join ...", node=peer))
    await wait_until(_has_quorum)  # From then on, the command must show the leader that it is still running.
    confirm, has_joined = partial(confirm_plan, yes=confirmed), partial(_has_joined, peer)
    async with cluster_connection.connect() as client:
        await finish_reinstallation(client, peer, timeout, echo, warn, confirm, partial(wait_until, has_joined))
