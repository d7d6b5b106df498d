"""The ``Past`` service: event search and export, moves, availability reports and the retention setting."""

import asyncio
import re
from collections.abc import Callable, Mapping
from datetime import datetime, tzinfo
from functools import partial

from hasys.api.schema.errors import Invalid
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.cluster_registry import ClusterRegistry, WatchedCluster
from hasys.manager.history.event_selection import OPTIONAL_REASONS
from hasys.manager.history.event_store import ALL_TIME, EventStore, TimeSpan
from hasys.manager.history.export import MEDIA_TYPES, export_events
from hasys.manager.history.group_history import GroupHistory, group_terms, map_events_to_moves
from hasys.manager.history.protobuf_conversion import availability_to_proto, move_to_proto, timestamp_from_micros
from hasys.manager.history.retention_period_setting import RetentionPolicy
from hasys.manager.history.search_index_tokenizer import SearchQuery, SearchTerm, event_group, field_term
from hasys.manager.history.search_query_parser import parse_query
from hasys.manager.history.visible_events import VisibleEvents
from hasys.manager.live_updates import GroupFilter
from hasys.manager.notifications.recommended_actions import advice_for
from hasys.manager.outages.outage_store import OutageLog
from hasys.manager.outages.tracker import SERVING_PHASES
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.event_catalog import Severity
from hasys.model.terms import standard_term
from hasys.model.weekly_hours import check_time_zone, get_time_zone

DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE = 100, 1_000
"""The number of events in one response."""
MOVES_PAGE_SIZE = 50
MAX_EXPORTED_EVENTS = 100_000
MAX_BARS = 60
"""The maximum number of bars in the event histogram."""
_MICROS_PER_SECOND = 10**6
_BAR_WIDTHS = tuple(
    _MICROS_PER_SECOND * s for s in (1, 5, 15, 60, 300, 900, 3600, 10_800, 21_600, 43_200, 86_400, 604_800, 2_592_000)
)
_MONTH_PATTERN = re.compile(r"(20\d\d)-(0[1-9]|1[0-2])")


