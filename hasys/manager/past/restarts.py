"""Finds the downtime of resources that crashed and were restarted on the same node. Pure.

The group's phase is Degraded meanwhile, which otherwise counts as serving. Times are microseconds since 1970.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from hasys.manager.outages.tracker import Period, State
from hasys.v1 import objects_pb2 as pb

NOTICED_WITHIN = 10_000_000
"""The leader records the phase Degraded at most this long after a restart has begun."""


def restart_periods(
    events: Sequence[pb.Event], changes_state: Callable[[pb.Event], bool], end: int
) -> Iterator[Period]:
    """Yield one period for each restart among the events of a group. A restart that is not over lasts until ``end``."""
    was_degraded = False
    for index, event in enumerate(events):
        if changes_state(event):
            was_degraded = event.reason == "GroupDegraded"
        elif event.reason == "ResourceRestarted":
            later = (events[position] for position in range(index + 1, len(events)))
            if (until := _end_of(event, later, changes_state, end, was_degraded=was_degraded)) > _at(event):
                yield Period(_at(event), until, State.DOWN, f"{event.regarding.name}: {event.cause}")


def _end_of(
    restart: pb.Event,
    later: Iterator[pb.Event],
    changes_state: Callable[[pb.Event], bool],
    end: int,
    *,
    was_degraded: bool,
) -> int:
    """Return when a restart ended, or 0 if the events do not show that it took any time.

    An agent of an earlier version records no ``ResourceStarted`` after a restart. A later event therefore counts as the
    end only if the group has been Degraded up to it.
    """
    is_noticed = False
    for event in later:
        if not (is_noticed or was_degraded) and _at(event) > _at(restart) + NOTICED_WITHIN:
            return 0
        if event.reason == "ResourceStarted" and event.regarding == restart.regarding:
            return _at(event)
        if event.reason == "GroupDegraded":
            is_noticed = True
        elif changes_state(event):
            return _at(event) if is_noticed else 0
    return end if is_noticed else 0


def _at(event: pb.Event) -> int:
    return int(event.time.ToMicroseconds())
