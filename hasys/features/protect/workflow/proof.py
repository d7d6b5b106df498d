"""Prove that a protected group works on its Standby, by a drill or by a switchover."""

from typing import TYPE_CHECKING

from hasys.api.schema.data_holders import has_current_replicas
from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.proofs import ProofOutcome
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.features.drills.workflow import run_drill
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.model.placement_records import Phase
from hasys.util.cancellation import finish_despite_cancellation
from hasys.util.waiting import Attempts
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import report_job_wait, run_operation_or_raise, with_job_wait
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

POLL_SECONDS = 0.5
MAX_DRILL_SECONDS = 3600.0
_CANCEL_TIMEOUT_SECONDS = 30.0
_REASON = "proof of protection"


async def list_group_objects(cluster: Client, group: str) -> list[pb.Object]:
    """Return the resources and monitors of a group."""
    kinds = {resource.kind for resource in (await cluster.status(group)).groups[0].resources}
    return [obj for kind in (*sorted(kinds), "Monitor") for obj in (await cluster.list(kind, group)).objects]


async def wait_for_answer(cluster: Client, monitor: pb.Monitor, timeout: float) -> str:
    """Wait for the monitor's first result on the Active. Return why it does not pass, or ""."""
    async for _ in Attempts(timeout, POLL_SECONDS):
        assignment = (await cluster.get("Group", monitor.metadata.group)).group.status.assignment
        stored = await _reload(cluster, monitor)
        result = stored.status.nodes[assignment.node]
        is_current = (result.epoch, result.observed_generation) == (assignment.epoch, stored.metadata.generation)
        if is_current and result.state in ("Ok", "Failed"):
            return "" if result.state == "Ok" else str(get_prose(result, "message"))
    return msg("check.timeout", "no response within {seconds:g} s", seconds=timeout)


async def wait_for_standby(cluster: Client, group: str, timeout: float) -> str:
    """Return the preferred node that could take the group over, or "" if there is none in time."""
    async for _ in Attempts(timeout, POLL_SECONDS):
        stored, view = (await cluster.get("Group", group)).group, (await cluster.status(group)).groups[0]
        if len(stored.spec.nodes) < 2:
            break
        resources = list(filter(None, map(unwrap_resource, (await cluster.list("", group)).objects)))
        for node in sorted(stored.spec.nodes, key=lambda entry: -entry.priority):
            if view.nodes.get(node.name) == "Standby" and has_current_replicas(stored, resources, node.name):
                return node.name
    return ""


async def prove_by_drill(cluster: Client, monitor: pb.Monitor, node: str, timeout: float) -> mpb.Proof:
    """Run a drill on the node, and return the result."""
    before = (await _reload(cluster, monitor)).status.proof.results[node]
    try:
        report = await run_drill(cluster, [monitor.metadata.group], node, min(timeout, MAX_DRILL_SECONDS), _REASON)
    except (Refused, TimedOut) as error:
        return _inconclusive(node, str(error))
    return await _read_new_result(cluster, monitor, node, before, get_prose(report, "trouble"))


async def prove_by_switchover(
    cluster: Client, monitor: pb.Monitor, node: str, timeout: float, on_progress: ProgressCallback
) -> mpb.Proof:
    """Move the group to the node, and return the result. Unless it passes, even after Ctrl-C, move the group back."""
    group = monitor.metadata.group
    origin = (await cluster.get("Group", group)).group.status.assignment.node
    before, result = (await _reload(cluster, monitor)).status.proof.results[node], mpb.Proof()
    try:
        try:
            await run_operation_or_raise(
                cluster, with_job_wait(_switchover(group, node)), timeout, report_job_wait(on_progress)
            )
            cause = await wait_for_answer(cluster, monitor, timeout)
        except HasysError as error:
            cause = str(error)
        result = await _read_new_result(cluster, monitor, node, before, cause)
    finally:
        if result.outcome != ProofOutcome.PASSED:
            on_progress(msg("proof.moving_back", "returning {group} to {node}", group=group, node=origin))
            await finish_despite_cancellation(_move_back(cluster, group, origin, timeout))
    return result


async def _move_back(cluster: Client, group: str, origin: str, timeout: float) -> None:
    """Return the group to its node, which is possible only once that node's replicas are in sync again."""
    cause = ""
    async for _ in Attempts(timeout, 4 * POLL_SECONDS):
        try:
            await _cancel_waiting_switchover(cluster, group)
            status = (await cluster.get("Group", group)).group.status
            if status.assignment.node != origin:
                # Clients get errors meanwhile, so this move waits for no scheduled job.
                await run_operation_or_raise(cluster, _switchover(group, origin), timeout)
                return
            if status.phase in (Phase.RUNNING, Phase.DEGRADED) and not status.destination:
                return
            cause = get_prose(status, "reason") or status.phase
        except HasysError as error:
            cause = str(error)
    raise Refused(
        msg(
            "proof.not_moved_back",
            "the proof did not pass, and {group} cannot return ({cause}); run 'hasys switchover {group} --to {node}'",
            group=group, node=origin, cause=cause,
        )
    )  # fmt: skip


async def _cancel_waiting_switchover(cluster: Client, group: str) -> None:
    """A switchover that still waits for scheduled jobs would begin when nobody is left to undo it."""
    for operation in (obj.operation for obj in (await cluster.list("Operation")).objects):
        if (operation.spec.group, operation.spec.reason) == (group, _REASON) and operation.status.state == "Pending":
            spec = pb.OperationSpec(type=pb.OperationSpec.Cancel, group=group, cancels=operation.metadata.name)
            await run_operation_or_raise(cluster, spec, _CANCEL_TIMEOUT_SECONDS)


def _switchover(group: str, node: str) -> pb.OperationSpec:
    return pb.OperationSpec(type=pb.OperationSpec.Switchover, group=group, node=node, reason=_REASON)


async def _reload(cluster: Client, monitor: pb.Monitor) -> pb.Monitor:
    return (await cluster.get("Monitor", monitor.metadata.name, monitor.metadata.group)).monitor


async def _read_new_result(cluster: Client, monitor: pb.Monitor, node: str, before: mpb.Proof, cause: str) -> mpb.Proof:
    result = (await _reload(cluster, monitor)).status.proof.results[node]
    return result if result != before else _inconclusive(node, cause)


def _inconclusive(node: str, cause: str) -> mpb.Proof:
    result = mpb.Proof(node=node, outcome=ProofOutcome.INCONCLUSIVE.value)
    set_prose(result, trouble=cause or msg("proof.not_checked", "the check did not run there"))
    return result
