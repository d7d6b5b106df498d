"""Compute when and why a group did not serve, from its events and the manager's observations.

The module does no I/O. Times are microseconds since 1970.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from hasys.api.schema.failover_timeline import LEAD_SECONDS, Timeline, timeline_key
from hasys.api.schema.prose_fields import get_prose
from hasys.manager.history.event_store import TimeSpan
from hasys.manager.history.failover_timelines import group_timelines, is_caused_by_failure, is_move_start, outage_range
from hasys.manager.history.interruption_events import INTERRUPTED, RESTORED, UP_REASONS, drop_non_transition_events
from hasys.manager.history.outage_correction import correct_periods_from_events, event_time
from hasys.manager.outages.tracker import GroupState, GroupStatePeriod, is_missing_majority
from hasys.model.coded_messages import msg
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.v1 import objects_pb2 as pb

FAILURE_REASONS = ("GroupFailed", "GroupBlocked")
DOWN_REASONS = (*FAILURE_REASONS, INTERRUPTED, "GroupStopped", "GroupUnassigned")
DELETED_REASON = "GroupDeleted"
NODE_DOWN_REASONS, NODE_UP_REASON = ("NodeLost", "NodeStopped"), "NodeReady"
"""The reasons of the events with which a node leaves and returns."""
TRANSITION_REASONS = (
    *UP_REASONS,
    *DOWN_REASONS,
    DELETED_REASON,
    "GroupAssigned",
    "FailoverStarted",
    "MoveStarted",
    "RestartOnNode",
    "OathAdopted",
)
"""The reasons of the events that can change whether a group serves."""
_SAMPLE_MICROS = 1_000_000
"""The manager may see the end of a planned stop this much later than its event, which is no further outage."""


@dataclass(frozen=True, slots=True)
class ServingInterval:
    """A time in which a group either served or did not. ``serving`` is None if the state is unknown."""

    begin: int
    end: int
    serving: bool | None
    cause: str = ""
    planned: bool = False
    """Whether a user requested the interruption."""
    reported: str = ""
    """The reason of the event that began the interruption, if the node has recorded that event itself."""

    @property
    def duration(self) -> int:
        return self.end - self.begin


@dataclass(frozen=True, slots=True)
class AvailabilityRecord:
    """The availability of one group in one span. ``known_time`` is the time in which its state is known."""

    known_time: int
    interruptions: tuple[ServingInterval, ...]
    unobserved_time: int = 0
    """The time in which the group's state is unknown because events or observations are missing."""

    @property
    def downtime(self) -> int:
        return sum(interval.duration for interval in self.interruptions)

    @property
    def planned_downtime(self) -> int:
        return sum(interval.duration for interval in self.interruptions if interval.planned)


def compute_availability(
    events: Sequence[pb.Event],
    span: TimeSpan,
    gaps: Iterable[tuple[int, int]] = (),
    serving_now: bool | None = None,
    observed: Sequence[GroupStatePeriod] = (),
    current_epoch: int = 0,
) -> AvailabilityRecord:
    """Compute the availability of one group within ``span``.

    - ``events`` are the group's events in time order, starting with the last transition before the span.
    - ``gaps`` are the times for which events are missing.
    - ``serving_now`` is the current state. It is used if the latest events contain no transition.
    - ``observed`` covers the times in which the cluster could not record events.
    - ``current_epoch`` is the group's current epoch, or 0 if that is unknown.
    """
    events = _drop_stops_if_running_elsewhere(
        drop_non_transition_events(events, _is_transition), _is_transition, current_epoch
    )
    begin = min([span.begin, *(event_time(event) for event in events[:1])])
    intervals: list[ServingInterval] = []
    timelines = {timeline.key: timeline for timeline in group_timelines(events)}
    segments = list(_split_at_gaps(TimeSpan(begin, span.end), gaps))
    for segment in segments:
        segment_events = [event for event in events if segment.begin <= event_time(event) < segment.end]
        initial = intervals[-1].serving if intervals else None
        if not any(map(_is_transition, segment_events)) and segment is segments[-1] and serving_now is not None:
            initial = serving_now
        intervals += _intervals_from_events(segment_events, segment, initial, timelines)
    intervals = _fill_gaps(intervals, TimeSpan(begin, span.end))
    for period in correct_periods_from_events(observed, events):
        intervals = _overlay_observed_period(intervals, period)
    clipped = [
        replace(item, begin=max(item.begin, span.begin), end=min(item.end, span.end))
        for item in intervals
        if item.end > span.begin
    ]
    return AvailabilityRecord(
        sum(item.duration for item in clipped if item.serving is not None),
        tuple(item for item in clipped if item.serving is False and item.duration > 0),
        sum(item.duration for item in clipped if item.serving is None and item.cause),
    )


