"""What a resource has for itself, and what happens while one that goes has it still. Pure, over a read-only view.

An input is judged as the state after it. On the way there, what another *group* has must be let go of first: the two
may be on different nodes. Within a group the node that has it sees to both.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Protocol

from hasys.api.schema.kinds import (
    KINDS,
    MEMBER_KINDS,
    RESOURCE_KINDS,
    Ref,
    Resource,
    copy_object,
    metadata,
    ref_of,
    resource_in,
)
from hasys.model.farms import farm_of, is_instance
from hasys.v1 import objects_pb2 as pb

Disk = pb.SharedDisk | pb.ReplicatedVolume | pb.ReplicatedDirectory
"""What is mounted."""

_CLAIMING_KINDS = (
    "VirtualIP", "SharedDisk", "ReplicatedVolume", "SystemdUnit", "PostgreSQL", "ReplicatedDirectory", "ConfigFile",
)  # fmt: skip


class StateReader(Protocol):
    """What is read of the stored state."""

    def get(self, ref: Ref) -> pb.Object | None: ...

    def list(self, kind: str = "", group: str = "", limit: int = 0) -> list[pb.Object]: ...

    def group(self, name: str) -> pb.Group | None: ...

    def node(self, name: str) -> pb.Node | None: ...

    def members_of(self, group: str) -> Mapping[Ref, pb.Object]: ...

    def holders_of_address(self, address: str) -> tuple[Ref, ...]: ...


def are_both_farms(group: pb.Group, other: pb.Group | None) -> bool:
    """Every node serves them both, so they may have the same address. (Also for old log entries: it stays as it is.)"""
    return other is not None and group.spec.mode == other.spec.mode == pb.GroupSpec.Farm


def claims_of(member: Resource) -> dict[str, str]:
    """What nobody else may have at the same time: field and value."""
    if isinstance(member, pb.VirtualIP):
        return {"address": str(ipaddress.ip_interface(member.spec.address).ip)}
    if isinstance(member, pb.ReplicatedVolume):
        return {"device": member.spec.device, "drbdResource": member.spec.drbd_resource}
    if isinstance(member, pb.SharedDisk):
        return {"device": member.spec.device}
    if isinstance(member, pb.PostgreSQL):
        return {"cluster": member.spec.cluster}
    if isinstance(member, pb.ConfigFile):
        return {"path": member.spec.path}
    if isinstance(member, pb.LoadBalancer):
        protocol = pb.LoadBalancerSpec.Protocol.Name(member.spec.protocol)
        return {"port": f"{protocol} {member.spec.port} of {ipaddress.ip_address(member.spec.address)}"}
    if isinstance(member, pb.DnsName):
        return {"name": member.spec.name.rstrip(".").lower()}
    if isinstance(member, pb.SystemdUnit):
        return {"unit": member.spec.unit}
    return {}


def mount_point_of(disk: Disk) -> str:
    """Where it is mounted."""
    return disk.spec.path if isinstance(disk, pb.ReplicatedDirectory) else disk.spec.mount_point


def is_same_address(address: str, other: str) -> bool:
    """The same one, however the other is spelled."""
    try:
        return str(ipaddress.ip_address(other)) == address
    except ValueError:
        return False


def share_a_node(group: pb.Group, other: pb.Group | None) -> bool:
    """May both run on the same node?"""
    return other is None or bool({node.name for node in group.spec.nodes} & {node.name for node in other.spec.nodes})


def mount_points_overlap(disk: Disk, other: Disk) -> bool:
    """One mount point is the other, or lies below it."""
    ours, theirs = f"{mount_point_of(disk)}/", f"{mount_point_of(other)}/"
    return ours.startswith(theirs) or theirs.startswith(ours)


def is_going_away(ref: Ref, view: StateReader, removed: Collection[Ref]) -> bool:
    """It is being deleted, or will be by this input."""
    if ref in removed:
        return True
    obj = view.get(ref)
    return obj is not None and metadata(obj).HasField("deleting")


def find_replaced(objects: Sequence[pb.Object], view: StateReader, removed: Collection[Ref]) -> list[Ref]:
    """What goes and leaves its name or its address to something new of the same group."""
    replaced: dict[Ref, None] = {}
    for obj in objects:
        ref = ref_of(obj)
        if not KINDS[ref.kind].grouped or view.get(ref) is not None:
            continue
        member = resource_in(obj)
        others = [Ref(kind, ref.group, ref.name) for kind in MEMBER_KINDS if kind != ref.kind]
        if isinstance(member, pb.VirtualIP):
            holders = view.holders_of_address(claims_of(member)["address"])
            others += [other for other in holders if other.group == ref.group]
        replaced |= {other: None for other in others if is_going_away(other, view, removed)}
    return list(replaced)


def find_blockers(objects: Sequence[pb.Object], view: StateReader, removed: Collection[Ref]) -> dict[Ref, Ref]:
    """Resources of the input -> what another group must let go of before they may be stored. Also where the groups have
    no node in common: the same path may be the same disk."""
    if not any(ref_of(obj).kind in _CLAIMING_KINDS for obj in objects):
        return {}
    outgoing: dict[tuple[str, str], list[Ref]] = {}
    disks: dict[Ref, Disk] = {}
    for kind in _CLAIMING_KINDS:
        for obj in view.list(kind):
            ref, member = ref_of(obj), resource_in(obj)
            if member is not None and (
                ref in removed or member.metadata.HasField("deleting") or _is_dropped_from_farm(ref, view, removed)
            ):
                for claim in claims_of(member).items():
                    outgoing.setdefault(claim, []).append(ref)
                if isinstance(member, Disk):
                    disks[ref] = member
    blockers: dict[Ref, Ref] = {}
    for obj in objects if outgoing else ():
        ref, member = ref_of(obj), resource_in(obj)
        if member is None:
            continue
        others = [other for claim in claims_of(member).items() for other in outgoing.get(claim, ())]
        if isinstance(member, Disk):
            others += [other for other, disk in disks.items() if mount_points_overlap(member, disk)]
        if foreign := [other for other in others if farm_of(other.group) != ref.group]:
            blockers[ref] = foreign[0]
    return blockers


def _is_dropped_from_farm(ref: Ref, view: StateReader, removed: Collection[Ref]) -> bool:
    """Of a seat whose farm has it no more."""
    farm_ref = Ref(ref.kind, farm_of(ref.group), ref.name)
    return is_instance(ref.group) and (farm_ref in removed or view.get(farm_ref) is None)


def without_waiting(objects: Sequence[pb.Object], waiting: Collection[Ref], view: StateReader) -> list[pb.Object]:
    """The input without the resources that must wait, and without what cannot be stored before them."""
    deferred = set(waiting)
    new = dict(_new_resources(objects, view))
    while more := {ref for ref, member in new.items() if ref not in deferred and _after_refs(ref, member) & deferred}:
        deferred |= more
    groups = {ref.group for ref in deferred}
    remaining = []
    for obj in objects:
        ref, member = ref_of(obj), resource_in(obj)
        if ref in deferred or (ref.kind == "Monitor" and ref.group in groups):
            continue
        if member is not None and _after_refs(ref, member) & deferred:
            obj = copy_object(obj)
            member = resource_in(obj)
            assert member is not None
            names = {other.name for other in deferred if other.group == ref.group}
            member.spec.after[:] = [name for name in member.spec.after if name not in names]
        remaining.append(obj)
    return remaining


def _new_resources(objects: Sequence[pb.Object], view: StateReader) -> Iterator[tuple[Ref, Resource]]:
    for obj in objects:
        member = resource_in(obj)
        if member is not None and view.get(ref_of(obj)) is None:
            yield ref_of(obj), member


def _after_refs(ref: Ref, member: Resource) -> set[Ref]:
    """Whatever could be meant by the names that it comes after."""
    return {Ref(kind, ref.group, name) for name in member.spec.after for kind in RESOURCE_KINDS}
