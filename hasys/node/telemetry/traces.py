"""Build traces: one for each assignment of a group, across all nodes involved, and one for a node's later steps.

Trace and span IDs are derived from the cluster, group and epoch, and for later steps also from the first step. The
trace is therefore the same whichever member exports it, and however often. Times come from the timeline, which uses the
leader's clock.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import groupby

from hasys.api.schema.failover_timeline import Timeline, TimelineMark
from hasys.api.schema.protobuf_time_conversion import nanoseconds
from hasys.v1 import objects_pb2 as pb

Attributes = dict[str, str | int | float | bool]

STEP_NAMES = {
    "Retrying": "{name} is tried again",
    "ResourceStarted": "{name} starts",
    "ResourceStopped": "{name} stops",
    "ResourceRestarted": "{name} is restarted",
    "ResourceFailed": "{name} fails",
    "StopFailed": "{name} does not stop by itself",
    "DriftRepaired": "{name} is repaired",
    "ForeignAddressRemoved": "{name} is removed",
}
"""Span names by event reason, for the steps that a node performs for a group, whether or not the group is moving."""
_SPAN_EVENT_NAMES = {
    **STEP_NAMES,
    "MonitorFailed": "monitor {name} fails",
    "StopOverdue": "the stop time has passed",
    "Fenced": "fenced",
    "GroupGranted": "granted",
    "GroupPermitted": "permitted",
    "ResourceAdopted": "{name} is found running",
    "FirstAnswer": "first answer, seen by monitor {name}",
    "GroupRunning": "running",
    "GroupDegraded": "degraded",
    "GroupFailed": "failed",
    "GroupBlocked": "blocked",
}
"""The names of a move's span events by event reason. Trace queries select them, so they must not be reworded."""
_FAILURE_REASONS = ("ResourceFailed", "StopFailed")


def trace_id(cluster: str, group: str, epoch: int) -> int:
    """Return a 128-bit trace ID that is the same on every member."""
    return _hash_to_id(f"{cluster}/{group}@{epoch}", 16)


def span_id(trace: int, path: str) -> int:
    """Return a 64-bit span ID that depends only on the trace and the span's path."""
    return _hash_to_id(f"{trace:032x}/{path}", 8)


def _hash_to_id(text: str, size: int) -> int:
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:size], "big") or 1


@dataclass(frozen=True, slots=True)
class Span:
    """One span that is ready for export. Times are nanoseconds since the Unix epoch."""

    trace: int
    id: int
    parent: int
    """The ID of the parent span, or 0 for the root."""
    name: str
    begin: int
    end: int
    failed: bool = False
    attributes: Attributes = field(default_factory=dict)
    events: tuple[tuple[str, int], ...] = ()


def build_move_spans(timeline: Timeline, cluster: str) -> list[Span]:
    """Return the spans of a move: root, detection, wait for the lease, and each node's reconcile with its steps."""
    trace = trace_id(cluster, timeline.group, timeline.epoch)
    common: Attributes = {"hasys.cluster": cluster, "hasys.group": timeline.group, "hasys.epoch": timeline.epoch}
    root = span_id(trace, "")
    end = max(mark.end for mark in timeline.marks)
    details: Attributes = {
        **common, "hasys.from": timeline.previous, "hasys.to": timeline.node, "hasys.cause": timeline.cause,
        "hasys.actor": timeline.actor, "hasys.clocks": ",".join(timeline.clocks),
    }  # fmt: skip
    failed = timeline.ended_at is not None and not timeline.succeeded
    instants = tuple(
        (_span_event_name(m), _offset_to_unix_ns(timeline, m.end)) for m in timeline.marks if not m.duration
    )
    spans = [
        Span(
            trace,
            root,
            0,
            f"{timeline.kind} {timeline.group}",
            timeline.start_ns,
            _offset_to_unix_ns(timeline, end),
            failed,
            details,
            instants,
        )
    ]

    def add(name: str, begin: float, end: float, parent: int = root, **extra: str) -> int:
        span = span_id(trace, f"{parent:x}/{name}/{begin:.6f}")
        attributes = {**common, **{f"hasys.{key}": value for key, value in extra.items()}}
        spans.append(
            Span(
                trace,
                span,
                parent,
                name,
                _offset_to_unix_ns(timeline, begin),
                _offset_to_unix_ns(timeline, end),
                attributes=attributes,
            )
        )
        return span

    if timeline.decided > 0:
        add("detect", 0.0, timeline.decided, cause=timeline.cause)
    granted = timeline.end_of_first_mark("GroupGranted")
    if granted is not None and granted > timeline.decided:
        add("wait for the lease", timeline.decided, granted)
    for node, marks in _steps_by_node(timeline):
        node_span = add(f"reconcile on {node}", min(m.begin for m in marks), max(m.end for m in marks), node=node)
        for mark in marks:
            if mark.duration:
                add(STEP_NAMES[mark.reason].format(name=mark.name), mark.begin, mark.end, node_span, node=node)
    return spans


def build_reconcile_spans(steps: Sequence[pb.Event], cluster: str) -> list[Span]:
    """Return the spans of a node's work for a group that did not move: a root, and one per step that took time."""
    first = steps[0]
    group = first.regarding.group or first.regarding.name
    trace = _hash_to_id(f"{cluster}/{group}@{first.epoch}/{first.node}/{first.time.ToNanoseconds()}", 16)
    root = span_id(trace, "")
    common: Attributes = {
        "hasys.cluster": cluster, "hasys.group": group, "hasys.epoch": first.epoch, "hasys.node": first.node,
    }  # fmt: skip
    spans, instants = [], []
    for number, step in enumerate(steps):
        name, end = STEP_NAMES[step.reason].format(name=step.regarding.name), step.time.ToNanoseconds()
        elapsed = nanoseconds(step.duration) if step.reason in ("ResourceStarted", "ResourceStopped") else 0
        if elapsed:
            span = span_id(trace, f"{number}/{name}")
            spans.append(Span(trace, span, root, name, end - elapsed, end, attributes=common))
        else:
            instants.append((f"{name}: {step.cause}" if step.cause else name, end))
    begin = min([span.begin for span in spans] + [at for _, at in instants])
    end = max([span.end for span in spans] + [at for _, at in instants])
    failed = any(step.reason in _FAILURE_REASONS for step in steps)
    details: Attributes = {**common, "hasys.cause": "; ".join(dict.fromkeys(s.cause for s in steps if s.cause))}
    name = f"reconcile {group} on {first.node}"
    return [Span(trace, root, 0, name, begin, end, failed, details, tuple(instants)), *spans]


def _span_event_name(mark: TimelineMark) -> str:
    """Return the exported name of a step that took no time."""
    if mark.reason not in _SPAN_EVENT_NAMES:  # The label of the decision names the transition and the nodes.
        return mark.label
    name = _SPAN_EVENT_NAMES[mark.reason].format(name=mark.name)
    return f"{name}: {mark.cause}" if mark.cause else name


def _steps_by_node(timeline: Timeline) -> list[tuple[str, list[TimelineMark]]]:
    """Return the steps that each node's agent performed."""
    steps = [m for m in timeline.marks if m.reason in ("GroupPermitted", "ResourceStarted", "ResourceStopped")]
    steps.sort(key=lambda mark: (mark.node, mark.begin))
    return [(node, list(marks)) for node, marks in groupby(steps, key=lambda mark: mark.node)]


def _offset_to_unix_ns(timeline: Timeline, offset: float) -> int:
    return timeline.start_ns + round(offset * 1e9)
