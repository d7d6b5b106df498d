"""Moves and interruptions of groups, put together from the events that are kept."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from hasys.api.schema.timeline import AFTER, BEFORE, BEGINS, Timeline, parts, timeline
from hasys.manager.outages.log import OutageLog
from hasys.manager.outages.tracker import Period
from hasys.manager.past.events import Events, Kept, Span
from hasys.manager.past.interruptions import LEAVES, RETURNS, TURNS, Record, Stretch, absences, record
from hasys.manager.past.moves import begins_a_move
from hasys.manager.past.observations import REACH
from hasys.manager.past.restarts import RELATIVE
from hasys.manager.past.words import Wanted, Word, group_of, mark
from hasys.model.farms import is_seat
from hasys.model.records import JUMP
from hasys.v1 import objects_pb2 as pb

_MOST = 200
"""Events of one move that are looked at."""
_PAGE, _PAGES = 20, 50
"""Events that are looked at for the last word on whether a group served."""


@dataclass(frozen=True, slots=True)
class Moved:
    """One move."""

    id: int
    cluster: str
    line: Timeline


class History:
    """Reads what is kept."""

    def __init__(self, events: Events, outages: OutageLog | None = None) -> None:
        self._events = events
        self._outages = outages

    async def _observed(self, cluster: str, span: Span) -> dict[str, list[Period]]:
        return {} if self._outages is None else await self._outages.periods(cluster, span)

    async def moves(self, wanted: Wanted, span: Span, limit: int) -> list[Moved]:
        """Those that began then, the newest first."""
        beginnings = replace(wanted, all=(*wanted.all, reasons(BEGINS)))
        begins = await self._events.find(beginnings, span, limit)
        return [await self._move(begin) for begin in begins]

    async def _move(self, begin: Kept) -> Moved:
        cluster, group = begin.cluster, group_of(begin.event)
        near = begin.id - round(BEFORE * 1e6)
        around = await self._events.story(cluster, Span(near), group, _MOST)
        events = [*await self._turn_before(cluster, group, near), *(one.event for one in around)]
        return Moved(begin.id, cluster, timeline(begin.event, _until_the_next(begin.event, events)))

    async def _turn_before(self, cluster: str, group: str, before: int) -> list[pb.Event]:
        """Return the last events before that time which say whether the group served, or nothing if there is none.

        If two sites have recently run the group, the result has the last events of each.
        """
        found: list[pb.Event] = []
        settled: set[int] = set()
        for _ in range(_PAGES):
            page = await self._events.story(cluster, Span(0, before), group, _PAGE, newest=True)
            for event in (one.event for one in page if one.event.reason in TURNS):
                if (history := event.epoch // JUMP) not in settled:
                    found.append(event)
                if event.reason not in RELATIVE:
                    settled.add(history)
            if settled or len(page) < _PAGE:
                break
            before = page[-1].id
        return found[::-1]

    async def records(
        self, cluster: str, span: Span, serving: dict[str, bool], epochs: dict[str, int], wanted: Callable[[str], bool]
    ) -> dict[str, Record]:
        """Of each ``wanted`` group of a cluster, those too that are gone. ``serving``: whether they do now."""
        observed = await self._observed(cluster, span)
        found: dict[str, list[pb.Event]] = {group: [] for group in serving}
        for one in await self._events.story(cluster, _extended(span, observed)):
            found.setdefault(group_of(one.event), []).append(one.event)
        gaps = await self._events.gaps(cluster, Span(0, span.end))
        made = {}
        for group in sorted(group for group in found if group and wanted(group) and not is_seat(group)):
            events = [*await self._turn_before(cluster, group, span.begin), *found[group]]
            made[group] = await asyncio.to_thread(
                record, events, span, gaps, serving.get(group), observed.get(group, ()), epochs.get(group, 0)
            )
        return made

    async def interruptions(
        self, cluster: str, group: str, span: Span, serves: bool | None, epoch: int
    ) -> Sequence[Stretch]:
        """When one group served nobody. ``serves``: whether it does now; None: nobody knows."""
        observed = await self._observed(cluster, span)
        story = await self._events.story(cluster, _extended(span, observed), group)
        events = [*await self._turn_before(cluster, group, span.begin), *(one.event for one in story)]
        gaps = await self._events.gaps(cluster, Span(0, span.end))
        found = await asyncio.to_thread(record, events, span, gaps, serves, observed.get(group, ()), epoch)
        return found.interruptions

    async def absences(self, cluster: str, node: str, span: Span) -> list[Stretch]:
        """When a node was not there."""
        turns = Wanted((reasons((*LEAVES, RETURNS)), (Word(mark("cluster", cluster)),), (Word(mark("node", node)),)))
        before = await self._events.find(turns, Span(0, span.begin), 1)
        found = await self._events.find(turns, span, _MOST, oldest=True)
        return absences([one.event for one in (*before, *found)], span)


def _extended(span: Span, observed: Mapping[str, Sequence[Period]]) -> Span:
    """Extend a span to the events that explain its outages. An outage can last into the next month."""
    ends = [period.end + REACH for periods in observed.values() for period in periods]
    return Span(span.begin, max([span.end, *ends]))


def _until_the_next(begin: pb.Event, events: list[pb.Event]) -> list[pb.Event]:
    """Without what belongs to later moves, which follow a minute after the next beginning at the latest."""
    later = [one for one in events if begins_a_move(one) and one.epoch > begin.epoch]
    if not later:
        return events
    end = later[0].time.ToMicroseconds() + round(AFTER * 1e6)
    return [one for one in events if one.time.ToMicroseconds() < end]


def reasons(names: Iterable[str]) -> tuple[Word, ...]:
    """One of them."""
    return tuple(Word(mark("reason", name)) for name in names)


def of_group(cluster: str, group: str) -> tuple[Word, ...]:
    """About this group of this cluster; without a group: about none."""
    return (Word(mark("seen", f"{cluster}/{group}")),)


def moves_of(found: Sequence[Kept]) -> dict[int, str]:
    """To which move each of these events belongs, as far as its beginning is among them too."""
    groups: dict[tuple[str, str], list[Kept]] = {}
    for one in reversed(found):
        groups.setdefault((one.cluster, group_of(one.event)), []).append(one)
    belonging: dict[int, str] = {}
    for (cluster, group), own in groups.items():
        events = [one.event for one in own]
        ids = {id(one.event): one.id for one in own}
        for begin in filter(begins_a_move, events):
            name = f"{cluster}/{group}/{begin.epoch}"
            belonging.update((ids[id(event)], name) for event in (begin, *parts(begin, events)))
    return belonging