def _fill_gaps(intervals: Sequence[ServingInterval], span: TimeSpan) -> list[ServingInterval]:
    """Fill the times for which events are missing, so that the result covers the whole span."""
    result, position = [], span.begin
    for interval in (*intervals, ServingInterval(span.end, span.end, None)):
        if interval.begin > position:
            result.append(
                ServingInterval(
                    position, interval.begin, None, msg("availability.events_missing", "events are missing")
                )
            )
        result.append(interval)
        position = interval.end
    return result


def _overlay_observed_period(intervals: Sequence[ServingInterval], period: GroupStatePeriod) -> list[ServingInterval]:
    """Correct a group's uptime and downtime from the events with a period that the manager itself observed.

    Downtime that the events explain keeps its cause. A status does not show the restart of a resource.
    """
    serving = {GroupState.UP: True, GroupState.DOWN: False, GroupState.UNKNOWN: None}[period.state]
    result: list[ServingInterval] = []
    for interval in intervals:
        begin, end = max(interval.begin, period.begin), min(interval.end, period.end)
        parts = [interval]
        is_restart = interval.reported == INTERRUPTED and interval.begin >= period.begin
        is_last_sample = serving is False and interval.begin > max(period.begin, period.end - _SAMPLE_MICROS)
        is_remainder = is_last_sample and result and result[-1].planned
        begins_later = period.begin > interval.begin + _SAMPLE_MICROS
        is_lost_in_restart = serving is False and begins_later and _is_requested_restart(interval)
        overrides = (serving and not is_restart) or interval.serving is not False or is_lost_in_restart
        if begin < end and not is_remainder and overrides:
            observed = ServingInterval(begin, end, serving, period.cause)
            rest = replace(observed if is_lost_in_restart else interval, begin=end, end=interval.end)
            parts = [replace(interval, end=begin), observed, rest]
        for part in parts:
            if part.duration <= 0:
                continue
            touches = period.begin <= part.begin <= period.end
            if touches and result and _is_unplanned_downtime(result[-1]) and _is_unplanned_downtime(part):
                is_explained = part.reported and is_missing_majority(result[-1].cause)
                result[-1] = replace(part if is_explained else result[-1], begin=result[-1].begin, end=part.end)
            else:
                result.append(part)
    return result


def _is_requested_restart(interval: ServingInterval) -> bool:
    return interval.reported == INTERRUPTED and interval.planned


def _is_unplanned_downtime(interval: ServingInterval) -> bool:
    return interval.serving is False and not interval.planned


def compute_node_downtime(events: Iterable[pb.Event], span: TimeSpan) -> list[ServingInterval]:
    """Return the intervals in which a node was down. ``events`` are its departures and returns in time order."""
    result: list[ServingInterval] = []
    absence: ServingInterval | None = None
    for event in events:
        if event.reason in NODE_DOWN_REASONS:
            absence = absence or ServingInterval(
                event_time(event), span.end, False, get_prose(event, "cause"), event.reason != NODE_DOWN_REASONS[0]
            )
        elif absence is not None:
            result.append(replace(absence, end=event_time(event)))
            absence = None
    return [
        replace(interval, begin=max(interval.begin, span.begin))
        for interval in (*result, *filter(None, [absence]))
        if interval.end > span.begin
    ]


