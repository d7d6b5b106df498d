"""Submit an operation and wait for its result."""

import asyncio
import contextlib
import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, Refused, TimedOut, Unavailable, Unknown
from hasys.model.scheduled_jobs import DEFAULT_WAIT_SECONDS
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.resource_progress import timeout_unless_progressing

if TYPE_CHECKING:
    from hasys.api.client import Client


TIMEOUT_MARGIN_SECONDS = 35.0
"""How much longer than the remote command's own timeout the client waits for the result."""
_FINAL_STATES = ("Succeeded", "Failed")
_DIAGNOSIS_TIMEOUT_SECONDS = 2.0
"""Time limit for the status request that finds out, after a timeout, what the group is waiting for."""
_OPERATION_NAMES = {
    "Switchover": msg("operation_name.switchover", "switchover"),
    "Failover": msg("operation_name.failover", "failover"),
    "Resolve": msg("operation_name.resolve", "resolve"),
    "FenceConfirm": msg("operation_name.fence_confirm", "fence-confirm"),
    "Pause": msg("operation_name.pause", "pause"),
    "Resume": msg("operation_name.resume", "resume"),
    "Retry": msg("operation_name.retry", "retry"),
    "Drain": msg("operation_name.drain", "drain"),
    "Undrain": msg("operation_name.undrain", "undrain"),
    "Run": msg("operation_name.run", "run"),
    "Fence": msg("operation_name.fence", "fence"),
    "Stop": msg("operation_name.stop", "stop"),
    "Start": msg("operation_name.start", "start"),
    "Restart": msg("operation_name.restart", "restart"),
    "Cancel": msg("operation_name.cancel", "cancel"),
    "StartMaintenance": msg("operation_name.start_maintenance", "start of maintenance"),
    "EndMaintenance": msg("operation_name.end_maintenance", "end of maintenance"),
}


class OperationFailed(Refused):
    """A stored operation has failed. The message is the leader's reason."""


def operation_name(operation_type: str) -> str:
    """Return the name of an operation type, spelled like its command."""
    return _OPERATION_NAMES.get(operation_type, operation_type.lower())


def describe_operation(spec: pb.OperationSpec) -> str:
    """Return a short description of an operation, such as ``switchover of web to n2``."""
    if spec.cancels:
        return msg("operation_name.cancel_of", "cancel of {operation}", operation=spec.cancels)
    if spec.type == pb.OperationSpec.Type.RestartProcess:
        return msg(
            "operation_name.restart_process", "restart of the {process} of {node}", process=spec.role, node=spec.node
        )
    text = operation_name(pb.OperationSpec.Type.Name(spec.type))
    if spec.type == pb.OperationSpec.Restart and spec.step:
        return msg("operation_name.of_resource", "{action} of {name}", action=text, name=spec.step)
    if spec.group:
        text = msg("operation_name.of_group", "{action} of {group}", action=text, group=spec.group)
    if spec.role:
        return msg(
            "operation_name.with_role", "{action} with {node} as {role}", action=text, node=spec.node, role=spec.role
        )
    if spec.step:
        text = msg("operation_name.step", "{action} step {step}", action=text, step=spec.step)
    if not spec.node:
        return text
    if spec.group:
        return msg("operation_name.to_node", "{action} to {node}", action=text, node=spec.node)
    return msg("operation_name.of_node", "{action} of {node}", action=text, node=spec.node)


async def run_operation(
    cluster: Client,
    spec: pb.OperationSpec,
    timeout: float,
    on_update: Callable[[pb.Operation], None] = lambda _: None,
    on_progress: ProgressCallback = ignore_progress,
    *,
    measure_progress: Callable[[pb.Operation], int] = lambda _: 0,
) -> pb.Operation:
    """Create an operation, wait until it has finished, and return it.

    A stored operation is carried out even if the client goes away. From then on, unreachable servers no longer imply
    that nothing changed, so this function raises ``TimedOut``. The message states what is still in progress, or that
    the result cannot be observed.

    ``on_update`` receives the operation whenever its progress message changes. The time in which it waits for
    scheduled jobs does not count towards ``timeout``. An ``IdleTimeout`` begins again whenever a long start or stop
    makes progress, which ``on_progress`` receives. Any timeout begins again when ``measure_progress`` increases.
    """
    latest = await cluster.create_operation(spec)

    async def follow(deadline: asyncio.Timeout) -> pb.Operation:
        nonlocal latest
        was_waiting, previous_message = False, ""
        name = latest.metadata.name
        if latest.status.state in _FINAL_STATES:
            return latest
        async for response in cluster.watch(["Operation"], spec.group):
            for change in response.changes:
                if change.object.operation.metadata.name == name:
                    progress, latest = measure_progress(latest), change.object.operation
                    if latest.status.state in _FINAL_STATES:
                        return latest
                    if latest.status.message not in ("", previous_message):
                        on_update(latest)
                    previous_message = latest.status.message
                    if measure_progress(latest) > progress and not deadline.expired():
                        deadline.reschedule(asyncio.get_running_loop().time() + timeout)
                    if bool(latest.status.job_wait_until) != was_waiting and not deadline.expired():
                        was_waiting = not was_waiting
                        wait = spec.job_wait.seconds if was_waiting else 0
                        deadline.reschedule(asyncio.get_running_loop().time() + wait + timeout)
        raise Refused(
            msg(
                "operation_wait.watch_ended",
                "{description}: the watch ended before operation {name} finished",
                description=describe_operation(spec),
                name=name,
            )
        )

    node = spec.node if spec.type == pb.OperationSpec.Drain else ""
    try:
        async with timeout_unless_progressing(cluster, timeout, [spec.group], node, on_progress) as deadline:
            return await follow(deadline)
    except TimeoutError:
        reason = get_prose(latest.status, "message") or await _describe_blocker(cluster, spec.group)
        state = latest.status.state or "Pending"
        if reason:
            state = msg("operation_wait.state_with_reason", t"{state} ({reason})")
        pending = msg(
            "operation_wait.still_pending",
            "{description} is still {state}; operation {name}",
            description=describe_operation(spec),
            state=state,
            name=latest.metadata.name,
        )
        raise TimedOut(
            msg("workflow.timed_out", "timed out after {seconds:g}s: {reason}", seconds=timeout, reason=pending)
        ) from None
    except (Unavailable, Unknown) as error:
        name, state = latest.metadata.name, latest.status.state or "Pending"
        stored = msg(
            "operation_wait.stored",
            "{description} is stored as {name} ({state})",
            description=describe_operation(spec),
            name=name,
            state=state,
        )
        raise TimedOut(
            msg(
                "operation_wait.result_unknown",
                t"{stored}, but its result is unknown: {error}; run 'hasys config get operation {name}' to check",
            )
        ) from None


