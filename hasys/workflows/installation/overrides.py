"""Keep the fields of a module's objects that the user has changed, when the module is rendered again."""

from collections.abc import Mapping, MutableSequence, Sequence
from contextlib import suppress

from hasys.api.schema import field_paths
from hasys.api.schema.kinds import Ref, copy_object, ref_of, unwrap_resource
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb

OVERRIDES_KEY = "module.overrides"
"""The key under which the fields are saved with the parameter values, as ``KIND/NAME:KEY``."""


def record_override(group: pb.Group, ref: Ref, key: str, *, is_set: bool) -> None:
    """Add a field or section to the record, or remove it."""
    answers, entry = group.spec.module.answers, f"{ref}:{key}"
    entries = {item for item in answers.get(OVERRIDES_KEY, "").split() if not f"{item}.".startswith(f"{entry}.")}
    answers.pop(OVERRIDES_KEY, None)
    if entries := entries | ({entry} if is_set else set()):
        answers[OVERRIDES_KEY] = " ".join(sorted(entries))


def keep_overrides(objects: Sequence[pb.Object], group: pb.Group, members: Mapping[Ref, pb.Object]) -> list[str]:
    """Copy the recorded fields from the stored group to ``objects``. Return a note for each replaced value."""
    record, notes = group.spec.module.answers.get(OVERRIDES_KEY, ""), []
    for obj in objects if record else ():
        ref = ref_of(obj)
        if obj.HasField("group"):
            obj.group.spec.module.answers[OVERRIDES_KEY] = record
        if (stored := pb.Object(group=group) if obj.HasField("group") else members.get(ref)) is None:
            continue
        for key in (item.partition(":")[2] for item in record.split() if item.startswith(f"{ref}:")):
            rendered = copy_object(obj)
            with suppress(Refused):  # The key names a node that has left the group.
                field_paths.copy_field(stored, obj, key)
            if field_paths.list_changes(rendered, obj):
                notes.append(_describe_kept(ref, key))
    return notes


def keep_edits(
    objects: Sequence[pb.Object], unedited: Sequence[pb.Object], group: pb.Group, members: Mapping[Ref, pb.Object]
) -> tuple[list[pb.Object], list[str]]:
    """Return ``objects`` with every difference between ``unedited`` and the stored group, whether recorded or not.

    ``unedited`` is the module's result for the saved values. Also returns a note for each edit that hides a new value.
    """
    bases, result, notes = {ref_of(obj): obj for obj in unedited}, [], []
    for obj in map(copy_object, objects):
        ref = ref_of(obj)
        if (base := bases.get(ref)) is not None:
            if (stored := pb.Object(group=group) if obj.HasField("group") else members.get(ref)) is None:
                continue  # The user has deleted it.
            versions = base, stored, obj
            affected = {change.key for change in field_paths.list_changes(base, obj)}
            for key in (change.key for change in field_paths.list_changes(base, stored)):
                if key == "after":
                    _merge_start_order(*(item.spec.after for item in filter(None, map(unwrap_resource, versions))))
                elif not key.startswith("module."):
                    field_paths.copy_field(stored, obj, field_paths.widen_to_absent_section(stored, key))
                    notes += [_describe_kept(ref, key)] if key in affected else []
        result.append(obj)
    return result, notes


def _merge_start_order(base: Sequence[str], stored: Sequence[str], new: MutableSequence[str]) -> None:
    """Replace ``new`` by the stored list, with the names that the new values add to ``base`` or remove from it."""
    kept = [name for name in stored if name in new or name not in base]
    new[:] = [*kept, *(name for name in new if name not in base and name not in kept)]


def _describe_kept(ref: Ref, key: str) -> str:
    return msg(
        "config.override_kept",
        t"{ref} keeps the {key} that you have set; for the module's value, run 'hasys config unset {ref} {key}'",
    )
