"""Decides whether this process sends a message, or leaves it to the manager or to another notifier.

Every sender publishes a ``SenderState``. A notifier discards a message only after a superior, which is the manager or a
notifier with an earlier name, has shown that it is working and has nothing left to send on that subject. No majority is
involved. Senders that cannot reach each other both send.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterable, Mapping, Sequence

from hasys.manager.clusters import Cluster
from hasys.manager.telling import observed
from hasys.manager.telling.incidents import ENDS
from hasys.manager.telling.outbox import Decision, Parcel
from hasys.manager.telling.teller import Teller
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Grade
from hasys.v1 import objects_pb2 as objects

TIMEOUT = 5.0
"""Seconds after which a sender that has not answered, or whose loop has not run, counts as absent."""
GRACE = 4.0
"""Seconds by which a superior may notice an incident later than this process."""
REMEMBERED = 500
"""The number of recently delivered events that senders exchange, so that one that was absent does not repeat them."""
MANAGER = ""
"""The name of the manager as a sender. It sorts before every notifier."""


class Coordinator:
    """Coordinates the teller of one process with the other senders."""

    def __init__(self, name: str, teller: Teller, clusters: Iterable[Cluster], monotonic: Callable[[], float]) -> None:
        self.name = name
        self._teller = teller
        self._clusters = clusters
        self._monotonic = monotonic
        self._started = monotonic()
        self._superiors: dict[str, tuple[float, pb.SenderState]] = {}
        self._delivered: dict[int, int] = {}
        """Digests of contact and event, each with the event's time in microseconds."""
        self._open_alerts: set[int] = set()
        """Digests of contact and subject for the alerts that this process has raised and not yet cleared."""
        self._queued: dict[str, tuple[int, float]] = {}
        """For each waiting parcel, its number of events and when that last changed."""
        teller.decide, teller.on_delivered = self.decide, self.on_delivered

    # ------------------------------------------------------------ exchange
    def state(self, cluster: Cluster) -> pb.SenderState:
        """Describe what this process can send, and has yet to send, for a cluster."""
        book, outages = self._teller.book, cluster.outages
        parcels = [one for one in book.outbox.parcels.values() if one.incident.cluster == cluster.id]
        gathered = [
            one.incident for (of, _), one in book.gatherings.items() if of == cluster.id and one.incident.events
        ]
        pending = {_subject(one.contact, one.incident) for one in parcels}
        pending |= {_subject("", incident) for incident in gathered}
        return pb.SenderState(
            name=self.name, working=self._monotonic() - self._teller.last_turn < TIMEOUT,
            undecided=outages.is_undecided, has_majority=not outages.is_lost, pending=sorted(pending),
            failing=sorted({one.contact for one in book.outbox.parcels.values() if one.attempts and not one.finished}),
            delivered=self._delivered, settings=self._settings_digest(),
        )  # fmt: skip

    def _settings_digest(self) -> int:
        book = self._teller.book
        routing = [*book.rules.values(), *book.silences.values()]
        return _digest(
            *sorted(book.contacts), *sorted(one.SerializeToString(deterministic=True).hex() for one in routing)
        )

    def _has_same_settings(self, state: pb.SenderState) -> bool:
        """A notifier that missed a change of the rules may not know that it should send a message."""
        return state.name == MANAGER or state.settings == self._settings_digest()

    def learn(self, state: pb.SenderState, requested: float) -> None:
        """Take the state of another sender. It is no older than ``requested``, a time on the monotonic clock."""
        self._remember(state.delivered)
        if state.name < self.name:
            self._superiors[state.name] = (requested, state)

    # ------------------------------------------------------------ decision
    def decide(self, parcel: Parcel) -> Decision:
        """Decide on a parcel that is ready to be sent."""
        incident, now = parcel.incident, self._monotonic()
        if self._was_delivered(parcel):
            return Decision.DISCARD
        if self.name == MANAGER or self._clears_own_alert(parcel):
            return Decision.SEND
        queued = self._queued_at(parcel, now)
        has_majority = any(one.id == incident.cluster and not one.outages.is_lost for one in self._clusters)
        capable = [
            (requested, state)
            for requested, state in self._superiors.values()
            if now - requested < TIMEOUT
            and self._has_same_settings(state)
            and _can_send(state, parcel, has_majority=has_majority)
        ]
        if not capable:
            return Decision.WAIT if now - self._started < TIMEOUT else Decision.SEND
        subjects = {_subject(parcel.contact, incident), _subject("", incident)}
        for requested, state in capable:
            if requested >= queued + GRACE and not state.undecided and subjects.isdisjoint(state.pending):
                # This notifier has tried to send only if no superior could. One that was absent saw no outage.
                is_unseen = parcel.attempts and any(one.reason in observed.GRADES for one in incident.events)
                return Decision.SEND if is_unseen else Decision.DISCARD
        return Decision.WAIT

    def on_delivered(self, parcels: Sequence[Parcel]) -> None:
        for parcel in parcels:
            events, subject = parcel.incident.events, _subject(parcel.contact, parcel.incident)
            self._remember(
                {_event(parcel.contact, one): one.time.ToMicroseconds() for one in events if one.metadata.name}
            )
            for event in events:
                if event.reason in observed.RECOVERIES:
                    self._open_alerts.discard(subject)
                elif event.reason in observed.GRADES:
                    self._open_alerts.add(subject)

    def _clears_own_alert(self, parcel: Parcel) -> bool:
        """A superior that was down during an outage never saw it, so it would not report the recovery."""
        recovers = any(event.reason in observed.RECOVERIES for event in parcel.incident.events)
        return recovers and _subject(parcel.contact, parcel.incident) in self._open_alerts

    def _was_delivered(self, parcel: Parcel) -> bool:
        """Return whether another sender has delivered everything in the parcel that matters."""
        events = parcel.incident.events
        new = [one for one in events if not one.metadata.name or _event(parcel.contact, one) not in self._delivered]
        return len(new) < len(events) and all(one.type == Grade.NORMAL and one.reason not in ENDS for one in new)

    def _queued_at(self, parcel: Parcel, now: float) -> float:
        size = len(parcel.incident.events) + parcel.incident.left_out
        if self._queued.get(parcel.id, (-1, now))[0] != size:
            waiting = self._teller.book.outbox.parcels
            self._queued = {key: one for key, one in self._queued.items() if key in waiting} | {parcel.id: (size, now)}
        return self._queued[parcel.id][1]

    def _remember(self, delivered: Mapping[int, int]) -> None:
        newest_last = sorted({**self._delivered, **delivered}.items(), key=lambda item: (item[1], item[0]))
        self._delivered = dict(newest_last[-REMEMBERED:])

    # ------------------------------------------------------------ persistence
    def checkpoint(self) -> str:
        return json.dumps({"open": sorted(self._open_alerts), "delivered": list(self._delivered.items())})

    def restore(self, checkpoint: str) -> None:
        stored = json.loads(checkpoint)
        self._open_alerts, self._delivered = set(stored["open"]), dict(stored["delivered"])


def _can_send(state: pb.SenderState, parcel: Parcel, *, has_majority: bool) -> bool:
    if state.name == MANAGER and parcel.incident.node == observed.MANAGER_SUBJECT:
        return False  # the manager does not report its own absence
    return state.working and parcel.contact not in state.failing and (state.has_majority or not has_majority)


def _subject(contact: str, incident: pb.Incident) -> int:
    return _digest(contact, incident.cluster, incident.group, incident.node)


def _event(contact: str, event: objects.Event) -> int:
    return _digest(contact, event.metadata.name, str(event.time.ToNanoseconds()))


def _digest(*parts: str) -> int:
    return int.from_bytes(hashlib.blake2b("\0".join(parts).encode(), digest_size=8).digest())
