"""Remove the reservations of deleted shared disks. Only a disk that runs at its deletion does that itself."""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import RESOURCES, Ref, Resource, ref_of, resource_kind, unwrap_resource
from hasys.api.schema.node_steps import volume_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step, reachable_servers

if TYPE_CHECKING:
    from hasys.api.client import Client


_DISK_KINDS = tuple(name for name, kind in RESOURCES.items() if kind.shared_device is not None)


def shared_device(resource: Resource) -> str:
    """Return the device of a shared disk, or "" for any other resource."""
    device_of = resource_kind(resource).shared_device
    return device_of(resource) if device_of else ""


async def find_reserved_disks(cluster: Client, refs: Sequence[Ref]) -> list[Resource]:
    """Return the disks that may be reserved among these objects and the resources of these groups."""
    groups = {ref.name for ref in refs if ref.kind == "Group"}
    if not groups and not any(ref.kind in _DISK_KINDS for ref in refs):
        return []
    deleted = [obj for obj in await _list_disks(cluster) if ref_of(obj) in refs or ref_of(obj).group in groups]
    return [disk for disk in filter(None, map(unwrap_resource, deleted)) if resource_kind(disk).may_be_reserved(disk)]


async def _list_disks(cluster: Client, group: str = "") -> list[pb.Object]:
    return [obj for kind in _DISK_KINDS for obj in (await cluster.list(kind, group)).objects]


async def release_disks(cluster: Client, disks: Sequence[Resource]) -> list[str]:
    """Release these deleted disks, and return a warning for each whose reservation may remain."""
    warnings = []
    for disk in disks:
        device, group = shared_device(disk), disk.metadata.group
        if not await _release(cluster, device, group) and disk.status.state != "Running":
            warnings.append(
                msg(
                    "shared_disk.reservation_may_remain",
                    "{device} may still be reserved for group {group}, which keeps other servers from writing to it; "
                    "once the group uses no disk on its LUN, run '{command}' on one of its paths",
                    device=device,
                    group=group,
                    command="sg_persist -o -I -S 1 PATH && sg_persist -o -C -K 1 PATH",
                )
            )
    return warnings


async def _release(cluster: Client, device: str, group: str) -> bool:
    # A remaining disk may be this one, or on the same LUN, and may be mounted on any node.
    if await _list_disks(cluster, group):
        return False
    for node in await reachable_servers(cluster):
        with suppress(HasysError):  # Any node that reaches the disk can do it.
            if await call_step(cluster, node, volume_steps.unreserve(device, group)):
                return True
    return False
