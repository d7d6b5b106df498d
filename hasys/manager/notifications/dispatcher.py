"""The notification loop. Each pass determines which messages are due, persists that state, and then sends them."""

import asyncio
import hashlib
import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.history.recorder import EventRecorder
from hasys.manager.notifications.alert_conditions import ConditionMonitor
from hasys.manager.notifications.channels import SendError, send
from hasys.manager.notifications.channels.common import PartialSendError
from hasys.manager.notifications.correlation import ClusterIncidents
from hasys.manager.notifications.incidents import LATE_SECONDS
from hasys.manager.notifications.message_format import Message, MessageFormatter
from hasys.manager.notifications.outbox import (
    DELIVERED,
    DROPPED,
    FAILED,
    MACHINE_CHANNELS,
    WAITING,
    OutboxEntry,
    SendDecision,
    reset_backoff,
)
from hasys.manager.notifications.planned_work import Work, begin_work
from hasys.manager.notifications.rules import is_silence_expired, select_contacts
from hasys.manager.notifications.send_threads import run_in_thread
from hasys.manager.notifications.stale_incident_detection import current_state_if_outdated
from hasys.manager.notifications.state import NotificationState, new_id
from hasys.manager.outages.tracker import Reachability
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import concat, msg
from hasys.model.display_name import get_display_name
from hasys.model.errors import Unavailable
from hasys.model.event_catalog import Severity
from hasys.model.placement_records import NodeState, Phase
from hasys.model.weekly_hours import get_time_zone, parse_time_of_day
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

log = logging.getLogger("hasys.manager")

PASS_INTERVAL_SECONDS = 1.0
"""The pause between two passes of the loop."""
FLUSH_TIMEOUT_SECONDS = 3.0
"""Messages are sent after this long even if the database has not stored them. It may be down with the cluster."""
DELIVERY_RETENTION_SECONDS = 30 * 86400.0
"""How long finished deliveries remain in the database."""
_DAILY_GRACE_MINUTES = 4 * 60
"""A daily report that was missed while the manager was down is still sent this long after its time."""

_MIN_DAILY_INTERVAL_SECONDS = 12 * 3600.0
"""The minimum interval between two daily reports, even if the wall clock is set back and forth."""

SendFunction = Callable[[pb.Contact, Message], Awaitable[str]]


async def send_in_thread(contact: pb.Contact, message: Message) -> str:
    """Send a message through the contact's channel in a separate thread. Tests substitute another function."""
    return await run_in_thread(lambda: send(contact, message))


