"""Corrects the periods that the manager observed with the events that the cluster reported afterwards. Pure.

Times are microseconds since 1970.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hasys.api.schema.timeline import WELL
from hasys.manager.outages.tracker import NOT_OBSERVED, Period, State
from hasys.v1 import objects_pb2 as pb

REACH = 10_000_000
"""A group's start and the status that shows it are at most this far apart while the manager is connected."""
_CHANGES = frozenset({
    "MoveStarted", "GroupUnassigned", "FailoverStarted", "RestartOnNode", "GuardFenced", "GroupPermitted",
    "StartFailed", "ResourceStarted", "ResourceStopped", "ResourceFailed",
})  # fmt: skip
"""The events that show a change in what a group runs."""
_ORDERLY_STOPS = (["MoveStarted", "ResourceStopped"], ["GroupUnassigned", "ResourceStopped"])
"""The first two changes of a planned move, and of a stop."""


def reconcile(periods: Sequence[Period], events: Sequence[pb.Event]) -> list[Period]:
    """Return the periods of one group that count, with their exact ends. Both arguments are sorted by time."""
    found: list[Period] = []
    for episode in _episodes(periods):
        if remaining := _from_orderly_stop(episode, events):
            found += _with_start(remaining, events)
    return found


def _episodes(periods: Sequence[Period]) -> list[list[Period]]:
    """Group the periods that follow each other without a gap."""
    found: list[list[Period]] = []
    for period in periods:
        if found and found[-1][-1].end == period.begin:
            found[-1].append(period)
        else:
            found.append([period])
    return found


def _from_orderly_stop(episode: list[Period], events: Sequence[pb.Event]) -> list[Period]:
    """Drop the provisional time before an orderly stop that found the group running.

    The stop proves this only after a gap that is too short for a reboot.
    """
    begin = episode[0].begin
    changes = [one for one in events if one.reason in _CHANGES and begin <= _at(one) <= begin + REACH][:2]
    if [one.reason for one in changes] not in _ORDERLY_STOPS:
        return episode
    stopped = _at(changes[1])
    remaining = (replace(one, begin=max(one.begin, stopped)) if one.provisional else one for one in episode)
    return [period for period in remaining if period.begin <= period.end]


def _with_start(episode: list[Period], events: Sequence[pb.Event]) -> list[Period]:
    """End an episode at the event with which the group began to serve again."""
    first, last = episode[0], episode[-1]
    if not last.epoch:
        return episode
    reports = [_at(one) for one in events if one.reason in WELL and one.epoch == last.epoch]
    candidates = [at for at in reports if first.begin <= at <= last.end + REACH]
    # A report that precedes another permit describes a start that did not last, for example because of a reboot.
    permits = (_at(one) for one in events if one.reason == "GroupPermitted" and one.epoch == last.epoch)
    permitted = max((at for at in permits if at <= last.end), default=0)
    reported = next((at for at in (*(at for at in candidates if at > permitted), *candidates)), None)
    if reported is None:
        return [period for period in episode if not period.provisional]
    # A group that finishes starting without a majority is reported as running only when the majority is back. The
    # events of its resources arrive just as late, but they carry the true times.
    previous = max((at for at in reports if at < reported), default=0)
    resources = (_at(one) for one in events if one.reason == "ResourceStarted" and one.epoch == last.epoch)
    started = max((at for at in resources if previous < at <= reported), default=reported)
    dated = [replace(one, end=started if one is last else min(one.end, started)) for one in episode]
    if reported < last.end - REACH:
        # The cluster started the group while the manager could not see it, so it may have worked all along.
        dated = [replace(one, state=State.UNKNOWN, cause=NOT_OBSERVED) if one.provisional else one for one in dated]
    return [period for period in (*dated, Period(started, reported, State.UP)) if period.begin < period.end]


def _at(event: pb.Event) -> int:
    return int(event.time.ToMicroseconds())
