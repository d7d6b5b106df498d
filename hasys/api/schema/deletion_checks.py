"""Check whether an object may be deleted."""

from __future__ import annotations

from hasys.api.schema import farm_expansion, group_dependencies, group_placement
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import KINDS, Ref, unwrap_resource
from hasys.api.schema.resource_claims import StateReader
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb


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
                msg("validation.generated_by_farm", "is generated from farm {farm}: edit the farm instead", farm=farm),
            )
        ]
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
