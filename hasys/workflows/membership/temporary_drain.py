"""Keep the groups off a new machine that has a member's name, and is thus in its groups before it is prepared."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.group_nodes import list_groups
from hasys.workflows.membership.members import DRAIN_TIMEOUT_SECONDS
from hasys.workflows.operations import run_operation_or_raise
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.protection.preparation import can_prepare
from hasys.workflows.tracking import find_interrupted, track_command

if TYPE_CHECKING:
    from hasys.api.client import Client

_COMMAND = "hasys member replace"


@asynccontextmanager
async def drained_until_prepared(
    client: Client, node: str, on_progress: ProgressCallback, *, needs_software: bool
) -> AsyncIterator[None]:
    """Drain the node until the block has succeeded, in this run or a later one.

    The record of the unfinished command tells this drain from an administrator's, which stays. A node that already
    runs a group is in service, and is not drained.
    """
    subject, spec = f"replace.{node}", (await client.get("Node", node)).node.spec
    is_resumed = await find_interrupted(client, subject) is not None
    is_idle = all(group.status.assignment.node != node for group in await list_groups(client))
    must_drain = needs_software and is_idle and not spec.drained and await can_prepare(client)
    if not (must_drain or is_resumed):
        yield
        return
    remedy = f"{_COMMAND} {node} {node} --address {','.join(spec.addresses)}"
    async with track_command(client, subject, _COMMAND, remedy, expiry=pb.UnfinishedCommand.Never):
        if must_drain:
            drain = pb.OperationSpec(type=pb.OperationSpec.Drain, node=node, reason="replace")
            await run_operation_or_raise(client, drain, DRAIN_TIMEOUT_SECONDS)
            on_progress(msg("member_workflow.kept_drained", "{node} stays drained until it is prepared", node=node))
        yield
        undrain = pb.OperationSpec(type=pb.OperationSpec.Undrain, node=node, reason="replace")
        await run_operation_or_raise(client, undrain, DRAIN_TIMEOUT_SECONDS)
