"""Keep the groups off a new machine that has a member's name, and is thus in its groups before it is prepared."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import resource_kind
from hasys.api.schema.unfinished_commands import replacement_remedy, replacement_subject
from hasys.model.coded_messages import msg
from hasys.model.previous_release import REPLACEMENT_RECORD
from hasys.util.waiting import Attempts, timed_out
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.group_nodes import list_groups, list_groups_of_node, load_group
from hasys.workflows.membership.members import DRAIN_TIMEOUT_SECONDS
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.tracking import find_interrupted, track_command

if TYPE_CHECKING:
    from hasys.api.client import Client

_ACCEPT_TIMEOUT_SECONDS = 30.0


@asynccontextmanager
async def drained_until_prepared(
    client: Client, node: str, addresses: Sequence[str], on_progress: ProgressCallback, *, has_joined: bool
) -> AsyncIterator[None]:
    """Drain the node until the block has succeeded, in this run or a later one.

    The record of the unfinished command tells this drain from an administrator's, which stays. A machine that has
    joined and already runs a group is in service, and is not drained.
    """
    subject = replacement_subject(node)
    is_resumed = await find_interrupted(client, subject) is not None
    is_in_service = has_joined and any(group.status.assignment.node == node for group in await list_groups(client))
    must_drain = not is_in_service and await _needs_software(client, node) and not await _is_drained(client, node)
    if not (must_drain or is_resumed):
        yield
        return
    remedy = replacement_remedy(node, addresses)
    async with track_command(client, subject, REPLACEMENT_RECORD, remedy, expiry=pb.UnfinishedCommand.Never):
        if must_drain:
            await _begin_drain(client, node)
        if not is_in_service:
            on_progress(msg("member_workflow.kept_drained", t"{node} stays drained until it is prepared"))
        yield
        undrain = pb.OperationSpec(type=pb.OperationSpec.Undrain, node=node, reason="replace")
        await run_operation_or_raise(client, undrain, DRAIN_TIMEOUT_SECONDS)


async def _needs_software(client: Client, node: str) -> bool:
    groups = [await load_group(client, name) for name in await list_groups_of_node(client, node)]
    kinds = (resource_kind(resource) for group in groups for resource in group.resources)
    return any(kind.needs_software for kind in kinds)


async def _is_drained(client: Client, node: str) -> bool:
    return (await client.get("Node", node)).node.spec.drained


async def _begin_drain(client: Client, node: str) -> None:
    """Do not wait for the operation, which cannot succeed while the lost machine may still hold a group."""
    await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Drain, node=node, reason="replace"))
    async for _ in Attempts(_ACCEPT_TIMEOUT_SECONDS):
        if await _is_drained(client, node):
            return
    advice = msg("member_workflow.repeat_to_continue", "run the same command again to continue")
    raise timed_out(_ACCEPT_TIMEOUT_SECONDS, advice)
