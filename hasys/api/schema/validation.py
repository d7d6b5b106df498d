"""Validate the objects of an apply request.

Each object is first checked against the schema rules. The input as a whole is then checked against the stored state for
names, groups, start order and addresses. The functions are pure, and no user input makes them raise.
"""

from collections.abc import Collection, Iterator, Sequence

from hasys.api.schema import (
    farm_expansion,
    fencing_validation,
    field_rules,
    group_backups,
    group_dependencies,
    group_placement,
    monitor_validation,
    user_roles,
)
from hasys.api.schema.cycle_detection import find_cycle
from hasys.api.schema.errors import Fault
from hasys.api.schema.hidden_environment import check_no_placeholder
from hasys.api.schema.kinds import (
    KINDS,
    MEMBER_KINDS,
    RESOURCES,
    ObjectMessage,
    Ref,
    Resource,
    kind_of,
    ref_of,
    resource_kind,
    spec_of,
    unwrap,
    unwrap_resource,
)
from hasys.api.schema.post_apply_state_checks import PendingState
from hasys.api.schema.protobuf_time_conversion import requested_timing
from hasys.api.schema.resource_claims import (
    StateReader,
)
from hasys.model.coded_messages import msg
from hasys.model.timing import InvalidTiming
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

MAX_FAULTS = 100
"""The number of faults after which validation stops."""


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
        return [
            Fault(
                ref,
                "kind",
                msg(
                    "validation.kind_read_only", "{kinds} are managed by hasys and cannot be applied", kinds=kind.plural
                ),
            )
        ]
    if farm := farm_expansion.owning_farm(ref, message.metadata):
        return [
            Fault(
                ref,
                "",
                msg("validation.generated_by_farm", t"is generated from farm {farm}: edit the farm instead"),
            )
        ]
    faults = [Fault(ref, field, error) for field, error in field_rules.check(message.metadata, "metadata")]
    if kind.grouped and not ref.group:
        faults.append(
            Fault(
                ref,
                "metadata.group",
                msg(
                    "validation.group_missing",
                    "is missing: specify the group that this {kind} belongs to",
                    kind=kind.name,
                ),
            )
        )
    elif not kind.grouped and ref.group:
        faults.append(
            Fault(
                ref,
                "metadata.group",
                msg(
                    "validation.kind_not_grouped",
                    "kind {kind} does not belong to a group: remove this field",
                    kind=kind.name,
                ),
            )
        )
    faults.extend(Fault(ref, field, error) for field, error in field_rules.check(spec_of(message), "spec"))
    if not faults:
        resource = unwrap_resource(obj)
        problems = _cross_field_problems(message) if resource is None else resource_kind(resource).check_spec(resource)
        faults.extend(Fault(ref, field, error) for field, error in problems)
    return faults


def _cross_field_problems(message: ObjectMessage) -> Iterator[field_rules.Problem]:
    """Yield the contradictions between fields that are individually valid."""
    if isinstance(message, pb.Monitor):
        yield from monitor_validation.check(message.spec)
    elif isinstance(message, pb.Cluster):
        try:
            requested_timing(message.spec)
        except InvalidTiming as e:
            yield f"spec.{e.field}", str(e)
    elif isinstance(message, pb.Group):
        yield from group_backups.check(message.spec)
    elif isinstance(message, pb.Access):
        yield from user_roles.check(message)
    elif isinstance(message, pb.Fencing):
        yield from fencing_validation.check(message.spec)


