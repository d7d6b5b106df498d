"""Tells the store what was observed: in batches, never in anybody's way, again until it is accepted."""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Callable

import anyio
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.convert import duration
from hasys.api.schema.kinds import Ref
from hasys.model import events
from hasys.model.errors import HasysError, Refused
from hasys.reconciler.cluster import AgentReport, StoreClient
from hasys.reconciler.telling import ChangeSender
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

DEBOUNCE_SECONDS = 0.01
"""Seconds to collect before a report leaves: a group's start makes several changes in a few milliseconds."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 0.1, 2.0
"""Seconds until a report is sent again."""
MAX_EVENTS = 500
"""Events kept while no server is reached; the oldest go first."""
MAX_BATCH_SIZE = 200
"""Statuses, and events, in one report."""
RATE_LIMITED_REASONS = frozenset({"DriftRepaired", "ForeignAddressRemoved"})
"""Events that never end when another program undoes each repair."""
RATE_LIMIT_EVENTS, RATE_LIMIT_SECONDS = 5, 600.0
"""So many of one kind about one resource are told within so many seconds: the history is for others too."""
ReportedStatus = pb.ResourceStatus | mpb.MonitorResult


class Reporter(ChangeSender):
    """One per agent. :meth:`status` is level-based: say what is, as often as you like; only differences travel."""

    def __init__(self, store: StoreClient, node: str, wall_clock: Callable[[], float] = time.time) -> None:
        super().__init__("a report did not leave", DEBOUNCE_SECONDS)
        self._store = store
        self._node = node
        self._wall_clock = wall_clock
        self._last_reported: dict[Ref, ReportedStatus] = {}
        self._pending: dict[Ref, ReportedStatus] = {}
        self._pending_replicas: dict[Ref, pb.CopyStatus] = {}
        self._events: deque[tuple[float, pb.Event]] = deque(maxlen=MAX_EVENTS)
        """With the time of the event loop's monotonic clock."""
        self._recent_repairs: dict[tuple[str, Ref], deque[float]] = {}
        """When the last ones were told."""

    def set_status(self, ref: Ref, status: ReportedStatus, stored: ReportedStatus) -> None:
        """What is observed, or what a monitor found (without ``since``), and what the store has of it. Differences are
        sent."""
        last = self._last_reported.get(ref, stored)
        if last.HasField("since"):
            status.since.CopyFrom(last.since)
        if last == status:
            return
        if (last.state, last.epoch) != (status.state, status.epoch):
            status.since.CopyFrom(self._now())
        self._last_reported[ref] = self._pending[ref] = status
        self.notify()

    def set_replica_status(self, ref: Ref, status: pb.CopyStatus) -> None:
        """How this node's copy of a database is from now on."""
        status.since.CopyFrom(self._now())
        self._pending_replicas[ref] = status
        self.notify()

    def force_resend(self, ref: Ref) -> None:
        """Send the next status of this resource even if nothing differs: a new attempt wants fresh word."""
        self._last_reported[ref] = pb.ResourceStatus()

    def reset(self) -> None:
        """The store was read anew: compare with what it has, not with what was said."""
        self._last_reported = dict(self._pending)

    def record_event(self, reason: str, ref: Ref, epoch: int, cause: str, took: float | None = None) -> None:
        """Record an event about a resource or group. ``reason`` is in hasys/model/events.py, which also says what
        ``took`` (seconds) measures."""
        if reason in RATE_LIMITED_REASONS and not self._admit_event(reason, ref):
            return
        definition = events.get_reason(reason)
        group = ref.group or ref.name
        message = events.format_message(reason, resource=ref.name, group=group, node=self._node, cause=cause)
        event = pb.Event(
            type=definition.severity.value,
            reason=reason,
            message=message,
            actor=f"agent/{self._node}",
            node=self._node,
            regarding=ref.key(),
            epoch=epoch,
            time=self._now(),
            cause=cause,
        )
        if took is not None:
            event.duration.CopyFrom(duration(round(max(0.0, took), 6)))
        self._events.append((anyio.current_time(), event))
        self.notify()

    def _admit_event(self, reason: str, ref: Ref) -> bool:
        now, times = (
            anyio.current_time(),
            self._recent_repairs.setdefault((reason, ref), deque(maxlen=RATE_LIMIT_EVENTS)),
        )
        if len(times) == RATE_LIMIT_EVENTS and now - times[0] < RATE_LIMIT_SECONDS:
            return False
        times.append(now)
        return True

    async def _send(self) -> None:
        await self.flush()

    async def flush(self) -> None:
        """Send what waits, until it is accepted or refused for good."""
        delay = MIN_RETRY_SECONDS
        while self._pending or self._events or self._pending_replicas:
            batch = dict(list(self._pending.items())[:MAX_BATCH_SIZE])
            statuses = {ref: status for ref, status in batch.items() if isinstance(status, pb.ResourceStatus)}
            results = {ref: status for ref, status in batch.items() if isinstance(status, mpb.MonitorResult)}
            event_batch = self._with_ages(tuple(self._events)[:MAX_BATCH_SIZE])
            replicas = dict(self._pending_replicas)
            try:
                refused = await self._store.report(AgentReport(statuses, event_batch, results, replicas))
            except Refused as e:
                log.error("report refused: %s", e)
                refused = ()
            except HasysError as e:
                log.warning("report delayed: %s", e)
                await anyio.sleep(delay)
                delay = min(delay * 2, MAX_RETRY_SECONDS)
                continue
            for line in refused:
                log.debug("status refused: %s", line)
            self._mark_sent(batch, event_batch)
            self._pending_replicas = {
                ref: status for ref, status in self._pending_replicas.items() if replicas.get(ref) is not status
            }

    @staticmethod
    def _with_ages(events: tuple[tuple[float, pb.Event], ...]) -> tuple[pb.Event, ...]:
        """The events with how long ago each happened: the leader makes times of its own clock of it."""
        now = anyio.current_time()
        for recorded_at, event in events:
            event.age.CopyFrom(duration(round(now - recorded_at, 6)))
        return tuple(event for _, event in events)

    def _mark_sent(self, batch: dict[Ref, ReportedStatus], event_batch: tuple[pb.Event, ...]) -> None:
        """Forget what left; what changed on the way stays."""
        for ref, status in batch.items():
            if self._pending.get(ref) is status:
                del self._pending[ref]
                if isinstance(status, pb.ResourceStatus) and status.gone:
                    del self._last_reported[ref]
        for event in event_batch:
            if self._events and self._events[0][1] is event:
                self._events.popleft()

    def _now(self) -> Timestamp:
        now = self._wall_clock()
        return Timestamp(seconds=int(now), nanos=int(now % 1 * 1e9))
