"""Validate dependencies between groups (``spec.needs``): every group must exist, and there must be no cycle."""

from collections.abc import Iterator, Mapping

from hasys.api.schema.cycle_detection import find_cycle
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import Ref
from hasys.api.schema.resource_claims import StateReader
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


def check_dependencies(
    ref: Ref, group: pb.Group, view: StateReader, applied: Mapping[Ref, pb.Object]
) -> Iterator[Fault]:
    """Yield the faults in the group's dependencies, taking into account the objects that are applied with it."""
    if not group.spec.needs:
        return
    groups = {obj.group.metadata.name: obj.group for obj in view.list("Group")}
    groups |= {entry.name: obj.group for entry, obj in applied.items() if entry.kind == "Group"}
    for index, name in enumerate(group.spec.needs):
        field = f"spec.needs[{index}]"
        if name in group.spec.needs[:index]:
            yield Fault(ref, field, msg("validation.duplicate_group", "group {group!r} is listed twice", group=name))
        elif name == ref.name:
            yield Fault(ref, field, msg("validation.needs_itself", "a group cannot need itself: remove this entry"))
        elif name not in groups:
            yield Fault(
                ref,
                field,
                msg(
                    "validation.group_not_applied",
                    "group {group!r} does not exist: apply it first or in the same request",
                    group=name,
                ),
                missing_group=name,
            )
        elif groups[name].metadata.HasField("deleting"):
            yield Fault(
                ref, field, msg("validation.needed_group_deleting", "group {group!r} is being deleted", group=name)
            )
    cycle = find_cycle({name: [other for other in entry.spec.needs if other != name] for name, entry in groups.items()})
    first = next((name for name in cycle if Ref("Group", "", name) in applied), "")
    if first == ref.name:
        cycle_text = " -> ".join(cycle)
        yield Fault(
            ref,
            "spec.needs",
            msg(
                "validation.group_cycle",
                "dependency cycle {cycle}: none of these groups could start; remove one dependency",
                cycle=cycle_text,
            ),
        )


def check_no_dependents(ref: Ref, view: StateReader) -> list[Fault]:
    """Return a fault if other groups still depend on the group that is to be deleted."""
    dependents = [
        obj.group.metadata.name
        for obj in view.list("Group")
        if ref.name in obj.group.spec.needs and not obj.group.metadata.HasField("deleting")
    ]
    message = msg(
        "validation.group_has_dependents",
        "is needed by {names}: remove it from their spec.needs, or delete those groups first",
        names=", ".join(sorted(dependents)),
    )
    return [Fault(ref, "", message)] if dependents else []