class Dispatcher:
    """Turns cluster events and observed outages into messages and delivers them. Each process has one instance."""

    def __init__(
        self,
        store: NotificationState,
        clusters: Iterable[WatchedCluster],
        clock: Callable[[], float] = time.time,
        monotonic: Callable[[], float] = time.monotonic,
        send: SendFunction = send_in_thread,
        sender: str = "",
    ) -> None:
        """Create a dispatcher. ``sender`` is the member on which a fallback notifier runs, and is empty in the
        manager.
        """
        self.decide: Callable[[OutboxEntry], SendDecision] = lambda entry: SendDecision.SEND
        self.on_delivered: Callable[[Sequence[OutboxEntry]], None] = lambda entries: None
        self.is_manager_down: Callable[[], bool] = lambda: False
        self.sends_heartbeats = True
        self.history: EventRecorder | None = None
        """Stores the outage alerts with the events. A fallback notifier keeps no history."""
        self.last_pass = monotonic()
        """When the loop last completed a pass, on the monotonic clock."""
        self._sender = sender
        self.store = store
        self.clock = clock
        self._clusters = clusters
        self._monotonic = monotonic
        self._send = send
        self._tasks: set[asyncio.Task[None]] = set()
        self._monitors: dict[str, ConditionMonitor] = {}
        self._members: dict[str, set[str]] = {}
        store.on_event = self._forward_event
        self._next_heartbeat: dict[str, float] = {}
        self._last_daily_at: dict[str, float] = {}
        """When each contact's last daily report was queued, on the monotonic clock."""
        self.contact_errors: dict[str, str] = {}
        """The reason why the last message to a contact failed, by contact ID."""
        self._pruned_at = monotonic()
        self._flush_failing = False
        self._flush_task: asyncio.Future[None] | None = None

    async def on_events(self, cluster: WatchedCluster, events: Sequence[objects.Event]) -> None:
        """Aggregate the new events of a cluster into incidents, from which notifications are sent.

        Errors are only logged, because they must not count as errors of the cluster.
        """
        try:
            self.store.add_events(cluster.id, cluster.name, events, self.clock(), cluster.clock_skew)
        except Exception:
            log.exception("notifications: cannot process the events of %s", cluster.name)

    async def run(self) -> None:
        """Queue and send the notifications that are due, periodically until cancelled."""
        while True:
            try:
                await self.run_once()
            except Exception:  # the loop must survive any error to report the next failure
                log.exception("notifications")
            await asyncio.sleep(PASS_INTERVAL_SECONDS)

    async def run_once(self) -> None:
        """Run one pass: queue what is due, persist the state, and start the deliveries."""
        now = self.clock()
        self._update_cluster_alerts(now)
        for cluster in self._clusters:
            if not self._awaits_outcome(cluster):
                self._enqueue_due_incidents(cluster, now)
        self._enqueue_daily_reports(now)
        self._delete_expired_silences(now)
        store = self.store
        scan = store.outbox.classify_entries(store.contacts, [*store.rules.values()], [*store.silences.values()], now)
        for entry in scan.held:
            store.save_outbox_entry(entry)
        for entry in scan.dropped:
            store.save_outbox_entry(entry, DROPPED, now)
        sendable = {contact: self._select_sendable(entries, now) for contact, entries in scan.ready.items()}
        ready = [(store.contacts[contact], entries) for contact, entries in sendable.items() if entries]
        for _, entries in ready:
            for entry in entries:
                entry.sending = True
        if self._flush_task is None or self._flush_task.done():
            self._flush_task = self._start_task(self._persist_state())
            await asyncio.wait([self._flush_task], timeout=FLUSH_TIMEOUT_SECONDS)
        for contact, entries in ready:
            self._start_task(self._deliver(contact, entries))
        if self.sends_heartbeats:
            self._start_heartbeats()
        self.last_pass = self._monotonic()
        if self._monotonic() - self._pruned_at > 3600:
            self._pruned_at = self._monotonic()
            self._start_task(store.prune(now - DELIVERY_RETENTION_SECONDS))

    async def wait_idle(self) -> None:
        """Wait until all deliveries and other background tasks have finished."""
        while self._tasks:
            await asyncio.wait(set(self._tasks))

    async def close(self) -> None:
        """Cancel the running deliveries and persist the state.

        They are sent again, with the same ID, after a restart.
        """
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._persist_state()

    async def send_test(self, contact: pb.Contact) -> tuple[bool, str]:
        """Send a test message. Return whether it was accepted, and the server's response or the error."""
        now = self.clock()
        try:
            response = await self._send(contact, MessageFormatter(contact, self._sender).test_message(new_id(now), now))
        except SendError as error:
            return False, str(error)
        if contact.id in self.store.contacts:
            self.on_contact_changed(contact.id)
        return True, response

    def on_contact_changed(self, contact_id: str) -> None:
        """Clear the error of a contact that may have been fixed, and retry its waiting messages immediately."""
        self.contact_errors.pop(contact_id, None)
        self._next_heartbeat.pop(contact_id, None)
        reset_backoff(entry for entry in self.store.outbox.entries.values() if entry.contact == contact_id)

    # ------------------------------------------------------------ queueing
    def _awaits_outcome(self, cluster: WatchedCluster) -> bool:
        """Return whether the next seconds show if the events belong to an outage, or how a takeover ends."""
        return cluster.outages.is_quorum_in_doubt or (
            cluster.outages.awaits_takeover
            and not any(
                event.type == Severity.CRITICAL
                for aggregator in self.store.aggregators_of(cluster.id)
                for event in aggregator.warnings()
            )
        )

    def _enqueue_due_incidents(self, cluster: WatchedCluster, now: float) -> None:
        """Queue each due incident of a cluster for its recipients, and delete the aggregators that are idle."""
        store = self.store
        self._track_members(cluster, now)
        incidents = ClusterIncidents(cluster, store.aggregators_of(cluster.id), now)
        for aggregator in incidents.classify_events():
            store.save_aggregator(aggregator)
        # The links come first, because only an earlier message can have informed a contact.
        for aggregator, informed in [(item, incidents.link_to_node_faults(item)) for item in incidents.due()]:
            incident = aggregator.incident
            if not aggregator.alerted or aggregator.warnings():  # an all-clear may have waited on purpose
                incident.late = incident.late or now - aggregator.last > LATE_SECONDS
            recipients = self._select_recipients(incident, machines=False)
            wants_everything = (rule for rule in store.rules.values() if rule.grade == Severity.NORMAL)
            skipped = informed - select_contacts(wants_everything, incident)
            aggregator.take(now, recipients)
            for contact in sorted(recipients - skipped):
                store.enqueue_incident(contact, incident, now)
            store.save_aggregator(aggregator)
        for aggregator in store.aggregators_of(cluster.id):
            if aggregator.is_idle(now):
                store.delete_aggregator(aggregator)

    def _forward_event(self, incident: pb.Incident) -> None:
        """Queue a single event for other systems, whose records must be prompt and complete."""
        for contact in sorted(self._select_recipients(incident, machines=True)):
            self.store.enqueue_incident(contact, incident, self.clock())

    def _select_recipients(self, incident: pb.Incident, *, machines: bool) -> set[str]:
        """Add the group's labels to the incident, and return its syslog and SNMP contacts, or else all the others."""
        for cluster in self._clusters:
            if cluster.id == incident.cluster and (update := cluster.state.group(incident.group)) is not None:
                incident.labels.update(update.labels)
        contacts = self.store.contacts
        return {
            contact
            for contact in select_contacts(self.store.rules.values(), incident)
            if contact in contacts and (contacts[contact].WhichOneof("way") in MACHINE_CHANNELS) == machines
        }

    def _track_members(self, cluster: WatchedCluster, now: float) -> None:
        """Expect a new member to be absent at first, and forget the problems of a removed one."""
        members = {node.name for node in cluster.state.nodes()}
        if cluster.outages.reachability is not Reachability.MAJORITY or not members:
            return
        previous, self._members[cluster.id] = self._members.get(cluster.id, members), members
        for name in previous - members:
            self.store.delete_aggregator(self.store.ensure_aggregator(cluster.id, "", name))
        for node in cluster.state.nodes():
            if node.name not in previous:
                aggregator = self.store.ensure_aggregator(cluster.id, "", node.name)
                if node.state != NodeState.READY:
                    begin_work(aggregator.work, Work.ABSENCE, now)
                begin_work(aggregator.work, Work.CHANGE, now)
                for event in aggregator.warnings():
                    if event.reason == "NodeLost":
                        aggregator.mark_expected(event)
                self.store.save_aggregator(aggregator)

    def _update_cluster_alerts(self, now: float) -> None:
        """Raise and clear the alerts that follow from the observed state."""
        store, clusters = self.store, {cluster.id: cluster for cluster in self._clusters}
        for removed in store.cursors.keys() - clusters.keys():
            store.delete_cluster(removed)
            self._monitors.pop(removed, None)
            self._members.pop(removed, None)
        for cluster in clusters.values():
            store.ensure_cursor(cluster.id, now)
            alerted = [aggregator.incident.group for aggregator in store.aggregators_of(cluster.id)]
            monitor = self._monitors.setdefault(cluster.id, ConditionMonitor())
            for event in monitor.compute_alert_events(
                cluster, alerted, partial(store.open_problems, cluster.id), self._monotonic()
            ):
                event.time.FromNanoseconds(int((now + cluster.clock_skew) * 1e9))
                store.add_event_to_incident(cluster.id, cluster.name, event, 0.0, now)
                store.save_cursor(cluster.id)
                if self.history is not None:
                    self.history.on_observation(cluster.id, event)

    def _select_sendable(self, entries: Sequence[OutboxEntry], now: float) -> list[OutboxEntry]:
        """Select the entries that this process sends now, and discard those that another process has sent.

        Messages are held back for the few seconds in which it is unclear whether their cluster is still up.
        """
        undecided = {cluster.id for cluster in self._clusters if cluster.outages.is_quorum_in_doubt}
        sendable = []
        for entry in entries:
            decision = SendDecision.WAIT if entry.incident.cluster in undecided else self.decide(entry)
            if decision is SendDecision.SEND:
                sendable.append(entry)
            elif decision is SendDecision.DISCARD:
                entry.detail = msg("delivery.sent_by_other", "already sent by another notifier")
                self.store.save_outbox_entry(entry, DROPPED, now)
        if sendable and not self.store.contacts[sendable[0].contact].HasField("mail"):
            # An SMS has room for one headline. It must not be an old one that only waits for a wrong phone number.
            return [entry for entry in sendable if not entry.finished_recipients] or sendable
        return sendable

    def _with_current_state(self, incident: pb.Incident) -> pb.Incident:
        """Copy a queued incident, and add the current state to the copy if the incident's headline is outdated."""
        updated = pb.Incident()
        updated.CopyFrom(incident)
        for cluster in self._clusters:
            if cluster.id == updated.cluster:
                problems = self.store.open_problems(updated.cluster, updated.group, updated.node)
                set_prose(updated, current=current_state_if_outdated(updated, cluster, problems))
        return updated

    def _enqueue_daily_reports(self, now: float) -> None:
        for contact in list(self.store.contacts.values()):
            day, monotonic = daily_report_date(contact, now), self._monotonic()
            if (
                monotonic - self._last_daily_at.get(contact.id, -_MIN_DAILY_INTERVAL_SECONDS)
                < _MIN_DAILY_INTERVAL_SECONDS
            ):
                continue
            if day and not contact.off and self.store.last_daily.get(contact.id) != day:
                self._last_daily_at[contact.id] = monotonic
                self.store.enqueue_daily_report(contact.id, day, now)

    def _delete_expired_silences(self, now: float) -> None:
        for silence in list(self.store.silences.values()):
            if is_silence_expired(silence, now):
                self.store.delete_silence(silence.id)

    # ------------------------------------------------------------ sending
    async def _deliver(self, contact: pb.Contact, entries: Sequence[OutboxEntry]) -> None:
        """Send the entries as one message and record the result. After any error they are retried until they expire."""
        failure = ""
        try:
            skipped = frozenset.intersection(*(entry.finished_recipients for entry in entries))
            response = await self._send(
                contact, replace(self._build_message(contact, entries, self.clock()), finished_recipients=skipped)
            )
        except SendError as error:
            failure = str(error)
            if isinstance(error, PartialSendError):
                for entry in entries:
                    entry.finished_recipients |= error.finished_recipients
        except Exception as error:
            log.exception("notifications: cannot send a message to %s", contact.name)
            failure = msg("delivery.internal_error", "internal error in the web manager: {output!r}", output=error)
        now = self.clock()
        for entry in entries:
            if failure:
                state, ended = (WAITING, None) if entry.record_failure(failure, now) else (FAILED, now)
            else:
                entry.attempts, entry.detail, state, ended = entry.attempts + 1, response, DELIVERED, now
            self.store.save_outbox_entry(entry, state, ended)
        if not failure:
            self.on_delivered(entries)
        self._set_contact_error(contact, failure)
        await self._persist_state()

    def _set_contact_error(self, contact: pb.Contact, failure: str) -> None:
        """Record or clear the contact's delivery error, which the web interface shows."""
        self.contact_errors.pop(contact.id, None)
        if failure:
            self.contact_errors[contact.id] = failure

    def _build_message(self, contact: pb.Contact, entries: Sequence[OutboxEntry], now: float) -> Message:
        """Format one message for the entries. The same entries yield the same message ID when they are sent again."""
        message_id = hashlib.sha256(" ".join(sorted(entry.id for entry in entries)).encode()).hexdigest()[:32]
        incidents = [self._with_current_state(entry.incident) for entry in entries if entry.incident.events]
        if incidents:
            is_record = contact.WhichOneof("way") in MACHINE_CHANNELS  # It tells the event, whatever has followed.
            views = {} if is_record else {cluster.id: cluster.state.group_views() for cluster in self._clusters}
            formatter = MessageFormatter(contact, self._sender, is_manager_down=self.is_manager_down())
            return formatter.incident_message(incidents, message_id, now, views)
        groups = [(cluster.name, view) for cluster in self._clusters for view in cluster.state.group_views()]
        unhealthy = [
            (f"{name}/{get_display_name(view.labels) or view.name}", problem)
            for name, view in groups
            if (problem := _describe_problem(view))
        ]
        unreachable = [
            cluster.name
            for cluster in self._clusters
            if cluster.error or (cluster.outages.is_quorum_lost and not cluster.outages.has_survivor)
        ]
        return MessageFormatter(contact).daily_report(message_id, now, len(groups), unhealthy, unreachable)

    def _start_heartbeats(self) -> None:
        """Start the heartbeats that are due.

        A heartbeat shows that the manager runs, not that the clusters are healthy.
        """
        now = self._monotonic()
        for contact in self.store.contacts.values():
            interval = 60.0 * (contact.heartbeat.minutes or 1)
            if (
                contact.WhichOneof("way") != "heartbeat"
                or contact.off
                or now < self._next_heartbeat.get(contact.id, 0.0)
            ):
                continue
            self._next_heartbeat[contact.id] = now + interval
            self._start_task(self._send_heartbeat(contact))

    async def _send_heartbeat(self, contact: pb.Contact) -> None:
        try:
            await self._send(contact, MessageFormatter(contact).test_message("", self.clock()))
            self._set_contact_error(contact, "")
        except SendError as error:
            self._set_contact_error(contact, str(error))

    def _start_task(self, work: Awaitable[None]) -> asyncio.Future[None]:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Future[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("notifications: %r", error)

    async def _persist_state(self) -> None:
        """Persist the state. A database failure is only logged, so that notifications continue on a full disk."""
        try:
            await self.store.flush()
            if self.history is not None:
                await self.history.save_observations()
            self._flush_failing = False
        except Unavailable as error:
            if not self._flush_failing:
                log.error("notifications: %s", error)
            self._flush_failing = True


def daily_report_date(contact: pb.Contact, now: float) -> str:
    """Return the date of the daily report that is due for this contact, or "" if none is due at this time."""
    if not contact.daily:
        return ""
    local_time = datetime.fromtimestamp(now, get_time_zone(contact.time_zone))
    minutes_late = local_time.hour * 60 + local_time.minute - parse_time_of_day(contact.daily)
    return (
        (local_time - timedelta(days=minutes_late < 0)).date().isoformat()
        if minutes_late % (24 * 60) < _DAILY_GRACE_MINUTES
        else ""
    )


def _describe_problem(view: api.GroupView) -> str:
    """Describe why a group needs attention, or return "" if it does not."""
    if view.phase != Phase.RUNNING and not view.stopped:
        return concat(view.phase, ": ", get_prose(view, "reason")) if view.reason else view.phase
    return str(get_prose(view, "alone"))
