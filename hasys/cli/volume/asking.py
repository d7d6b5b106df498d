"""Where a volume is, and steps on its nodes: each is an operation of type Run, so the history shows all of them."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from hasys.cli.command import TIMEOUT_MARGIN_SECONDS
from hasys.cli.operate import run_operation
from hasys.cli.session import ClusterClient
from hasys.model.errors import NotFound, Refused
from hasys.v1 import objects_pb2 as pb

SHORT_STEP_SECONDS = 120.0
"""Seconds for a step that goes through no disk."""
MAX_STEP_SECONDS = 3600.0
"""Seconds that the API lets a step take."""


@dataclass(frozen=True, slots=True)
class VolumeInfo:
    """A ReplicatedVolume of the cluster, and the nodes of its group."""

    name: str
    group: str
    spec: pb.ReplicatedVolumeSpec
    nodes: tuple[str, ...]


async def run_remote_step(
    cluster: ClusterClient,
    node: str,
    step: str,
    description: str,
    timeout: float = SHORT_STEP_SECONDS,
    /,
    **arguments: Any,
) -> Any:
    """One step on one node; ``description``: the command, for the history. Raises :class:`Refused` with the node's words."""
    argv = ["hasys", "node", "volume", step, json.dumps(arguments, separators=(",", ":"))]
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, node=node, command=argv, reason=f"hasys volume {description}")
    spec.timeout.FromSeconds(int(timeout))
    operation = await run_operation(cluster, spec, timeout + TIMEOUT_MARGIN_SECONDS)
    lines = [line for line in operation.status.run.output.splitlines() if line.strip()]
    if operation.status.state == "Failed":
        reason = lines[-1].removeprefix("hasys: ") if lines else operation.status.message
        raise Refused(f"{node}: {reason}")
    return json.loads(lines[-1])


async def list_volumes(cluster: ClusterClient, name: str = "", group: str = "") -> Sequence[VolumeInfo]:
    """All of them, or those of that name or group."""
    groups = {item.group.metadata.name: item.group.spec for item in (await cluster.list("Group")).objects}
    volumes = []
    for obj in (await cluster.list("ReplicatedVolume", group)).objects:
        volume = obj.replicated_volume
        if name in ("", volume.metadata.name):
            nodes = groups[volume.metadata.group].nodes if volume.metadata.group in groups else ()
            names = tuple(node.name for node in sorted(nodes, key=lambda node: -node.priority))
            volumes.append(VolumeInfo(volume.metadata.name, volume.metadata.group, volume.spec, names))
    return volumes


async def get_volume(cluster: ClusterClient, name: str, group: str) -> VolumeInfo:
    """The one that is meant. Raises :class:`NotFound`, :class:`Refused`."""
    matches = await list_volumes(cluster, name, group)
    if not matches:
        raise NotFound(f"there is no replicated volume {name}: hasys volume status lists them")
    if len(matches) > 1:
        raise Refused(
            f"{name} is in several groups: choose one with -g: {', '.join(volume.group for volume in matches)}"
        )
    return matches[0]


async def with_volume(
    cluster: ClusterClient, name: str, group: str, action: Callable[[VolumeInfo], Awaitable[None]]
) -> None:
    """Act on the one that is meant. Raises as :func:`get_volume`."""
    await action(await get_volume(cluster, name, group))
