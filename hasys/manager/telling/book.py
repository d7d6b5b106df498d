"""All that being told remembers: settings, incidents and the outbox, in memory and in the database."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields

import sqlalchemy as sa

from hasys.manager.database import Database
from hasys.manager.database.tables import CONTACTS, DELIVERIES, FOLLOWED, GATHERINGS, RULES, SILENCES
from hasys.manager.services.door import at
from hasys.manager.telling.contacts import Vault, shown
from hasys.manager.telling.incidents import Gathering, subject_of
from hasys.manager.telling.ledger import Ledger
from hasys.manager.telling.outbox import WAITING, Outbox, Parcel
from hasys.manager.telling.wording import Writer
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Grade
from hasys.v1 import objects_pb2 as objects

_NONE_YET = 2**62
"""Of a cluster that was just added: its next event is known by its time alone."""
_BEFORE = 60.0
"""Seconds before a cluster was added from which on its events are told."""


_STATE = tuple(field.name for field in fields(Gathering) if field.name != "incident")


@dataclass(slots=True)
class Followed:
    """How far the events of a cluster are known."""

    event: int
    time: float
    """Of the latest, by the cluster's clock; without one: when it was added, by ours."""

    def is_new(self, event: objects.Event, ahead: float) -> bool:
        """A cluster that was restored from a backup counts its events from there on: then their times are later."""
        number, time = int(event.metadata.name[1:] or 0), event.time.ToNanoseconds() / 1e9
        if number <= self.event and time <= (self.time + ahead if self.event == _NONE_YET else self.time):
            return False
        self.event, self.time = number, time if self.event == _NONE_YET else max(self.time, time)
        return True


