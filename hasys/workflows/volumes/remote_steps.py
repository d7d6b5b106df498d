"""Look up replicated volumes and run steps on their nodes.

Each step is an operation of type ``Run``, so all steps appear in the operation history.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import TIMEOUT_MARGIN_SECONDS, run_operation

if TYPE_CHECKING:
    from hasys.api.client import Client


SHORT_STEP_SECONDS = 120.0
"""The timeout for a step that does not read or write a whole disk."""
MAX_STEP_SECONDS = 3600.0
"""The longest timeout that the API allows for a step."""


@dataclass(frozen=True, slots=True)
class VolumeInfo:
    """A ``ReplicatedVolume`` and the nodes of its group, in order of priority."""

    name: str
    group: str
    spec: pb.ReplicatedVolumeSpec
    nodes: tuple[str, ...]


async def run_remote_step(
    cluster: Client,
    node: str,
    step: str,
    description: str,
    timeout: float = SHORT_STEP_SECONDS,
    /,
    **arguments: Any,
) -> Any:
    """Run ``hasys node volume STEP`` on a node and return its decoded JSON reply.

    ``description`` names the user's command in the operation history. Raises :class:`Refused` with the node's error
    message if the step fails.
    """
    argv = ["hasys", "node", "volume", step, json.dumps(arguments, separators=(",", ":"))]
    spec = pb.OperationSpec(
        type=pb.OperationSpec.Run, internal=True, node=node, command=argv, reason=f"hasys volume {description}"
    )
    spec.timeout.FromSeconds(int(timeout))
    operation = await run_operation(cluster, spec, timeout + TIMEOUT_MARGIN_SECONDS)
    lines = [line for line in operation.status.run.output.splitlines() if line.strip()]
    if operation.status.state == "Failed":
        reason = lines[-1].removeprefix("hasys: ") if lines else get_prose(operation.status, "message")
        raise Refused(concat(node, ": ", reason))
    return json.loads(lines[-1])


async def list_volumes(cluster: Client, name: str = "", group: str = "") -> Sequence[VolumeInfo]:
    """Return all replicated volumes, or those with the given name or in the given group."""
    groups = {item.group.metadata.name: item.group.spec for item in (await cluster.list("Group")).objects}
    volumes = []
    for obj in (await cluster.list("ReplicatedVolume", group)).objects:
        volume = obj.replicated_volume
        if name in ("", volume.metadata.name):
            nodes = groups[volume.metadata.group].nodes if volume.metadata.group in groups else ()
            names = tuple(node.name for node in sorted(nodes, key=lambda node: -node.priority))
            volumes.append(VolumeInfo(volume.metadata.name, volume.metadata.group, volume.spec, names))
    return volumes


async def get_volume(cluster: Client, name: str, group: str) -> VolumeInfo:
    """Return the volume called ``name``. Raises :class:`NotFound`, or :class:`Refused` if the name is ambiguous."""
    matches = await list_volumes(cluster, name, group)
    if not matches:
        raise NotFound(
            msg(
                "volume_workflow.not_found",
                "replicated volume {volume} does not exist; 'hasys volume status' lists the volumes",
                volume=name,
            )
        )
    if len(matches) > 1:
        raise Refused(
            msg(
                "volume_workflow.ambiguous_name",
                "{volume} exists in several groups ({groups}); select one with -g",
                volume=name,
                groups=", ".join(volume.group for volume in matches),
            )
        )
    return matches[0]


async def with_volume(cluster: Client, name: str, group: str, action: Callable[[VolumeInfo], Awaitable[None]]) -> None:
    """Look up a volume with :func:`get_volume` and pass it to ``action``."""
    await action(await get_volume(cluster, name, group))


async def query_states(cluster: Client, volume: VolumeInfo) -> dict[str, Any]:
    """Return the state that each node reports. The entry of a node whose step fails has only the key ``down``."""

    async def query_node(node: str) -> Any:
        try:
            return await run_remote_step(
                cluster,
                node,
                "state",
                f"status {volume.name}",
                30,
                resource=volume.spec.drbd_resource,
                device=volume.spec.device,
            )
        except Refused as e:
            return {"down": str(e).removeprefix(f"{node}: ")}

    return dict(zip(volume.nodes, await asyncio.gather(*map(query_node, volume.nodes)), strict=True))


def format_time_left(seconds: int) -> str:
    """Format a duration as ``1h12m``, ``3m20s`` or ``8s``."""
    minutes, rest = divmod(seconds, 60)
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m"
    return f"{minutes}m{rest}s" if minutes else f"{rest}s"
