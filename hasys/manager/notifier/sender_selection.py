"""Decide whether this process sends a message, or leaves it to the manager or to another notifier.

Every sender publishes a ``SenderState``. A notifier discards a message only after a superior, which is the manager or a
notifier with an earlier name, has shown that it is working and has nothing left to send on that subject. No majority is
involved. Senders that cannot reach each other both send.
"""

import hashlib
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import deepcopy

from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.dispatcher import Dispatcher
from hasys.manager.notifications.incidents import RESOLVES
from hasys.manager.notifications.outbox import MACHINE_CHANNELS, OutboxEntry, SendDecision
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as objects

SENDER_TIMEOUT_SECONDS = 5.0
"""A sender counts as absent if it has not responded, or its loop has not run, for this long."""
GRACE_SECONDS = 4.0
"""How much later than this process a superior may notice an incident."""
MAX_DELIVERED_EVENTS = 2_000
"""The number of recently delivered events that senders exchange, so that one that was absent does not repeat them."""
MANAGER_SENDER = ""
"""The name of the manager as a sender. It sorts before every notifier."""


class SenderCoordinator:
    """Decides whether this process sends a notification, or leaves it to the manager or to another notifier.

    It coordinates the dispatcher of one process with those other senders.
    """

    def __init__(
        self, name: str, dispatcher: Dispatcher, clusters: Iterable[WatchedCluster], monotonic: Callable[[], float]
    ) -> None:
        self.name = name
        self._dispatcher = dispatcher
        self._clusters = clusters
        self._monotonic = monotonic
        self._started = monotonic()
        self._superiors: dict[str, tuple[float, pb.SenderState]] = {}
        self._delivered: dict[int, int] = {}
        """Digests of contact and event, each with the event's time in microseconds."""
        self._open_alerts: set[int] = set()
        """Digests of contact and subject for the alerts that this process has raised and not yet cleared."""
        self._queued: dict[str, tuple[int, float]] = {}
        """For each waiting outbox entry, its number of events and when that number last changed."""
        dispatcher.decide, dispatcher.on_delivered = self.decide_delivery, self.on_delivered

    # ------------------------------------------------------------ exchange
    def state(self, cluster: WatchedCluster) -> pb.SenderState:
        """Describe what this process can send, and has yet to send, for a cluster."""
        store, outages = self._dispatcher.store, cluster.outages
        entries = [item for item in store.outbox.entries.values() if item.incident.cluster == cluster.id]
        unsent = [
            item.incident
            for (cluster_id, _), item in store.aggregators.items()
            if cluster_id == cluster.id and item.incident.events
        ]
        pending = {_subject_digest(item.contact, item.incident) for item in entries}
        pending |= {_subject_digest("", incident) for incident in unsent}
        return pb.SenderState(
            name=self.name, working=self._monotonic() - self._dispatcher.last_pass < SENDER_TIMEOUT_SECONDS,
            undecided=outages.is_quorum_in_doubt, has_majority=not outages.is_quorum_lost, pending=sorted(pending),
            failing=sorted({
                item.contact for item in store.outbox.entries.values() if item.attempts and not item.finished_recipients
            }),
            delivered=self._delivered, settings=self._settings_digest(),
        )  # fmt: skip

    def _settings_digest(self) -> int:
        store = self._dispatcher.store
        routing = [*store.rules.values(), *store.silences.values()]
        return _digest(
            *sorted(store.contacts), *sorted(setting.SerializeToString(deterministic=True).hex() for setting in routing)
        )

    def _has_same_settings(self, state: pb.SenderState) -> bool:
        """Return whether a sender has the same settings. One with outdated rules may not know that it should send."""
        return state.name == MANAGER_SENDER or state.settings == self._settings_digest()

    def record_peer_state(self, state: pb.SenderState, requested_at: float) -> None:
        """Record the state of another sender. The state is no older than ``requested_at`` on the monotonic clock."""
        self._record_delivered(state.delivered)
        if state.name < self.name:
            self._superiors[state.name] = (requested_at, state)

    # ------------------------------------------------------------ decision
    def decide_delivery(self, entry: OutboxEntry) -> SendDecision:
        """Decide whether to send, hold or discard an outbox entry that is ready."""
        if self._was_delivered_by_other_sender(entry):
            return SendDecision.DISCARD
        self._leave_out_delivered(entry)
        incident, now = entry.incident, self._monotonic()
        if self.name == MANAGER_SENDER or self._clears_own_alert(entry):
            return SendDecision.SEND
        queued_at = self._last_event_queued_at(entry, now)
        has_majority = any(item.id == incident.cluster and not item.outages.is_quorum_lost for item in self._clusters)
        capable = [
            (requested_at, state)
            for requested_at, state in self._superiors.values()
            if now - requested_at < SENDER_TIMEOUT_SECONDS
            and self._has_same_settings(state)
            and _can_send(state, entry, has_majority=has_majority)
        ]
        if not capable:
            return SendDecision.WAIT if now - self._started < SENDER_TIMEOUT_SECONDS else SendDecision.SEND
        subjects = {_subject_digest(entry.contact, incident), _subject_digest("", incident)}
        for requested_at, state in capable:
            if requested_at >= queued_at + GRACE_SECONDS and not state.undecided and subjects.isdisjoint(state.pending):
                # An earlier attempt means that no superior could send at that time. A superior that was absent has not
                # observed the outage, so it will never report it.
                is_unseen = entry.attempts and any(
                    item.reason in manager_event_reasons.SEVERITIES for item in incident.events
                )
                return SendDecision.SEND if is_unseen else SendDecision.DISCARD
        return SendDecision.WAIT

    def on_delivered(self, entries: Sequence[OutboxEntry]) -> None:
        for entry in entries:
            events, subject = entry.incident.events, _subject_digest(entry.contact, entry.incident)
            self._record_delivered(
                {
                    digest: event.time.ToMicroseconds()
                    for event in events
                    for digest in _event_digests(entry.contact, event)
                }
            )
            for event in events:
                if event.reason in manager_event_reasons.RECOVERIES:
                    self._open_alerts.discard(subject)
                elif event.reason in manager_event_reasons.SEVERITIES:
                    self._open_alerts.add(subject)

    def _clears_own_alert(self, entry: OutboxEntry) -> bool:
        """Return whether the entry reports the full or partial recovery from an alert that this process has sent.

        A superior that was down during the outage never observed it, so it would not report the recovery.
        """
        reasons = (*manager_event_reasons.RECOVERIES, manager_event_reasons.GROUP_NOT_REDUNDANT)
        recovers = any(event.reason in reasons for event in entry.incident.events)
        return recovers and _subject_digest(entry.contact, entry.incident) in self._open_alerts

    def _was_delivered_by_other_sender(self, entry: OutboxEntry) -> bool:
        """Return whether another sender has delivered every significant event of the entry."""
        events = entry.incident.events
        undelivered = [event for event in events if not self._is_delivered(entry.contact, event)]
        return len(undelivered) < len(events) and all(
            event.type == Severity.NORMAL and event.reason not in RESOLVES for event in undelivered
        )

    def _is_delivered(self, contact: str, event: objects.Event) -> bool:
        return any(digest in self._delivered for digest in _event_digests(contact, event))

    def _leave_out_delivered(self, entry: OutboxEntry) -> None:
        """Keep a sender that was absent from repeating an alert together with its end, or a record of an event."""
        if not any(self._is_delivered(entry.contact, event) for event in entry.incident.events):
            return
        entry.incident = incident = deepcopy(entry.incident)  # The entries of other contacts share it.
        is_record = self._dispatcher.store.contacts[entry.contact].WhichOneof("way") in MACHINE_CHANNELS
        for index, event in reversed(list(enumerate(incident.events))):
            if not self._is_delivered(entry.contact, event):
                continue
            if is_record:
                del incident.events[index]
            elif incident.over:
                event.type = str(Severity.NORMAL)

    def _last_event_queued_at(self, entry: OutboxEntry, now: float) -> float:
        """Return when the entry last gained an event, on the monotonic clock."""
        size = len(entry.incident.events) + entry.incident.left_out
        if self._queued.get(entry.id, (-1, now))[0] != size:
            waiting = self._dispatcher.store.outbox.entries
            self._queued = {key: value for key, value in self._queued.items() if key in waiting} | {
                entry.id: (size, now)
            }
        return self._queued[entry.id][1]

    def _record_delivered(self, delivered: Mapping[int, int]) -> None:
        newest_last = sorted({**self._delivered, **delivered}.items(), key=lambda item: (item[1], item[0]))
        self._delivered = dict(newest_last[-MAX_DELIVERED_EVENTS:])

    # ------------------------------------------------------------ persistence
    def serialize_checkpoint(self) -> str:
        return json.dumps({"open": sorted(self._open_alerts), "delivered": list(self._delivered.items())})

    def restore_checkpoint(self, checkpoint: str) -> None:
        stored = json.loads(checkpoint)
        self._open_alerts, self._delivered = set(stored["open"]), dict(stored["delivered"])


def _can_send(state: pb.SenderState, entry: OutboxEntry, *, has_majority: bool) -> bool:
    if state.name == MANAGER_SENDER and entry.incident.node == manager_event_reasons.MANAGER_SUBJECT:
        return False  # the manager does not report its own absence
    return state.working and entry.contact not in state.failing and (state.has_majority or not has_majority)


def _subject_digest(contact: str, incident: pb.Incident) -> int:
    return _digest(contact, incident.cluster, incident.group, incident.node)


def _event_digests(contact: str, event: objects.Event) -> list[int]:
    """Only the ID stays the same when an event is committed, but version 0.4.0 knows only the name and the time."""
    by_name = [_digest(contact, event.metadata.name, str(event.time.ToNanoseconds()))] if event.metadata.name else []
    return [*by_name, _digest(contact, event.id)] if event.id else by_name


def _digest(*parts: str) -> int:
    return int.from_bytes(hashlib.blake2b("\0".join(parts).encode(), digest_size=8).digest())
