"""Run a drill, which tests whether groups would start on another node."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import group_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.api.schema.protobuf_time_conversion import now
from hasys.model.coded_messages import msg
from hasys.model.drill_options import DrillOptions
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallError, call_step

if TYPE_CHECKING:
    from hasys.api.client import Client

TIMEOUT_MARGIN_SECONDS = 60.0
"""Time beyond the drill's own limit that is allowed for cleaning up."""
NO_MAJORITY_SECONDS = 30.0
"""The time for which a drill's report is awaited without a majority. An election takes much less."""


async def run_drill(
    cluster: Client, groups: Sequence[str], node: str, limit: float, reason: str, *, from_backup: bool = False
) -> pb.DrillReport:
    """Test in a sandbox whether the groups would start on another node, and return the report of this drill.

    Raise ``Refused`` if the drill did not start or did not finish.
    """
    call = group_steps.drill([*dict.fromkeys(groups)], from_backup)
    return await _request_report(cluster, call, node, limit, reason, lambda status: status.drill)


async def inspect_in_drill(
    cluster: Client, groups: Sequence[str], node: str, options: DrillOptions, reason: str
) -> pb.DrillReport:
    """Like :func:`run_drill`, but with options. The result is neither a proof nor the groups' last drill."""
    call = group_steps.inspect_in_drill([*dict.fromkeys(groups)], options)
    return await _request_report(cluster, call, node, options.limit_seconds, reason, lambda status: status.sandbox)


async def cancel_drill(cluster: Client, groups: Sequence[str], node: str, reason: str) -> str:
    """End a drill of the groups, if one is running or has kept its sandbox. Return the node."""
    group = (await cluster.get("Group", groups[0])).group
    node = node or sandbox_node(group) or _default_drill_node(group)
    await call_step(cluster, node, group_steps.cancel_drill(groups), reason)
    return node


def sandbox_node(group: pb.Group) -> str:
    """Return the node that keeps a sandbox of the group, or ""."""
    return group.status.sandbox.node if group.status.sandbox.kept_until.seconds > now().seconds else ""


async def _request_report(
    cluster: Client,
    call: StepCall[None],
    node: str,
    limit: float,
    reason: str,
    get_report: Callable[[pb.GroupStatus], pb.DrillReport],
) -> pb.DrillReport:
    groups = call.arguments["groups"]
    group, names, cause = (await cluster.get("Group", groups[0])).group, ", ".join(groups), ""
    try:
        async with _while_majority_lasts(cluster, groups[0]):
            await call_step(
                cluster, node or _default_drill_node(group), call, reason, timeout=limit, margin=TIMEOUT_MARGIN_SECONDS
            )
    except CallError as error:
        cause = error.reason
        if not error.has_ended:
            raise Refused(
                msg("drill_workflow.inconclusive", t"the drill of {names} is inconclusive: {cause}")
            ) from None
    report = get_report((await cluster.get("Group", groups[0])).group.status)
    if report.began == get_report(group.status).began:  # There is no new report, so the drill never started.
        raise Refused(msg("drill_workflow.not_started", t"the drill of {names} did not start: {cause}"))
    return report


@asynccontextmanager
async def _while_majority_lasts(cluster: Client, group: str) -> AsyncIterator[None]:
    """Raise ``TimedOut`` if no report can be stored any more, as when the Active of a pair dies during the drill."""

    async def watch(deadline: asyncio.Timeout) -> None:
        with suppress(HasysError):  # The drill's own limit still applies.
            async for status in cluster.watch_status(group):
                if deadline.expired():
                    return
                if status.cluster.quorum:
                    deadline.reschedule(None)
                elif deadline.when() is None:
                    deadline.reschedule(asyncio.get_running_loop().time() + NO_MAJORITY_SECONDS)

    try:
        async with asyncio.timeout(None) as deadline:
            watcher = asyncio.create_task(watch(deadline))
            try:
                yield
            finally:
                watcher.cancel()
    except TimeoutError:
        if not deadline.expired():
            raise
        raise TimedOut(
            msg(
                "drill_workflow.no_majority",
                "the cluster has lost its majority during the drill, so the result is unknown; see 'hasys status'",
            )
        ) from None


def _default_drill_node(group: pb.Group) -> str:
    """Return the group's only other node. Raise ``Refused`` if there is none or there are several."""
    others = [candidate.name for candidate in group.spec.nodes if candidate.name != group.status.assignment.node]
    if len(others) != 1:
        raise Refused(
            msg("drill_workflow.node_required", "select a node with --node: {names}", names=", ".join(others))
            if others
            else msg("drill_workflow.no_other_node", "{group} has no other node", group=group.metadata.name)
        )
    return others[0]
