"""Reconstruct the timeline of a failover or move from the recorded events.

Each node measures with its own monotonic clock and reports how long ago something happened. The leader converts that
age to its own clock on receipt (hasys/api/server/agent_reports.py). All marks that one leader recorded therefore use
one clock, and each is late by at most the transit time of a report. ``clocks`` has several entries if leadership
changed during the timeline; the differences between those leaders' wall clocks then affect the intervals.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from hasys.api.schema.protobuf_time_conversion import nanoseconds
from hasys.model.coded_messages import concat, msg, restore_codes
from hasys.v1 import objects_pb2 as pb

START_REASONS = {
    "FailoverStarted": "failover",
    "MoveStarted": "move",
    "RestartOnNode": "restart",
    "GroupAssigned": "start",
    "OathAdopted": "adoption",
}
"""The event reasons that start an epoch, each with the kind of transition that follows."""
END_REASONS = ("GroupRunning", "GroupDegraded", "GroupFailed", "GroupBlocked")
"""The event reasons that end a timeline. The first such event of the epoch counts."""
SERVING_REASONS = ("GroupRunning", "GroupDegraded")
LEAD_SECONDS, TRAIL_SECONDS = 10.0, 60.0
"""How long before the decision, and how long after the end, an event still belongs to the timeline."""

_TRANSITION_LABELS = {
    "failover": msg("failover_timeline.failover", "failover"),
    "move": msg("failover_timeline.move", "move"),
    "restart": msg("failover_timeline.restart", "restart"),
    "start": msg("failover_timeline.start", "start"),
    "adoption": msg("failover_timeline.adoption", "adoption"),
}
_LABELS: dict[str, Callable[[str], str]] = {
    "ResourceFailed": (lambda name: msg("failover_timeline.resource_failed", t"{name} failed")),
    "MonitorFailed": (lambda name: msg("failover_timeline.monitor_failed", t"monitor {name} failed")),
    "ResourceStopped": (lambda name: msg("failover_timeline.resource_stopped", t"{name} stopped")),
    "StopFailed": (lambda name: msg("failover_timeline.stop_failed", t"{name} failed to stop")),
    "StopOverdue": (lambda _: msg("failover_timeline.stop_timed_out", "stop timed out")),
    "Fenced": lambda _: msg("failover_timeline.fenced", "fenced"),
    "GroupGranted": lambda _: msg("failover_timeline.granted", "granted"),
    "GroupPermitted": lambda _: msg("failover_timeline.permitted", "permitted"),
    "ResourceStarted": (lambda name: msg("failover_timeline.resource_started", t"{name} started")),
    "ResourceAdopted": (lambda name: msg("failover_timeline.resource_adopted", t"{name} was already running")),
    "FirstAnswer": (lambda name: msg("failover_timeline.first_response", t"first response, seen by monitor {name}")),
    "GroupRunning": lambda _: msg("failover_timeline.running", "running"),
    "GroupDegraded": lambda _: msg("failover_timeline.degraded", "degraded"),
    "GroupFailed": lambda _: msg("failover_timeline.failed", "failed"),
    "GroupBlocked": lambda _: msg("failover_timeline.blocked", "blocked"),
}
_FAILURE_REASONS = ("ResourceFailed", "MonitorFailed")
_OLD_EPOCH_REASONS = (*_FAILURE_REASONS, "ResourceStopped", "StopFailed", "Fenced")
_NEW_EPOCH_REASONS = (
    "StopOverdue", "GroupGranted", "GroupPermitted", "ResourceStarted", "ResourceAdopted", "ResourceFailed",
    "FirstAnswer", *END_REASONS,
)  # fmt: skip
_REASONS_WITH_CAUSE = ("GroupGranted", "ResourceFailed", "MonitorFailed", "StopFailed", "StopOverdue", *END_REASONS)
"""The reasons whose label is followed by the event's cause."""


@dataclass(frozen=True, slots=True)
class TimelineMark:
    """One step in the timeline of a failover or move. Times are in seconds since the start of the timeline."""

    begin: float
    end: float
    """Later than ``begin`` if the step took time."""
    node: str
    label: str
    reason: str
    """The reason of the source event, or ``Detected`` for the interval before the decision."""
    name: str = ""
    """The name of the resource, monitor or group that the step concerns. Empty for the detection and the decision."""
    cause: str = ""
    """The cause that ends the label, if any. Empty for the detection and the decision."""

    @property
    def duration(self) -> float:
        return self.end - self.begin


