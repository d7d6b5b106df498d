"""Correct the periods that the manager observed with the events that the cluster reported afterwards.

The module does no I/O. Times are microseconds since 1970.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from hasys.api.schema.failover_timeline import SERVING_REASONS
from hasys.manager.outages.tracker import NO_MAJORITY, NOT_OBSERVED, GroupState, GroupStatePeriod
from hasys.v1 import objects_pb2 as pb

MAX_REPORT_LAG_MICROS = 10_000_000
"""A group's start and the status that shows it are at most this far apart while the manager is connected."""
_CHANGE_REASONS = frozenset({
    "MoveStarted", "GroupUnassigned", "FailoverStarted", "RestartOnNode", "GuardFenced", "GroupPermitted",
    "StartFailed", "ResourceStarted", "ResourceStopped", "ResourceFailed",
})  # fmt: skip
"""The reasons of the events that show a change in what a group runs."""
_GRACEFUL_STOPS = (["MoveStarted", "ResourceStopped"], ["GroupUnassigned", "ResourceStopped"])
"""The first two changes of a planned move, and of a stop."""


def correct_periods_from_events(
    periods: Sequence[GroupStatePeriod], events: Sequence[pb.Event]
) -> list[GroupStatePeriod]:
    """Correct a group's observed outage periods with its events: drop disproved ones and set exact end times.

    Both arguments are sorted by time.
    """
    result: list[GroupStatePeriod] = []
    for episode in group_contiguous_periods(periods):
        if remaining := _trim_to_graceful_stop(_bridge_boots(episode), events):
            result += _end_at_restart(remaining, events)
    return result


def group_contiguous_periods(periods: Sequence[GroupStatePeriod]) -> list[list[GroupStatePeriod]]:
    """Group the observed outage periods that follow each other without a gap."""
    episodes: list[list[GroupStatePeriod]] = []
    for period in periods:
        if episodes and episodes[-1][-1].end == period.begin:
            episodes[-1].append(period)
        else:
            episodes.append([period])
    return episodes


def _is_boot(before: GroupStatePeriod, period: GroupStatePeriod) -> bool:
    """Return whether the period has the first responses of a booting member, which do not say what it runs."""
    is_brief = period.cause == NO_MAJORITY and period.end - period.begin < MAX_REPORT_LAG_MICROS
    return is_brief and (before.state, period.state) == (GroupState.DOWN, GroupState.UNKNOWN)


def _bridge_boots(episode: list[GroupStatePeriod]) -> list[GroupStatePeriod]:
    """Count a boot as downtime if the member then reports that the group is still down."""
    result = list(episode)
    for index in range(1, len(episode) - 1):
        if _is_boot(episode[index - 1], episode[index]) and episode[index + 1].state is GroupState.DOWN:
            result[index] = replace(episode[index], state=GroupState.DOWN)
    return result


def _trim_to_graceful_stop(episode: list[GroupStatePeriod], events: Sequence[pb.Event]) -> list[GroupStatePeriod]:
    """Drop the presumed (provisional) downtime before a graceful stop that proves the group was running.

    The stop proves that the group was running only after a gap that is too short for a reboot.
    """
    begin = episode[0].begin
    changes = [
        item
        for item in events
        if item.reason in _CHANGE_REASONS and begin <= event_time(item) <= begin + MAX_REPORT_LAG_MICROS
    ][:2]
    if [item.reason for item in changes] not in _GRACEFUL_STOPS:
        return episode
    stopped = event_time(changes[1])
    remaining = (replace(item, begin=max(item.begin, stopped)) if item.provisional else item for item in episode)
    return [period for period in remaining if period.begin <= period.end]


def _end_at_restart(episode: list[GroupStatePeriod], events: Sequence[pb.Event]) -> list[GroupStatePeriod]:
    """End an observed outage at the event with which the group began to serve again."""
    first, last = episode[0], episode[-1]
    if not last.epoch:
        return episode
    reports = [event_time(item) for item in events if item.reason in SERVING_REASONS and item.epoch == last.epoch]
    # A report that precedes another permit describes a start that did not last, for example because of a reboot.
    permits = [event_time(item) for item in events if item.reason == "GroupPermitted" and item.epoch == last.epoch]
    permitted = max((time for time in permits if time <= last.end), default=0)
    if permitted > first.begin:  # A new leader reports a group that still starts as degraded.
        up_at = _end_of_start(events, last.epoch, permitted, last.end)
        degraded = {event_time(item) for item in events if item.reason == "GroupDegraded"}
        reports = [time for time in reports if not (time in degraded and permitted < time < up_at)]
    candidates = [time for time in reports if first.begin <= time <= last.end + MAX_REPORT_LAG_MICROS]
    reported = next((time for time in (*(time for time in candidates if time > permitted), *candidates)), None)
    resources = [event_time(item) for item in events if item.reason == "ResourceStarted" and item.epoch == last.epoch]
    if reported is None:  # the group may have restarted before the new leader saw it stopped
        limit = last.end + MAX_REPORT_LAG_MICROS
        restarted = min((time for time in permits if time > first.begin), default=limit)
        reported = max((time for time in resources if restarted <= time < limit), default=None)
    if reported is None:
        return [period for period in episode if not period.provisional]
    # A group that finishes starting without a majority is reported as running only when the majority is back. The
    # events of its resources arrive just as late, but they carry the true times.
    previous = max((time for time in reports if time < reported), default=0)
    started = max((time for time in resources if previous < time <= reported), default=reported)
    adjusted = [replace(item, end=started if item is last else min(item.end, started)) for item in episode]
    for index, (before, item) in enumerate(pairwise(episode), 1):
        if _is_boot(before, item):  # The restart shows that the member ran nothing.
            adjusted[index].state = GroupState.DOWN
    if reported < last.end - MAX_REPORT_LAG_MICROS:
        # The cluster started the group while the manager could not see it, so it may have worked all along.
        adjusted = [
            replace(item, state=GroupState.UNKNOWN, cause=NOT_OBSERVED) if item.provisional else item
            for item in adjusted
        ]
    return [
        period
        for period in (*adjusted, GroupStatePeriod(started, reported, GroupState.UP))
        if period.begin < period.end
    ]


def _end_of_start(events: Sequence[pb.Event], epoch: int, permitted: int, until: int) -> int:
    """Return when every resource had started or failed for the first time after a permit, or 0."""
    results: dict[str, int] = {}
    for item in events:
        is_result = item.reason in ("ResourceStarted", "ResourceAdopted", "ResourceFailed") and item.epoch == epoch
        if is_result and permitted <= event_time(item) <= until + MAX_REPORT_LAG_MICROS:
            results.setdefault(item.regarding.name, event_time(item))
    return max(results.values(), default=0)


def event_time(event: pb.Event) -> int:
    """Return the time of an event in microseconds since 1970."""
    return int(event.time.ToMicroseconds())
