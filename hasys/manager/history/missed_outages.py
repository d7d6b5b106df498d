"""Add an event for each outage that raised no alert, because it was too short or the manager was not running.

The events of the cluster can still disprove an outage, so it is recorded only some time after its end. Times are
microseconds since 1970.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress

from hasys.api.schema.failover_timeline import SERVING_REASONS
from hasys.api.schema.prose_fields import set_prose
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.history.event_store import ALL_TIME, EventStore, TimeSpan
from hasys.manager.history.failover_timelines import is_move_start
from hasys.manager.history.group_history import GroupHistory, group_terms, reason_terms
from hasys.manager.history.outage_correction import (
    MAX_REPORT_LAG_MICROS,
    correct_periods_from_events,
    event_time,
    group_contiguous_periods,
)
from hasys.manager.history.search_index_tokenizer import SearchQuery
from hasys.manager.notifications.manager_event_reasons import GROUP_DOWN, GROUP_UNKNOWN, SEVERITIES
from hasys.manager.outages.outage_store import OutageLog
from hasys.manager.outages.tracker import NOT_OBSERVED, GroupState, GroupStatePeriod
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.v1 import objects_pb2 as pb

INTERVAL_SECONDS = 15.0
_SETTLE_MICROS = 3 * MAX_REPORT_LAG_MICROS
_LOOKBACK_MICROS = 86_400_000_000
"""A starting manager checks this far back, for outages that ended just before its previous run did."""


class MissedOutages:
    """Compares the outage log with the event store. ``list_clusters`` returns those whose events are complete."""

    def __init__(
        self, events: EventStore, outages: OutageLog, list_clusters: Callable[[], Iterable[WatchedCluster]]
    ) -> None:
        self._events = events
        self._outages = outages
        self._history = GroupHistory(events, outages)
        self._list_clusters = list_clusters
        self._checked_until: dict[str, int] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(INTERVAL_SECONDS)
            with suppress(Unavailable):  # the event recorder reports a failing database
                await self.record()

    async def record(self) -> None:
        """Store the missing events of the outages that have settled since the last call. Raises ``Unavailable``."""
        for cluster in self._list_clusters():
            if cluster.outages.is_quorum_lost or cluster.outages.is_quorum_in_doubt:
                continue
            until = cluster.outages.observed_until - _SETTLE_MICROS
            since = self._checked_until.get(cluster.id, until - _LOOKBACK_MICROS)
            if await self._outages.periods(cluster.id, TimeSpan(since, until)):
                missing = [
                    event
                    for group, periods in (await self._outages.periods(cluster.id, ALL_TIME)).items()
                    for episode in group_contiguous_periods(periods)
                    if since < episode[-1].end <= until
                    for event in await self._missing_events(cluster.id, group, episode)
                ]
                for number, event in enumerate(missing, until):
                    event.metadata.name = f"m{number}"
                await self._events.add(cluster.id, missing)
            self._checked_until[cluster.id] = until

    async def _missing_events(self, cluster: str, group: str, episode: Sequence[GroupStatePeriod]) -> list[pb.Event]:
        span = TimeSpan(episode[0].begin, episode[-1].end)
        widened = TimeSpan(span.begin - MAX_REPORT_LAG_MICROS, span.end + MAX_REPORT_LAG_MICROS)
        alerts = SearchQuery((group_terms(cluster, group), reason_terms((GROUP_DOWN, GROUP_UNKNOWN))))
        if await self._events.find(alerts, TimeSpan(span.begin, widened.end), 1):
            return []
        events = await self._history.last_transitions_before(cluster, group, widened.begin)
        events += [stored.event for stored in await self._events.lifecycle_events(cluster, widened, group)]
        if any(period.cause == NOT_OBSERVED for period in episode):
            restarts = [permit for permit in _find_restarts(events) if event_time(permit) >= span.begin]
            if restarts or episode[0].cause == NOT_OBSERVED:
                return [_restart_event(group, permit) for permit in restarts]
        down = [period for period in correct_periods_from_events(episode, events) if period.state is GroupState.DOWN]
        if not down or any(is_move_start(event) and event.reason != "OathAdopted" for event in events):
            return []  # it is disproved, or the cluster has recorded it
        intervals = await self._history.interruptions(cluster, group, span, None, 0)
        # A group that was stopped or had failed earlier is down for another cause.
        downtime = sum(interval.duration for interval in intervals if interval.cause == down[0].cause)
        return [_short_outage_event(group, down[0], downtime)] if downtime else []


def _find_restarts(events: Sequence[pb.Event]) -> Iterator[pb.Event]:
    """Yield the permits after which a group started although no move was in progress, as it does after a blackout."""
    is_moving, permit = False, None
    for event in events:
        if is_move_start(event) or event.reason in SERVING_REASONS:
            is_moving = is_move_start(event) and event.reason != "OathAdopted"
        elif event.reason == "GroupPermitted":
            permit = None if is_moving else event
        elif permit is not None and event.reason in ("ResourceStarted", "ResourceFailed", "ResourceAdopted"):
            if event.reason != "ResourceAdopted":  # otherwise only the agent was restarted
                yield permit
            permit = None


def _restart_event(group: str, permit: pb.Event) -> pb.Event:
    """Return the event of an outage of unknown length. Its epoch tells it from the others."""
    cause = msg(
        "outage.unobserved_restart",
        t"it restarted on {permit.node} after an outage that began while the web manager was not running",
    )
    event = _group_down(group, event_time(permit))
    event.node, event.epoch = permit.node, permit.epoch
    set_prose(event, cause=cause, message=msg("outage.was_down", t"{group} was down: {cause}"))
    return event


def _short_outage_event(group: str, period: GroupStatePeriod, downtime: int) -> pb.Event:
    event = _group_down(group, period.begin)
    event.duration.FromMicroseconds(downtime)
    message = msg(
        "outage.was_down_for",
        "{group} was down for {seconds:.1f} s: {cause}",
        group=group,
        seconds=downtime / 1e6,
        cause=period.cause,
    )
    set_prose(event, cause=period.cause, message=message)
    return event


def _group_down(group: str, time: int) -> pb.Event:
    event = pb.Event(type=str(SEVERITIES[GROUP_DOWN]), reason=GROUP_DOWN, regarding=pb.Key(kind="Group", name=group))
    event.time.FromMicroseconds(time)
    event.metadata.created.CopyFrom(event.time)
    return event
