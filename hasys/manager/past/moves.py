"""The timelines of groups among the events that are kept. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from hasys.api.schema.timeline import AFTER, BEFORE, BEGINS, ENDS, Timeline, timeline
from hasys.manager.past.words import group_of
from hasys.v1 import objects_pb2 as pb

PARTS = (
    *BEGINS, *ENDS, "ResourceFailed", "MonitorFailed", "ResourceStopped", "StopFailed", "Fenced", "StopOverdue",
    "GroupGranted", "GroupPermitted", "ResourceStarted", "ResourceAdopted", "FirstAnswer",
)  # fmt: skip
"""Reasons of which timelines are made."""
_COURSE = frozenset((*PARTS, "GroupStopped", "GroupUnassigned", "GroupDeleted", "GroupInterrupted", "GroupRestored"))


def story_of(event: pb.Event) -> str | None:
    """The group whose course this event tells: where it runs, since when, and what went before."""
    return group_of(event) or None if event.reason in _COURSE else None


def lines_of(events: Sequence[pb.Event]) -> list[Timeline]:
    """Of one group, whose events are in the order of their times. What lies before the move before is not looked at, so
    that a group that moved a thousand times takes no longer than a thousand groups."""
    begins = [index for index, event in enumerate(events) if begins_a_move(event)]
    found = []
    for place, index in enumerate(begins):
        first = begins[place - 1] if place else 0
        while first and _at(events[first - 1]) > _at(events[index]) - BEFORE:
            first -= 1
        last = begins[place + 1] if place + 1 < len(begins) else len(events)
        while last < len(events) and _at(events[last]) < _at(events[index]) + AFTER:
            last += 1
        found.append(timeline(events[index], events[first:last]))
    return found


def begins_a_move(event: pb.Event) -> bool:
    return event.reason in BEGINS and event.regarding.kind == "Group"


def outage(line: Timeline) -> tuple[float, float | None] | None:
    """From when until when nobody was served, in seconds of the timeline; no end: it does not run yet, or failed there.
    None: there was none, or nothing ran before."""
    if line.what in ("start", "adoption"):
        return None
    begin = 0.0
    if line.what == "move" and not _failed_before(line):
        begin = min((mark.begin for mark in line.marks if mark.reason == "ResourceStopped"), default=line.decided)
    return begin, line.ended if line.well else None


def in_trouble(line: Timeline) -> bool:
    """Something was wrong before it was decided: nobody merely asked for it."""
    return _failed_before(line) or any(mark.reason == "Detected" for mark in line.marks)


def _failed_before(line: Timeline) -> bool:
    failures = ("ResourceFailed", "MonitorFailed", "Fenced")
    return any(mark.reason in failures and mark.end <= line.decided for mark in line.marks)


def ended(line: Timeline) -> str:
    """The reason that ended it; empty: it is under way."""
    return next((mark.reason for mark in line.marks if mark.reason in ENDS), "")


def _at(event: pb.Event) -> float:
    return float(event.time.ToMicroseconds() / 1e6)
