"""The exclusive claims of resources (addresses, devices, paths), and their handover from resources being deleted.

An input is validated against the state that results from it. On the way to that state, a claim that another *group*
holds must be released first, because the two groups may run on different nodes. Within one group, the node that runs
the group sequences both steps. All functions are pure and work on a read-only view.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Protocol

from hasys.api.schema.kinds import (
    KINDS,
    MEMBER_KINDS,
    RESOURCE_KINDS,
    RESOURCES,
    Ref,
    Resource,
    copy_object,
    metadata,
    ref_of,
    resource_kind,
    unwrap_resource,
)
from hasys.model.farm_names import farm_of, is_instance
from hasys.v1 import objects_pb2 as pb

_CLAIMING_KINDS = tuple(
    kind.name for kind in RESOURCES.values() if kind.awaits_release and (kind.claims or kind.mount_point)
)


class StateReader(Protocol):
    """Read-only access to the stored state."""

    def get(self, ref: Ref) -> pb.Object | None: ...

    def list(self, kind: str = "", group: str = "", limit: int = 0) -> list[pb.Object]: ...

    def group(self, name: str) -> pb.Group | None: ...

    def node(self, name: str) -> pb.Node | None: ...

    def members_of(self, group: str) -> Mapping[Ref, pb.Object]: ...

    def holders_of_address(self, address: str) -> tuple[Ref, ...]: ...


def are_both_farms(group: pb.Group, other: pb.Group | None) -> bool:
    """Return whether both groups are farms, which every node serves and which may therefore share an address.

    This rule also applies when old log entries are replayed, so it must not change.
    """
    return other is not None and group.spec.mode == other.spec.mode == pb.GroupSpec.Farm


def exclusive_claims_of(member: Resource) -> dict[str, str]:
    """Return a resource's addresses, devices or paths that no other may use at the same time, by field."""
    claims = resource_kind(member).claims
    return claims(member) if claims else {}


def mount_point_of(member: Resource) -> str | None:
    """Return the path at which the resource is mounted, or None if its kind mounts nothing."""
    mount_point = resource_kind(member).mount_point
    return mount_point(member) if mount_point else None


def can_share_node(group: pb.Group, other: pb.Group | None) -> bool:
    """Return whether both groups may run on the same node."""
    return other is None or bool({node.name for node in group.spec.nodes} & {node.name for node in other.spec.nodes})


def mount_points_overlap(point: str, other: str) -> bool:
    """Return whether one mount point equals or contains the other."""
    ours, theirs = f"{point}/", f"{other}/"
    return ours.startswith(theirs) or theirs.startswith(ours)


def is_going_away(ref: Ref, view: StateReader, removed: Collection[Ref]) -> bool:
    """Return whether the object is being deleted, or will be deleted by this input."""
    if ref in removed:
        return True
    obj = view.get(ref)
    return obj is not None and metadata(obj).HasField("deleting")


def find_replaced(objects: Sequence[pb.Object], view: StateReader, removed: Collection[Ref]) -> list[Ref]:
    """Return the objects being deleted whose name or address is taken over by a new object of the same group."""
    replaced: dict[Ref, None] = {}
    for obj in objects:
        ref = ref_of(obj)
        if not KINDS[ref.kind].grouped or view.get(ref) is not None:
            continue
        member = unwrap_resource(obj)
        others = [Ref(kind, ref.group, ref.name) for kind in MEMBER_KINDS if kind != ref.kind]
        if isinstance(member, pb.VirtualIP):
            holders = view.holders_of_address(exclusive_claims_of(member)["address"])
            others += [other for other in holders if other.group == ref.group]
        replaced |= {other: None for other in others if is_going_away(other, view, removed)}
    return list(replaced)


def find_blocking_resources(
    objects: Sequence[pb.Object], view: StateReader, removed: Collection[Ref]
) -> dict[Ref, Ref]:
    """Map each resource of the input to a resource that another group must release before it can be stored.

    This applies even if the groups have no node in common, because the same path may be the same disk.
    """
    if not any(ref_of(obj).kind in _CLAIMING_KINDS for obj in objects):
        return {}
    outgoing: dict[tuple[str, str], list[Ref]] = {}
    mount_points: dict[Ref, str] = {}
    for kind in _CLAIMING_KINDS:
        for obj in view.list(kind):
            ref, member = ref_of(obj), unwrap_resource(obj)
            if member is not None and (
                ref in removed or member.metadata.HasField("deleting") or _is_dropped_from_farm(ref, view, removed)
            ):
                for claim in exclusive_claims_of(member).items():
                    outgoing.setdefault(claim, []).append(ref)
                if (point := mount_point_of(member)) is not None:
                    mount_points[ref] = point
    blockers: dict[Ref, Ref] = {}
    for obj in objects if outgoing else ():
        ref, member = ref_of(obj), unwrap_resource(obj)
        if member is None:
            continue
        others = [other for claim in exclusive_claims_of(member).items() for other in outgoing.get(claim, ())]
        if (point := mount_point_of(member)) is not None:
            others += [other for other, theirs in mount_points.items() if mount_points_overlap(point, theirs)]
        if foreign := [other for other in others if farm_of(other.group) != ref.group]:
            blockers[ref] = foreign[0]
    return blockers


def _is_dropped_from_farm(ref: Ref, view: StateReader, removed: Collection[Ref]) -> bool:
    """Return whether the resource belongs to a farm instance whose farm no longer has that resource."""
    farm_ref = Ref(ref.kind, farm_of(ref.group), ref.name)
    return is_instance(ref.group) and (farm_ref in removed or view.get(farm_ref) is None)


def exclude_blocked_objects(
    objects: Sequence[pb.Object], waiting: Collection[Ref], view: StateReader
) -> list[pb.Object]:
    """Return the objects of an apply request that can be stored before other groups release their resources.

    The ``waiting`` resources are omitted, and so are the objects that cannot be stored before them.
    """
    deferred = set(waiting)
    new = dict(_new_resources(objects, view))
    while more := {
        ref for ref, member in new.items() if ref not in deferred and _start_dependency_refs(ref, member) & deferred
    }:
        deferred |= more
    groups = {ref.group for ref in deferred}
    remaining = []
    for obj in objects:
        ref, member = ref_of(obj), unwrap_resource(obj)
        if ref in deferred or (ref.kind == "Monitor" and ref.group in groups):
            continue
        if member is not None and _start_dependency_refs(ref, member) & deferred:
            obj = copy_object(obj)
            member = unwrap_resource(obj)
            assert member is not None
            names = {other.name for other in deferred if other.group == ref.group}
            member.spec.after[:] = [name for name in member.spec.after if name not in names]
        remaining.append(obj)
    return remaining


def _new_resources(objects: Sequence[pb.Object], view: StateReader) -> Iterator[tuple[Ref, Resource]]:
    for obj in objects:
        member = unwrap_resource(obj)
        if member is not None and view.get(ref_of(obj)) is None:
            yield ref_of(obj), member


def _start_dependency_refs(ref: Ref, member: Resource) -> set[Ref]:
    """Return every reference that a name in the resource's ``after`` list could stand for."""
    return {Ref(kind, ref.group, name) for name in member.spec.after for kind in RESOURCE_KINDS}
