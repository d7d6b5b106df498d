"""Is an input acceptable? The rules of the schema for each object, then what only the whole can tell: names, groups,
arrows, addresses. Pure functions over a read-only view; user input never makes them raise."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterator, Sequence

from hasys.api.schema import access, addresses, balancing, farms, monitors, needs, rules
from hasys.api.schema.claims import Disk, View, claims, goes, in_each_others_way, is_address, point_of, share_a_node
from hasys.api.schema.convert import chosen_timing
from hasys.api.schema.errors import Fault
from hasys.api.schema.flow import find_cycle
from hasys.api.schema.kinds import KINDS, MEMBER_KINDS, Inner, Ref, Resource, inner, kind_of, ref_of, resource
from hasys.model.farms import is_seat
from hasys.model.timing import TimingRefused
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

FAULTS = 100
"""Faults after which looking for more stops."""
_COPIED = ("PostgreSQL", "ReplicatedDirectory")
"""Kinds of which each node has a copy that can be watched."""


def check_objects(objects: Sequence[pb.Object], view: View, *, removed: Collection[Ref] = ()) -> list[Fault]:
    """Everything wrong with applying these objects together, while the ``removed`` ones go. Empty: acceptable."""
    faults: list[Fault] = []
    for fault in _Input(objects, view, removed).faults():
        faults.append(fault)
        if len(faults) >= FAULTS:
            break
    return faults


def check_alone(obj: pb.Object) -> list[Fault]:
    """What is wrong with one object, whatever else there is."""
    ref, message = ref_of(obj), inner(obj)
    kind = KINDS[ref.kind]
    if not kind.applied or isinstance(message, pb.Event):
        return [Fault(ref, "kind", f"{kind.plural} are written by hasys itself: they cannot be applied")]
    if farm := farms.written_by_hasys(ref, message.metadata):
        return [Fault(ref, "", f"belongs to farm {farm}: change that")]
    faults = [Fault(ref, field, why) for field, why in rules.check(message.metadata, "metadata")]
    if kind.grouped and not ref.group:
        faults.append(Fault(ref, "metadata.group", f"is missing: name the group that this {kind.name} belongs to"))
    elif not kind.grouped and ref.group:
        faults.append(Fault(ref, "metadata.group", f"a {kind.name} belongs to no group: take it out"))
    faults.extend(Fault(ref, field, why) for field, why in rules.check(message.spec, "spec"))
    if not faults:
        faults.extend(Fault(ref, field, why) for field, why in _contradictions(message))
    return faults


def _contradictions(message: Inner) -> Iterator[rules.Problem]:
    """Of fields that are right by themselves."""
    if isinstance(message, pb.Monitor):
        yield from monitors.check(message.spec)
    elif isinstance(message, pb.Cluster):
        try:
            chosen_timing(message.spec)
        except TimingRefused as e:
            text = str(e)
            yield "spec.profile" if text.startswith("profile") else "spec.timing", text
    elif isinstance(message, pb.Access | pb.Manager):
        yield from access.check(message)
    elif isinstance(message, pb.LoadBalancer):
        yield from balancing.check(message.spec)
    elif isinstance(message, pb.Fencing):
        for option in message.spec.options:
            if option == "action":
                yield "spec.options.action", "is chosen by hasys: set spec.action instead"
            elif any(word in option.lower() for word in _SECRETS):
                mend = f"write it as a line {option}=... into spec.secretFile, on the nodes"
                yield f"spec.options.{option}", f"looks like a secret, and everybody could read it: {mend}"


_SECRETS = ("passw", "secret", "token", "community")
"""Parts of the names of options that nobody may see."""
_DISKS = ("SharedDisk", "ReplicatedVolume", "ReplicatedDirectory")
"""Kinds of resources that are mounted on one node at a time."""


class _Input:
    """One input beside the stored state."""

    def __init__(self, objects: Sequence[pb.Object], view: View, removed: Collection[Ref]) -> None:
        self._objects = objects
        self._view = view
        self._removed = removed
        self._given: dict[Ref, pb.Object] = {}
        self._names: dict[tuple[str, str], Ref] = {}
        self._addresses: dict[str, list[Ref]] = {}

    def faults(self) -> Iterator[Fault]:
        sound: list[tuple[Ref, pb.Object]] = []
        for number, obj in enumerate(self._objects):
            kind = kind_of(obj)
            if kind is None:
                yield Fault(Ref("Object", "", str(number)), "kind", f"is missing: use one of {', '.join(KINDS)}")
                continue
            ref = ref_of(obj)
            found = check_alone(obj)
            if ref in self._given:
                found.append(Fault(ref, "metadata.name", "is given twice in this input"))
            yield from found
            self._given[ref] = obj
            if not found:
                sound.append((ref, obj))
        self._given = dict(sound)
        for ref, obj in sound:
            yield from self._together(ref, obj)
        balanced = {ref.group for ref, _ in self._as_they_will_be("LoadBalancer")}
        for group in sorted(balanced & {ref.group for ref, _ in sound}):
            yield from (Fault(*found) for found in balancing.order(self._members(group)))
        changed = [ref.group for ref, obj in sound if self._arrows_change(ref, obj)]
        for group in dict.fromkeys([*changed, *(ref.group for ref in self._removed)]):
            yield from self._flow(group)

    # ------------------------------------------------------------ beside the others
    def _together(self, ref: Ref, obj: pb.Object) -> Iterator[Fault]:
        message, old = inner(obj), self._view.get(ref)
        if old is not None and not isinstance(message, pb.Event):
            before = inner(old)
            assert not isinstance(before, pb.Event)
            other = ", or give the new one another name and apply with --prune" if ref.group else ""
            for field, why in rules.immutable_changes(before.spec, message.spec, "spec"):
                yield Fault(ref, field, why + other)
        if isinstance(message, pb.Group):
            yield from self._group(ref, message)
        elif isinstance(message, pb.Fencing):
            yield from self._fencing(ref, message)
        elif isinstance(message, pb.Cluster) and old is None:
            yield Fault(ref, "metadata.name", "is not this cluster: 'hasys get clusters' shows its name")
        elif (part := resource(obj)) is not None:
            yield from self._resource(ref, part)
        elif isinstance(message, pb.Monitor):
            yield from self._monitor(ref, message)

    def _group(self, ref: Ref, group: pb.Group) -> Iterator[Fault]:
        seen: set[str] = set()
        for number, one in enumerate(group.spec.nodes):
            field = f"spec.nodes[{number}].name"
            node = self._view.node(one.name)
            if one.name in seen:
                yield Fault(ref, field, f"node {one.name!r} is named twice")
            elif node is None:
                yield Fault(ref, field, f"node {one.name!r} does not exist: use {self._nodes()}")
            elif node.spec.role == pb.NodeSpec.Witness:
                yield Fault(ref, field, f"node {one.name!r} is a witness: it votes and runs nothing")
            seen.add(one.name)
        yield from (Fault(ref, field, why) for field, why in farms.check_group(group, self._view.group(ref.name)))
        if group.spec.mode == pb.GroupSpec.Farm:
            known = {ref_of(obj): obj for obj in (*self._view.list("Group"), *self._given.values())}
            others = [obj.group for other, obj in known.items() if other not in (ref, *self._removed)]
            yield from (Fault(ref, field, why) for field, why in farms.check_room(group, others))
        yield from (*self._gates(ref, group), *needs.faults(ref, group, self._view, self._given))

    def _gates(self, ref: Ref, group: pb.Group) -> Iterator[Fault]:
        """A gate is a monitor of the group that looks where the group is not."""
        for number, name in enumerate(group.spec.failover.gates):
            of = Ref("Monitor", ref.name, name)
            obj = self._given.get(of) or (self._view.get(of) if of not in self._removed else None)
            field = f"spec.failover.gates[{number}]"
            if obj is None:
                yield Fault(ref, field, f"the group has no monitor {name!r}: apply it together with the group")
            elif obj.monitor.spec.on == mpb.MonitorSpec.Active:
                yield Fault(ref, field, f"monitor {name!r} looks on the Active alone: give it on: Standby, or on: All")

    def _fencing(self, ref: Ref, fencing: pb.Fencing) -> Iterator[Fault]:
        node = self._view.node(ref.name)
        if node is None or node.spec.role == pb.NodeSpec.Witness:
            yield Fault(ref, "metadata.name", f"is no node that runs groups: name it like one of {self._nodes()}")
        for number, name in enumerate(fencing.spec.nodes):
            other = self._view.node(name)
            if other is None or other.spec.role == pb.NodeSpec.Witness or name == ref.name:
                why = "is the node itself" if name == ref.name else "is no node that runs groups"
                yield Fault(ref, f"spec.nodes[{number}]", f"{name!r} {why}: it cannot run the agent")

    def _resource(self, ref: Ref, part: Resource) -> Iterator[Fault]:
        yield from self._member(ref)
        group = self._group_of(ref)
        for field, why in farms.check_member(part, group) if group is not None else ():
            yield Fault(ref, field, why)
        if isinstance(part, pb.VirtualIP) and group is not None:
            yield from self._interfaces(ref, part, group)
            yield from self._address(ref, part)
        elif isinstance(part, Disk) and group is not None:
            yield from self._disk(ref, part, group)
            if isinstance(part, pb.ReplicatedDirectory):
                yield from self._copied(ref, part.spec.first_copy, group)
        elif isinstance(part, pb.PostgreSQL) and group is not None:
            yield from self._postgresql(ref, part, group)
        elif isinstance(part, pb.ConfigFile) and group is not None:
            yield from self._alone(ref, part, group)
        elif isinstance(part, pb.DnsName):
            yield from self._name(ref, part)
        elif isinstance(part, pb.LoadBalancer) and group is not None:
            yield from self._alone(ref, part, group)
            nodes = [obj.node for obj in self._view.list("Node")]
            faults = balancing.beside(part, group, self._members(ref.group), nodes)
            yield from (Fault(ref, field, why) for field, why in faults)

    def _monitor(self, ref: Ref, monitor: pb.Monitor) -> Iterator[Fault]:
        yield from self._member(ref)
        resources = {member.name: member.kind for member in self._members(ref.group)}
        for field, why in monitors.check_names(monitor.spec, resources):
            yield Fault(ref, field, why)
        for field, other in (("group.name", monitor.spec.group.name), ("copy.group", monitor.spec.copy.group)):
            if other and self._group_of(Ref("Monitor", other, "")) is None:
                yield Fault(ref, f"spec.{field}", f"group {other!r} does not exist")
            elif field == "copy.group" and other:
                yield from self._database(ref, monitor.spec.copy)

    def _database(self, ref: Ref, wanted: mpb.CopyMonitor) -> Iterator[Fault]:
        known = sorted(member.name for member in self._members(wanted.group) if member.kind in _COPIED)
        if wanted.database not in known:
            why = f"group {wanted.group!r} copies no {wanted.database!r}: it copies {', '.join(known) or 'none'}"
            yield Fault(ref, "spec.copy.database", why)

    def _member(self, ref: Ref) -> Iterator[Fault]:
        """What holds for everything that belongs to a group."""
        group = self._group_of(ref)
        if group is None:
            yield Fault(ref, "metadata.group", f"group {ref.group!r} does not exist: apply it before or together")
            return
        if group.metadata.HasField("deleting"):
            yield Fault(ref, "metadata.group", f"group {ref.group!r} is being deleted: wait until it is gone")
        yield from self._unique_name(ref)

    def _unique_name(self, ref: Ref) -> Iterator[Fault]:
        first = self._names.setdefault((ref.group, ref.name), ref)
        others = [first] if first != ref else []
        for kind in MEMBER_KINDS if self._view.get(ref) is None else ():  # what is stored has its name already
            other = Ref(kind, ref.group, ref.name)
            if other != first and self._view.get(other) is not None and not self._goes(other):
                others.append(other)
        for other in others:
            why = f"{other} has this name in group {ref.group!r} already: choose another"
            yield Fault(ref, "metadata.name", why + self._or_prune(other, ref))

    def _interfaces(self, ref: Ref, part: pb.VirtualIP, group: pb.Group) -> Iterator[Fault]:
        yield from (Fault(ref, field, why) for field, why in addresses.check(part.spec, group))
        if not part.spec.interface.per_node:
            if not part.spec.interface.name:
                yield Fault(ref, "spec.interface", "is missing: name the interface that gets the address")
            return
        candidates = part.spec.nodes or [one.name for one in group.spec.nodes]
        for name in sorted(part.spec.interface.per_node):
            if self._view.node(name) is None:
                yield Fault(ref, f"spec.interface.{name}", f"node {name!r} does not exist: use {self._nodes()}")
        for name in candidates:
            if name not in part.spec.interface.per_node:
                yield Fault(ref, "spec.interface", f"names no interface for node {name!r}, where the group can run")

    def _address(self, ref: Ref, part: pb.VirtualIP) -> Iterator[Fault]:
        address = ipaddress.ip_interface(part.spec.address).ip
        text, field = str(address), "spec.address"
        for obj in self._view.list("Node"):
            if any(is_address(text, one) for one in obj.node.spec.addresses):
                yield Fault(ref, field, f"{text} is the address of node {obj.node.metadata.name!r}: use a free one")
        others = [*self._view.holders_of_address(text), *self._addresses.get(text, ())]
        self._addresses.setdefault(text, []).append(ref)
        for other in dict.fromkeys(others):
            if other == ref or is_seat(other.group) or (other not in self._given and self._goes(other)):
                continue
            why = f"{text} belongs to {other} of group {other.group!r} already: use a free one"
            yield Fault(ref, field, why + self._or_prune(other, ref))

    def _disk(self, ref: Ref, part: Disk, group: pb.Group) -> Iterator[Fault]:
        """No second mount: neither of the device, nor over or under another disk's mount point on the same node."""
        field = "spec.path" if isinstance(part, pb.ReplicatedDirectory) else "spec.mountPoint"
        for other, obj in self._as_they_will_be(*_DISKS):
            if other == ref or not share_a_node(group, self._group_of(other)):
                continue
            disk = resource(obj)
            assert isinstance(disk, Disk)
            for claim, value in claims(part).items():
                if claims(disk).get(claim) == value:
                    why = f"{value} belongs to {other} of group {other.group!r} already"
                    yield Fault(ref, f"spec.{claim}", f"{why}: it cannot be mounted twice{self._or_prune(other, ref)}")
            if in_each_others_way(disk, part):
                yield Fault(
                    ref, field,
                    f"{point_of(part)} and {point_of(disk)} of {other} in group {other.group!r} "
                    "lie in each other's way: choose another",
                )  # fmt: skip

    def _postgresql(self, ref: Ref, part: pb.PostgreSQL, group: pb.Group) -> Iterator[Fault]:
        """Each node has one copy, which one group opens for writing."""
        yield from self._copied(ref, part.spec.first_copy, group)
        yield from self._alone(ref, part, group)

    @staticmethod
    def _copied(ref: Ref, first: str, group: pb.Group) -> Iterator[Fault]:
        nodes = [one.name for one in group.spec.nodes]
        if first and first not in nodes:
            why = f"{first!r} is none of the nodes of group {ref.group!r}: use one of {', '.join(nodes)}"
            yield Fault(ref, "spec.firstCopy", why)

    def _alone(self, ref: Ref, part: Resource, group: pb.Group) -> Iterator[Fault]:
        """Nobody else has what it claims, on the same node."""
        for other, obj in self._as_they_will_be(ref.kind):
            theirs = resource(obj)
            assert theirs is not None
            for field, value in claims(part).items():
                same = other != ref and claims(theirs).get(field) == value
                if same and share_a_node(group, self._group_of(other)):
                    why = f"{value} belongs to {other} of group {other.group!r} already"
                    yield Fault(ref, f"spec.{field}", why + self._or_prune(other, ref))

    def _name(self, ref: Ref, part: pb.DnsName) -> Iterator[Fault]:
        known = [member.name for member in self._members(ref.group) if member.kind == "VirtualIP"]
        for number, name in enumerate(part.spec.addresses):
            if name not in known:
                why = f"group {ref.group!r} has no VirtualIP {name!r}: it has {', '.join(sorted(known)) or 'none'}"
                yield Fault(ref, f"spec.addresses[{number}]", why)
        for other, obj in self._as_they_will_be(ref.kind):
            if other != ref and claims(obj.dns_name) == claims(part):
                why = f"{part.spec.name} belongs to {other} of group {other.group!r} already"
                yield Fault(ref, "spec.name", why + self._or_prune(other, ref))

    def _as_they_will_be(self, *kinds: str) -> Iterator[tuple[Ref, pb.Object]]:
        """All of these kinds that somebody wrote, once this is applied."""
        found = (obj for kind in kinds for obj in self._view.list(kind))
        stored = {ref: obj for obj in found if not is_seat((ref := ref_of(obj)).group)}
        given = {r: obj for r, obj in self._given.items() if r.kind in kinds}
        return ((r, obj) for r, obj in sorted({**stored, **given}.items()) if not self._goes(r))

    def _or_prune(self, other: Ref, successor: Ref) -> str:
        """What was renamed is still there under its old name."""
        renamed = other not in self._given and other.group == successor.group
        return f"; if this takes the place of {other.name}, apply with --prune" if renamed else ""

    def _goes(self, ref: Ref) -> bool:
        return goes(ref, self._view, self._removed)

    # ------------------------------------------------------------ arrows
    def _arrows_change(self, ref: Ref, obj: pb.Object) -> bool:
        """Could this object make a circle, or an arrow to nowhere? Without new arrows it cannot."""
        part = resource(obj)
        if part is None or not part.spec.after:
            return False
        old = self._view.get(ref)
        before = resource(old) if old is not None else None
        return before is None or before.spec.after != part.spec.after

    def _flow(self, group: str) -> Iterator[Fault]:
        parts = self._members(group)
        arrows = {ref.name: part.spec.after for ref, part in parts.items()}
        for ref, part in parts.items():
            for number, other in enumerate(part.spec.after):
                if other not in arrows:
                    known = ", ".join(sorted(set(arrows) - {ref.name})) or "none"
                    why = f"group {group!r} has no resource {other!r}: it has {known}"
                    yield Fault(ref, f"spec.after[{number}]", why)
        cycle = find_cycle(arrows)
        if cycle:
            culprit = next(ref for ref in parts if ref.name == cycle[0])
            yield Fault(culprit, "spec.after", f"goes round in a circle: {' -> '.join(cycle)}: take one arrow out")

    def _members(self, group: str) -> dict[Ref, Resource]:
        """The resources that the group will have: those given first."""
        members: dict[Ref, Resource] = {}
        for ref, obj in (*self._given.items(), *self._view.members_of(group).items()):
            part = resource(obj)
            if ref.group != group or part is None or ref in members or ref in self._removed:
                continue
            if ref in self._given or not part.metadata.HasField("deleting"):
                members[ref] = part
        return members

    def _group_of(self, ref: Ref) -> pb.Group | None:
        given = self._given.get(Ref("Group", "", ref.group))
        return given.group if given is not None else self._view.group(ref.group)

    def _nodes(self) -> str:
        names = [
            obj.node.metadata.name
            for obj in self._view.list("Node")
            if obj.node.spec.role != pb.NodeSpec.Witness
        ]  # fmt: skip
        return ", ".join(names) or "the names given to 'hasys init'"
