"""Copy the events of the clusters into the event store.

A failed write loses nothing. The cluster still has the events, so the recorder fetches them again later.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Sequence

from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.history.event_store import EventStore
from hasys.manager.history.retention_period_setting import RetentionPolicy
from hasys.manager.outages.outage_store import OutageLog
from hasys.model.coded_messages import first_message
from hasys.model.errors import HasysError, Unavailable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.manager")

RETRY_SECONDS = 5.0
"""The interval of the recorder's loop, and thus the delay before a failed write is retried."""
WRITE_WAIT_SECONDS = 2.0
"""How long the stream of a cluster's events waits for the database. The alerts depend on the same stream."""
WATERMARK_INTERVAL_SECONDS = 60.0
"""How often the recorder stores the time up to which the events are complete."""
CONTACT_TIMEOUT_SECONDS = 10.0
"""After this long without a response from a cluster, events may have been missed."""
PRUNE_INTERVAL_SECONDS = 3600.0
"""How often expired events are deleted."""


class EventRecorder:
    """Receives new events in :meth:`on_events`. :meth:`run` retries failed writes, sets watermarks and prunes."""

    def __init__(
        self,
        events: EventStore,
        retention: RetentionPolicy,
        clusters: Iterable[WatchedCluster],
        clock: Callable[[], float],
        outages: OutageLog | None = None,
    ) -> None:
        self._outages = outages
        self._events = events
        self._retention = retention
        self._clusters = clusters
        self._clock = clock
        self._backlog: dict[str, Sequence[pb.Event]] = {}
        """The clusters that have unwritten events, each with the first batch that could not be written."""
        self._synced: set[str] = set()
        """The clusters whose events have been received and stored at least once in this run."""
        self._observations: deque[tuple[str, pb.Event]] = deque()
        """The manager's own events that are not stored yet, each with its cluster."""
        self._last_observation = 0
        self.error = ""
        """The reason why the database cannot be written. Empty while writes succeed."""

    async def on_events(self, cluster: WatchedCluster, events: Sequence[pb.Event]) -> None:
        """Store new events. A database failure is not raised, because it must not count as an error of the cluster."""
        if cluster.id in self._backlog:
            return
        try:
            await asyncio.wait_for(asyncio.shield(self._store(cluster, events)), WRITE_WAIT_SECONDS)
        except TimeoutError:
            self._backlog[cluster.id] = events
        except Unavailable as error:
            log.error("cannot store the events of %s, will retry: %s", cluster.name, error)
            self.error = str(error)
            self._backlog[cluster.id] = events

    def on_observation(self, cluster: str, event: pb.Event) -> None:
        """Queue an event that the manager has created from the observed state of a cluster."""
        named = pb.Event()
        named.CopyFrom(event)
        if event.regarding.kind == "Cluster":  # every user sees this event, but its cause names groups
            set_prose(named, message=first_message(get_prose(event, "message")) or event.reason, cause="")
        self._last_observation = max(event.time.ToMicroseconds(), self._last_observation + 1)
        named.metadata.name = f"m{self._last_observation}"
        named.metadata.created.CopyFrom(event.time)
        self._observations.append((cluster, named))

    async def save_observations(self) -> None:
        """Store the manager's own events. On ``Unavailable`` they stay queued, because no cluster has a copy."""
        while self._observations:
            cluster, event = first = self._observations[0]
            await self._events.add(cluster, [event])
            if self._observations and self._observations[0] is first:  # a concurrent call may have stored it too
                self._observations.popleft()

    async def run(self) -> None:
        """Retry failed writes, update the watermarks and delete expired events until cancelled."""
        monotonic = asyncio.get_running_loop().time  # the wall clock may be set back
        marked_at = pruned_at = monotonic() - PRUNE_INTERVAL_SECONDS
        while True:
            await self.catch_up()
            try:
                if monotonic() - marked_at >= WATERMARK_INTERVAL_SECONDS or self.error:
                    marked_at = monotonic()
                    await self.update_watermarks()
                    self.error = ""
                if monotonic() - pruned_at >= PRUNE_INTERVAL_SECONDS and not await self._prune_expired_history():
                    pruned_at = monotonic()
            except Unavailable as error:
                if not self.error:
                    log.error("%s", error)
                self.error = str(error)
            await asyncio.sleep(RETRY_SECONDS)

    async def catch_up(self) -> None:
        """Write each cluster's backlog, then all events that the cluster still has. Duplicates are skipped."""
        for cluster in self._clusters:
            if (batch := self._backlog.get(cluster.id)) is None:
                continue
            try:
                await self._store(cluster, batch)
                del self._backlog[cluster.id]  # new events are stored again from here on; the list covers the rest
                response = await cluster.client.list("Event", observed=cluster.outages.has_survivor)
                await self._store(cluster, [obj.event for obj in response.objects])
                log.info("the event history of %s has caught up", cluster.name)
            except HasysError as error:
                log.debug("still cannot store the events of %s: %s", cluster.name, error)
                self._backlog[cluster.id] = batch

    def is_behind(self, cluster: str) -> bool:
        """Return whether events of this cluster are waiting for the database."""
        return cluster in self._backlog

    def complete_clusters(self) -> list[WatchedCluster]:
        """Return the reachable clusters whose events are all stored."""
        complete = self._synced - self._backlog.keys()
        return [
            cluster
            for cluster in self._clusters
            if cluster.id in complete and not cluster.error and _has_recent_contact(cluster)
        ]

    async def update_watermarks(self) -> None:
        """Advance the watermark of each reachable cluster whose events are all stored."""
        current = self.complete_clusters()
        await self._events.set_watermarks(
            {cluster.id: int(cluster.leader_time * 1e6) for cluster in current if cluster.leader_time is not None}
        )

    async def _store(self, cluster: WatchedCluster, events: Sequence[pb.Event]) -> None:
        since = (
            0 if cluster.leader_time is None else await self._retention.cutoff(min(self._clock(), cluster.leader_time))
        )
        await self._events.add(cluster.id, events, since)
        self._synced.add(cluster.id)

    async def _prune_expired_history(self) -> int:
        """Delete expired outage periods and a batch of expired events. Return the number of deleted events.

        Data must also be expired by the clock of every reachable cluster, because the local clock may have jumped years
        ahead.
        """
        times = [
            cluster.leader_time
            for cluster in self._clusters
            if cluster.leader_time is not None and _has_recent_contact(cluster)
        ]
        if not times:
            return 0
        cutoff = await self._retention.cutoff(min(self._clock(), *times))
        if self._outages is not None:
            await self._outages.prune(cutoff)
        return await self._events.prune(cutoff)


def _has_recent_contact(cluster: WatchedCluster) -> bool:
    return cluster.contact_age is not None and cluster.contact_age < CONTACT_TIMEOUT_SECONDS
