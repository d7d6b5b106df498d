"""Check whether an object may be deleted."""

from hasys.api.schema import farm_expansion, group_dependencies, group_placement
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import KINDS, Ref, unwrap_resource
from hasys.api.schema.resource_claims import StateReader
from hasys.model.coded_messages import msg
from hasys.model.data_restore import partly_restored_message
from hasys.model.placement_records import Phase
from hasys.v1 import objects_pb2 as pb


def check_no_restore(ref: Ref, view: StateReader) -> list[Fault]:
    """Refuse to release data or a service during a restore. Only the group keeps the service off the mixed data."""
    group = view.group(ref.name if ref.kind == "Group" else ref.group)
    if group is None or not group.status.restore.unfinished or ref.kind == "Monitor":
        return []
    is_outdated = group.status.phase == Phase.RUNNING
    return [] if is_outdated else [Fault(ref, "", partly_restored_message(group.metadata.name))]


def check_deletion(ref: Ref, view: StateReader) -> list[Fault]:
    """Return the validation errors that prevent the deletion of an object.

    A resource that others start after, or a group that others need or name in their placement rules, cannot be
    deleted until those references are gone.
    """
    if farm := farm_expansion.owning_farm(ref, pb.Metadata()):
        return [
            Fault(
                ref,
                "",
                msg("validation.generated_by_farm", t"is generated from farm {farm}: edit the farm instead"),
            )
        ]
    if faults := check_no_restore(ref, view):
        return faults
    if ref.kind == "Group":
        return [*group_dependencies.check_no_dependents(ref, view), *group_placement.check_not_named(ref, view)]
    if not KINDS[ref.kind].grouped:
        return []
    dependents = [
        other.name
        for other, obj in sorted(view.members_of(ref.group).items())
        if (member := unwrap_resource(obj)) is not None
        and ref.name in member.spec.after
        and not member.metadata.HasField("deleting")
    ]
    if not dependents:
        return []
    return [
        Fault(
            ref,
            "",
            msg(
                "validation.resource_has_dependents",
                "is listed in spec.after of {names}: change or delete those resources first",
                names=", ".join(dependents),
            ),
        )
    ]