def _intervals_from_events(
    events: Sequence[pb.Event], segment: TimeSpan, initial: bool | None, timelines: dict[tuple[str, int, int], Timeline]
) -> list[ServingInterval]:
    """Split a time span with a complete event history into intervals in which the group did or did not serve.

    ``initial`` is the state if the events contain no transition.
    """
    transitions = [event for event in events if _is_transition(event)]
    current = ServingInterval(
        segment.begin, segment.end, _was_serving_before(transitions[0]) if transitions else initial
    )
    result: list[ServingInterval] = []

    def switch(time: int, serving: bool | None, cause: str = "", *, planned: bool = False, reported: str = "") -> None:
        nonlocal current
        time = max(time, current.begin)
        result.append(replace(current, end=time))
        current = ServingInterval(time, segment.end, serving, cause, planned, reported)

    for event in transitions:
        time, reported = event_time(event), event.reason if event.id else ""
        if event.reason in UP_REASONS or event.reason == "OathAdopted":
            if not current.serving:
                switch(time, serving=True)
        elif event.reason == DELETED_REASON:
            switch(time, None)
        elif is_move_start(event):
            timeline = timelines.get(timeline_key(event))
            is_within_detection = timeline is not None and timeline.start_ns // 1000 <= current.begin
            if current.reported == INTERRUPTED and event.reason == "FailoverStarted" and is_within_detection:
                current = replace(result.pop(), end=segment.end)  # The Active was cut off, and has frozen the group.
            if _is_requested_restart(current) and event.reason != "MoveStarted" and not _is_user_action(event):
                switch(time, serving=False, cause=get_prose(event, "cause"), reported=reported)
            if current.serving and timeline is not None and (downtime := outage_range(timeline)) is not None:
                is_planned = not is_caused_by_failure(timeline) and (timeline.kind == "move" or _is_user_action(event))
                switch(
                    timeline.start_ns // 1000 + round(downtime[0] * 1e6),
                    serving=False,
                    cause=timeline.cause,
                    planned=is_planned,
                    reported=reported,
                )
        elif current.serving or (current.planned and event.reason in FAILURE_REASONS):
            began = _failure_start(events, time) if event.reason in FAILURE_REASONS and current.serving else time
            if event.reason == INTERRUPTED:  # A commit wait is recorded only after it has lasted for a while.
                began -= event.duration.ToMicroseconds()
            # An agent records a stop only if it was requested.
            is_planned = _is_user_action(event) or (event.reason == "GroupStopped" and event.actor.startswith("agent/"))
            switch(began, serving=False, cause=get_prose(event, "cause"), planned=is_planned, reported=reported)
    return [*result, current]


def _is_transition(event: pb.Event) -> bool:
    return event.reason in TRANSITION_REASONS and event.regarding.kind == "Group"


def _was_serving_before(event: pb.Event) -> bool | None:
    """Infer from a group's first known transition whether it served until then. None means unknown."""
    if event.reason in ("GroupAssigned", "GroupRunning", RESTORED):
        return None
    return event.reason != "OathAdopted" or None


def _failure_start(events: Sequence[pb.Event], failed_at: int) -> int:
    """Return the time of the first resource failure that led to the group's failure at ``failed_at``."""
    times = (event_time(event) for event in events if event.reason == "ResourceFailed")
    return min((time for time in times if failed_at - LEAD_SECONDS * 1e6 <= time <= failed_at), default=failed_at)


def _is_user_action(event: pb.Event) -> bool:
    """Return whether a user caused the event, rather than a controller, an agent or a guard."""
    is_user = event.actor not in ("", "controller") and not event.actor.startswith(("agent/", "guard/"))
    return is_user or event.requested


def _split_at_gaps(span: TimeSpan, gaps: Iterable[tuple[int, int]]) -> Iterable[TimeSpan]:
    """Yield the parts of the time span that lie outside of the gaps in the event history."""
    begin = span.begin
    for gap_begin, gap_end in sorted(gaps):
        if gap_end <= begin or gap_begin >= span.end:
            continue
        if gap_begin > begin:
            yield TimeSpan(begin, gap_begin)
        begin = max(begin, gap_end)
    if begin < span.end:
        yield TimeSpan(begin, span.end)


def _drop_stops_if_running_elsewhere(
    events: Sequence[pb.Event], changes_state: Callable[[pb.Event], bool], current_epoch: int
) -> list[pb.Event]:
    """Drop the events that stop a group in one cluster generation while it runs in another.

    After a mistaken ``hasys cluster site recover``, each site records events in its own cluster generation, and the
    manager may receive both. The epoch of an event identifies its generation.

    The events are sorted by time. ``current_epoch`` is the group's current epoch, or 0 if that is unknown.
    """
    last_index = {
        event.epoch // RECOVERY_JUMP: index
        for index, event in enumerate(events)
        if event.epoch and changes_state(event)
    }
    if len(last_index) < 2:
        return list(events)
    survivor = current_epoch // RECOVERY_JUMP if current_epoch else None
    running: set[int] = set()
    result = []
    for index, event in enumerate(events):
        generation = event.epoch // RECOVERY_JUMP
        if event.epoch and changes_state(event):
            if event.reason in UP_REASONS:
                running.add(generation)
            else:
                running.discard(generation)
                # A site that was destroyed records no stop. An older generation therefore counts as running only if it
                # records another event later, or if it is the one that has survived.
                if any(other > generation or last_index[other] > index or other == survivor for other in running):
                    continue
        result.append(event)
    return result
