"""The loop that tells people: each turn looks what is due, writes it down, and only then sends it."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hasys.manager.clusters import Cluster
from hasys.manager.telling.book import Book, new_id
from hasys.manager.telling.conditions import ConditionMonitor
from hasys.manager.telling.incidents import OLD
from hasys.manager.telling.outbox import DELIVERED, DROPPED, FAILED, WAITING, Decision, Parcel, pause_is_over
from hasys.manager.telling.outdated import current_state
from hasys.manager.telling.rules import is_past, minutes, readers, zone
from hasys.manager.telling.threads import in_thread
from hasys.manager.telling.ways import NotSent, send
from hasys.manager.telling.ways.answers import PartlySent
from hasys.manager.telling.wording import Message, Writer
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.errors import Unavailable
from hasys.model.records import Phase
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

log = logging.getLogger("hasys.manager")

TURN = 1.0
"""Seconds between two looks."""
WRITE_TIMEOUT = 3.0
"""Seconds after which messages are sent although the database has not stored them. It may be down with the cluster."""
KEPT = 30 * 86400.0
"""Seconds for which ended deliveries are shown."""
_SIGN = 4 * 60
"""Minutes after its time in which a sign of life still comes, when the manager was off."""

_DAY = 12 * 3600.0
"""Seconds between two signs of life at least, also while the clock is set back and forth."""

Send = Callable[[pb.Contact, Message], Awaitable[str]]


async def by_thread(contact: pb.Contact, message: Message) -> str:
    """How messages leave outside of tests."""
    return await in_thread(lambda: send(contact, message))


class Teller:
    """Of one manager."""

    def __init__(
        self,
        book: Book,
        clusters: Iterable[Cluster],
        clock: Callable[[], float] = time.time,
        monotonic: Callable[[], float] = time.monotonic,
        send: Send = by_thread,
        sender: str = "",
    ) -> None:
        """``sender`` is the member on which a fallback notifier runs. It is empty in the manager."""
        self.decide: Callable[[Parcel], Decision] = lambda parcel: Decision.SEND
        self.on_delivered: Callable[[Sequence[Parcel]], None] = lambda parcels: None
        self.last_turn = monotonic()
        """When the loop last completed a turn."""
        self._sender = sender
        self.book = book
        self.clock = clock
        self._clusters = clusters
        self._monotonic = monotonic
        self._send = send
        self._sending: set[asyncio.Task[None]] = set()
        self._monitors: dict[str, ConditionMonitor] = {}
        self._beats: dict[str, float] = {}
        self._signs: dict[str, float] = {}
        """Contact -> when it got its last sign of life, by the clock that never jumps."""
        self.troubles: dict[str, str] = {}
        """Contact -> why its last message did not arrive."""
        self._pruned = monotonic()
        self._full = False
        self._writing: asyncio.Future[None] | None = None

    async def told(self, cluster: Cluster, events: Sequence[objects.Event]) -> None:
        """Listens to the events of all clusters. Never raises: what goes wrong here is no trouble of the cluster."""
        try:
            self.book.learn(cluster.id, cluster.name, events, self.clock(), cluster.ahead)
        except Exception:
            log.exception("notifications: events of %s", cluster.name)

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            try:
                await self.turn()
            except Exception:  # whatever it is, people want to hear of the next failure
                log.exception("notifications")
            await asyncio.sleep(TURN)

    async def turn(self) -> None:
        """One look."""
        now = self.clock()
        self._observe_clusters(now)
        self._gathered(now)
        self._give_signs(now)
        self._forget_silences(now)
        book = self.book
        leaving = book.outbox.ready(book.contacts, [*book.rules.values()], [*book.silences.values()], now)
        for parcel in leaving.held:
            book.put_parcel(parcel)
        for parcel in leaving.dropped:
            book.put_parcel(parcel, DROPPED, now)
        sendable = {contact: self._sendable(parcels, now) for contact, parcels in leaving.ready.items()}
        ready = [(book.contacts[contact], parcels) for contact, parcels in sendable.items() if parcels]
        for _, parcels in ready:
            for parcel in parcels:
                parcel.sending = True
        if self._writing is None or self._writing.done():
            self._writing = self._start(self._write())
            await asyncio.wait([self._writing], timeout=WRITE_TIMEOUT)
        for contact, parcels in ready:
            self._start(self._deliver(contact, parcels))
        self._beat()
        self.last_turn = self._monotonic()
        if self._monotonic() - self._pruned > 3600:
            self._pruned = self._monotonic()
            self._start(book.prune(now - KEPT))

    async def idle(self) -> None:
        """When all that was begun has ended."""
        while self._sending:
            await asyncio.wait(set(self._sending))

    async def close(self) -> None:
        """What is under way is not waited for: it is sent again after the next start, with the same id."""
        for task in self._sending:
            task.cancel()
        await asyncio.gather(*self._sending, return_exceptions=True)
        await self._write()

    async def test(self, contact: pb.Contact) -> tuple[bool, str]:
        """Was it taken, and what did the other side say?"""
        now = self.clock()
        try:
            answer = await self._send(contact, Writer(contact, self._sender).test(new_id(now), now))
        except NotSent as error:
            return False, str(error)
        if contact.id in self.book.contacts:
            self.changed(contact.id)
        return True, answer

    def changed(self, contact: str) -> None:
        """Somebody mended it: what waits is tried at once."""
        self.troubles.pop(contact, None)
        self._beats.pop(contact, None)
        pause_is_over(one for one in self.book.outbox.parcels.values() if one.contact == contact)

    # ------------------------------------------------------------ what there is to tell
    def _gathered(self, now: float) -> None:
        pictures = {cluster.id: cluster.picture for cluster in self._clusters}
        rules = [*self.book.rules.values()]
        for key, gathering in list(self.book.gatherings.items()):
            if gathering.is_due(now):
                incident = gathering.incident
                picture = pictures.get(incident.cluster)
                if picture is not None and (news := picture.group(incident.group)) is not None:
                    incident.labels.update(news.labels)
                incident.late = incident.late or now - gathering.first > OLD
                told = {one for one in readers(rules, incident) if one in self.book.contacts}
                taken = gathering.take(now, told=bool(told))
                for contact in sorted(told):
                    self.book.post(contact, taken, now)
                self.book.put_gathering(key)
            if gathering.is_past(now):
                self.book.forget(key)

    def _observe_clusters(self, now: float) -> None:
        """Raise and clear the alerts that follow from the observed state."""
        book, known = self.book, {cluster.id: cluster for cluster in self._clusters}
        for gone in book.followed.keys() - known.keys():
            book.forget_cluster(gone)
            self._monitors.pop(gone, None)
        for cluster in known.values():
            book.follow(cluster.id, now)
            alerted = [one.incident.group for (of, _), one in book.gatherings.items() if of == cluster.id]
            monitor = self._monitors.setdefault(cluster.id, ConditionMonitor())
            for event in monitor.events(cluster, alerted, partial(book.troubles, cluster.id), self._monotonic()):
                event.time.FromNanoseconds(int((now + cluster.ahead) * 1e9))
                book.gather(cluster.id, cluster.name, event, 0.0, now)
                book.put_followed(cluster.id)

    def _sendable(self, parcels: Sequence[Parcel], now: float) -> list[Parcel]:
        """Select the parcels that this process sends now, and discard those that another process has sent.

        Messages are held back for the few seconds in which it is unclear whether their cluster is still up.
        """
        undecided = {cluster.id for cluster in self._clusters if cluster.outages.is_undecided}
        found = []
        for parcel in parcels:
            decision = Decision.WAIT if parcel.incident.cluster in undecided else self.decide(parcel)
            if decision is Decision.SEND:
                found.append(parcel)
            elif decision is Decision.DISCARD:
                parcel.answer = "already sent by another notifier"
                self.book.put_parcel(parcel, DROPPED, now)
        return found

    def _as_of_now(self, incident: pb.Incident) -> pb.Incident:
        """Return a copy of a queued incident that names the current state if its headline is outdated."""
        made = pb.Incident()
        made.CopyFrom(incident)
        for cluster in self._clusters:
            if cluster.id == made.cluster:
                made.current = current_state(made, cluster, self.book.troubles(made.cluster, made.group, made.node))
        return made

    def _give_signs(self, now: float) -> None:
        for contact in list(self.book.contacts.values()):
            day, steady = sign_day(contact, now), self._monotonic()
            if steady - self._signs.get(contact.id, -_DAY) < _DAY:
                continue
            if day and not contact.off and self.book.alive.get(contact.id) != day:
                self._signs[contact.id] = steady
                self.book.sign(contact.id, day, now)

    def _forget_silences(self, now: float) -> None:
        for entry in list(self.book.silences.values()):
            if is_past(entry, now):
                self.book.delete_silence(entry.id)

    # ------------------------------------------------------------ sending
    async def _deliver(self, contact: pb.Contact, parcels: Sequence[Parcel]) -> None:
        """Whatever goes wrong, the parcels are tried again."""
        refusal = ""
        try:
            finished = frozenset.intersection(*(parcel.finished for parcel in parcels))
            answer = await self._send(
                contact, replace(self._message(contact, parcels, self.clock()), finished=finished)
            )
        except NotSent as error:
            refusal = str(error)
            if isinstance(error, PartlySent):
                for parcel in parcels:
                    parcel.finished |= error.finished
        except Exception as error:
            log.exception("notifications: message to %s", contact.name)
            refusal = f"the manager made a mistake: {error!r}"
        now = self.clock()
        for parcel in parcels:
            if refusal:
                state, ended = (WAITING, None) if parcel.failed(refusal, now) else (FAILED, now)
            else:
                parcel.attempts, parcel.answer, state, ended = parcel.attempts + 1, answer, DELIVERED, now
            self.book.put_parcel(parcel, state, ended)
        if not refusal:
            self.on_delivered(parcels)
        self._note(contact, refusal)
        await self._write()

    def _note(self, contact: pb.Contact, refusal: str) -> None:
        """For the page: does anything reach this contact?"""
        self.troubles.pop(contact.id, None)
        if refusal:
            self.troubles[contact.id] = refusal

    def _message(self, contact: pb.Contact, parcels: Sequence[Parcel], now: float) -> Message:
        """All that is due for this contact. The same parcels have the same id when they are sent again."""
        key = hashlib.sha256(" ".join(sorted(parcel.id for parcel in parcels)).encode()).hexdigest()[:32]
        incidents = [self._as_of_now(parcel.incident) for parcel in parcels if parcel.incident.events]
        if incidents:
            return Writer(contact, self._sender).about(incidents, key, now)
        groups = [(cluster.name, view) for cluster in self._clusters for view in cluster.picture.views()]
        wrong = [(f"{name}/{view.name}", said) for name, view in groups if (said := _wrong(view))]
        silent = [cluster.name for cluster in self._clusters if cluster.trouble or cluster.outages.is_lost]
        return Writer(contact).daily(key, now, len(groups), wrong, silent)

    def _beat(self) -> None:
        """Heartbeats say that the manager runs, not that all is well."""
        now = self._monotonic()
        for contact in self.book.contacts.values():
            often = 60.0 * (contact.heartbeat.minutes or 1)
            if contact.WhichOneof("way") != "heartbeat" or contact.off or now < self._beats.get(contact.id, 0.0):
                continue
            self._beats[contact.id] = now + often
            self._start(self._send_beat(contact))

    async def _send_beat(self, contact: pb.Contact) -> None:
        try:
            await self._send(contact, Writer(contact).test("", self.clock()))
            self._note(contact, "")
        except NotSent as error:
            self._note(contact, str(error))

    def _start(self, work: Awaitable[None]) -> asyncio.Future[None]:
        task = asyncio.ensure_future(work)
        self._sending.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Future[None]) -> None:
        self._sending.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("notifications: %r", error)

    async def _write(self) -> None:
        """When the disk is full people are told all the same."""
        try:
            await self.book.write()
            self._full = False
        except Unavailable as error:
            if not self._full:
                log.error("notifications: %s", error)
            self._full = True


def sign_day(contact: pb.Contact, now: float) -> str:
    """The day whose sign of life should be there by now; empty: none is due at this time."""
    if not contact.daily:
        return ""
    here = datetime.fromtimestamp(now, zone(contact.time_zone))
    late = here.hour * 60 + here.minute - minutes(contact.daily)
    return (here - timedelta(days=late < 0)).date().isoformat() if late % (24 * 60) < _SIGN else ""


def _wrong(view: api.GroupView) -> str:
    """How a group is that needs somebody; empty: it needs nobody."""
    if view.phase != Phase.RUNNING and not view.stopped:
        return f"{view.phase}: {view.reason}" if view.reason else view.phase
    return view.alone
