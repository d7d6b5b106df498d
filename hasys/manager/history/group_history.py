"""Reconstruct the moves and interruptions of groups from the stored events."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from hasys.api.schema.failover_timeline import (
    LEAD_SECONDS,
    START_REASONS,
    TRAIL_SECONDS,
    Timeline,
    TimelineMark,
    build_timeline,
    continues_takeover,
    list_starts,
    related_events,
)
from hasys.api.schema.prose_fields import get_prose
from hasys.manager.history.availability_calculation import (
    DELETED_REASON,
    FAILURE_REASONS,
    NODE_DOWN_REASONS,
    NODE_UP_REASON,
    TRANSITION_REASONS,
    AvailabilityRecord,
    ServingInterval,
    compute_availability,
    compute_node_downtime,
)
from hasys.manager.history.event_store import ALL_TIME, EventStore, StoredEvent, TimeSpan
from hasys.manager.history.failover_timelines import is_move_start, outage_range
from hasys.manager.history.interruption_events import CONTEXTUAL_REASONS, INTERRUPTED, UP_REASONS
from hasys.manager.history.outage_correction import MAX_REPORT_LAG_MICROS, group_contiguous_periods
from hasys.manager.history.search_index_tokenizer import SearchQuery, SearchTerm, event_group, field_term
from hasys.manager.notifications.manager_event_reasons import GROUP_DOWN, GROUP_UNKNOWN
from hasys.manager.outages.outage_store import OutageLog
from hasys.manager.outages.tracker import GroupState, GroupStatePeriod
from hasys.model.farm_names import is_instance
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.v1 import objects_pb2 as pb

_MAX_EVENTS = 200
"""The maximum number of events that are read for one move, or for the absences of one node."""
_PAGE_SIZE, _MAX_PAGES = 20, 50
"""The limits of the backward search for the last event that shows whether a group served."""
_OUTAGE_REASONS = (GROUP_DOWN, GROUP_UNKNOWN)
_BLOCKAGE_END_REASONS = (*UP_REASONS, *START_REASONS, "GroupStopped", DELETED_REASON)
_ADOPTION_LAG_MICROS = 60_000_000
"""A new leader adopts a group that runs under a quorum override at most this long after its election."""


@dataclass(frozen=True, slots=True)
class MoveRecord:
    """One move of a group. ``id`` is the ID of the event that started it."""

    id: int
    cluster: str
    timeline: Timeline
    downtime: int | None = None
    """The microseconds without service, if the move ended an outage in which the cluster recorded no events."""
    is_ongoing: bool = False
    """For the kind ``outage``, whether the group is still down."""


class GroupHistory:
    """Answers queries about moves and downtime from the event store and the outage log."""

    def __init__(self, events: EventStore, outages: OutageLog | None = None) -> None:
        self._events = events
        self._outages = outages

    async def _observed_periods(self, cluster: str, span: TimeSpan) -> dict[str, list[GroupStatePeriod]]:
        return {} if self._outages is None else await self._outages.periods(cluster, span)

    async def moves(self, search: SearchQuery, span: TimeSpan, limit: int) -> list[MoveRecord]:
        """Return up to ``limit`` matching moves that started within the span, newest first.

        An outage that is not part of a move is listed as a move of the kind ``outage``.
        """
        reasons = reason_terms((*START_REASONS, *_OUTAGE_REASONS, *FAILURE_REASONS))
        start_search = replace(search, required=(*search.required, reasons))
        observed: dict[str, dict[str, list[GroupStatePeriod]]] = {}
        records: list[MoveRecord] = []
        while len(records) < limit and (starts := await self._events.find(start_search, span, limit - len(records))):
            for start in starts:
                if start.cluster not in observed:
                    observed[start.cluster] = await self._observed_periods(start.cluster, ALL_TIME)
                periods = observed[start.cluster].get(event_group(start.event), [])
                if (record := await self._load_move_or_outage(start, periods)) is not None:
                    records.append(record)
            span = TimeSpan(span.begin, starts[-1].id)
        return records

    async def _load_move_or_outage(self, start: StoredEvent, periods: Sequence[GroupStatePeriod]) -> MoveRecord | None:
        """Return the record that begins with this event, or None if another record shows the event's outage."""
        if await self._continues_takeover(start):
            return None
        move = await self._load_move(start) if is_move_start(start.event) else None
        cluster, group = start.cluster, event_group(start.event)
        if start.event.reason in FAILURE_REASONS:
            is_observed = any(period.begin <= start.id <= period.end for period in periods)
            return None if is_observed else await self._load_blockage(start)
        if start.event.reason == GROUP_DOWN and start.event.epoch:  # an unobserved restart, whose downtime is unknown
            return MoveRecord(start.id, cluster, _outage_timeline(start.event, ()))
        episodes = _list_episodes(periods)
        if move is not None and (outage := outage_range(move.timeline)) is not None and outage[1] is not None:
            begin, end = (move.timeline.start_ns // 1000 + round(offset * 1e6) for offset in (outage[0], outage[1]))
            if any(start.id < item.begin < end for item in episodes):  # without a majority, its end was recorded late
                intervals = await self.interruptions(cluster, group, TimeSpan(begin, end), None, 0)
                return replace(move, downtime=sum(item.duration for item in intervals))
        episode = next((item for item in reversed(episodes) if item.begin <= start.id), None)
        if episode is None or start.id > episode.end + _ADOPTION_LAG_MICROS:
            return move
        following = (item.begin for item in episodes if item.begin > start.id)
        span = TimeSpan(episode.begin, min([episode.end + _ADOPTION_LAG_MICROS, *following]))
        if start.id != await self._find_outage_owner(cluster, group, span, episode.end):
            return move
        # The failure may precede the loss of the majority by a few seconds.
        measured = TimeSpan(episode.begin - MAX_REPORT_LAG_MICROS, episode.end)
        intervals = await self.interruptions(cluster, group, measured, None, 0)
        if not (intervals := [item for item in intervals if item.end > episode.begin and item.reported != INTERRUPTED]):
            return move
        downtime = sum(item.duration for item in intervals)
        if move is not None:
            return replace(move, downtime=downtime)
        if await self._has_move_across(cluster, group, episode.begin):
            return None
        is_ongoing = episode == episodes[-1] and self._outages is not None and self._outages.is_down(cluster, group)
        return MoveRecord(start.id, cluster, _outage_timeline(start.event, intervals), downtime, is_ongoing)

    async def _continues_takeover(self, stored: StoredEvent) -> bool:
        if stored.event.reason != "OathAdopted":
            return False
        search = SearchQuery((group_terms(stored.cluster, event_group(stored.event)), reason_terms(START_REASONS)))
        earlier = await self._events.find(search, TimeSpan(0, stored.id), 1)
        return continues_takeover(stored.event, (item.event for item in earlier))

    async def _load_blockage(self, start: StoredEvent) -> MoveRecord | None:
        """Return the outage of a serving group that has failed or lost its node, and could not move at once."""
        cluster, group = start.cluster, event_group(start.event)
        before = await self.last_transitions_before(cluster, group, start.id)
        if is_instance(group) or not before or before[-1].reason not in (*UP_REASONS, INTERRUPTED):
            return None
        search = SearchQuery((group_terms(cluster, group), reason_terms(_BLOCKAGE_END_REASONS)))
        for end in await self._events.find(search, TimeSpan(start.id), 1, oldest_first=True):
            move = (await self._load_move(end)).timeline if is_move_start(end.event) else None
            if move is not None and outage_range(move) is not None and move.start_ns // 1000 <= start.id:
                return None  # The move's own downtime includes the wait.
            alerts = SearchQuery((group_terms(cluster, group), reason_terms([GROUP_DOWN])))
            nearby = TimeSpan(start.id - MAX_REPORT_LAG_MICROS, end.id)
            if any(alert.event.epoch for alert in await self._events.find(alerts, nearby, _PAGE_SIZE)):
                return None  # This is only the end of an unobserved outage, which has its own record.
            timeline, downtime = _outage_timeline(start.event, ()), end.id - start.id
            mark = TimelineMark(0.0, downtime / 1e6, start.event.node, timeline.cause, GROUP_DOWN)
            return MoveRecord(start.id, cluster, replace(timeline, marks=(mark,)), downtime)
        return MoveRecord(start.id, cluster, _outage_timeline(start.event, ()), is_ongoing=True)

    async def _has_move_across(self, cluster: str, group: str, time: int) -> bool:
        """Return whether a move was in progress at this time and then succeeded, so that it shows the downtime."""
        for event in filter(is_move_start, (await self.last_transitions_before(cluster, group, time))[-1:]):
            move = await self._load_move(StoredEvent(event.time.ToMicroseconds(), cluster, event, None))
            return (outage := outage_range(move.timeline)) is not None and outage[1] is not None
        return False

    async def _find_outage_owner(self, cluster: str, group: str, span: TimeSpan, ended: int) -> int | None:
        """Return the ID of the event whose record shows an outage: the move that ended it, or else its first alert."""
        moves = [
            item.id
            for item in await self._events.lifecycle_events(cluster, span, group, _MAX_EVENTS)
            if is_move_start(item.event)
            and (item.id <= ended or item.event.reason == "OathAdopted")
            and not await self._continues_takeover(item)
        ]
        if moves:
            return moves[-1]
        search = SearchQuery((group_terms(cluster, group), reason_terms(_OUTAGE_REASONS)))
        return next((item.id for item in await self._events.find(search, span, 1, oldest_first=True)), None)

    async def _load_move(self, start: StoredEvent) -> MoveRecord:
        cluster, group = start.cluster, event_group(start.event)
        since = start.id - round(LEAD_SECONDS * 1e6)
        nearby = await self._events.lifecycle_events(cluster, TimeSpan(since), group, _MAX_EVENTS)
        events = [*await self.last_transitions_before(cluster, group, since), *(stored.event for stored in nearby)]
        return MoveRecord(start.id, cluster, build_timeline(start.event, _trim_later_moves(start.event, events)))

    async def last_transitions_before(self, cluster: str, group: str, before: int) -> list[pb.Event]:
        """Return the last events before the given time that show whether the group served. The list may be empty.

        If two sites have recently run the group, the result has the last events of each.
        """
        transitions: list[pb.Event] = []
        settled: set[int] = set()
        for _ in range(_MAX_PAGES):
            page = await self._events.lifecycle_events(
                cluster, TimeSpan(0, before), group, _PAGE_SIZE, newest_first=True
            )
            for event in (stored.event for stored in page if stored.event.reason in TRANSITION_REASONS):
                if (generation := event.epoch // RECOVERY_JUMP) not in settled:
                    transitions.append(event)
                if event.reason not in CONTEXTUAL_REASONS:
                    settled.add(generation)
            if settled or len(page) < _PAGE_SIZE:
                break
            before = page[-1].id
        return transitions[::-1]

    async def availability(
        self,
        cluster: str,
        span: TimeSpan,
        serving: dict[str, bool],
        epochs: dict[str, int],
        include: Callable[[str], bool],
    ) -> dict[str, AvailabilityRecord]:
        """Return the availability of each group for which ``include`` is true, including deleted groups.

        ``serving`` and ``epochs`` give the current state of the groups that exist.
        """
        observed = await self._observed_periods(cluster, span)
        by_group: dict[str, list[pb.Event]] = {group: [] for group in serving}
        for stored in await self._events.lifecycle_events(cluster, _extend_span_to_outage_events(span, observed)):
            by_group.setdefault(event_group(stored.event), []).append(stored.event)
        gaps = await self._events.gaps(cluster, TimeSpan(0, span.end))
        records = {}
        for group in sorted(group for group in by_group if group and include(group) and not is_instance(group)):
            events = [*await self.last_transitions_before(cluster, group, span.begin), *by_group[group]]
            records[group] = await asyncio.to_thread(
                compute_availability,
                events,
                span,
                gaps,
                serving.get(group),
                observed.get(group, ()),
                epochs.get(group, 0),
            )
        return records

    async def interruptions(
        self, cluster: str, group: str, span: TimeSpan, serving: bool | None, epoch: int
    ) -> Sequence[ServingInterval]:
        """Return the intervals in which a group did not serve. ``serving`` is its current state, or None if unknown."""
        observed = await self._observed_periods(cluster, span)
        lifecycle = await self._events.lifecycle_events(cluster, _extend_span_to_outage_events(span, observed), group)
        events = [
            *await self.last_transitions_before(cluster, group, span.begin),
            *(stored.event for stored in lifecycle),
        ]
        gaps = await self._events.gaps(cluster, TimeSpan(0, span.end))
        result = await asyncio.to_thread(
            compute_availability, events, span, gaps, serving, observed.get(group, ()), epoch
        )
        return result.interruptions

    async def node_downtime(self, cluster: str, node: str, span: TimeSpan) -> list[ServingInterval]:
        """Return the intervals in which a node was lost or stopped."""
        search = SearchQuery(
            (
                reason_terms((*NODE_DOWN_REASONS, NODE_UP_REASON)),
                (SearchTerm(field_term("cluster", cluster)),),
                (SearchTerm(field_term("node", node)),),
            )
        )
        before = await self._events.find(search, TimeSpan(0, span.begin), 1)
        within = await self._events.find(search, span, _MAX_EVENTS, oldest_first=True)
        return compute_node_downtime([stored.event for stored in (*before, *within)], span)


def _list_episodes(periods: Sequence[GroupStatePeriod]) -> list[TimeSpan]:
    """Return the span of each outage, including the time for which the group then served without a majority."""
    episodes: list[TimeSpan] = []
    for contiguous in group_contiguous_periods(periods):
        for previous, period in zip((None, *contiguous), contiguous, strict=False):
            is_new = previous is None or previous.state is GroupState.UP
            episodes.append(TimeSpan(period.begin if is_new else episodes.pop().begin, period.end))
    return episodes


def _outage_timeline(alert: pb.Event, intervals: Sequence[ServingInterval]) -> Timeline:
    """Return the timeline of an outage that no move has ended."""
    origin = intervals[0].begin if intervals else alert.time.ToMicroseconds()
    marks = tuple(
        TimelineMark((item.begin - origin) / 1e6, (item.end - origin) / 1e6, "", item.cause, GROUP_DOWN)
        for item in intervals
    )
    cause = get_prose(alert, "cause") or next((item.cause for item in intervals), "")
    return Timeline(event_group(alert), 0, "outage", "", "", cause, "", origin * 1000, 0.0, marks, ())


def _extend_span_to_outage_events(span: TimeSpan, observed: Mapping[str, Sequence[GroupStatePeriod]]) -> TimeSpan:
    """Extend a span to the events that explain its outages. An outage can last into the next month."""
    ends = [period.end + MAX_REPORT_LAG_MICROS for periods in observed.values() for period in periods]
    return TimeSpan(span.begin, max([span.end, *ends]))


def _trim_later_moves(start: pb.Event, events: list[pb.Event]) -> list[pb.Event]:
    """Drop the events that belong to later moves of the group than the one that the event ``start`` began.

    The events of a move arrive no more than a minute after the start of the next move.
    """
    later = [event for event in events if is_move_start(event) and event.epoch > start.epoch]
    if not later:
        return events
    end = later[0].time.ToMicroseconds() + round(TRAIL_SECONDS * 1e6)
    return [event for event in events if event.time.ToMicroseconds() < end]


def reason_terms(names: Iterable[str]) -> tuple[SearchTerm, ...]:
    """Return the search terms that match an event with any of these reasons."""
    return tuple(SearchTerm(field_term("reason", name)) for name in names)


def group_terms(cluster: str, group: str) -> tuple[SearchTerm, ...]:
    """Return the search terms for the events of one group. An empty ``group`` matches the events about no group."""
    return (SearchTerm(field_term("seen", f"{cluster}/{group}")),)


def map_events_to_moves(results: Sequence[StoredEvent]) -> dict[int, str]:
    """Map the ID of each event to the name of its move, if the move's starting event is among ``results`` too."""
    groups: dict[tuple[str, str], list[StoredEvent]] = {}
    for stored in reversed(results):
        groups.setdefault((stored.cluster, event_group(stored.event)), []).append(stored)
    move_names: dict[int, str] = {}
    for (cluster, group), group_events in groups.items():
        events = [stored.event for stored in group_events]
        ids = {id(stored.event): stored.id for stored in group_events}
        for start in list_starts(events):
            name = f"{cluster}/{group}/{start.epoch}"
            move_names.update((ids[id(event)], name) for event in (start, *related_events(start, events)))
    return move_names
