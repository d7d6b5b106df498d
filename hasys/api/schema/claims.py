"""What a resource has for itself, and what happens while one that goes has it still. Pure, over a read-only view.

An input is judged as the state after it. On the way there, what another *group* has must be let go of first: the two
may be on different nodes. Within a group the node that has it sees to both.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Protocol

from hasys.api.schema.kinds import KINDS, MEMBER_KINDS, RESOURCE_KINDS, Ref, Resource, copy, metadata, ref_of, resource
from hasys.model.farms import farm_of, is_seat
from hasys.v1 import objects_pb2 as pb

Disk = pb.SharedDisk | pb.ReplicatedVolume | pb.ReplicatedDirectory
"""What is mounted."""

_CLAIMING = (
    "VirtualIP", "SharedDisk", "ReplicatedVolume", "SystemdUnit", "PostgreSQL", "ReplicatedDirectory", "ConfigFile",
)  # fmt: skip


class View(Protocol):
    """What is read of the stored state."""

    def get(self, ref: Ref) -> pb.Object | None: ...

    def list(self, kind: str = "", group: str = "", limit: int = 0) -> list[pb.Object]: ...

    def group(self, name: str) -> pb.Group | None: ...

    def node(self, name: str) -> pb.Node | None: ...

    def members_of(self, group: str) -> Mapping[Ref, pb.Object]: ...

    def holders_of_address(self, address: str) -> tuple[Ref, ...]: ...


def both_farms(group: pb.Group, other: pb.Group | None) -> bool:
    """Every node serves them both, so they may have the same address. (Also for old log entries: it stays as it is.)"""
    return other is not None and group.spec.mode == other.spec.mode == pb.GroupSpec.Farm


def claims(part: Resource) -> dict[str, str]:
    """What nobody else may have at the same time: field and value."""
    if isinstance(part, pb.VirtualIP):
        return {"address": str(ipaddress.ip_interface(part.spec.address).ip)}
    if isinstance(part, pb.ReplicatedVolume):
        return {"device": part.spec.device, "drbdResource": part.spec.drbd_resource}
    if isinstance(part, pb.SharedDisk):
        return {"device": part.spec.device}
    if isinstance(part, pb.PostgreSQL):
        return {"cluster": part.spec.cluster}
    if isinstance(part, pb.ConfigFile):
        return {"path": part.spec.path}
    if isinstance(part, pb.LoadBalancer):
        protocol = pb.LoadBalancerSpec.Protocol.Name(part.spec.protocol)
        return {"port": f"{protocol} {part.spec.port} of {ipaddress.ip_address(part.spec.address)}"}
    if isinstance(part, pb.DnsName):
        return {"name": part.spec.name.rstrip(".").lower()}
    if isinstance(part, pb.SystemdUnit):
        return {"unit": part.spec.unit}
    return {}


def point_of(disk: Disk) -> str:
    """Where it is mounted."""
    return disk.spec.path if isinstance(disk, pb.ReplicatedDirectory) else disk.spec.mount_point


def is_address(address: str, other: str) -> bool:
    """The same one, however the other is spelled."""
    try:
        return str(ipaddress.ip_address(other)) == address
    except ValueError:
        return False


def share_a_node(one: pb.Group, other: pb.Group | None) -> bool:
    """May both run on the same node?"""
    return other is None or bool({n.name for n in one.spec.nodes} & {n.name for n in other.spec.nodes})


def in_each_others_way(one: Disk, other: Disk) -> bool:
    """One mount point is the other, or lies below it."""
    ours, theirs = f"{point_of(one)}/", f"{point_of(other)}/"
    return ours.startswith(theirs) or theirs.startswith(ours)


def goes(ref: Ref, view: View, removed: Collection[Ref]) -> bool:
    """It is being deleted, or will be by this input."""
    if ref in removed:
        return True
    obj = view.get(ref)
    return obj is not None and metadata(obj).HasField("deleting")


def replaced(objects: Sequence[pb.Object], view: View, removed: Collection[Ref]) -> list[Ref]:
    """What goes and leaves its name or its address to something new of the same group."""
    found: dict[Ref, None] = {}
    for obj in objects:
        ref = ref_of(obj)
        if not KINDS[ref.kind].grouped or view.get(ref) is not None:
            continue
        part = resource(obj)
        others = [Ref(kind, ref.group, ref.name) for kind in MEMBER_KINDS if kind != ref.kind]
        if isinstance(part, pb.VirtualIP):
            holders = view.holders_of_address(claims(part)["address"])
            others += [other for other in holders if other.group == ref.group]
        found |= {other: None for other in others if goes(other, view, removed)}
    return list(found)


def held(objects: Sequence[pb.Object], view: View, removed: Collection[Ref]) -> dict[Ref, Ref]:
    """Resources of the input -> what another group must let go of before they may be stored. Also where the groups have
    no node in common: the same path may be the same disk."""
    if not any(ref_of(obj).kind in _CLAIMING for obj in objects):
        return {}
    going: dict[tuple[str, str], list[Ref]] = {}
    disks: dict[Ref, Disk] = {}
    for kind in _CLAIMING:
        for obj in view.list(kind):
            ref, part = ref_of(obj), resource(obj)
            if part is not None and (ref in removed or part.metadata.HasField("deleting") or _left(ref, view, removed)):
                for claim in claims(part).items():
                    going.setdefault(claim, []).append(ref)
                if isinstance(part, Disk):
                    disks[ref] = part
    found: dict[Ref, Ref] = {}
    for obj in objects if going else ():
        ref, part = ref_of(obj), resource(obj)
        if part is None:
            continue
        others = [other for claim in claims(part).items() for other in going.get(claim, ())]
        if isinstance(part, Disk):
            others += [other for other, disk in disks.items() if in_each_others_way(part, disk)]
        if elsewhere := [other for other in others if farm_of(other.group) != ref.group]:
            found[ref] = elsewhere[0]
    return found


def _left(ref: Ref, view: View, removed: Collection[Ref]) -> bool:
    """Of a seat whose farm has it no more."""
    of = Ref(ref.kind, farm_of(ref.group), ref.name)
    return is_seat(ref.group) and (of in removed or view.get(of) is None)


def first_step(objects: Sequence[pb.Object], waiting: Collection[Ref], view: View) -> list[pb.Object]:
    """The input without the resources that must wait, and without what cannot be stored before them."""
    late = set(waiting)
    new = dict(_new(objects, view))
    while more := {ref for ref, part in new.items() if ref not in late and _after(ref, part) & late}:
        late |= more
    groups = {ref.group for ref in late}
    left = []
    for obj in objects:
        ref, part = ref_of(obj), resource(obj)
        if ref in late or (ref.kind == "Monitor" and ref.group in groups):
            continue
        if part is not None and _after(ref, part) & late:
            obj = copy(obj)
            part = resource(obj)
            assert part is not None
            names = {other.name for other in late if other.group == ref.group}
            part.spec.after[:] = [name for name in part.spec.after if name not in names]
        left.append(obj)
    return left


def _new(objects: Sequence[pb.Object], view: View) -> Iterator[tuple[Ref, Resource]]:
    for obj in objects:
        part = resource(obj)
        if part is not None and view.get(ref_of(obj)) is None:
            yield ref_of(obj), part


def _after(ref: Ref, part: Resource) -> set[Ref]:
    """Whatever could be meant by the names that it comes after."""
    return {Ref(kind, ref.group, name) for name in part.spec.after for kind in RESOURCE_KINDS}
