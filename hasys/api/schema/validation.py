"""Validate the objects of an apply request.

Each object is first checked against the schema rules. The input as a whole is then checked against the stored state for
names, groups, start order and addresses. The functions are pure, and no user input makes them raise.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterator, Sequence

from hasys.api.schema import access, addresses, farms, group_dependencies, monitor_rules, rules
from hasys.api.schema.convert import requested_timing
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import (
    KINDS,
    MEMBER_KINDS,
    ObjectMessage,
    Ref,
    Resource,
    kind_of,
    load_balancer,
    ref_of,
    resource_in,
    unwrap,
)
from hasys.api.schema.resource_claims import (
    Disk,
    StateReader,
    claims_of,
    is_going_away,
    is_same_address,
    mount_point_of,
    mount_points_overlap,
    share_a_node,
)
from hasys.api.schema.start_order import find_cycle
from hasys.model.farms import is_instance
from hasys.model.timing import InvalidTiming
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

MAX_FAULTS = 100
"""The number of faults after which validation stops."""
_REPLICATED_KINDS = ("PostgreSQL", "ReplicatedDirectory")
"""The kinds that have a replica on each node, which a monitor can watch."""


def check_objects(objects: Sequence[pb.Object], view: StateReader, *, removed: Collection[Ref] = ()) -> list[Fault]:
    """Return all faults of applying these objects together while the ``removed`` ones are deleted."""
    faults: list[Fault] = []
    for fault in _Validator(objects, view, removed).faults():
        faults.append(fault)
        if len(faults) >= MAX_FAULTS:
            break
    return faults


def check_object(obj: pb.Object) -> list[Fault]:
    """Return the faults of one object, without regard to any other object."""
    ref, message = ref_of(obj), unwrap(obj)
    kind = KINDS[ref.kind]
    if not kind.user_writable or isinstance(message, pb.Event):
        return [Fault(ref, "kind", f"{kind.plural} are written by hasys itself: they cannot be applied")]
    if farm := farms.owning_farm(ref, message.metadata):
        return [Fault(ref, "", f"belongs to farm {farm}: change that")]
    faults = [Fault(ref, field, error) for field, error in rules.check(message.metadata, "metadata")]
    if kind.grouped and not ref.group:
        faults.append(Fault(ref, "metadata.group", f"is missing: name the group that this {kind.name} belongs to"))
    elif not kind.grouped and ref.group:
        faults.append(Fault(ref, "metadata.group", f"a {kind.name} belongs to no group: take it out"))
    faults.extend(Fault(ref, field, error) for field, error in rules.check(message.spec, "spec"))
    if not faults:
        faults.extend(Fault(ref, field, error) for field, error in _cross_field_problems(message))
    return faults


def _cross_field_problems(message: ObjectMessage) -> Iterator[rules.Problem]:
    """Yield the contradictions between fields that are individually valid."""
    if isinstance(message, pb.Monitor):
        yield from monitor_rules.check(message.spec)
    elif isinstance(message, pb.Cluster):
        try:
            requested_timing(message.spec)
        except InvalidTiming as e:
            text = str(e)
            yield "spec.profile" if text.startswith("profile") else "spec.timing", text
    elif isinstance(message, pb.Access | pb.Manager):
        yield from access.check(message)
    elif isinstance(message, pb.LoadBalancer):
        yield from load_balancer.check(message.spec)
    elif isinstance(message, pb.Fencing):
        for option in message.spec.options:
            if option == "action":
                yield "spec.options.action", "is chosen by hasys: set spec.action instead"
            elif any(word in option.lower() for word in _SECRET_KEYWORDS):
                hint = f"write it as a line {option}=... into spec.secretFile, on the nodes"
                yield f"spec.options.{option}", f"looks like a secret, and everybody could read it: {hint}"


_SECRET_KEYWORDS = ("passw", "secret", "token", "community")
"""Substrings that mark the name of a fencing option as secret."""
_DISK_KINDS = ("SharedDisk", "ReplicatedVolume", "ReplicatedDirectory")
"""The kinds of resource that are mounted on one node at a time."""


class _Validator:
    """The validation of one input against the stored state."""

    def __init__(self, objects: Sequence[pb.Object], view: StateReader, removed: Collection[Ref]) -> None:
        self._objects = objects
        self._view = view
        self._removed = removed
        self._applied: dict[Ref, pb.Object] = {}
        self._names: dict[tuple[str, str], Ref] = {}
        self._addresses: dict[str, list[Ref]] = {}

    def faults(self) -> Iterator[Fault]:
        valid: list[tuple[Ref, pb.Object]] = []
        for index, obj in enumerate(self._objects):
            kind = kind_of(obj)
            if kind is None:
                yield Fault(Ref("Object", "", str(index)), "kind", f"is missing: use one of {', '.join(KINDS)}")
                continue
            ref = ref_of(obj)
            problems = check_object(obj)
            if ref in self._applied:
                problems.append(Fault(ref, "metadata.name", "is given twice in this input"))
            yield from problems
            self._applied[ref] = obj
            if not problems:
                valid.append((ref, obj))
        self._applied = dict(valid)
        for ref, obj in valid:
            yield from self._check_against_state(ref, obj)
        balancer_groups = {ref.group for ref, _ in self._objects_after_apply("LoadBalancer")}
        for group in sorted(balancer_groups & {ref.group for ref, _ in valid}):
            yield from (
                Fault(*problems)
                for problems in load_balancer.check_start_order(self._resources_after_apply(group))
            )
        changed = [ref.group for ref, obj in valid if self._changes_start_order(ref, obj)]
        for group in dict.fromkeys([*changed, *(ref.group for ref in self._removed)]):
            yield from self._check_start_order(group)

    # ------------------------------------------------------------ checks against other objects
    def _check_against_state(self, ref: Ref, obj: pb.Object) -> Iterator[Fault]:
        message, old = unwrap(obj), self._view.get(ref)
        if old is not None and not isinstance(message, pb.Event):
            before = unwrap(old)
            assert not isinstance(before, pb.Event)
            hint = ", or give the new one another name and apply with --prune" if ref.group else ""
            for field, error in rules.immutable_changes(before.spec, message.spec, "spec"):
                yield Fault(ref, field, error + hint)
        if isinstance(message, pb.Group):
            yield from self._check_group(ref, message)
        elif isinstance(message, pb.Fencing):
            yield from self._check_fencing(ref, message)
        elif isinstance(message, pb.Cluster) and old is None:
            yield Fault(ref, "metadata.name", "is not this cluster: 'hasys get clusters' shows its name")
        elif (member := resource_in(obj)) is not None:
            yield from self._check_resource(ref, member)
        elif isinstance(message, pb.Monitor):
            yield from self._check_monitor(ref, message)

    def _check_group(self, ref: Ref, group: pb.Group) -> Iterator[Fault]:
        seen: set[str] = set()
        for index, candidate in enumerate(group.spec.nodes):
            field = f"spec.nodes[{index}].name"
            node = self._view.node(candidate.name)
            if candidate.name in seen:
                yield Fault(ref, field, f"node {candidate.name!r} is named twice")
            elif node is None:
                yield Fault(ref, field, f"node {candidate.name!r} does not exist: use {self._node_list()}")
            elif node.spec.role == pb.NodeSpec.Witness:
                yield Fault(ref, field, f"node {candidate.name!r} is a witness: it votes and runs nothing")
            seen.add(candidate.name)
        yield from (
            Fault(ref, field, message) for field, message in farms.check_group(group, self._view.group(ref.name))
        )
        if group.spec.mode == pb.GroupSpec.Farm:
            groups = {ref_of(obj): obj for obj in (*self._view.list("Group"), *self._applied.values())}
            others = [obj.group for other, obj in groups.items() if other not in (ref, *self._removed)]
            yield from (Fault(ref, field, message) for field, message in farms.check_instance_limit(group, others))
        yield from (
            *self._check_preconditions(ref, group),
            *group_dependencies.check_needs(ref, group, self._view, self._applied),
        )

    def _check_preconditions(self, ref: Ref, group: pb.Group) -> Iterator[Fault]:
        """Check that each entry of ``failover.gates`` names a monitor of the group that also runs on Standby nodes."""
        for index, name in enumerate(group.spec.failover.gates):
            monitor_ref = Ref("Monitor", ref.name, name)
            obj = self._applied.get(monitor_ref) or (
                self._view.get(monitor_ref) if monitor_ref not in self._removed else None
            )
            field = f"spec.failover.gates[{index}]"
            if obj is None:
                yield Fault(ref, field, f"the group has no monitor {name!r}: apply it together with the group")
            elif obj.monitor.spec.on == mpb.MonitorSpec.Active:
                yield Fault(ref, field, f"monitor {name!r} looks on the Active alone: give it on: Standby, or on: All")

    def _check_fencing(self, ref: Ref, fencing: pb.Fencing) -> Iterator[Fault]:
        node = self._view.node(ref.name)
        if node is None or node.spec.role == pb.NodeSpec.Witness:
            yield Fault(ref, "metadata.name", f"is no node that runs groups: name it like one of {self._node_list()}")
        for index, name in enumerate(fencing.spec.nodes):
            other = self._view.node(name)
            if other is None or other.spec.role == pb.NodeSpec.Witness or name == ref.name:
                message = "is the node itself" if name == ref.name else "is no node that runs groups"
                yield Fault(ref, f"spec.nodes[{index}]", f"{name!r} {message}: it cannot run the agent")

    def _check_resource(self, ref: Ref, member: Resource) -> Iterator[Fault]:
        yield from self._check_member(ref)
        group = self._group_of(ref)
        for field, message in farms.check_member(member, group) if group is not None else ():
            yield Fault(ref, field, message)
        if isinstance(member, pb.VirtualIP) and group is not None:
            yield from self._check_interfaces(ref, member, group)
            yield from self._check_address(ref, member)
        elif isinstance(member, Disk) and group is not None:
            yield from self._check_disk(ref, member, group)
            if isinstance(member, pb.ReplicatedDirectory):
                yield from self._check_first_copy(ref, member.spec.first_copy, group)
        elif isinstance(member, pb.PostgreSQL) and group is not None:
            yield from self._check_postgresql(ref, member, group)
        elif isinstance(member, pb.ConfigFile) and group is not None:
            yield from self._check_exclusive(ref, member, group)
        elif isinstance(member, pb.DnsName):
            yield from self._check_dns_name(ref, member)
        elif isinstance(member, pb.LoadBalancer) and group is not None:
            yield from self._check_exclusive(ref, member, group)
            nodes = [obj.node for obj in self._view.list("Node")]
            faults = load_balancer.check_in_group(member, group, self._resources_after_apply(ref.group), nodes)
            yield from (Fault(ref, field, message) for field, message in faults)

    def _check_monitor(self, ref: Ref, monitor: pb.Monitor) -> Iterator[Fault]:
        yield from self._check_member(ref)
        resources = {member.name: member.kind for member in self._resources_after_apply(ref.group)}
        for field, message in monitor_rules.check_references(monitor.spec, resources):
            yield Fault(ref, field, message)
        for field, other in (("group.name", monitor.spec.group.name), ("copy.group", monitor.spec.copy.group)):
            if other and self._group_of(Ref("Monitor", other, "")) is None:
                yield Fault(ref, f"spec.{field}", f"group {other!r} does not exist")
            elif field == "copy.group" and other:
                yield from self._check_replica_monitor(ref, monitor.spec.copy)

    def _check_replica_monitor(self, ref: Ref, monitor: mpb.CopyMonitor) -> Iterator[Fault]:
        known = sorted(
            member.name for member in self._resources_after_apply(monitor.group) if member.kind in _REPLICATED_KINDS
        )
        if monitor.database not in known:
            message = f"group {monitor.group!r} copies no {monitor.database!r}: it copies {', '.join(known) or 'none'}"
            yield Fault(ref, "spec.copy.database", message)

    def _check_member(self, ref: Ref) -> Iterator[Fault]:
        """Check the rules that apply to every object that belongs to a group."""
        group = self._group_of(ref)
        if group is None:
            yield Fault(ref, "metadata.group", f"group {ref.group!r} does not exist: apply it before or together")
            return
        if group.metadata.HasField("deleting"):
            yield Fault(ref, "metadata.group", f"group {ref.group!r} is being deleted: wait until it is gone")
        yield from self._check_unique_name(ref)

    def _check_unique_name(self, ref: Ref) -> Iterator[Fault]:
        first = self._names.setdefault((ref.group, ref.name), ref)
        others = [first] if first != ref else []
        for kind in MEMBER_KINDS if self._view.get(ref) is None else ():  # a stored object already owns its name
            other = Ref(kind, ref.group, ref.name)
            if other != first and self._view.get(other) is not None and not self._is_going_away(other):
                others.append(other)
        for other in others:
            message = f"{other} has this name in group {ref.group!r} already: choose another"
            yield Fault(ref, "metadata.name", message + self._prune_hint(other, ref))

    def _check_interfaces(self, ref: Ref, member: pb.VirtualIP, group: pb.Group) -> Iterator[Fault]:
        yield from (Fault(ref, field, message) for field, message in addresses.check(member.spec, group))
        if not member.spec.interface.per_node:
            if not member.spec.interface.name:
                yield Fault(ref, "spec.interface", "is missing: name the interface that gets the address")
            return
        candidates = member.spec.nodes or [node.name for node in group.spec.nodes]
        for name in sorted(member.spec.interface.per_node):
            if self._view.node(name) is None:
                yield Fault(ref, f"spec.interface.{name}", f"node {name!r} does not exist: use {self._node_list()}")
        for name in candidates:
            if name not in member.spec.interface.per_node:
                yield Fault(ref, "spec.interface", f"names no interface for node {name!r}, where the group can run")

    def _check_address(self, ref: Ref, member: pb.VirtualIP) -> Iterator[Fault]:
        address = ipaddress.ip_interface(member.spec.address).ip
        text, field = str(address), "spec.address"
        for obj in self._view.list("Node"):
            if any(is_same_address(text, node_address) for node_address in obj.node.spec.addresses):
                yield Fault(ref, field, f"{text} is the address of node {obj.node.metadata.name!r}: use a free one")
        others = [*self._view.holders_of_address(text), *self._addresses.get(text, ())]
        self._addresses.setdefault(text, []).append(ref)
        for other in dict.fromkeys(others):
            if other == ref or is_instance(other.group) or (other not in self._applied and self._is_going_away(other)):
                continue
            message = f"{text} belongs to {other} of group {other.group!r} already: use a free one"
            yield Fault(ref, field, message + self._prune_hint(other, ref))

    def _check_disk(self, ref: Ref, member: Disk, group: pb.Group) -> Iterator[Fault]:
        """Check that no device is mounted twice, and that no mount points overlap on a node."""
        field = "spec.path" if isinstance(member, pb.ReplicatedDirectory) else "spec.mountPoint"
        for other, obj in self._objects_after_apply(*_DISK_KINDS):
            if other == ref or not share_a_node(group, self._group_of(other)):
                continue
            disk = resource_in(obj)
            assert isinstance(disk, Disk)
            for claim, value in claims_of(member).items():
                if claims_of(disk).get(claim) == value:
                    message = f"{value} belongs to {other} of group {other.group!r} already"
                    yield Fault(
                        ref, f"spec.{claim}", f"{message}: it cannot be mounted twice{self._prune_hint(other, ref)}"
                    )
            if mount_points_overlap(disk, member):
                yield Fault(
                    ref, field,
                    f"{mount_point_of(member)} and {mount_point_of(disk)} of {other} in group {other.group!r} "
                    "lie in each other's way: choose another",
                )  # fmt: skip

    def _check_postgresql(self, ref: Ref, member: pb.PostgreSQL, group: pb.Group) -> Iterator[Fault]:
        """Check that only one group opens a node's replica of the database for writing."""
        yield from self._check_first_copy(ref, member.spec.first_copy, group)
        yield from self._check_exclusive(ref, member, group)

    @staticmethod
    def _check_first_copy(ref: Ref, first: str, group: pb.Group) -> Iterator[Fault]:
        nodes = [node.name for node in group.spec.nodes]
        if first and first not in nodes:
            message = f"{first!r} is none of the nodes of group {ref.group!r}: use one of {', '.join(nodes)}"
            yield Fault(ref, "spec.firstCopy", message)

    def _check_exclusive(self, ref: Ref, member: Resource, group: pb.Group) -> Iterator[Fault]:
        """Check that no other resource that can run on the same node has the same claims."""
        for other, obj in self._objects_after_apply(ref.kind):
            theirs = resource_in(obj)
            assert theirs is not None
            for field, value in claims_of(member).items():
                same = other != ref and claims_of(theirs).get(field) == value
                if same and share_a_node(group, self._group_of(other)):
                    message = f"{value} belongs to {other} of group {other.group!r} already"
                    yield Fault(ref, f"spec.{field}", message + self._prune_hint(other, ref))

    def _check_dns_name(self, ref: Ref, dns_name: pb.DnsName) -> Iterator[Fault]:
        known = [member.name for member in self._resources_after_apply(ref.group) if member.kind == "VirtualIP"]
        for index, name in enumerate(dns_name.spec.addresses):
            if name not in known:
                message = f"group {ref.group!r} has no VirtualIP {name!r}: it has {', '.join(sorted(known)) or 'none'}"
                yield Fault(ref, f"spec.addresses[{index}]", message)
        for other, obj in self._objects_after_apply(ref.kind):
            if other != ref and claims_of(obj.dns_name) == claims_of(dns_name):
                message = f"{dns_name.spec.name} belongs to {other} of group {other.group!r} already"
                yield Fault(ref, "spec.name", message + self._prune_hint(other, ref))

    def _objects_after_apply(self, *kinds: str) -> Iterator[tuple[Ref, pb.Object]]:
        """Return the user-written objects of these kinds as they will be once this input is applied."""
        listed = (obj for kind in kinds for obj in self._view.list(kind))
        stored = {ref: obj for obj in listed if not is_instance((ref := ref_of(obj)).group)}
        applied = {r: obj for r, obj in self._applied.items() if r.kind in kinds}
        return ((r, obj) for r, obj in sorted({**stored, **applied}.items()) if not self._is_going_away(r))

    def _prune_hint(self, other: Ref, successor: Ref) -> str:
        """Return a hint to use ``--prune`` if ``other`` may be the same object under its old name."""
        renamed = other not in self._applied and other.group == successor.group
        return f"; if this takes the place of {other.name}, apply with --prune" if renamed else ""

    def _is_going_away(self, ref: Ref) -> bool:
        return is_going_away(ref, self._view, self._removed)

    # ------------------------------------------------------------ start order
    def _changes_start_order(self, ref: Ref, obj: pb.Object) -> bool:
        """Return whether the object changes its ``after`` list.

        Otherwise it cannot add a cycle or a dangling reference.
        """
        member = resource_in(obj)
        if member is None or not member.spec.after:
            return False
        old = self._view.get(ref)
        before = resource_in(old) if old is not None else None
        return before is None or before.spec.after != member.spec.after

    def _check_start_order(self, group: str) -> Iterator[Fault]:
        members = self._resources_after_apply(group)
        dependencies = {ref.name: member.spec.after for ref, member in members.items()}
        for ref, member in members.items():
            for index, other in enumerate(member.spec.after):
                if other not in dependencies:
                    known = ", ".join(sorted(set(dependencies) - {ref.name})) or "none"
                    message = f"group {group!r} has no resource {other!r}: it has {known}"
                    yield Fault(ref, f"spec.after[{index}]", message)
        cycle = find_cycle(dependencies)
        if cycle:
            culprit = next(ref for ref in members if ref.name == cycle[0])
            yield Fault(culprit, "spec.after", f"goes round in a circle: {' -> '.join(cycle)}: take one arrow out")

    def _resources_after_apply(self, group: str) -> dict[Ref, Resource]:
        """Return the resources that the group will have, with those of the input first."""
        members: dict[Ref, Resource] = {}
        for ref, obj in (*self._applied.items(), *self._view.members_of(group).items()):
            member = resource_in(obj)
            if ref.group != group or member is None or ref in members or ref in self._removed:
                continue
            if ref in self._applied or not member.metadata.HasField("deleting"):
                members[ref] = member
        return members

    def _group_of(self, ref: Ref) -> pb.Group | None:
        given = self._applied.get(Ref("Group", "", ref.group))
        return given.group if given is not None else self._view.group(ref.group)

    def _node_list(self) -> str:
        names = [
            obj.node.metadata.name
            for obj in self._view.list("Node")
            if obj.node.spec.role != pb.NodeSpec.Witness
        ]  # fmt: skip
        return ", ".join(names) or "the names given to 'hasys init'"
