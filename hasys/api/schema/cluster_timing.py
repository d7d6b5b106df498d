"""Complete the timing of an applied Cluster before it is stored, and check it against the watchdogs."""

import math
from collections.abc import Iterable, Iterator

from hasys.api.schema.errors import Fault, Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import (
    detection_of,
    expand_timing,
    format_duration,
    requested_timing,
    seconds,
    timing_of,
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


def check_watchdogs(
    objects: Iterable[pb.Object], stored: pb.Cluster | None, nodes: Iterable[pb.Object]
) -> Iterator[Fault]:
    """Yield a fault for each armed watchdog that is too short for the longer lease of a valid applied Cluster."""
    for cluster in (obj.cluster for obj in objects if obj.HasField("cluster")):
        if stored is None or (ttl := timing_of(cluster.spec).ttl) <= timing_of(stored.spec).ttl:
            continue
        for node in (obj.node for obj in nodes):
            if problem := explain_short_watchdog(node.metadata.name, seconds(node.status.watchdog), ttl):
                yield Fault(Ref("Cluster", "", cluster.metadata.name), "spec.timing.ttl", problem)


def explain_short_watchdog(node: str, timeout: float, ttl: float) -> str:
    """Return why a watchdog timeout is too short for a lease, or "". A timeout of 0 means no watchdog.

    Only a grant pets the watchdog of an Active, so the lease must expire and the fence must finish before the timeout.
    """
    if not 0 < timeout < 2 * ttl:
        return ""
    return msg(
        "detection.watchdog_too_short",
        "the watchdog of {node} needs a timeout of at least twice the lease, or a network interruption could reset "
        "the node; first run 'hasys config set {node} watchdog.timeout={seconds}s'",
        node=node,
        seconds=math.ceil(2 * ttl),
    )


def _clear_stale_values(spec: pb.ClusterSpec, stored: pb.ClusterSpec) -> None:
    """Remove the timing values that an editor only copied from the stored spec, and that ``detection`` replaces."""
    is_copied = spec.timing == stored.timing
    if is_copied and spec.profile != stored.profile:
        spec.ClearField("timing")
    elif spec.HasField("detection") or (is_copied and stored.HasField("detection")):
        for field, value in spec.timing.ListFields():
            if field.name in DERIVED_FIELDS and value == getattr(stored.timing, field.name):
                spec.timing.ClearField(field.name)  # type: ignore[arg-type]