class Past:
    """Serves the event history. Users get the events of the groups that they may see, and those about no group."""

    def __init__(
        self,
        events: EventStore,
        retention: RetentionPolicy,
        clusters: ClusterRegistry,
        accounts: AccountStore,
        filter_for: Callable[[Requester], GroupFilter],
        get_acknowledgement: Callable[[int], pb.Acknowledgement | None] = lambda event: None,
        outages: OutageLog | None = None,
        is_behind: Callable[[str], bool] = lambda cluster: False,
    ) -> None:
        """Create the service. ``is_behind`` returns whether events of a cluster are still waiting for the database."""
        self._is_behind = is_behind
        self._get_acknowledgement = get_acknowledgement
        self._events = events
        self._history = GroupHistory(events, outages)
        self._retention = retention
        self._clusters = clusters
        self._accounts = accounts
        self._filter_for = filter_for

    # ------------------------------------------------------------ events
    async def events(self, request: pb.EventsRequest, requester: Requester) -> pb.EventsResponse:
        """Return one page of matching events, newest first, and on request their histogram."""
        search, span = self._build_search(request)
        visible = await self._visible_events(requester)
        limit = min(request.limit or DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE)
        page = TimeSpan(span.begin, min(span.end, _parse_cursor(request.after)))
        results = await visible.find(search, page, limit + 1)
        response = pb.EventsResponse(after=str(results[limit - 1].id) if len(results) > limit else "")
        move_names = map_events_to_moves(results[:limit])
        for stored in results[:limit]:
            advice = advice_for(stored.event)
            response.events.add(
                cluster=stored.cluster, event=stored.event, gap=stored.gap_start is not None,
                move=move_names.get(stored.id, ""),
                advice=advice, codes=encode_codes(advice), acknowledged=self._get_acknowledgement(stored.id),
            )  # fmt: skip
            if (entry := response.events[-1]).acknowledged.word and stored.cluster in visible.filters:
                visibility = visible.filters[stored.cluster]
                is_own = event_group(stored.event) or entry.acknowledged.person == requester.name
                redact = visibility.redact_group_text if is_own else visibility.redact_shared_text
                entry.acknowledged.word = redact(entry.acknowledged.word)
        if request.counts:
            response.bars.extend(await self._histogram(visible, search, span))
        return response

    async def _histogram(self, visible: VisibleEvents, search: SearchQuery, span: TimeSpan) -> list[pb.Bar]:
        end = min(span.end, round(self._accounts.now() * 1e6) + _MICROS_PER_SECOND)
        begin = span.begin
        if not begin:
            oldest = await visible.find(search, span, 1, oldest_first=True)
            begin = oldest[0].id if oldest else end
        width = next(
            (candidate for candidate in _BAR_WIDTHS if candidate * MAX_BARS >= end - begin),
            (end - begin) // MAX_BARS + 1,
        )
        if not span.begin:
            begin -= begin % width
        counts = await visible.histogram(search, TimeSpan(begin, end), width)
        return [
            pb.Bar(
                begin=timestamp_from_micros(start), end=timestamp_from_micros(min(start + width, end)),
                normal=counts[Severity.NORMAL].get(index, 0),
                warning=counts[Severity.WARNING].get(index, 0), critical=counts[Severity.CRITICAL].get(index, 0),
            )
            for index, start in enumerate(range(begin, end, width))
        ]  # fmt: skip

    async def export(self, request: pb.ExportRequest, requester: Requester) -> pb.File:
        """Return the matching events as a file."""
        if request.format not in MEDIA_TYPES:
            raise Invalid(
                (), msg("event_history.format_invalid", "format: must be one of {names}", names=", ".join(MEDIA_TYPES))
            )
        time_zone = _parse_time_zone(request.time_zone)
        search, span = self._build_search(request.search)
        results = await (await self._visible_events(requester)).find(search, span, MAX_EXPORTED_EVENTS)
        data = await asyncio.to_thread(
            export_events, request.format, results, self._cluster_name, time_zone, request.language
        )
        day = datetime.fromtimestamp(self._accounts.now(), time_zone)
        return pb.File(name=f"hasys-{day:%Y-%m-%d}.{request.format}", type=MEDIA_TYPES[request.format], data=data)

    # ------------------------------------------------------------ moves and availability
    async def moves(self, request: pb.MovesRequest, requester: Requester) -> pb.MovesResponse:
        """Return one page of moves, newest first."""
        visible = await self._visible_events(requester)
        required = list(visible.required)
        if request.cluster and request.group:
            required.append(group_terms(request.cluster, request.group))
        elif request.cluster or request.group:
            field, value = ("cluster", request.cluster) if request.cluster else ("group", request.group)
            required.append((SearchTerm(field_term(field, value)),))
        records = await self._history.moves(
            SearchQuery(tuple(required)), TimeSpan(0, _parse_cursor(request.after)), MOVES_PAGE_SIZE + 1
        )
        after = str(records[MOVES_PAGE_SIZE - 1].id) if len(records) > MOVES_PAGE_SIZE else ""
        moves = (visible.filtered(record.cluster, move_to_proto(record)) for record in records[:MOVES_PAGE_SIZE])
        return pb.MovesResponse(moves=moves, after=after)

    async def availability(self, request: pb.AvailabilityRequest, requester: Requester) -> pb.AvailabilityResponse:
        """Return the availability of each visible group in one calendar month."""
        month = _parse_month(request.month, _parse_time_zone(request.time_zone))
        now = round(self._accounts.now() * 1e6)
        can_see, visible = self._filter_for(requester), await self._visible_events(requester)
        clusters = [item for item in self._clusters if request.cluster in ("", item.id)]
        coverage = await self._events.stored_time_ranges([item.id for item in clusters])
        response = pb.AvailabilityResponse(month=request.month)
        spans = []
        for cluster in clusters:
            first, last = coverage.get(cluster.id, (now, now))
            if not self._is_behind(cluster.id):
                last = max(last, cluster.outages.observed_until)
            span = TimeSpan(max(month.begin, first), min(month.end, max(now, cluster.outages.observed_until), last))
            if span.begin >= span.end:
                continue
            spans.append(span)
            existing = {update.view.name: update for update in cluster.state.groups()}
            serving = {name: was_serving_at_last_quorum(cluster, update) for name, update in existing.items()}
            epochs = {name: update.view.epoch for name, update in existing.items()}
            include = partial(_can_see_group, can_see, cluster, existing)
            records = await self._history.availability(cluster.id, span, serving, epochs, include)
            response.groups.extend(
                visible.filtered(cluster.id, availability_to_proto(cluster.id, name, item))
                for name, item in records.items()
            )
        if spans:
            getattr(response, "from").CopyFrom(timestamp_from_micros(min(span.begin for span in spans)))
            response.until.CopyFrom(timestamp_from_micros(max(span.end for span in spans)))
        return response

    # ------------------------------------------------------------ retention
    async def kept(self, request: pb.KeptRequest, requester: Requester) -> pb.KeptResponse:
        """Return the retention period and the size of the event store."""
        count, size, first = await self._events.statistics()
        since = None if first is None else timestamp_from_micros(first)
        days, selective = await self._retention.days(), bool((await self._events.selection()).exclusions)
        return pb.KeptResponse(days=days, events=count, bytes=size, since=since, selective=selective)

    async def keep(self, request: pb.KeepRequest, requester: Requester) -> pb.KeptResponse:
        """Set the retention period."""
        await self._retention.set_days(request.days)
        await self._accounts.audit(
            requester.name,
            msg("audit.retention_set", t"set the event retention period to {request.days} days"),
            requester.address,
        )
        return await self.kept(pb.KeptRequest(), requester)

    async def get_selection(self, request: pb.GetSelectionRequest, requester: Requester) -> pb.EventSelection:
        selection = await self._events.selection()
        selection.optional_reasons.extend(OPTIONAL_REASONS)
        return selection

    async def set_selection(self, request: pb.EventSelection, requester: Requester) -> pb.EventSelection:
        await self._events.set_selection(request)
        names = sorted({standard_term(reason) for item in request.exclusions for reason in item.reasons})
        action = msg(
            "audit.event_selection_set", "set the events that are not stored: {names}", names=", ".join(names) or "-"
        )
        await self._accounts.audit(requester.name, action, requester.address)
        return await self.get_selection(pb.GetSelectionRequest(), requester)

    # ------------------------------------------------------------ authorization
    def _build_search(self, request: pb.EventsRequest) -> tuple[SearchQuery, TimeSpan]:
        """Return the search and the span of a request."""
        query = parse_query(
            request.text, lambda name: [cluster.id for cluster in self._clusters if name in (cluster.id, cluster.name)]
        )
        begin = getattr(request, "from").ToMicroseconds() if request.HasField("from") else 0
        end = request.until.ToMicroseconds() if request.HasField("until") else ALL_TIME.end
        return query, TimeSpan(max(0, begin), end)

    async def _visible_events(self, requester: Requester) -> VisibleEvents:
        can_see = self._filter_for(requester)
        return await VisibleEvents.load(self._events, self._clusters, requester.current_user, can_see)

    def _cluster_name(self, cluster_id: str) -> str:
        return next((cluster.name for cluster in self._clusters if cluster.id == cluster_id), cluster_id)


