"""Build and interpret the timelines of group moves from stored events. The module does no I/O."""

from collections.abc import Sequence

from hasys.api.schema.failover_timeline import (
    END_REASONS,
    LEAD_SECONDS,
    START_REASONS,
    TRAIL_SECONDS,
    Timeline,
    build_timeline,
)
from hasys.manager.history.search_index_tokenizer import event_group
from hasys.v1 import objects_pb2 as pb

TIMELINE_REASONS = (
    *START_REASONS, *END_REASONS, "ResourceFailed", "MonitorFailed", "ResourceStopped", "StopFailed", "Fenced",
    "StopOverdue", "GroupGranted", "GroupPermitted", "ResourceStarted", "ResourceAdopted", "FirstAnswer",
)  # fmt: skip
"""The reasons of the events that make up a timeline."""
_LIFECYCLE_REASONS = frozenset(
    (*TIMELINE_REASONS, "GroupStopped", "GroupUnassigned", "GroupDeleted", "GroupInterrupted", "GroupRestored")
)


def group_of_lifecycle_event(event: pb.Event) -> str | None:
    """Return the event's group if this is a lifecycle event, or else None.

    Lifecycle events show where a group runs, since when, and what led to that.
    """
    return event_group(event) or None if event.reason in _LIFECYCLE_REASONS else None


def group_timelines(events: Sequence[pb.Event]) -> list[Timeline]:
    """Return the sequence of steps of each failover or switchover in the events of one group.

    The events must be sorted by time.

    Each timeline is built only from the events between the neighboring moves, plus a margin. One group with a thousand
    moves therefore takes no longer than a thousand groups with one move each.
    """
    starts = [index for index, event in enumerate(events) if is_move_start(event)]
    timelines = []
    for position, index in enumerate(starts):
        first = starts[position - 1] if position else 0
        while first and _event_seconds(events[first - 1]) > _event_seconds(events[index]) - LEAD_SECONDS:
            first -= 1
        last = starts[position + 1] if position + 1 < len(starts) else len(events)
        while last < len(events) and _event_seconds(events[last]) < _event_seconds(events[index]) + TRAIL_SECONDS:
            last += 1
        timelines.append(build_timeline(events[index], events[first:last]))
    return timelines


def is_move_start(event: pb.Event) -> bool:
    return event.reason in START_REASONS and event.regarding.kind == "Group"


def outage_range(move: Timeline) -> tuple[float, float | None] | None:
    """Return the start and end of the downtime of a move, in seconds on its timeline.

    The end is None if the group does not run yet or has failed on the new node. The result is None if the move caused
    no downtime, or if the group was not running before.
    """
    if move.kind in ("start", "adoption"):
        return None
    begin = 0.0
    if move.kind == "move" and not _failed_before_decision(move):
        begin = min((mark.begin for mark in move.marks if mark.reason == "ResourceStopped"), default=move.decided)
    return begin, move.ended_at if move.succeeded else None


def is_caused_by_failure(move: Timeline) -> bool:
    """Return whether a failure preceded the decision to move a group, so that the move was not merely requested."""
    return _failed_before_decision(move) or any(mark.reason == "Detected" for mark in move.marks)


def _failed_before_decision(move: Timeline) -> bool:
    failures = ("ResourceFailed", "MonitorFailed", "Fenced")
    return any(mark.reason in failures and mark.end <= move.decided for mark in move.marks)


def end_reason(move: Timeline) -> str:
    """Return the reason of the event that ended the move, or "" if the move is in progress."""
    return next((mark.reason for mark in move.marks if mark.reason in END_REASONS), "")


def _event_seconds(event: pb.Event) -> float:
    return float(event.time.ToMicroseconds() / 1e6)
