"""Submit an operation and wait for its result."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING

from hasys.model.errors import HasysError, Refused, TimedOut, Unavailable, Unknown
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.client import Client


TIMEOUT_MARGIN_SECONDS = 35.0
"""How much longer than the remote command's own timeout the client waits for the result."""
_FINAL_STATES = ("Succeeded", "Failed")
_DIAGNOSIS_TIMEOUT_SECONDS = 2.0
"""Time limit for the status request that finds out, after a timeout, what the group is waiting for."""


def describe_operation(spec: pb.OperationSpec) -> str:
    """Return a short description of an operation, such as ``switchover of web to n2``."""
    spellings = {"FenceConfirm": "fence-confirm"}
    name = pb.OperationSpec.Type.Name(spec.type)
    subject = f" of {spec.group}" if spec.group else ""
    if spec.cancels:
        return f"cancel of {spec.cancels}"
    if spec.type == pb.OperationSpec.Type.RestartProcess:
        return f"restart of the {spec.role} of {spec.node}"
    if spec.role:
        return f"{name.lower()}{subject} with {spec.node} as {spec.role}"
    target = (f" to {spec.node}" if spec.group else f" of {spec.node}") if spec.node else ""
    step = f" step {spec.step}" if spec.step else ""
    return f"{spellings.get(name, name.lower())}{subject}{step}{target}"


async def run_operation(
    cluster: Client,
    spec: pb.OperationSpec,
    timeout: float,
    on_update: Callable[[pb.Operation], None] = lambda _: None,
) -> pb.Operation:
    """Create an operation, wait until it has finished, and return it.

    A stored operation is carried out even if the client goes away. From then on, unreachable servers no longer imply
    that nothing changed, so this function raises ``TimedOut``. The message states what is still in progress, or that
    the result cannot be observed.

    ``on_update`` receives the operation whenever its progress message changes. Only a rolling restart reports progress.
    """
    latest = await cluster.create_operation(spec)

    async def follow() -> pb.Operation:
        nonlocal latest
        name = latest.metadata.name
        if latest.status.state in _FINAL_STATES:
            return latest
        async for response in cluster.watch(["Operation"], spec.group):
            for change in response.changes:
                if change.object.operation.metadata.name == name:
                    previous_message, latest = latest.status.message, change.object.operation
                    if latest.status.state in _FINAL_STATES:
                        return latest
                    if latest.status.message not in ("", previous_message):
                        on_update(latest)
        raise Refused(f"{describe_operation(spec)}: the watch ended before operation {name} did")

    try:
        async with asyncio.timeout(timeout):
            return await follow()
    except TimeoutError:
        reason = latest.status.message or await _describe_blocker(cluster, spec.group)
        state = f"{latest.status.state or 'Pending'}{f' ({reason})' if reason else ''}"
        pending = f"{describe_operation(spec)} is still {state}; operation {latest.metadata.name}"
        raise TimedOut(f"timed out after {timeout:g}s: {pending}") from None
    except (Unavailable, Unknown) as error:
        name, state = latest.metadata.name, latest.status.state or "Pending"
        stored = f"{describe_operation(spec)} is stored as {name}, {state}"
        raise TimedOut(f"{stored}; its end cannot be seen: {error}; look with: hasys get operation {name}") from None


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
            f"{r.kind}/{r.name} is {r.state} on {r.node}" + (r.message and f": {r.message}") for r in in_transition
        ]
        return "; ".join([*(g.reason for g in status.groups if g.reason), *parts])
    return ""
