"""The state of the notification system: settings, open incidents and the outbox, in memory and in the database."""

import json
import secrets
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

import sqlalchemy as sa

from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.manager.database import Database
from hasys.manager.database.tables import CONTACTS, DELIVERIES, EVENT_CURSORS, OPEN_INCIDENTS, RULES, SETTINGS, SILENCES
from hasys.manager.notifications.contacts import SecretCipher, use_mail_server, without_secrets
from hasys.manager.notifications.incidents import IncidentAggregator, event_subject, severity_rank
from hasys.manager.notifications.message_format import MessageFormatter
from hasys.manager.notifications.outbox import WAITING, Outbox, OutboxEntry
from hasys.manager.notifications.planned_work import update_work
from hasys.manager.notifications.state_writer import StateWriter
from hasys.manager.seen_events import SeenEvents
from hasys.manager.services.login import timestamp_from_seconds
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as objects

_NO_EVENT_YET = 2**62
"""The cursor of a newly added cluster. Its first event is recognized as new by its time alone."""
_LOOKBACK_SECONDS = 60.0
"""Events from this long before a cluster was added still cause notifications."""
_MAIL_SERVER_SETTING = "notifications.mail_server"
_UNCOMMITTED_SETTING = "notifications.uncommitted "
"""The prefix of the settings that hold, for each cluster, the IDs of the uncommitted events that were processed."""
_AGGREGATOR_FIELDS = ("first", "last", "told", "troubles")
_DETAIL_FIELDS = ("alerted", "recent", "recipients", "work", "failover_at")
_DETAILS_SETTING = "notifications.incident "
"""The prefix of the settings that hold ``_DETAIL_FIELDS`` and the deferred events.

Version 0.3.0 refuses unknown keys in the state of an incident, and a protected manager can fail over to that version.
"""


@dataclass(slots=True)
class EventCursor:
    """The position up to which the events of a cluster have been processed."""

    number: int
    time: float
    """The time of the latest event on the cluster's clock. Until there is one, the starting time on the local clock."""

    def advance(self, event: objects.Event, clock_skew: float) -> bool:
        """Move the cursor to the event if that event is new, and return whether it was.

        A cluster that was restored from a backup reuses sequence numbers, so an event with a later time is new as well.
        """
        number, time = int(event.metadata.name[1:] or 0), event.time.ToNanoseconds() / 1e9
        if number <= self.number and time <= (self.time + clock_skew if self.number == _NO_EVENT_YET else self.time):
            return False
        self.number, self.time = number, time if self.number == _NO_EVENT_YET else max(self.time, time)
        return True

    def precedes_start(self, event: objects.Event, clock_skew: float) -> bool:
        """Return whether the cluster was newly added, and the event happened before."""
        return self.number == _NO_EVENT_YET and bool(event.time.ToNanoseconds() / 1e9 <= self.time + clock_skew)


