"""What happened when a group went from one node to another, put together from the recorded events. Pure.

Every node measures with its own monotonic clock and reports how long ago something was; the leader makes times of its
own clock of that at the receipt (hasys/api/server/reports.py). So all marks of a timeline are of one clock, as far as
one leader recorded them, each later than it was by the way of a report at most. ``clocks`` names more than one when
the leadership changed in between: then the wall clocks of these leaders stand between their marks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys.api.schema.convert import nanoseconds
from hasys.v1 import objects_pb2 as pb

START_REASONS = {
    "FailoverStarted": "failover",
    "MoveStarted": "move",
    "RestartOnNode": "restart",
    "GroupAssigned": "start",
    "OathAdopted": "adoption",
}
"""Reasons that begin an epoch, and what to call what follows."""
END_REASONS = ("GroupRunning", "GroupDegraded", "GroupFailed", "GroupBlocked")
"""Reasons that end a timeline: the first one of the epoch."""
SERVING_REASONS = ("GroupRunning", "GroupDegraded")
LEAD_SECONDS, TRAIL_SECONDS = 10.0, 60.0
"""Seconds before the decision, and after the end, in which something still belongs to it."""

_LABELS = {
    "ResourceFailed": "{name} fails",
    "MonitorFailed": "monitor {name} fails",
    "ResourceStopped": "{name} stops",
    "StopFailed": "{name} does not stop by itself",
    "StopOverdue": "the stop time has passed",
    "Fenced": "fenced",
    "GroupGranted": "granted",
    "GroupPermitted": "permitted",
    "ResourceStarted": "{name} starts",
    "ResourceAdopted": "{name} is found running",
    "FirstAnswer": "first answer, seen by monitor {name}",
    "GroupRunning": "running",
    "GroupDegraded": "degraded",
    "GroupFailed": "failed",
    "GroupBlocked": "blocked",
}
_FAILURE_REASONS = ("ResourceFailed", "MonitorFailed")
_OLD_EPOCH_REASONS = (*_FAILURE_REASONS, "ResourceStopped", "StopFailed", "Fenced")
_NEW_EPOCH_REASONS = (
    "StopOverdue", "GroupGranted", "GroupPermitted", "ResourceStarted", "ResourceAdopted", "ResourceFailed",
    "FirstAnswer", *END_REASONS,
)  # fmt: skip
_REASONS_WITH_CAUSE = ("GroupGranted", "ResourceFailed", "MonitorFailed", "StopFailed", "StopOverdue", *END_REASONS)
"""Reasons whose cause says more than their name."""


@dataclass(frozen=True, slots=True)
class TimelineMark:
    """One thing that happened. Seconds after the timeline's beginning."""

    begin: float
    end: float
    """Later than ``begin`` for what took time."""
    node: str
    label: str
    reason: str
    """Of the event that it comes from; ``Detected`` for the time until the decision."""

    @property
    def duration(self) -> float:
        return self.end - self.begin


@dataclass(frozen=True, slots=True)
class Timeline:
    """One assignment of one group, from the first sign of trouble to the first word that it runs."""

    group: str
    epoch: int
    kind: str
    """failover | move | restart | start | adoption."""
    previous: str
    node: str
    cause: str
    actor: str
    start_ns: int
    """Nanoseconds since 1970, by the leader's clock: where the marks count from."""
    decided: float
    """Seconds after the beginning."""
    marks: tuple[TimelineMark, ...]
    clocks: tuple[str, ...]
    """Members whose clocks the marks are of; empty name: of the node itself."""

    @property
    def ended(self) -> float | None:
        """When it was known to run, or not to; None: it is under way."""
        return next((mark.end for mark in self.marks if mark.reason in END_REASONS), None)

    @property
    def succeeded(self) -> bool:
        """It ended with a group that serves."""
        return any(mark.reason in SERVING_REASONS for mark in self.marks if mark.reason in END_REASONS)

    def first_end(self, reason: str) -> float | None:
        """When the first mark of this reason ended."""
        return next((mark.end for mark in self.marks if mark.reason == reason), None)


def build_timelines(events: Iterable[pb.Event]) -> list[Timeline]:
    """Every assignment whose beginning is among the events, oldest first."""
    groups: dict[str, list[pb.Event]] = {}
    for event in events:
        groups.setdefault(_group_name(event), []).append(event)
    result = [
        build_timeline(begin, group_events)
        for group_events in groups.values()
        for begin in group_events
        if begin.reason in START_REASONS and begin.regarding.kind == "Group"
    ]
    return sorted(result, key=lambda entry: entry.start_ns)


