"""Send the agent's observations to the store in batches, in the background, retrying until accepted."""

import copy
import logging
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path

import anyio
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model import event_catalog
from hasys.model.errors import Conflict, HasysError, Refused
from hasys.reconciler.cluster.event_outbox import EventOutbox
from hasys.reconciler.cluster.store_client import AgentReport, StoreClient, set_reported_prose
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

DEBOUNCE_SECONDS = 0.01
"""The time for which a report is held back, because a starting group makes several changes within milliseconds."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 0.1, 2.0
"""The bounds of the exponential backoff for resending a report."""
RECENT_SECONDS = 60.0
"""An event of another process that is no older than this is dated like this agent's own."""
MAX_BATCH_SIZE = 200
"""The maximum number of statuses, and separately of events, in one report."""
RATE_LIMITED_REASONS = frozenset({"DriftRepaired", "ForeignAddressRemoved", "InstanceFailed"})
"""The reasons of events that would repeat forever if another program undid each repair, or each restart failed."""
RATE_LIMIT_EVENTS, RATE_LIMIT_SECONDS = 5, 600.0
"""The rate limit per reason and resource, which keeps these events from displacing all others."""
ReportedStatus = pb.ResourceStatus | mpb.MonitorResult


def _is_equal_except_codes(first: ReportedStatus, second: ReportedStatus) -> bool:
    """Compare two statuses without their codes, which the leader omits if the object would become too large."""
    if first.codes == second.codes:
        return first == second
    first = copy.deepcopy(first)
    first.codes = second.codes
    return first == second


def build_event(
    reason: str, ref: Ref, node: str, epoch: int, cause: str, took: float | None = None, **values: str
) -> pb.Event:
    """Return an event of the agent of ``node``. ``values`` are further arguments of its message."""
    group = ref.group or ref.name
    subject = ref.name if ref.kind == "Node" else node
    message = event_catalog.format_message(reason, resource=ref.name, group=group, node=subject, cause=cause, **values)
    event = pb.Event(
        type=event_catalog.get_reason(reason).severity.value,
        reason=reason,
        actor=f"agent/{node}",
        node=subject,
        regarding=ref.key(),
        epoch=epoch,
    )
    set_reported_prose(event, message=message, cause=cause)
    if took is not None:
        event.duration.CopyFrom(duration(round(max(0.0, took), 6)))
    return event