class NotificationState:
    """Holds the notification state. A change takes effect in memory at once, and ``flush`` persists it."""

    def __init__(self, database: Database, vault: SecretCipher) -> None:
        self._database = database
        self._vault = vault
        self._writer = StateWriter(database)
        self.flush = self._writer.flush
        self.contacts: dict[str, pb.Contact] = {}
        self.last_daily: dict[str, str] = {}
        """The date of each contact's last daily report, in the contact's time zone."""
        self.mail_server: pb.Contact | None = None
        """The mail server that contacts can share, in the form of a contact without recipients."""
        self.rules: dict[str, pb.Rule] = {}
        self.silences: dict[str, pb.SilenceEntry] = {}
        self.cursors: dict[str, EventCursor] = {}
        self._uncommitted: dict[str, SeenEvents] = {}
        self.aggregators: dict[tuple[str, str], IncidentAggregator] = {}
        self.outbox = Outbox()
        self.on_event: Callable[[pb.Incident], None] = lambda incident: None
        """Receives each new event at once, as an incident of its own."""

    async def load(self) -> None:
        """Load the state that the previous run left behind, even if that run crashed."""
        tables = (CONTACTS, RULES, SILENCES, EVENT_CURSORS, OPEN_INCIDENTS, DELIVERIES, SETTINGS)

        def read(connection: sa.Connection) -> list[list[Mapping[str, object]]]:
            filters = {
                DELIVERIES: DELIVERIES.c.state == WAITING,
                SETTINGS: SETTINGS.c.name.startswith("notifications."),
            }
            return [
                [row._mapping for row in connection.execute(sa.select(table).where(filters.get(table, sa.true())))]  # type: ignore[misc]
                for table in tables
            ]

        contacts, rules, silences, cursors, incidents, deliveries, rows = await self._database.transact(read)
        settings = {str(row["name"]): str(row["value"]) for row in rows}
        if _MAIL_SERVER_SETTING in settings:
            stored = json.loads(settings[_MAIL_SERVER_SETTING])
            self.mail_server = pb.Contact.FromString(bytes.fromhex(stored["body"]))
            self._vault.decrypt_secrets(self.mail_server, stored["secrets"])
        for row in contacts:
            contact = pb.Contact.FromString(_as_bytes(row["body"]))
            self._vault.decrypt_secrets(contact, str(row["secrets"]))
            self.contacts[contact.id], self.last_daily[contact.id] = contact, str(row["alive"])
        self.rules = {rule.id: rule for rule in (pb.Rule.FromString(_as_bytes(row["body"])) for row in rules)}
        entries = (pb.SilenceEntry.FromString(_as_bytes(row["body"])) for row in silences)
        self.silences = {entry.id: entry for entry in entries}
        for row in cursors:
            self.cursors[str(row["cluster"])] = EventCursor(row["event"], row["time"])  # type: ignore[arg-type]
        for cluster in self.cursors:
            self._uncommitted[cluster] = SeenEvents(json.loads(settings.get(_UNCOMMITTED_SETTING + cluster, "[]")))
        for row in incidents:
            key = str(row["cluster"]), str(row["subject"])
            incident = pb.Incident.FromString(_as_bytes(row["incident"]))
            self.aggregators[key] = _restore_aggregator(
                incident, str(row["state"]), settings.get(_details_name(key), "{}")
            )
        for row in deliveries:
            delivery = pb.Delivery.FromString(_as_bytes(row["body"]))
            self.outbox.entries[delivery.id] = OutboxEntry(
                delivery.id, str(row["contact"]), delivery.created.ToNanoseconds() / 1e9,
                pb.Incident.FromString(_as_bytes(row["incident"])), bool(row["hushed"]), delivery.attempts,
                row["tried"], delivery.next.ToNanoseconds() / 1e9,  # type: ignore[arg-type]
                get_prose(delivery, "answer"),
                finished_recipients=frozenset(delivery.finished),
            )  # fmt: skip

    # ------------------------------------------------------------ settings
    def put_contact(self, contact: pb.Contact) -> None:
        self.contacts[contact.id] = contact
        body = without_secrets(contact)
        set_prose(body, trouble="")
        alive = self.last_daily.setdefault(contact.id, "")
        self._writer.put(
            CONTACTS,
            id=contact.id,
            body=body.SerializeToString(),
            secrets=self._vault.encrypt_secrets(contact),
            alive=alive,
        )

    def delete_contact(self, contact_id: str) -> None:
        """Delete a contact, and every rule that has no other contact."""
        del self.contacts[contact_id]
        self._writer.delete(CONTACTS, contact_id)
        for rule in [rule for rule in self.rules.values() if contact_id in rule.contacts]:
            rule.contacts.remove(contact_id)
            if rule.contacts:
                self.put_rule(rule)
            else:
                self.delete_rule(rule.id)

    def put_mail_server(self, server: pb.Contact) -> None:
        """Set the shared mail server, and update the contacts that use it."""
        self.mail_server = server
        body, encrypted = without_secrets(server).SerializeToString().hex(), self._vault.encrypt_secrets(server)
        self._writer.put(SETTINGS, name=_MAIL_SERVER_SETTING, value=json.dumps({"body": body, "secrets": encrypted}))
        for contact in self.contacts_of_mail_server():
            updated = pb.Contact()  # Another thread may be sending with the old settings.
            updated.CopyFrom(contact)
            use_mail_server(updated, server)
            self.put_contact(updated)

    def delete_mail_server(self) -> None:
        self.mail_server = None
        self._writer.delete(SETTINGS, _MAIL_SERVER_SETTING)

    def contacts_of_mail_server(self) -> list[pb.Contact]:
        return [contact for contact in self.contacts.values() if contact.mail.shared]

    def rules_of_cluster(self, cluster: str) -> list[pb.Rule]:
        return [
            rule for rule in self.rules.values() if not rule.off and (not rule.clusters or cluster in rule.clusters)
        ]

    def alerted_contacts(self, cluster: str) -> list[pb.Contact]:
        """Return the contacts that get alerts about a cluster."""
        ids = {contact for rule in self.rules_of_cluster(cluster) for contact in rule.contacts}
        return [
            item for item in self.contacts.values() if item.id in ids and not (item.off or item.HasField("heartbeat"))
        ]

    def put_rule(self, rule: pb.Rule) -> None:
        self.rules[rule.id] = rule
        self._writer.put(RULES, id=rule.id, body=rule.SerializeToString())

    def delete_rule(self, rule_id: str) -> None:
        del self.rules[rule_id]
        self._writer.delete(RULES, rule_id)

    def put_silence(self, entry: pb.SilenceEntry) -> None:
        self.silences[entry.id] = entry
        self._writer.put(SILENCES, id=entry.id, body=entry.SerializeToString())

    def delete_silence(self, silence_id: str) -> None:
        del self.silences[silence_id]
        self._writer.delete(SILENCES, silence_id)

    # ------------------------------------------------------------ incidents
    def add_events(
        self, cluster: str, cluster_name: str, events: Iterable[objects.Event], now: float, clock_skew: float
    ) -> None:
        """Aggregate the new events of a cluster whose clock is ``clock_skew`` seconds ahead of the local one."""
        cursor, seen = self.ensure_cursor(cluster, now), self._uncommitted.setdefault(cluster, SeenEvents())
        has_uncommitted = False
        for event in events:
            if event.metadata.name:
                is_new = cursor.advance(event, clock_skew) and event.id not in seen.ids
            else:
                is_new, has_uncommitted = seen.add(event) and not cursor.precedes_start(event, clock_skew), True
            if is_new:
                self.add_event_to_incident(
                    cluster, cluster_name, event, now + clock_skew - event.time.ToNanoseconds() / 1e9, now
                )
        self.save_cursor(cluster)
        if has_uncommitted:
            self._writer.put(SETTINGS, name=_UNCOMMITTED_SETTING + cluster, value=json.dumps(list(seen.ids)))

    def ensure_cursor(self, cluster: str, now: float) -> EventCursor:
        """Return the cursor of a cluster. The cursor of a new cluster starts shortly before ``now``."""
        return self.cursors.setdefault(cluster, EventCursor(_NO_EVENT_YET, now - _LOOKBACK_SECONDS))

    def save_cursor(self, cluster: str) -> None:
        cursor = self.cursors[cluster]
        self._writer.put(EVENT_CURSORS, cluster=cluster, event=cursor.number, time=cursor.time)

    def add_event_to_incident(
        self, cluster: str, cluster_name: str, event: objects.Event, age: float, now: float
    ) -> None:
        """Add an event that is ``age`` seconds old to the incident of its group or node."""
        group, node = event_subject(event)
        aggregator = self.ensure_aggregator(cluster, group, node)
        aggregator.incident.cluster_name = cluster_name
        if is_internal(event):  # Nobody is told, but the step explains the warnings that follow it.
            update_work(aggregator.work, event, now)
            self.save_aggregator(aggregator)
            return
        # An expected problem is Normal only in messages. It was forwarded with its own severity.
        ended = [
            aggregator.deferred[key].type if key in aggregator.deferred else aggregator.troubles[key]
            for key in aggregator.resolved_by(event)
        ]
        aggregator.add_event(event, age, now)
        self.save_aggregator(aggregator)
        added = aggregator.incident.events[-1]
        self.on_event(pb.Incident(
            cluster=cluster, cluster_name=cluster_name, group=group, node=node, events=[added],
            grade=max([added.type, *ended], key=severity_rank), over=not aggregator.open_problems([added]),
        ))  # fmt: skip

    def ensure_aggregator(self, cluster: str, group: str, node: str) -> IncidentAggregator:
        """Return the aggregator of a group or node, and create it if there is none."""
        key = _aggregator_key(cluster, group, node)
        if key not in self.aggregators:
            self.aggregators[key] = IncidentAggregator(pb.Incident(cluster=cluster, group=group, node=node))
        return self.aggregators[key]

    def open_problems(self, cluster: str, group: str, node: str = "") -> Mapping[str, str]:
        """Return the open problems of a group or node, or of the cluster itself if both names are empty."""
        aggregator = self.aggregators.get(_aggregator_key(cluster, group, node))
        return aggregator.troubles if aggregator is not None else {}

    def save_aggregator(self, aggregator: IncidentAggregator) -> None:
        incident = aggregator.incident
        key = _aggregator_key(incident.cluster, incident.group, incident.node)
        owed = max(aggregator.alerted.values(), key=severity_rank, default="")
        state = json.dumps({name: getattr(aggregator, name) for name in _AGGREGATOR_FIELDS} | {"owed": owed})
        self._writer.put(
            OPEN_INCIDENTS, cluster=key[0], subject=key[1], incident=incident.SerializeToString(), state=state
        )
        details = {name: getattr(aggregator, name) for name in _DETAIL_FIELDS}
        deferred = {problem: event.SerializeToString().hex() for problem, event in aggregator.deferred.items()}
        self._writer.put(
            SETTINGS, name=_details_name(key), value=json.dumps(details | {"deferred": deferred, "state": state})
        )

    def delete_aggregator(self, aggregator: IncidentAggregator) -> None:
        key = _aggregator_key(aggregator.incident.cluster, aggregator.incident.group, aggregator.incident.node)
        del self.aggregators[key]
        self._writer.delete(OPEN_INCIDENTS, *key)
        self._writer.delete(SETTINGS, _details_name(key))

    def aggregators_of(self, cluster: str) -> list[IncidentAggregator]:
        return [aggregator for key, aggregator in self.aggregators.items() if key[0] == cluster]

    def delete_cluster(self, cluster: str) -> None:
        """Delete the cursor and the open incidents of a cluster that is no longer watched."""
        del self.cursors[cluster]
        self._writer.delete(EVENT_CURSORS, cluster)
        self._uncommitted.pop(cluster, None)
        self._writer.delete(SETTINGS, _UNCOMMITTED_SETTING + cluster)
        for aggregator in self.aggregators_of(cluster):
            self.delete_aggregator(aggregator)

    # ------------------------------------------------------------ outbox
    def enqueue_incident(self, contact: str, incident: pb.Incident, now: float) -> None:
        self.save_outbox_entry(self.outbox.enqueue_or_merge(OutboxEntry(new_id(now), contact, now, incident)))

    def enqueue_daily_report(self, contact: str, day: str, now: float) -> None:
        """Queue the daily report of ``day`` for a contact."""
        self.last_daily[contact] = day
        self.put_contact(self.contacts[contact])
        entry = OutboxEntry(new_id(now), contact, now, pb.Incident(grade=str(Severity.NORMAL)))
        self.save_outbox_entry(self.outbox.enqueue_or_merge(entry))

    def save_outbox_entry(self, entry: OutboxEntry, state: str = WAITING, ended: float | None = None) -> None:
        """Record the delivery state of an outbox entry. A final state also removes the entry from the outbox."""
        if state != WAITING:
            del self.outbox.entries[entry.id]
        contact = self.contacts.get(entry.contact)
        subject = MessageFormatter(contact).headline(entry.incident) if contact else ""
        body = pb.Delivery(
            id=entry.id, contact=contact.name if contact else "", created=timestamp_from_seconds(entry.created),
            state=state, subject=subject, grade=entry.incident.grade, attempts=entry.attempts, answer=entry.detail,
            cluster=entry.incident.cluster, group=entry.incident.group, finished=sorted(entry.finished_recipients),
            codes=encode_codes(entry.detail),
            next=timestamp_from_seconds(entry.next_attempt) if entry.next_attempt else None,
            ended=timestamp_from_seconds(ended) if ended is not None else None,
        )  # fmt: skip
        self._writer.put(
            DELIVERIES, id=entry.id, contact=entry.contact, state=state, body=body.SerializeToString(),
            incident=entry.incident.SerializeToString(), tried=entry.first_attempt, hushed=entry.was_silenced,
        )  # fmt: skip

    async def deliveries(self, before: str, limit: int) -> list[pb.Delivery]:
        """Return up to ``limit`` deliveries, newest first. Changes that have not been flushed yet are not included."""
        query = sa.select(DELIVERIES.c.body).order_by(DELIVERIES.c.id.desc()).limit(limit)
        if before:
            query = query.where(DELIVERIES.c.id < before)
        rows = await self._database.transact(lambda connection: connection.execute(query).scalars().all())
        return [pb.Delivery.FromString(row) for row in rows]

    async def prune(self, before: float) -> None:
        """Delete the finished deliveries that were created before this time."""
        is_expired = (DELIVERIES.c.state != WAITING) & (DELIVERIES.c.id < new_id(before))
        await self._database.transact(lambda connection: connection.execute(sa.delete(DELIVERIES).where(is_expired)))