def _group_name(event: pb.Event) -> str:
    return event.regarding.group or (event.regarding.name if event.regarding.kind == "Group" else "")


def build_timeline(begin: pb.Event, events: Sequence[pb.Event]) -> Timeline:
    """What followed this beginning; ``events``: those of its group around it."""
    decided = _time_ns(begin)
    old_node, _ = _previous_holder(begin, events)
    related = related_events(begin, events)
    detected = decided - nanoseconds(begin.duration)
    start_ns = min(detected, *(_time_ns(event) - _step_duration_ns(event) for event in related), decided)
    offset, leader = (decided - start_ns) / 1e9, begin.clock or begin.actor
    marks = [_to_mark(event, start_ns) for event in related]
    if detected < decided:
        marks.insert(
            0, TimelineMark((detected - start_ns) / 1e9, offset, leader, f"detected: {begin.cause}", "Detected")
        )
    route = f"from {old_node} to {begin.node}" if old_node and old_node != begin.node else f"on {begin.node}"
    decision = f"decided: {START_REASONS[begin.reason]} {route}" + ("" if detected < decided else f": {begin.cause}")
    marks.insert(int(detected < decided), TimelineMark(offset, offset, leader, decision, begin.reason))
    marks.sort(key=lambda mark: (mark.begin, mark.end))
    clocks = dict.fromkeys(event.clock for event in (begin, *related))
    return Timeline(
        _group_name(begin), begin.epoch, START_REASONS[begin.reason], old_node, begin.node, begin.cause, begin.actor, start_ns, offset,
        tuple(marks), tuple(clocks),
    )  # fmt: skip


def related_events(begin: pb.Event, events: Sequence[pb.Event]) -> list[pb.Event]:
    """Those of the group's events that tell how it went on from this beginning, and what had led to it."""
    old_node, old_epoch = _previous_holder(begin, events)
    related = [event for event in events if _is_related(event, begin, old_node, old_epoch)]
    ended = min((_time_ns(event) for event in related if event.reason in END_REASONS), default=None)
    if ended is None:
        return related
    latest = ended + round(TRAIL_SECONDS * 1e9)
    return [e for e in related if _time_ns(e) <= (ended if e.reason in END_REASONS else latest)]


def _previous_holder(begin: pb.Event, events: Sequence[pb.Event]) -> tuple[str, int]:
    """The node that had the group before, and its epoch: the newest earlier one that somebody speaks of."""
    earlier = [
        e for e in events if 0 < e.epoch < begin.epoch and e.node and e.reason in (*START_REASONS, *_NEW_EPOCH_REASONS)
    ]
    if begin.reason == "GroupAssigned" or not earlier:
        return "", 0
    last = max(earlier, key=lambda e: (e.epoch, _time_ns(e)))
    return last.node, last.epoch


def _is_related(event: pb.Event, begin: pb.Event, old_node: str, old_epoch: int) -> bool:
    if event.epoch == begin.epoch:
        return event.reason in _NEW_EPOCH_REASONS
    if event.epoch != old_epoch or event.node != old_node or event.reason not in _OLD_EPOCH_REASONS:
        return False
    if event.reason in _FAILURE_REASONS:
        return _time_ns(begin) - round(LEAD_SECONDS * 1e9) <= _time_ns(event) <= _time_ns(begin)
    return _time_ns(event) >= _time_ns(begin)


def _step_duration_ns(event: pb.Event) -> int:
    """Nanoseconds of what is a step on the way, and is drawn as long as it took; 0 for an instant."""
    return nanoseconds(event.duration) if event.reason in ("ResourceStarted", "ResourceStopped") else 0


def _to_mark(event: pb.Event, start_ns: int) -> TimelineMark:
    end = _time_ns(event) - start_ns
    label = _LABELS[event.reason].format(name=event.regarding.name)
    if event.reason in _REASONS_WITH_CAUSE and event.cause:
        label = f"{label}: {event.cause}"
    node = event.clock if event.actor == "controller" and event.clock else event.node
    return TimelineMark((end - _step_duration_ns(event)) / 1e9, end / 1e9, node, label, event.reason)


def _time_ns(event: pb.Event) -> int:
    return int(event.time.ToNanoseconds())