@dataclass(frozen=True, slots=True)
class Timeline:
    """The course of one assignment of a group, from the first sign of a failure until the group is reported running."""

    group: str
    epoch: int
    kind: str
    """One of ``failover``, ``move``, ``restart``, ``start`` and ``adoption``."""
    previous: str
    node: str
    cause: str
    actor: str
    start_ns: int
    """The origin of the marks, in nanoseconds since 1970 on the leader's clock."""
    decided: float
    """The time of the decision, in seconds since the start."""
    marks: tuple[TimelineMark, ...]
    clocks: tuple[str, ...]
    """The members whose clocks dated the marks. An empty name stands for the reporting node's own clock."""

    @property
    def key(self) -> tuple[str, int, int]:
        """The result of :func:`timeline_key` for the starting event."""
        return self.group, self.epoch, self.start_ns + round(self.decided * 1e9)

    @property
    def ended_at(self) -> float | None:
        """The time at which the group was known to run or to have failed. None while the transition is in progress."""
        return next((mark.end for mark in self.marks if mark.reason in END_REASONS), None)

    @property
    def succeeded(self) -> bool:
        """Whether the timeline ended with the group serving."""
        return any(mark.reason in SERVING_REASONS for mark in self.marks if mark.reason in END_REASONS)

    def end_of_first_mark(self, reason: str) -> float | None:
        """Return the end time of the first step of the failover or move that has this event reason, or None."""
        return next((mark.end for mark in self.marks if mark.reason == reason), None)


def build_timelines(events: Iterable[pb.Event]) -> list[Timeline]:
    """Return a timeline for every assignment whose starting event is among ``events``, oldest first."""
    groups: dict[str, list[pb.Event]] = {}
    for event in events:
        groups.setdefault(_group_name(event), []).append(event)
    result = [
        build_timeline(begin, group_events) for group_events in groups.values() for begin in list_starts(group_events)
    ]
    return sorted(result, key=lambda entry: entry.start_ns)


def timeline_key(begin: pb.Event) -> tuple[str, int, int]:
    """Return what identifies the timeline of a starting event. A survivor that reboots starts the same epoch again."""
    return _group_name(begin), begin.epoch, _time_ns(begin)


def list_starts(events: Iterable[pb.Event]) -> list[pb.Event]:
    """Return the events of one group that begin a timeline."""
    starts = [event for event in events if event.reason in START_REASONS and event.regarding.kind == "Group"]
    return [begin for begin in starts if not continues_takeover(begin, starts)]


def is_takeover(event: pb.Event) -> bool:
    """Return whether the event begins an assignment that one of two nodes has decided by itself."""
    return event.reason in ("FailoverStarted", "RestartOnNode") and event.actor.startswith("agent/")


def _is_lone_restart(event: pb.Event) -> bool:
    """Return whether one of two nodes has started its own group again. Its epoch may have had an earlier start."""
    return is_takeover(event) and event.reason == "RestartOnNode"


def continues_takeover(event: pb.Event, starts: Iterable[pb.Event]) -> bool:
    """Return whether the event only confirms a takeover among the group's ``starts``, so that nothing has moved."""
    if event.reason != "OathAdopted":
        return False
    last = max((start for start in starts if start.epoch < event.epoch), key=lambda start: start.epoch, default=None)
    return last is not None and is_takeover(last) and last.node == event.node


def _group_name(event: pb.Event) -> str:
    return event.regarding.group or (event.regarding.name if event.regarding.kind == "Group" else "")