async def run_operation_or_raise(
    cluster: Client, spec: pb.OperationSpec, timeout: float, on_update: Callable[[pb.Operation], None] = lambda _: None
) -> None:
    """Like :func:`run_operation`, but raise :class:`OperationFailed` unless the operation succeeds."""
    status = (await run_operation(cluster, spec, timeout, on_update)).status
    if status.state != "Succeeded":
        raise OperationFailed(get_prose(status, "message"))


def with_job_wait(spec: pb.OperationSpec, seconds: float = DEFAULT_WAIT_SECONDS) -> pb.OperationSpec:
    """Return a copy of the spec that, if it is a planned move, first lets running scheduled jobs finish."""
    result = pb.OperationSpec()
    result.CopyFrom(spec)
    if spec.type in (pb.OperationSpec.Switchover, pb.OperationSpec.Drain) and seconds:
        result.job_wait.FromSeconds(math.ceil(seconds))
    return result


def report_job_wait(on_progress: Callable[[str], None]) -> Callable[[pb.Operation], None]:
    """Return an ``on_update`` that reports only the scheduled jobs for which an operation waits."""
    return lambda update: on_progress(get_prose(update.status, "message")) if update.status.job_wait_until else None


async def list_interrupted_work(cluster: Client, operation: pb.Operation) -> list[str]:
    """Return the messages about the jobs and stops that an operation cut short, unless no server answers in time."""
    query = api.EventFilter(reasons=["JobInterrupted", "StopFailed", "StopOverdue"], since=operation.status.started)
    if not operation.spec.group:
        query.nodes.append(operation.spec.node)
    with contextlib.suppress(HasysError, TimeoutError):
        async with asyncio.timeout(_DIAGNOSIS_TIMEOUT_SECONDS):
            events = (obj.event for obj in (await cluster.list("Event", operation.spec.group, events=query)).objects)
            return list(dict.fromkeys(get_prose(event, "message") for event in events if event.reason in query.reasons))
    return []


async def wait_for_stop(cluster: Client, group: str, timeout: float) -> None:
    """Wait at most ``timeout`` for a stop of the group to end. Until then, the leader refuses to start it."""
    with contextlib.suppress(TimeoutError):
        async with timeout_unless_progressing(cluster, timeout, [group]):
            async for _ in Attempts(math.inf, 0.2):
                operations = (obj.operation for obj in (await cluster.list("Operation", group)).objects)
                pending = (item.spec for item in operations if item.status.state not in _FINAL_STATES)
                if not any(spec.type == pb.OperationSpec.Stop for spec in pending):
                    return


async def _describe_blocker(cluster: Client, group: str) -> str:
    """Describe what the group is waiting for, including its resources in transition.

    Returns "" if no server answers in time.
    """
    if not group:
        return ""
    with contextlib.suppress(HasysError, TimeoutError):
        async with asyncio.timeout(_DIAGNOSIS_TIMEOUT_SECONDS):
            status = await cluster.status(group)
        in_transition = (r for g in status.groups for r in g.resources if r.state not in ("Running", "Stopped"))
        parts = [
            msg("operation_wait.resource_state", t"{r.kind}/{r.name} is {r.state} on {r.node}")
            + (r.message and concat(": ", get_prose(r, "message")))
            for r in in_transition
        ]
        reasons = (get_prose(g, "reason") for g in status.groups if g.reason and not _waits_for_resource_to_stop(g))
        return join_texts("; ", [*reasons, *parts])
    return ""


def _waits_for_resource_to_stop(group: api.GroupView) -> bool:
    """Return whether a resource explains why the group is still stopping.

    The group's reason then only repeats that. The resource is the better source, because an older leader leaves it
    out of the reason.
    """
    return group.phase == "Stopping" and any(r.state == "Stopping" and r.message for r in group.resources)