class Reporter(ChangeSender):
    """Queues statuses and events and sends them to the store.

    :meth:`queue_status_if_changed` is level-triggered. It can be called any number of times, and only changes are sent.
    """

    def __init__(
        self,
        store: StoreClient,
        node: str,
        wall_clock: Callable[[], float] = time.time,
        outbox_file: Path | None = None,
    ) -> None:
        super().__init__("cannot send a report", DEBOUNCE_SECONDS)
        self._store = store
        self._node = node
        self._wall_clock = wall_clock
        self._last_reported: dict[Ref, ReportedStatus] = {}
        self._pending: dict[Ref, ReportedStatus] = {}
        self._pending_replicas: dict[Ref, pb.CopyStatus] = {}
        self.outbox, self._flush_lock = EventOutbox(outbox_file, wall_clock), anyio.Lock()
        self.unsent_backups: dict[str, pb.GroupBackupStatus] = {}
        """The status of each group's backups while the store cannot accept it. The schedule repeats the report."""
        self._recent_repairs: dict[tuple[str, Ref], deque[float]] = {}
        """The times at which the latest rate-limited events were recorded."""

    def queue_status_if_changed(self, ref: Ref, status: ReportedStatus, stored: ReportedStatus) -> None:
        """Queue a resource status or monitor result if it differs from the last one reported.

        ``status`` must not have ``since`` set. ``stored`` is the version in the store, which is used for the comparison
        if nothing has been reported yet.
        """
        last = self._last_reported.get(ref, stored)
        if last.HasField("since"):
            status.since.CopyFrom(last.since)
        if _is_equal_except_codes(last, status):
            return
        if (last.state, last.epoch) != (status.state, status.epoch):
            status.since.CopyFrom(self._now())
        self._last_reported[ref] = self._pending[ref] = status
        self.schedule_send()

    def set_replica_status(self, ref: Ref, status: pb.CopyStatus, since: Timestamp | None = None) -> None:
        """Queue the new status of one of this node's replicas, whose state began at ``since`` or else now."""
        status.since.CopyFrom(self._now() if since is None else since)
        self._pending_replicas[ref] = status
        self.schedule_send()

    def get_unsent_replica_status(self, ref: Ref) -> pb.CopyStatus | None:
        """Return the status of a replica if the store has not accepted it yet."""
        return self._pending_replicas.get(ref)

    def get_last_result(self, ref: Ref) -> mpb.MonitorResult | None:
        """Return the last result of a monitor that this agent has queued, whether or not the store has accepted it."""
        result = self._last_reported.get(ref)
        return result if isinstance(result, mpb.MonitorResult) else None

    def get_last_status(self, ref: Ref) -> pb.ResourceStatus | None:
        """Return the same for a resource."""
        status = self._last_reported.get(ref)
        return status if isinstance(status, pb.ResourceStatus) else None

    def force_resend(self, ref: Ref) -> None:
        """Send the resource's next status even if it is unchanged, because a new attempt needs a fresh report."""
        self._last_reported[ref] = pb.ResourceStatus()

    def clear_reported_statuses(self) -> None:
        """Compare future statuses with the store's versions instead of the reported ones. Call this after a relist."""
        self._last_reported = dict(self._pending)

    def record_event(self, reason: str, ref: Ref, epoch: int, cause: str, took: float | None = None) -> None:
        """Record an event about a resource or a group.

        ``reason`` is defined in hasys/model/event_catalog.py, which also says what the duration ``took``, in seconds,
        measures.
        """
        if reason not in RATE_LIMITED_REASONS or self._admit_rate_limited_event(reason, ref):
            self.queue_event(build_event(reason, ref, self._node, epoch, cause, took))

    def queue_event(self, event: pb.Event) -> None:
        """Queue an event of this node. One without a time happens now."""
        age = self._wall_clock() - event.time.ToNanoseconds() / 1e9 if event.HasField("time") else 0.0
        if not event.HasField("time"):
            event.time.CopyFrom(self._now())
        self.outbox.add(event, age if 0 <= age < RECENT_SECONDS else None)
        self.schedule_send()

    async def deliver(self, report: AgentReport) -> Sequence[str]:
        """Queue the report's events, and return once they are committed or saved, so that their source may be reset."""
        for event in report.events:
            self.queue_event(event)
        await self.outbox.wait_until_safe(report.events)
        return ()

    async def keep_events(self) -> None:
        """Send the events that an earlier agent has left, and save those that are delayed, until cancelled."""
        await self.outbox.load()
        self.schedule_send()
        await self.outbox.run()

    def _admit_rate_limited_event(self, reason: str, ref: Ref) -> bool:
        """Count a rate-limited event, and return False if it exceeds the limit."""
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
        """Send everything that is queued, retrying until it is accepted or permanently refused."""
        async with self._flush_lock:
            await self._flush()

    async def _flush(self) -> None:
        delay, is_delayed = MIN_RETRY_SECONDS, False
        while self._pending or self.outbox or self._pending_replicas:
            batch = dict(list(self._pending.items())[:MAX_BATCH_SIZE])
            statuses = {ref: status for ref, status in batch.items() if isinstance(status, pb.ResourceStatus)}
            results = {ref: status for ref, status in batch.items() if isinstance(status, mpb.MonitorResult)}
            event_batch = self.outbox.take_batch(MAX_BATCH_SIZE)
            replicas = dict(self._pending_replicas)
            try:
                refused = await self._store.report(AgentReport(statuses, event_batch, results, replicas))
            except HasysError as e:
                if isinstance(e, Conflict) or not isinstance(e, Refused):
                    log.log(logging.DEBUG if is_delayed else logging.WARNING, "report delayed: %s", e)
                    await anyio.sleep(delay)
                    delay, is_delayed = min(delay * 2, MAX_RETRY_SECONDS), True
                    continue
                log.error("report refused: %s", e)
                refused = ()
            for line in refused:
                log.debug("status refused: %s", line)
            self._mark_sent(batch, event_batch)
            self._pending_replicas = {
                ref: status for ref, status in self._pending_replicas.items() if replicas.get(ref) is not status
            }

    def _mark_sent(self, batch: dict[Ref, ReportedStatus], event_batch: tuple[pb.Event, ...]) -> None:
        """Remove the sent items from the queues, but keep any status that changed while the request was in flight."""
        for ref, status in batch.items():
            if self._pending.get(ref) is status:
                del self._pending[ref]
                if isinstance(status, pb.ResourceStatus) and status.gone:
                    del self._last_reported[ref]
        self.outbox.remove(event_batch)

    def _now(self) -> Timestamp:
        now = self._wall_clock()
        return Timestamp(seconds=int(now), nanos=int(now % 1 * 1e9))