def build_timeline(begin: pb.Event, events: Sequence[pb.Event]) -> Timeline:
    """Return the timeline that starts with the event ``begin``. ``events`` are the group's events around that time."""
    decided, cause = _time_ns(begin), restore_codes(begin.cause, begin.codes)
    old_node, _ = _previous_active_and_epoch(begin, events)
    if is_takeover(begin) and old_node not in ("", begin.node):  # The guard speaks only of "the other node".
        cause = msg("failover_timeline.node_failed", "{node} failed: {cause}", node=old_node, cause=cause)
    related = related_events(begin, events)
    detected = decided - nanoseconds(begin.duration)
    start_ns = min(detected, *(_time_ns(event) - _step_duration_ns(event) for event in related), decided)
    offset, leader = (decided - start_ns) / 1e9, begin.clock or begin.actor
    # An adopted group already runs, so its lease was no step, and the previous node had nothing to release.
    steps = (event for event in related if (begin.reason, event.reason) != ("OathAdopted", "GroupGranted"))
    marks = [_to_mark(event, start_ns) for event in steps]
    if detected < decided:
        marks.insert(
            0,
            TimelineMark(
                (detected - start_ns) / 1e9,
                offset,
                leader,
                msg("failover_timeline.detected", t"detected: {cause}"),
                "Detected",
            ),
        )
    route = (
        msg("failover_timeline.between_nodes", "from {source} to {target}", source=old_node, target=begin.node)
        if old_node and old_node != begin.node
        else msg("failover_timeline.on_node", t"on {begin.node}")
    )
    decision = msg(
        "failover_timeline.decided",
        "decided: {kind} {route}",
        kind=_TRANSITION_LABELS[START_REASONS[begin.reason]],
        route=route,
    ) + ("" if detected < decided else concat(": ", cause))
    marks.insert(int(detected < decided), TimelineMark(offset, offset, leader, decision, begin.reason))
    marks.sort(key=lambda mark: (mark.begin, mark.end))
    clocks = dict.fromkeys(event.clock for event in (begin, *related))
    return Timeline(
        _group_name(begin), begin.epoch, START_REASONS[begin.reason], old_node, begin.node, cause, begin.actor,
        start_ns, offset, tuple(marks), tuple(clocks),
    )  # fmt: skip


def related_events(begin: pb.Event, events: Sequence[pb.Event]) -> list[pb.Event]:
    """Return the group's events that led to the starting event ``begin`` or followed from it."""
    old_node, old_epoch = _previous_active_and_epoch(begin, events)
    restarts = (_time_ns(event) for event in events if _is_lone_restart(event) and event.epoch == begin.epoch)
    since = _time_ns(begin) if _is_lone_restart(begin) else 0
    until = min((time for time in restarts if time > _time_ns(begin)), default=math.inf)
    related = [
        event
        for event in events
        if _belongs_to_timeline(event, begin, old_node, old_epoch) and since <= _time_ns(event) < until
    ]
    ended = min((_time_ns(event) for event in related if event.reason in END_REASONS), default=None)
    if ended is None:
        return related
    latest = ended + round(TRAIL_SECONDS * 1e9)
    return [e for e in related if _time_ns(e) <= (ended if e.reason in END_REASONS else latest)]


def _previous_active_and_epoch(begin: pb.Event, events: Sequence[pb.Event]) -> tuple[str, int]:
    """Return the node that had the group before, and the newest earlier epoch that any event mentions."""
    if _is_lone_restart(begin):
        return begin.node, 0
    earlier = [
        e for e in events if 0 < e.epoch < begin.epoch and e.node and e.reason in (*START_REASONS, *_NEW_EPOCH_REASONS)
    ]
    if begin.reason == "GroupAssigned" or not earlier:
        return "", 0
    last = max(earlier, key=lambda e: (e.epoch, _time_ns(e)))
    return last.node, last.epoch


def _belongs_to_timeline(event: pb.Event, begin: pb.Event, old_node: str, old_epoch: int) -> bool:
    if event.epoch == begin.epoch:
        return event.reason in _NEW_EPOCH_REASONS
    if event.epoch != old_epoch or event.node != old_node or event.reason not in _OLD_EPOCH_REASONS:
        return False
    if event.reason in _FAILURE_REASONS:
        return _time_ns(begin) - round(LEAD_SECONDS * 1e9) <= _time_ns(event) <= _time_ns(begin)
    return _time_ns(event) >= _time_ns(begin)


def _step_duration_ns(event: pb.Event) -> int:
    """Return the duration of an event that is drawn as an interval, or 0 for an event that is drawn as an instant."""
    return nanoseconds(event.duration) if event.reason in ("ResourceStarted", "ResourceStopped") else 0


def _to_mark(event: pb.Event, start_ns: int) -> TimelineMark:
    end = _time_ns(event) - start_ns
    label = _LABELS[event.reason](event.regarding.name)
    cause = restore_codes(event.cause, event.codes) if event.reason in _REASONS_WITH_CAUSE else ""
    if cause:
        label = concat(label, ": ", cause)
    node = event.clock if event.actor == "controller" and event.clock else event.node
    begin = end - _step_duration_ns(event)
    return TimelineMark(begin / 1e9, end / 1e9, node, label, event.reason, event.regarding.name, cause)


def _time_ns(event: pb.Event) -> int:
    return int(event.time.ToNanoseconds())