def _aggregator_key(cluster: str, group: str, node: str) -> tuple[str, str]:
    return cluster, f"group {group}" if group else f"node {node}"


def _details_name(key: tuple[str, str]) -> str:
    return _DETAILS_SETTING + " ".join(key)


def _restore_aggregator(incident: pb.Incident, state_json: str, details_json: str) -> IncidentAggregator:
    """Rebuild an aggregator. Its details are missing or outdated if version 0.3.0 was the last to write its state."""
    state, details = json.loads(state_json), json.loads(details_json)
    values = {name: state[name] for name in _AGGREGATOR_FIELDS if name in state}
    troubles = state.get("troubles", {})
    if details.get("state") == state_json:
        values |= {name: details[name] for name in _DETAIL_FIELDS}
    else:
        values["alerted"] = {
            key: state.get("owed") or grade for key, grade in troubles.items() if grade != Severity.NORMAL
        }
    deferred = {
        key: objects.Event.FromString(bytes.fromhex(event))
        for key, event in details.get("deferred", {}).items()
        if key in troubles
    }
    return IncidentAggregator(incident, deferred=deferred, **values)


def new_id(now: float) -> str:
    """Return an ID that sorts by time and cannot be guessed."""
    return f"{int(now * 1000):012x}{secrets.token_hex(8)}"


def _as_bytes(value: object) -> bytes:
    assert isinstance(value, bytes)
    return value