class Book:
    """Changes are in memory at once, and in the database after ``write``."""

    def __init__(self, database: Database, vault: Vault) -> None:
        self._database = database
        self._vault = vault
        self._ledger = Ledger(database)
        self.write = self._ledger.write
        self.contacts: dict[str, pb.Contact] = {}
        self.alive: dict[str, str] = {}
        """Contact -> day of its last sign of life, in its time zone."""
        self.rules: dict[str, pb.Rule] = {}
        self.silences: dict[str, pb.SilenceEntry] = {}
        self.followed: dict[str, Followed] = {}
        self.gatherings: dict[tuple[str, str], Gathering] = {}
        self.outbox = Outbox()

    async def load(self) -> None:
        """What was there when the manager ended, however that was."""
        tables = (CONTACTS, RULES, SILENCES, FOLLOWED, GATHERINGS, DELIVERIES)

        def read(connection: sa.Connection) -> list[list[Mapping[str, object]]]:
            waiting = {DELIVERIES: DELIVERIES.c.state == WAITING}
            return [
                [row._mapping for row in connection.execute(sa.select(table).where(waiting.get(table, sa.true())))]  # type: ignore[misc]
                for table in tables
            ]

        contacts, rules, silences, followed, gatherings, deliveries = await self._database.do(read)
        for row in contacts:
            contact = pb.Contact.FromString(_bytes(row["body"]))
            self._vault.open(contact, str(row["secrets"]))
            self.contacts[contact.id], self.alive[contact.id] = contact, str(row["alive"])
        self.rules = {rule.id: rule for rule in (pb.Rule.FromString(_bytes(row["body"])) for row in rules)}
        entries = (pb.SilenceEntry.FromString(_bytes(row["body"])) for row in silences)
        self.silences = {entry.id: entry for entry in entries}
        for row in followed:
            self.followed[str(row["cluster"])] = Followed(row["event"], row["time"])  # type: ignore[arg-type]
        for row in gatherings:
            state = json.loads(str(row["state"]))
            incident = pb.Incident.FromString(_bytes(row["incident"]))
            self.gatherings[str(row["cluster"]), str(row["subject"])] = Gathering(incident, **state)
        for row in deliveries:
            known = pb.Delivery.FromString(_bytes(row["body"]))
            self.outbox.parcels[known.id] = Parcel(
                known.id, str(row["contact"]), known.created.ToNanoseconds() / 1e9,
                pb.Incident.FromString(_bytes(row["incident"])), bool(row["hushed"]), known.attempts,
                row["tried"], known.next.ToNanoseconds() / 1e9, known.answer,  # type: ignore[arg-type]
                finished=frozenset(known.finished),
            )  # fmt: skip

    # ------------------------------------------------------------ settings
    def put_contact(self, contact: pb.Contact) -> None:
        self.contacts[contact.id] = contact
        body = shown(contact)
        body.ClearField("trouble")
        alive = self.alive.setdefault(contact.id, "")
        self._ledger.put(
            CONTACTS, id=contact.id, body=body.SerializeToString(), secrets=self._vault.seal(contact), alive=alive
        )

    def delete_contact(self, key: str) -> None:
        """Rules that tell nobody else go with it."""
        del self.contacts[key]
        self._ledger.drop(CONTACTS, key)
        for rule in [rule for rule in self.rules.values() if key in rule.contacts]:
            rule.contacts.remove(key)
            if rule.contacts:
                self.put_rule(rule)
            else:
                self.delete_rule(rule.id)

    def put_rule(self, rule: pb.Rule) -> None:
        self.rules[rule.id] = rule
        self._ledger.put(RULES, id=rule.id, body=rule.SerializeToString())

    def delete_rule(self, key: str) -> None:
        del self.rules[key]
        self._ledger.drop(RULES, key)

    def put_silence(self, entry: pb.SilenceEntry) -> None:
        self.silences[entry.id] = entry
        self._ledger.put(SILENCES, id=entry.id, body=entry.SerializeToString())

    def delete_silence(self, key: str) -> None:
        del self.silences[key]
        self._ledger.drop(SILENCES, key)

    # ------------------------------------------------------------ incidents
    def learn(self, cluster: str, name: str, events: Iterable[objects.Event], now: float, ahead: float) -> None:
        """New events of a cluster, whose clock is ``ahead`` of ours by so many seconds."""
        known = self.follow(cluster, now)
        for event in events:
            if known.is_new(event, ahead):
                self.gather(cluster, name, event, now + ahead - event.time.ToNanoseconds() / 1e9, now)
        self.put_followed(cluster)

    def follow(self, cluster: str, now: float) -> Followed:
        """From now on, when it is new."""
        return self.followed.setdefault(cluster, Followed(_NONE_YET, now - _BEFORE))

    def put_followed(self, cluster: str) -> None:
        known = self.followed[cluster]
        self._ledger.put(FOLLOWED, cluster=cluster, event=known.event, time=known.time)

    def gather(self, cluster: str, name: str, event: objects.Event, age: float, now: float) -> None:
        group, node = subject_of(event)
        key = _key(cluster, group, node)
        if key not in self.gatherings:
            self.gatherings[key] = Gathering(pb.Incident(cluster=cluster, group=group, node=node))
        self.gatherings[key].incident.cluster_name = name
        self.gatherings[key].add(event, age, now)
        self.put_gathering(key)

    def troubles(self, cluster: str, group: str, node: str = "") -> Mapping[str, str]:
        """Return the open troubles of a group or node, or of the cluster itself if both names are empty."""
        gathering = self.gatherings.get(_key(cluster, group, node))
        return gathering.troubles if gathering is not None else {}

    def put_gathering(self, key: tuple[str, str]) -> None:
        known = self.gatherings[key]
        state = {name: getattr(known, name) for name in _STATE}
        self._ledger.put(
            GATHERINGS, cluster=key[0], subject=key[1], incident=known.incident.SerializeToString(),
            state=json.dumps(state),
        )  # fmt: skip

    def forget(self, key: tuple[str, str]) -> None:
        del self.gatherings[key]
        self._ledger.drop(GATHERINGS, *key)

    def forget_cluster(self, cluster: str) -> None:
        """It is not watched any more."""
        del self.followed[cluster]
        self._ledger.drop(FOLLOWED, cluster)
        for key in [key for key in self.gatherings if key[0] == cluster]:
            self.forget(key)

    # ------------------------------------------------------------ outbox
    def post(self, contact: str, incident: pb.Incident, now: float) -> None:
        self.put_parcel(self.outbox.add(Parcel(new_id(now), contact, now, incident)))

    def sign(self, contact: str, day: str, now: float) -> None:
        """The sign of life of that day."""
        self.alive[contact] = day
        self.put_contact(self.contacts[contact])
        parcel = Parcel(new_id(now), contact, now, pb.Incident(grade=str(Grade.NORMAL)))
        self.put_parcel(self.outbox.add(parcel))

    def put_parcel(self, parcel: Parcel, state: str = WAITING, ended: float | None = None) -> None:
        """Also its end, which takes it out of the outbox."""
        if state != WAITING:
            del self.outbox.parcels[parcel.id]
        contact = self.contacts.get(parcel.contact)
        subject = Writer(contact).headline(parcel.incident) if contact else ""
        body = pb.Delivery(
            id=parcel.id, contact=contact.name if contact else "", created=at(parcel.created), state=state,
            subject=subject, grade=parcel.incident.grade, attempts=parcel.attempts, answer=parcel.answer,
            cluster=parcel.incident.cluster, group=parcel.incident.group, finished=sorted(parcel.finished),
            next=at(parcel.next) if parcel.next else None, ended=at(ended) if ended is not None else None,
        )  # fmt: skip
        self._ledger.put(
            DELIVERIES, id=parcel.id, contact=parcel.contact, state=state, body=body.SerializeToString(),
            incident=parcel.incident.SerializeToString(), tried=parcel.tried, hushed=parcel.hushed,
        )  # fmt: skip

    async def deliveries(self, before: str, limit: int) -> list[pb.Delivery]:
        """The newest first. What the database does not have yet is not among them."""
        query = sa.select(DELIVERIES.c.body).order_by(DELIVERIES.c.id.desc()).limit(limit)
        if before:
            query = query.where(DELIVERIES.c.id < before)
        rows = await self._database.do(lambda connection: connection.execute(query).scalars().all())
        return [pb.Delivery.FromString(row) for row in rows]

    async def prune(self, before: float) -> None:
        """Forget what ended before that time."""
        ended = (DELIVERIES.c.state != WAITING) & (DELIVERIES.c.id < new_id(before))
        await self._database.do(lambda connection: connection.execute(sa.delete(DELIVERIES).where(ended)))


def _key(cluster: str, group: str, node: str) -> tuple[str, str]:
    return cluster, f"group {group}" if group else f"node {node}"


def new_id(now: float) -> str:
    """Grows with time, and cannot be guessed."""
    return f"{int(now * 1000):012x}{secrets.token_hex(8)}"


def _bytes(value: object) -> bytes:
    assert isinstance(value, bytes)
    return value
