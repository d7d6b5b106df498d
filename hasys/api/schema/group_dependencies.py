"""Validate dependencies between groups (``spec.needs``): every group must exist, and there must be no cycle."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from hasys.api.schema.cycle_detection import find_cycle
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import Ref
from hasys.api.schema.resource_claims import StateReader
from hasys.v1 import objects_pb2 as pb


def check_needs(ref: Ref, group: pb.Group, view: StateReader, applied: Mapping[Ref, pb.Object]) -> Iterator[Fault]:
    """Yield the faults in the group's dependencies, taking into account the objects that are applied with it."""
    if not group.spec.needs:
        return
    groups = {obj.group.metadata.name: obj.group for obj in view.list("Group")}
    groups |= {entry.name: obj.group for entry, obj in applied.items() if entry.kind == "Group"}
    for index, name in enumerate(group.spec.needs):
        field = f"spec.needs[{index}]"
        if name in group.spec.needs[:index]:
            yield Fault(ref, field, f"group {name!r} is named twice")
        elif name == ref.name:
            yield Fault(ref, field, "is the group itself: take it out")
        elif name not in groups:
            yield Fault(ref, field, f"group {name!r} does not exist: apply it before or together")
        elif groups[name].metadata.HasField("deleting"):
            yield Fault(ref, field, f"group {name!r} is being deleted")
    cycle = find_cycle({name: [other for other in entry.spec.needs if other != name] for name, entry in groups.items()})
    first = next((name for name in cycle if Ref("Group", "", name) in applied), "")
    if first == ref.name:
        cycle_text = " -> ".join(cycle)
        yield Fault(ref, "spec.needs", f"goes round in a circle: {cycle_text}: none of them could start: take one out")


def check_not_needed(ref: Ref, view: StateReader) -> list[Fault]:
    """Return a fault if other groups still depend on the group that is to be deleted."""
    dependents = [
        obj.group.metadata.name
        for obj in view.list("Group")
        if ref.name in obj.group.spec.needs and not obj.group.metadata.HasField("deleting")
    ]
    message = (
        f"{', '.join(sorted(dependents))} cannot start without it: take it out of spec.needs there, "
        "or delete that first"
    )
    return [Fault(ref, "", message)] if dependents else []
