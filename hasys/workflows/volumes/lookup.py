"""Look up replicated volumes and their state."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.kinds.replicated_volume import list_reverted_nodes
from hasys.api.schema.node_steps import volume_steps
from hasys.api.schema.node_steps.volume_steps import VolumeState
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallError, call_step

if TYPE_CHECKING:
    from hasys.api.client import Client


@dataclass(frozen=True, slots=True)
class VolumeInfo:
    """A ``ReplicatedVolume`` and the nodes of its group, in order of priority."""

    name: str
    group: str
    spec: pb.ReplicatedVolumeSpec
    nodes: tuple[str, ...]
    reverted: tuple[str, ...] = ()
    """The nodes that were reverted to a snapshot."""

    @property
    def drbd(self) -> tuple[str, str]:
        """The DRBD resource and its device, which are the first arguments of most steps."""
        return self.spec.drbd_resource, self.spec.device


async def list_volumes(cluster: Client, name: str = "", group: str = "") -> Sequence[VolumeInfo]:
    """Return all replicated volumes, or those with the given name or in the given group."""
    groups = {item.group.metadata.name: item.group.spec for item in (await cluster.list("Group")).objects}
    volumes = []
    for obj in (await cluster.list("ReplicatedVolume", group)).objects:
        volume = obj.replicated_volume
        if name in ("", volume.metadata.name):
            nodes = groups[volume.metadata.group].nodes if volume.metadata.group in groups else ()
            names = tuple(node.name for node in sorted(nodes, key=lambda node: -node.priority))
            reverted = tuple(list_reverted_nodes(volume))
            volumes.append(VolumeInfo(volume.metadata.name, volume.metadata.group, volume.spec, names, reverted))
    return volumes


async def get_volume(cluster: Client, name: str, group: str) -> VolumeInfo:
    """Return the volume called ``name``. Raises :class:`NotFound`, or :class:`Refused` if the name is ambiguous."""
    matches = await list_volumes(cluster, name, group)
    if not matches:
        raise NotFound(
            msg(
                "volume_workflow.not_found",
                "replicated volume {volume} does not exist; 'hasys data status' lists the volumes",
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


async def query_states(cluster: Client, volume: VolumeInfo) -> dict[str, VolumeState]:
    """Return the state that each node reports. The entry of a node whose step fails has only the key ``down``."""

    async def query_node(node: str) -> VolumeState:
        try:
            return await call_step(cluster, node, volume_steps.state(*volume.drbd), f"hasys data status {volume.name}")
        except (Refused, CallError) as e:
            return {"down": e.reason if isinstance(e, CallError) else str(e)}

    return dict(zip(volume.nodes, await asyncio.gather(*map(query_node, volume.nodes)), strict=True))
