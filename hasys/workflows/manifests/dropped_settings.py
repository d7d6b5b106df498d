"""Find what ``hasys protect`` has recorded in a group, and a manifest would drop by replacing that group."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from hasys.api.schema import field_paths
from hasys.api.schema.group_backups import with_stored_settings
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import msg
from hasys.model.service_protection import BOOT_UNITS_LABEL
from hasys.v1 import objects_pb2 as pb

_RECORDED_KEYS = ("module.name", "module.answers.", f"labels.{BOOT_UNITS_LABEL}", "localPaths", "localUnits")
_WATCHED_KEYS = (*_RECORDED_KEYS, field_paths.DISPLAY_NAME, "labels.hasys.")
_STOP_TIMEOUT = "failover.stopTimeout"


@dataclass(slots=True)
class DroppedSettings:
    warnings: list[str] = field(default_factory=list)
    originals: list[pb.Object] = field(default_factory=list)
    """The stored objects that lose a setting which no earlier version of the user's own manifest would have."""


def find_dropped_settings(objects: Iterable[pb.Object], stored: Mapping[Ref, pb.Object]) -> DroppedSettings:
    """Return a warning for each object that omits such a setting. One that states another value needs none."""
    result = DroppedSettings()
    for obj in objects:
        if (old := stored.get(ref := ref_of(obj))) is None:
            continue
        dropped = [
            change
            for change in field_paths.list_changes(old, with_stored_settings(obj, old))
            if (change.key.startswith(_WATCHED_KEYS) and not change.new)
            or (change.key == _STOP_TIMEOUT and _shortens_stop_by_omission(obj.group, old.group))
        ]
        # An answer can be a secret.
        names = ("module.answers" if c.key.startswith("module.answers.") else f"{c.key}={c.old}" for c in dropped)
        if dropped:
            if any(change.key.startswith(_RECORDED_KEYS) for change in dropped):
                result.originals.append(old)
            result.warnings.append(
                msg(
                    "apply_workflow.drops_settings",
                    "warning: the manifest replaces all of {ref}, and drops these settings: {names}\nTo change one "
                    "setting and keep the others, use 'hasys config set {ref} KEY=VALUE'. After the change, "
                    "'hasys config get {ref} --previous' prints the earlier manifest.",
                    ref=ref,
                    names=", ".join(dict.fromkeys(names)),
                )
            )
    return result


def _shortens_stop_by_omission(group: pb.Group, stored: pb.Group) -> bool:
    new, old = (duration_field_seconds(each.spec.failover, "stop_timeout") for each in (group, stored))
    return new < old and not group.spec.failover.HasField("stop_timeout")
