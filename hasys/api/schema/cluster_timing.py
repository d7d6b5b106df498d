"""Complete the timing of an applied Cluster before it is validated and stored."""

from __future__ import annotations

from hasys.api.schema.errors import Fault, Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import (
    detection_of,
    expand_timing,
    format_duration,
    requested_timing,
    timing_to_proto,
)
from hasys.model.coded_messages import msg
from hasys.model.detection import DERIVED_FIELDS
from hasys.model.timing import InvalidTiming
from hasys.v1 import objects_pb2 as pb


def complete_timing(cluster: pb.Cluster, stored: pb.Cluster | None, policy: str) -> None:
    """Write every timing value into the spec, so that members that do not know ``detection`` use the same values.

    Raise :class:`Invalid` if ``detection`` cannot take effect.
    """
    spec, before = cluster.spec, stored.spec if stored is not None else None
    detection = detection_of(spec)
    if before is not None:
        _clear_stale_values(spec, before)
    if detection is None:
        expand_timing(spec, before)
        return
    ref = Ref("Cluster", "", cluster.metadata.name)
    try:
        timing = timing_to_proto(requested_timing(spec, policy))
    except InvalidTiming as error:
        raise Invalid([Fault(ref, f"spec.{error.field}", str(error))]) from None
    faults = [
        Fault(
            ref,
            f"spec.timing.{field.json_name}",
            msg(
                "detection.contradicts_timing",
                "spec.detection sets this value to {value}; remove either this field or spec.detection",
                value=format_duration(getattr(timing, field.name)),
            ),
        )
        for field, value in spec.timing.ListFields()
        if value != getattr(timing, field.name)
    ]
    if faults:
        raise Invalid(faults)
    spec.timing.CopyFrom(timing)


def _clear_stale_values(spec: pb.ClusterSpec, stored: pb.ClusterSpec) -> None:
    """Remove the timing values that an editor only copied from the stored spec, and that ``detection`` replaces."""
    is_copied = spec.timing == stored.timing
    if is_copied and spec.profile != stored.profile:
        spec.ClearField("timing")
    elif spec.HasField("detection") or (is_copied and stored.HasField("detection")):
        for field, value in spec.timing.ListFields():
            if field.name in DERIVED_FIELDS and value == getattr(stored.timing, field.name):
                spec.timing.ClearField(field.name)  # type: ignore[arg-type]
