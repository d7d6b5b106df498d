"""A layout: the specs of some groups and of their members, without any status."""

import base64
import zlib
from collections.abc import Collection, Iterable, Iterator
from typing import cast

from google.protobuf.message import Message

from hasys.api.schema.kinds import Ref, copy_object, metadata, ref_of, unwrap, unwrap_resource
from hasys.api.schema.resource_claims import mount_point_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

Layout = dict[Ref, pb.Object]
DATA_KINDS = ("ReplicatedDirectory", "PostgreSQL")
"""The kinds with replicas that can join and leave a group."""


def group_ref(name: str) -> Ref:
    return Ref("Group", "", name)


def layout_of(objects: Iterable[pb.Object]) -> Layout:
    """Return copies of the objects that are not being deleted, with only what a manifest would contain."""
    layout = {}
    for original in objects:
        if not (stored := metadata(original)).HasField("deleting"):
            obj = layout[ref_of(original)] = copy_object(original)
            cast("Message", unwrap(obj)).ClearField("status")
            metadata(obj).CopyFrom(pb.Metadata(name=stored.name, group=stored.group, labels=stored.labels))
    return layout


def encode(layout: Layout) -> str:
    return base64.b64encode(zlib.compress(api.ApplyRequest(objects=layout.values()).SerializeToString())).decode()


def decode(text: str) -> Layout:
    return layout_of(api.ApplyRequest.FromString(zlib.decompress(base64.b64decode(text))).objects)


def group_names(layout: Layout, merged: Layout | None = None) -> list[str]:
    """Return the groups, each after those that it needs or follows, or else as their units start in ``merged``."""
    owners = units(layout)
    ranks = {owners[unit].group: rank for rank, unit in enumerate(units(merged or {})) if unit in owners}
    specs = {ref.name: obj.group.spec for ref, obj in layout.items() if ref.kind == "Group"}

    def depth(name: str) -> int:
        earlier = (*specs[name].needs, specs[name].placement.with_group)
        return 1 + max((depth(other) for other in earlier if other in specs), default=0)

    return sorted(specs, key=lambda name: (depth(name), ranks.get(name, 0), name))


def node_names(layout: Layout) -> list[str]:
    return list(dict.fromkeys(node.name for obj in layout.values() for node in obj.group.spec.nodes))


def directories(layout: Layout) -> dict[Ref, pb.ReplicatedDirectorySpec]:
    return {ref: obj.replicated_directory.spec for ref, obj in layout.items() if obj.HasField("replicated_directory")}


def mount_points(layout: Layout) -> list[str]:
    """Return the paths of the replicated directories, the volumes and the shared disks."""
    return sorted(filter(None, map(mount_point_of, filter(None, map(unwrap_resource, layout.values())))))


def files(layout: Layout) -> dict[Ref, pb.ConfigFileSpec]:
    return {ref: obj.config_file.spec for ref, obj in layout.items() if obj.HasField("config_file")}


def databases(layout: Layout) -> dict[Ref, pb.PostgreSQLSpec]:
    return {ref: obj.postgresql.spec for ref, obj in layout.items() if obj.HasField("postgresql")}


def units(layout: Layout) -> dict[str, Ref]:
    """Return the resource that runs each unit, in start order. A PostgreSQL counts as the unit that it replaces."""
    found = {obj.systemd_unit.spec.unit: ref for ref, obj in layout.items() if obj.HasField("systemd_unit")}
    for ref, spec in databases(layout).items():
        is_debian = not spec.cluster.startswith("/")
        found[f"postgresql@{spec.cluster.replace('/', '-')}.service" if is_debian else spec.cluster] = ref
    return dict(sorted(found.items(), key=lambda item: (len(predecessors(layout, item[1])), item[0])))


def added_units(before: Layout, after: Layout) -> list[str]:
    """Return the units of the SystemdUnits that no group had before, in start order."""
    known = units(before)
    return [unit for unit, ref in units(after).items() if unit not in known and after[ref].HasField("systemd_unit")]


def exclusions(obj: pb.Object) -> set[str]:
    return set(obj.replicated_directory.spec.exclude)


def predecessors(layout: Layout, ref: Ref) -> set[str]:
    """Return the names of the resources that start before this one, directly or indirectly."""
    after = {
        other.name: resource.spec.after
        for other, obj in layout.items()
        if other.group == ref.group and (resource := unwrap_resource(obj)) is not None
    }
    found: set[str] = set()
    remaining = [ref.name]
    while remaining:
        earlier = set(after.get(remaining.pop(), ())) - found
        found |= earlier
        remaining += earlier
    return found


def monitored_names(obj: pb.Object) -> Iterator[str]:
    """Yield the resources of its own group without which a monitor is invalid."""
    spec = obj.monitor.spec
    copied = spec.copy.database if spec.copy.group == obj.monitor.metadata.group else ""
    yield from filter(None, (spec.restart.resource, spec.replication.volume, copied, *spec.virtual_ip.resources))


def without(layout: Layout, removed: Collection[Ref]) -> Layout:
    """Return a copy without some objects, their monitors and all references to them. The start order is kept."""
    gone = {(ref.group, ref.name) for ref in removed}
    gone |= {
        (ref.group, ref.name)
        for ref, obj in layout.items()
        if any((ref.group, name) in gone for name in monitored_names(obj))
    }
    result = {ref: copy_object(obj) for ref, obj in layout.items() if (ref.group, ref.name) not in gone}
    for ref, obj in result.items():
        if (resource := unwrap_resource(obj)) is not None:
            skipped = (other for other in removed if other.group == ref.group and other.name in resource.spec.after)
            inherited = sorted(name for other in skipped for name in predecessors(layout, other))
            names = dict.fromkeys((*resource.spec.after, *inherited))
            resource.spec.after[:] = [name for name in names if (ref.group, name) not in gone]
        elif obj.HasField("group"):
            spec = obj.group.spec
            spec.failover.gates[:] = [name for name in spec.failover.gates if (ref.name, name) not in gone]
            _forget_groups(spec, {name for group, name in gone if not group})
    return {ref: obj for ref, obj in result.items() if ("", obj.monitor.spec.group.name) not in gone}


def _forget_groups(spec: pb.GroupSpec, names: Collection[str]) -> None:
    rules = spec.placement
    for field in (spec.needs, rules.apart_from, rules.prefer_with, rules.prefer_apart_from):
        if any(name in names for name in field):
            field[:] = [name for name in field if name not in names]
    if rules.with_group in names:
        rules.with_group = ""


def needs_restart(before: Layout, after: Layout) -> bool:
    """Return whether the groups must stop. A worker's directories are fixed while its group runs."""

    def describe(layout: Layout) -> object:
        shapes = {ref: sorted(spec.exclude) for ref, spec in directories(layout).items()}
        return set(group_names(layout)), shapes, set(databases(layout))

    return describe(before) != describe(after)


def pinned(layout: Layout, node: str) -> Layout:
    """Return a copy whose groups leave ``node`` neither after a fault nor when that node shuts down."""
    result = layout_of(layout.values())
    for spec in (obj.group.spec for obj in result.values() if obj.HasField("group")):
        spec.failover.mode = pb.Failover.Manual
        for entry in spec.nodes:
            # At a remote site, an explicit Auto also selects synchronous replication.
            if entry.name != node and not entry.HasField("takeover"):
                entry.takeover = pb.GroupNode.Manual
    return result