class _Validator:
    """The validation of one input against the stored state."""

    def __init__(self, objects: Sequence[pb.Object], view: StateReader, removed: Collection[Ref]) -> None:
        self._objects = objects
        self._view = view
        self._removed = removed
        self._applied: dict[Ref, pb.Object] = {}
        self._state = PendingState(view, self._applied, removed)
        self._names: dict[tuple[str, str], Ref] = {}

    def faults(self) -> Iterator[Fault]:
        valid: list[tuple[Ref, pb.Object]] = []
        seen: set[Ref] = set()
        for index, obj in enumerate(self._objects):
            if kind_of(obj) is None:
                yield Fault(
                    Ref("Object", "", str(index)),
                    "kind",
                    msg("validation.kind_missing", "is missing: use one of {names}", names=", ".join(KINDS)),
                )
                continue
            ref = ref_of(obj)
            problems = check_object(obj)
            if ref in seen:
                problems.append(
                    Fault(ref, "metadata.name", msg("validation.duplicate_object", "is defined twice in this input"))
                )
            yield from problems
            seen.add(ref)
            if not problems:
                valid.append((ref, obj))
        self._applied.update(valid)
        for ref, obj in valid:
            yield from self._check_against_state(ref, obj)
        yield from group_placement.check_rules(self._view, self._applied)
        yield from group_backups.check_directories(self._state, self._applied)
        for kind in RESOURCES.values():
            if kind.check_group is not None:
                groups = {ref.group for ref, _ in self._state.objects(kind.name)}
                for group in sorted(groups & {ref.group for ref, _ in valid}):
                    yield from (Fault(*problem) for problem in kind.check_group(self._state.resources_of_group(group)))
        changed = [ref.group for ref, obj in valid if self._changes_start_order(ref, obj)]
        for group in dict.fromkeys([*changed, *(ref.group for ref in self._removed)]):
            yield from self._check_start_order(group)

    # ------------------------------------------------------------ checks against other objects
    def _check_against_state(self, ref: Ref, obj: pb.Object) -> Iterator[Fault]:
        message, old = unwrap(obj), self._view.get(ref)
        yield from (Fault(ref, field, error) for field, error in check_no_placeholder(obj))
        if old is not None and not isinstance(message, pb.Event):
            hint = (
                msg("validation.rename_hint", ", or rename the new object and apply with --prune") if ref.group else ""
            )
            for field, error in field_rules.check_immutable_fields(spec_of(unwrap(old)), spec_of(message), "spec"):
                member = unwrap_resource(obj)
                if member is not None and resource_kind(member).has_filtered_address:
                    error = msg(
                        "validation.address_needs_command",
                        t"cannot be changed in a manifest: run 'hasys config set {ref} address=ADDRESS' first",
                    )
                yield Fault(ref, field, error + hint)
        if isinstance(message, pb.Group):
            yield from self._check_group(ref, message)
        elif isinstance(message, pb.Fencing):
            yield from self._check_fencing(ref, message)
        elif isinstance(message, pb.Cluster) and old is None:
            yield Fault(
                ref,
                "metadata.name",
                msg("validation.wrong_cluster", "is not the name of this cluster: see 'hasys config get clusters'"),
            )
        elif (member := unwrap_resource(obj)) is not None:
            yield from self._check_resource(ref, member)
        elif isinstance(message, pb.Monitor):
            yield from self._check_monitor(ref, message)

    def _check_group(self, ref: Ref, group: pb.Group) -> Iterator[Fault]:
        seen: set[str] = set()
        for index, candidate in enumerate(group.spec.nodes):
            field = f"spec.nodes[{index}].name"
            node = self._view.node(candidate.name)
            if candidate.name in seen:
                yield Fault(
                    ref, field, msg("validation.duplicate_node", "node {node!r} is listed twice", node=candidate.name)
                )
            elif node is None:
                yield Fault(
                    ref,
                    field,
                    msg(
                        "validation.unknown_node",
                        "node {node!r} does not exist: use {names}",
                        node=candidate.name,
                        names=self._state.format_runnable_node_names(),
                    ),
                )
            elif node.spec.role == pb.NodeSpec.Witness:
                yield Fault(
                    ref,
                    field,
                    msg(
                        "validation.node_is_witness",
                        "node {node!r} is a witness, which votes but cannot run groups",
                        node=candidate.name,
                    ),
                )
            seen.add(candidate.name)
        yield from (
            Fault(ref, field, message)
            for field, message in farm_expansion.check_group(group, self._view.group(ref.name))
        )
        if group.spec.mode == pb.GroupSpec.Farm:
            groups = {ref_of(obj): obj for obj in (*self._view.list("Group"), *self._applied.values())}
            others = [obj.group for other, obj in groups.items() if other not in (ref, *self._removed)]
            yield from (
                Fault(ref, field, message) for field, message in farm_expansion.check_instance_limit(group, others)
            )
        yield from (
            *self._check_preconditions(ref, group),
            *group_dependencies.check_dependencies(ref, group, self._view, self._applied),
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
                yield Fault(
                    ref,
                    field,
                    msg(
                        "validation.precondition_unknown",
                        t"the group has no monitor {name!r}: apply it together with the group",
                    ),
                )
            elif obj.monitor.spec.on == mpb.MonitorSpec.Active:
                yield Fault(
                    ref,
                    field,
                    msg(
                        "validation.precondition_on_active",
                        t"monitor {name!r} runs only on the Active: set on: Standby or on: All",
                    ),
                )

    def _check_fencing(self, ref: Ref, fencing: pb.Fencing) -> Iterator[Fault]:
        node = self._view.node(ref.name)
        if node is None or node.spec.role == pb.NodeSpec.Witness:
            yield Fault(
                ref,
                "metadata.name",
                msg(
                    "validation.fencing_name",
                    "is not a node that runs groups: use one of {names}",
                    names=self._state.format_runnable_node_names(),
                ),
            )
        for index, name in enumerate(fencing.spec.nodes):
            other = self._view.node(name)
            if other is None or other.spec.role == pb.NodeSpec.Witness or name == ref.name:
                message = (
                    msg("validation.is_fenced_node", "is the node to be fenced")
                    if name == ref.name
                    else msg("validation.runs_no_groups", "is not a node that runs groups")
                )
                yield Fault(
                    ref,
                    f"spec.nodes[{index}]",
                    msg(
                        "validation.cannot_run_fence_agent",
                        "{node!r} {reason}, so it cannot run the fence agent",
                        node=name,
                        reason=message,
                    ),
                )

    def _check_resource(self, ref: Ref, member: Resource) -> Iterator[Fault]:
        yield from self._check_group_member(ref)
        group = self._state.group(ref.group)
        for field, message in farm_expansion.check_resource_fits_mode(member, group) if group is not None else ():
            yield Fault(ref, field, message)
        for field, message, *missing in resource_kind(member).check_in_state(ref, member, self._state):
            yield Fault(ref, field, message, missing_group=missing[0] if missing else "")

    def _check_monitor(self, ref: Ref, monitor: pb.Monitor) -> Iterator[Fault]:
        yield from self._check_group_member(ref)
        resources = {member.name: member.kind for member in self._state.resources_of_group(ref.group)}
        for field, message in monitor_validation.check_references(monitor.spec, resources):
            yield Fault(ref, field, message)
        for index, name in enumerate(monitor.spec.nodes):
            # A node can leave the group for a while, so any node of the cluster is valid.
            if (node := self._view.node(name)) is None or node.spec.role == pb.NodeSpec.Witness:
                problem = msg(
                    "validation.monitor_node",
                    "{node!r} is not a node that runs groups: use one of {names}",
                    node=name,
                    names=self._state.format_runnable_node_names(),
                )
                yield Fault(ref, f"spec.nodes[{index}]", problem)
        for field, other in (("group.name", monitor.spec.group.name), ("copy.group", monitor.spec.copy.group)):
            if other and self._state.group(other) is None:
                yield Fault(
                    ref,
                    f"spec.{field}",
                    msg("api.group_not_found", "group {group!r} does not exist", group=other),
                    missing_group=other,
                )
            elif field == "copy.group" and other:
                yield from self._check_replica_monitor(ref, monitor.spec.copy)

    def _check_replica_monitor(self, ref: Ref, monitor: mpb.CopyMonitor) -> Iterator[Fault]:
        known = sorted(
            member.name
            for member in self._state.resources_of_group(monitor.group)
            if RESOURCES[member.kind].has_replicas
        )
        if monitor.database not in known:
            message = msg(
                "validation.not_replicated",
                "group {group!r} has no replicated resource {name!r} (available: {names})",
                group=monitor.group,
                name=monitor.database,
                names=", ".join(known) or msg("validation.none", "none"),
            )
            yield Fault(ref, "spec.copy.database", message)

    def _check_group_member(self, ref: Ref) -> Iterator[Fault]:
        """Check the rules that apply to every object that belongs to a group."""
        group = self._state.group(ref.group)
        if group is None:
            yield Fault(
                ref,
                "metadata.group",
                msg(
                    "validation.group_not_applied",
                    t"group {ref.group!r} does not exist: apply it first or in the same request",
                ),
                missing_group=ref.group,
            )
            return
        if group.metadata.HasField("deleting"):
            yield Fault(
                ref,
                "metadata.group",
                msg("validation.group_deleting", t"group {ref.group!r} is being deleted: wait until it is gone"),
            )
        yield from self._check_unique_name(ref)

    def _check_unique_name(self, ref: Ref) -> Iterator[Fault]:
        first = self._names.setdefault((ref.group, ref.name), ref)
        others = [first] if first != ref else []
        for kind in MEMBER_KINDS if self._view.get(ref) is None else ():  # a stored object already owns its name
            other = Ref(kind, ref.group, ref.name)
            if other != first and self._view.get(other) is not None and not self._state.is_going_away(other):
                others.append(other)
        for other in others:
            message = msg(
                "validation.name_in_use", t"{other} already has this name in group {ref.group!r}: choose another name"
            )
            yield Fault(ref, "metadata.name", message + self._state.prune_hint(other, ref), is_self_contained=True)

    # ------------------------------------------------------------ start order
    def _changes_start_order(self, ref: Ref, obj: pb.Object) -> bool:
        """Return whether the object changes its ``after`` list.

        Otherwise it cannot add a cycle or a dangling reference.
        """
        member = unwrap_resource(obj)
        if member is None or not member.spec.after:
            return False
        old = self._view.get(ref)
        before = unwrap_resource(old) if old is not None else None
        return before is None or before.spec.after != member.spec.after

    def _check_start_order(self, group: str) -> Iterator[Fault]:
        members = self._state.resources_of_group(group)
        dependencies = {ref.name: member.spec.after for ref, member in members.items()}
        for ref, member in members.items():
            for index, other in enumerate(member.spec.after):
                if other not in dependencies:
                    known = ", ".join(sorted(set(dependencies) - {ref.name})) or msg("validation.none", "none")
                    message = msg(
                        "validation.unknown_predecessor",
                        "group {group!r} has no resource {name!r} (available: {names})",
                        group=group,
                        name=other,
                        names=known,
                    )
                    yield Fault(ref, f"spec.after[{index}]", message)
        cycle = find_cycle(dependencies)
        if cycle:
            culprit = next(ref for ref in members if ref.name == cycle[0])
            yield Fault(
                culprit,
                "spec.after",
                msg(
                    "validation.start_order_cycle",
                    "dependency cycle {cycle}: remove one dependency",
                    cycle=" -> ".join(cycle),
                ),
                is_self_contained=True,
            )
