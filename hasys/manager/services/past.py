"""What happened, for those who may see it."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, tzinfo
from functools import partial

from hasys.api.schema.errors import Invalid
from hasys.manager.accounts import Accounts
from hasys.manager.calls import Asker
from hasys.manager.clusters import Cluster, Clusters
from hasys.manager.live import Sees
from hasys.manager.outages.log import OutageLog
from hasys.manager.past.asked import read
from hasys.manager.past.events import ALWAYS, Events, Kept, Span
from hasys.manager.past.history import History, moves_of, of_group, reasons
from hasys.manager.past.keeping import Keeping
from hasys.manager.past.sheets import TYPES, sheet
from hasys.manager.past.shown import availability, move, stamp
from hasys.manager.past.words import NODE_REASONS, Wanted, Word, mark
from hasys.manager.redaction import Redactor
from hasys.manager.telling.advice import advice
from hasys.manager.telling.rules import check_zone, zone
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Grade
from hasys.model.records import Phase

USUAL, MOST = 100, 1_000
"""Events of one answer."""
MOVES = 50
EXPORTED = 100_000
BARS = 60
"""At most so many."""
_SECOND = 10**6
_WIDTHS = tuple(_SECOND * s for s in (1, 5, 15, 60, 300, 900, 3600, 10_800, 21_600, 43_200, 86_400, 604_800, 2_592_000))
_MONTH = re.compile(r"(20\d\d)-(0[1-9]|1[0-2])")
SERVING = (Phase.RUNNING.value, Phase.DEGRADED.value)
"""Phases of a group that somebody can use."""


class Past:
    """People are told of the groups that they see, and of what is about no group."""

    def __init__(
        self,
        events: Events,
        keeping: Keeping,
        clusters: Clusters,
        accounts: Accounts,
        sees: Callable[[Asker], Sees],
        acknowledged: Callable[[int], pb.Acknowledgement | None] = lambda event: None,
        outages: OutageLog | None = None,
        is_behind: Callable[[str], bool] = lambda cluster: False,
    ) -> None:
        """``is_behind`` returns whether events of a cluster are still waiting for the database."""
        self._is_behind = is_behind
        self._acknowledged = acknowledged
        self._events = events
        self._history = History(events, outages)
        self._keeping = keeping
        self._clusters = clusters
        self._accounts = accounts
        self._sees = sees

    # ------------------------------------------------------------ events
    async def events(self, request: pb.EventsRequest, asker: Asker) -> pb.EventsResponse:
        wanted, span = self._asked(request, asker)
        limit = min(request.limit or USUAL, MOST)
        page = Span(span.begin, min(span.end, _cursor(request.after)))
        found = self._redacted(await self._events.find(wanted, page, limit + 1), asker)
        response = pb.EventsResponse(after=str(found[limit - 1].id) if len(found) > limit else "")
        belonging = moves_of(found[:limit])
        for one in found[:limit]:
            response.events.add(
                cluster=one.cluster, event=one.event, gap=one.gap is not None, move=belonging.get(one.id, ""),
                advice=advice(one.event), acknowledged=self._acknowledged(one.id),
            )  # fmt: skip
        if request.counts:
            response.bars.extend(await self._bars(wanted, span))
        return response

    async def _bars(self, wanted: Wanted, span: Span) -> list[pb.Bar]:
        end = min(span.end, round(self._accounts.now() * 1e6) + _SECOND)
        begin = span.begin
        if not begin:
            oldest = await self._events.find(wanted, span, 1, oldest=True)
            begin = oldest[0].id if oldest else end
        width = next((one for one in _WIDTHS if one * BARS >= end - begin), (end - begin) // BARS + 1)
        if not span.begin:
            begin -= begin % width
        counts = await self._events.count(wanted, Span(begin, end), width)
        return [
            pb.Bar(
                begin=stamp(at), end=stamp(min(at + width, end)), normal=counts[Grade.NORMAL].get(number, 0),
                warning=counts[Grade.WARNING].get(number, 0), critical=counts[Grade.CRITICAL].get(number, 0),
            )
            for number, at in enumerate(range(begin, end, width))
        ]  # fmt: skip

    async def export(self, request: pb.ExportRequest, asker: Asker) -> pb.File:
        if request.format not in TYPES:
            raise Invalid((), f"format: give {', '.join(TYPES)}")
        place = _place(request.time_zone)
        wanted, span = self._asked(request.search, asker)
        found = self._redacted(await self._events.find(wanted, span, EXPORTED), asker)
        data = await asyncio.to_thread(sheet, request.format, found, self._named, place, request.language)
        day = datetime.fromtimestamp(self._accounts.now(), place)
        return pb.File(name=f"hasys-{day:%Y-%m-%d}.{request.format}", type=TYPES[request.format], data=data)

    # ------------------------------------------------------------ moves, interruptions
    async def moves(self, request: pb.MovesRequest, asker: Asker) -> pb.MovesResponse:
        parts = self._limits(asker)
        if request.cluster and request.group:
            parts.append(of_group(request.cluster, request.group))
        elif request.cluster or request.group:
            field, value = ("cluster", request.cluster) if request.cluster else ("group", request.group)
            parts.append((Word(mark(field, value)),))
        found = await self._history.moves(Wanted(tuple(parts)), Span(0, _cursor(request.after)), MOVES + 1)
        after = str(found[MOVES - 1].id) if len(found) > MOVES else ""
        return pb.MovesResponse(moves=map(move, found[:MOVES]), after=after)

    async def availability(self, request: pb.AvailabilityRequest, asker: Asker) -> pb.AvailabilityResponse:
        month = _month(request.month, _place(request.time_zone))
        now = round(self._accounts.now() * 1e6)
        sees = self._sees(asker)
        clusters = [one for one in self._clusters if request.cluster in ("", one.id)]
        reach = await self._events.reach([one.id for one in clusters])
        response = pb.AvailabilityResponse(month=request.month)
        spans = []
        for cluster in clusters:
            first, last = reach.get(cluster.id, (now, now))
            if not self._is_behind(cluster.id):
                last = max(last, cluster.outages.observed_until)
            span = Span(max(month.begin, first), min(month.end, max(now, cluster.outages.observed_until), last))
            if span.begin >= span.end:
                continue
            spans.append(span)
            there = {news.view.name: news for news in cluster.picture.groups()}
            serving = {name: last_known_serving(cluster, news) for name, news in there.items()}
            epochs = {name: news.view.epoch for name, news in there.items()}
            wanted = partial(_may_see, sees, cluster, there)
            found = await self._history.records(cluster.id, span, serving, epochs, wanted)
            response.groups.extend(availability(cluster.id, name, one) for name, one in found.items())
        if spans:
            getattr(response, "from").CopyFrom(stamp(min(span.begin for span in spans)))
            response.until.CopyFrom(stamp(max(span.end for span in spans)))
        return response

    # ------------------------------------------------------------ how long they are kept
    async def kept(self, request: pb.KeptRequest, asker: Asker) -> pb.KeptResponse:
        count, size, first = await self._events.size()
        since = None if first is None else stamp(first)
        return pb.KeptResponse(days=await self._keeping.days(), events=count, bytes=size, since=since)

    async def keep(self, request: pb.KeepRequest, asker: Asker) -> pb.KeptResponse:
        await self._keeping.set(request.days)
        await self._accounts.note(asker.name, f"events are kept for {request.days} days", asker.address)
        return await self.kept(pb.KeptRequest(), asker)

    # ------------------------------------------------------------ who sees what
    def _asked(self, request: pb.EventsRequest, asker: Asker) -> tuple[Wanted, Span]:
        line = read(request.text, lambda name: [one.id for one in self._clusters if name in (one.id, one.name)])
        begin = getattr(request, "from").ToMicroseconds() if request.HasField("from") else 0
        end = request.until.ToMicroseconds() if request.HasField("until") else ALWAYS.end
        return Wanted((*line.all, *self._limits(asker)), line.none), Span(max(0, begin), end)

    def _limits(self, asker: Asker) -> list[tuple[Word, ...]]:
        """Nothing for somebody who sees every group."""
        sees = self._sees(asker)
        parts = {cluster.id: self._seen(cluster, sees) for cluster in self._clusters}
        if all(whole for whole, _ in parts.values()):
            return []
        visible = tuple(word for _, words in parts.values() for word in words)
        about_no_group = {word for cluster in parts for word in of_group(cluster, "")}
        own = tuple(word for word in visible if word not in about_no_group)
        return [visible or (Word(mark("seen", "")),), (*own, *reasons(NODE_REASONS))]  # no event has an empty mark

    def _redacted(self, found: Sequence[Kept], asker: Asker) -> list[Kept]:
        sees = self._sees(asker)
        redactors = {one.id: Redactor(one.picture.groups(), partial(sees, one)) for one in self._clusters}
        return [
            replace(one, event=redactors[one.cluster].event(one.event)) if one.cluster in redactors else one
            for one in found
        ]

    def _seen(self, cluster: Cluster, sees: Sees) -> tuple[bool, list[Word]]:
        """Whether somebody sees all of a cluster, and what stands for what he sees."""
        groups = cluster.picture.groups()
        seen = [news.view.name for news in groups if sees(cluster, news)]
        if len(seen) == len(groups) and sees(cluster, pb.GroupNews()):  # one that is gone has no labels
            return True, [Word(mark("cluster", cluster.id))]
        return False, [word for name in ("", *seen) if seen for word in of_group(cluster.id, name)]

    def _named(self, cluster: str) -> str:
        return next((one.name for one in self._clusters if one.id == cluster), cluster)


def last_known_serving(cluster: Cluster, news: pb.GroupNews) -> bool:
    """Return whether the group served when the cluster last had a majority. Observed outages are added separately."""
    tracked = cluster.outages.groups.get(news.view.name)
    return news.view.phase in SERVING if tracked is None else tracked.serving


def _may_see(sees: Sees, cluster: Cluster, there: Mapping[str, pb.GroupNews], group: str) -> bool:
    """One that is gone has no name to give rights for: whoever sees all sees it."""
    return sees(cluster, there.get(group, pb.GroupNews()))


def _place(name: str) -> tzinfo:
    """Raises ``Refused``: a report in another zone than its reader's would mislead him."""
    check_zone(name)
    return zone(name)


def _month(text: str, place: tzinfo) -> Span:
    """Raises ``Invalid``."""
    found = _MONTH.fullmatch(text)
    if found is None:
        raise Invalid((), "month: write it like 2026-12")
    year, month = int(found[1]), int(found[2])
    ends = (datetime(year, month, 1, tzinfo=place), datetime(year + month // 12, month % 12 + 1, 1, tzinfo=place))
    return Span(*(int(one.timestamp()) * _SECOND for one in ends))


def _cursor(after: str) -> int:
    """Raises ``Invalid``."""
    if after and not (after.isascii() and after.isdecimal() and len(after) < 19):
        raise Invalid((), "after: give what the last answer had there")
    return int(after) if after else ALWAYS.end