def was_serving_at_last_quorum(cluster: WatchedCluster, update: pb.GroupNews) -> bool:
    """Return whether the group served when the cluster last had a majority. Observed outages are added separately."""
    tracked = cluster.outages.groups.get(update.view.name)
    return update.view.phase in SERVING_PHASES if tracked is None else tracked.serving


def _can_see_group(
    can_see: GroupFilter, cluster: WatchedCluster, existing: Mapping[str, pb.GroupNews], group: str
) -> bool:
    """Return whether the user may see a group. A deleted group is visible only to users who see all groups."""
    return can_see(cluster, existing.get(group, pb.GroupNews()))


def _parse_time_zone(name: str) -> tzinfo:
    """Return the named time zone.

    Raises ``Refused`` if it is unknown, because a report in another zone would mislead.
    """
    check_time_zone(name)
    return get_time_zone(name)


def _parse_month(text: str, time_zone: tzinfo) -> TimeSpan:
    """Return the span of a month such as ``2026-12`` in the given time zone. Raises ``Invalid``."""
    match = _MONTH_PATTERN.fullmatch(text)
    if match is None:
        raise Invalid((), msg("availability.month_invalid", "month: must have the form 2026-12"))
    year, month = int(match[1]), int(match[2])
    bounds = (
        datetime(year, month, 1, tzinfo=time_zone),
        datetime(year + month // 12, month % 12 + 1, 1, tzinfo=time_zone),
    )
    return TimeSpan(*(int(bound.timestamp()) * _MICROS_PER_SECOND for bound in bounds))


def _parse_cursor(after: str) -> int:
    """Return the event ID below which the next page starts. Raises ``Invalid``."""
    if after and not (after.isascii() and after.isdecimal() and len(after) < 19):
        raise Invalid((), msg("event_history.cursor_invalid", "after: must be the cursor from the previous response"))
    return int(after) if after else ALL_TIME.end
