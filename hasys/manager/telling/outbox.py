"""What waits for each contact, and what may leave now. Pure: times are given."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from hasys.manager.telling.incidents import merge_incidents
from hasys.manager.telling.rules import is_rule_active, is_silenced, rule_matches
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Severity

INITIAL_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 30.0, 900.0
"""Seconds until a message that was not taken is tried again: at first, and at last."""
GIVE_UP_SECONDS, GIVE_UP_ATTEMPTS = 86400.0, 10
"""A message is given up after so many seconds and so many attempts: a clock that jumps gives nothing up."""
MACHINE_CHANNELS = ("syslog", "trap")
"""Ways to other systems, which are told everything at any time."""
SILENCED = "silenced"
WAITING, DELIVERED, FAILED, DROPPED = "waiting", "delivered", "failed", "dropped"


class SendDecision(Enum):
    """What to do with a parcel that is ready, if other processes can send it too."""

    SEND = auto()
    WAIT = auto()
    DISCARD = auto()


@dataclass(slots=True, eq=False)
class OutboxEntry:
    """One incident for one contact. Without events: the sign of life."""

    id: str
    contact: str
    created: float
    incident: pb.Incident
    was_silenced: bool = False
    """A silence held it back: when that ends, only what is still wrong is told."""
    attempts: int = 0
    first_attempt: float | None = None
    """For the first time."""
    next_attempt: float = 0.0
    detail: str = ""
    sending: bool = False
    finished_recipients: frozenset[str] = frozenset()
    """Mail addresses that need no further attempt, while the server defers others."""

    @property
    def subject(self) -> tuple[str, str, str]:
        return self.incident.cluster, self.incident.group, self.incident.node

    def record_failure(self, detail: str, now: float) -> bool:
        """Note an attempt that failed; False: it was the last one."""
        self.detail, self.sending = detail, False
        self.first_attempt = now if self.first_attempt is None else min(self.first_attempt, now)
        self.next_attempt = now + min(MAX_BACKOFF_SECONDS, INITIAL_BACKOFF_SECONDS * 2 ** min(self.attempts, 10))
        self.attempts += 1
        return now - self.first_attempt < GIVE_UP_SECONDS or self.attempts < GIVE_UP_ATTEMPTS


@dataclass(slots=True)
class OutboxScan:
    """What becomes of the parcels now."""

    ready: dict[str, list[OutboxEntry]] = field(default_factory=dict)
    """By contact: what one message is to tell."""
    held: list[OutboxEntry] = field(default_factory=list)
    """Those that begin to wait for something; their answer says for what."""
    dropped: list[OutboxEntry] = field(default_factory=list)
    """Those that are not told any more; their answer says why."""


@dataclass(slots=True)
class Outbox:
    """All that was not delivered yet."""

    entries: dict[str, OutboxEntry] = field(default_factory=dict)

    def add(self, entry: OutboxEntry) -> OutboxEntry:
        """What waits about the same group and follows is told together with it. Returns what holds it now."""
        waiting = [other for other in self.entries.values() if other.contact == entry.contact]
        if entry.incident.grade == Severity.CRITICAL or any(other.finished_recipients for other in waiting):
            reset_backoff(waiting)  # neither an emergency nor a reachable recipient waits for an earlier backoff
        for existing in self.entries.values():
            is_same_subject = existing.contact == entry.contact and existing.subject == entry.subject
            if is_same_subject and not existing.sending and existing.incident.events and entry.incident.events:
                existing.incident, existing.finished_recipients = (
                    merge_incidents(existing.incident, entry.incident),
                    frozenset(),
                )
                return existing
        self.entries[entry.id] = entry
        return entry

    def scan(
        self,
        contacts: Mapping[str, pb.Contact],
        rules: Sequence[pb.Rule],
        silences: Sequence[pb.SilenceEntry],
        now: float,
    ) -> OutboxScan:
        """Look through all of them."""
        result = OutboxScan()
        for entry in self.entries.values():
            if entry.sending:
                result.ready.setdefault(entry.contact, []).append(entry)
            elif reason := _drop_reason(entry, contacts, rules):
                entry.detail = reason
                result.dropped.append(entry)
            elif reason := _hold_reason(entry, contacts[entry.contact], rules, silences, now):
                entry.was_silenced = entry.was_silenced or reason == SILENCED
                if entry.detail != reason:
                    entry.detail = reason
                    result.held.append(entry)
            else:
                result.ready.setdefault(entry.contact, []).append(entry)
        result.ready = {contact: batch for contact, batch in result.ready.items() if _can_attempt(batch, now)}
        return result


def _drop_reason(entry: OutboxEntry, contacts: Mapping[str, pb.Contact], rules: Iterable[pb.Rule]) -> str:
    contact = contacts.get(entry.contact)
    if contact is None or contact.off:
        return "the contact was deleted or switched off"
    if entry.incident.events and not any(_rule_applies(rule, entry) for rule in rules):
        return "no rule tells it any more"
    if (
        entry.was_silenced
        and entry.incident.over
        and any(event.type != Severity.NORMAL for event in entry.incident.events)
    ):
        return "it was over before the silence was"
    return ""


def _hold_reason(
    entry: OutboxEntry, contact: pb.Contact, rules: Iterable[pb.Rule], silences: Iterable[pb.SilenceEntry], now: float
) -> str:
    """Empty: for nothing. A silence is for people: the records of other systems stay complete."""
    if not entry.incident.events:
        return ""
    if contact.WhichOneof("way") not in MACHINE_CHANNELS and is_silenced(silences, entry.incident, now):
        return SILENCED
    return "" if _is_within_hours(entry, rules, now) else "waits for the hours of its rule"


def _rule_applies(rule: pb.Rule, entry: OutboxEntry) -> bool:
    return entry.contact in rule.contacts and rule_matches(rule, entry.incident)


def _is_within_hours(entry: OutboxEntry, rules: Iterable[pb.Rule], now: float) -> bool:
    return any(_rule_applies(rule, entry) and is_rule_active(rule, now) for rule in rules)


def _can_attempt(entries: Sequence[OutboxEntry], now: float) -> bool:
    """One message at a time to each contact, and a pause after one that was not taken, which a clock that was set back
    does not make longer."""
    if any(entry.sending for entry in entries):
        return False
    due = max(entry.next_attempt for entry in entries)
    return not now < due <= now + MAX_BACKOFF_SECONDS


def reset_backoff(entries: Iterable[OutboxEntry]) -> None:
    """Try at once: somebody changed the contact."""
    for entry in entries:
        entry.next_attempt = 0.0
