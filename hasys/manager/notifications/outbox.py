"""The queue of undelivered notifications, and the decision which of them can be sent. The caller passes the time."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from hasys.manager.notifications.incidents import is_urgent, merge_incidents
from hasys.manager.notifications.rules import is_rule_active, is_silenced, rule_matches
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.event_catalog import Severity

INITIAL_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 30.0, 900.0
"""The limits of the exponential backoff after a failed delivery."""
GIVE_UP_SECONDS, GIVE_UP_ATTEMPTS = 86400.0, 10
"""A delivery is abandoned only when both limits are reached, so a jump of the clock alone abandons nothing."""
MACHINE_CHANNELS = ("syslog", "trap")
"""The channels to other systems. They get every event by default, and silences do not apply to them."""
SILENCED = "silenced"
WAITING, DELIVERED, FAILED, DROPPED = "waiting", "delivered", "failed", "dropped"


class SendDecision(Enum):
    """What to do with an outbox entry that is ready, if other processes can send it too."""

    SEND = auto()
    WAIT = auto()
    DISCARD = auto()


@dataclass(slots=True, eq=False)
class OutboxEntry:
    """One incident that is queued for one contact. An entry without events is the daily report.

    ``detail`` holds the server's last response, or the reason why the entry is held or was dropped.
    """

    id: str
    contact: str
    created: float
    incident: pb.Incident
    was_silenced: bool = False
    """Whether a silence has delayed the entry. After the silence, only a problem that is still open is sent."""
    attempts: int = 0
    first_attempt: float | None = None
    """The time of the first failed attempt."""
    next_attempt: float = 0.0
    detail: str = ""
    sending: bool = False
    finished_recipients: frozenset[str] = frozenset()
    """The mail addresses that need no further attempt, while the server defers others."""

    @property
    def subject(self) -> tuple[str, str, str]:
        """The cluster, group and node that the incident concerns."""
        return self.incident.cluster, self.incident.group, self.incident.node

    def record_failure(self, detail: str, now: float) -> bool:
        """Record a failed attempt and schedule the next one. Return False if the delivery should be abandoned."""
        self.detail, self.sending = detail, False
        self.first_attempt = now if self.first_attempt is None else min(self.first_attempt, now)
        self.next_attempt = now + min(MAX_BACKOFF_SECONDS, INITIAL_BACKOFF_SECONDS * 2 ** min(self.attempts, 10))
        self.attempts += 1
        return now - self.first_attempt < GIVE_UP_SECONDS or self.attempts < GIVE_UP_ATTEMPTS


@dataclass(slots=True)
class OutboxScan:
    """The result of one pass over the outbox."""

    ready: dict[str, list[OutboxEntry]] = field(default_factory=dict)
    """The entries that can be sent now, by contact. Those of one contact form one message."""
    held: list[OutboxEntry] = field(default_factory=list)
    """The entries that have a new reason to wait. Their ``detail`` gives that reason."""
    dropped: list[OutboxEntry] = field(default_factory=list)
    """The entries that will not be sent. Their ``detail`` gives the reason."""


@dataclass(slots=True)
class Outbox:
    """All notifications that have not been delivered yet."""

    entries: dict[str, OutboxEntry] = field(default_factory=dict)

    def enqueue_or_merge(self, entry: OutboxEntry) -> OutboxEntry:
        """Queue an entry, or merge it into a waiting one with the same contact and subject. Return the queued entry."""
        waiting = [other for other in self.entries.values() if other.contact == entry.contact]
        if is_urgent(entry.incident) or any(other.finished_recipients for other in waiting):
            reset_backoff(waiting)  # an urgent incident or a reachable recipient must not wait for an earlier backoff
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

    def classify_entries(
        self,
        contacts: Mapping[str, pb.Contact],
        rules: Sequence[pb.Rule],
        silences: Sequence[pb.SilenceEntry],
        now: float,
    ) -> OutboxScan:
        """Classify the queued notifications as ready to send, held for later, or dropped."""
        result = OutboxScan()
        for entry in self.entries.values():
            if entry.sending:
                result.ready.setdefault(entry.contact, []).append(entry)
            elif reason := _drop_reason(entry, contacts, rules):
                entry.detail = reason
                result.dropped.append(entry)
            elif reason := _deferral_reason(entry, contacts[entry.contact], rules, silences, now):
                entry.was_silenced = entry.was_silenced or reason == SILENCED
                if entry.detail != reason:
                    entry.detail = reason
                    result.held.append(entry)
            else:
                result.ready.setdefault(entry.contact, []).append(entry)
        result.ready = {contact: batch for contact, batch in result.ready.items() if _can_attempt(batch, now)}
        return result


def _drop_reason(entry: OutboxEntry, contacts: Mapping[str, pb.Contact], rules: Iterable[pb.Rule]) -> str:
    """Return why the entry should be dropped, or "" if it should not."""
    contact = contacts.get(entry.contact)
    if contact is None or contact.off:
        return msg("delivery.contact_disabled", "the contact was deleted or disabled")
    if entry.incident.events and not any(_rule_applies(rule, entry) for rule in rules):
        return msg("delivery.no_matching_rule", "no notification rule matches any more")
    if (
        entry.was_silenced
        and entry.incident.over
        and any(event.type != Severity.NORMAL for event in entry.incident.events)
    ):
        return msg("delivery.resolved_while_silenced", "resolved before the silence ended")
    return ""


def _deferral_reason(
    entry: OutboxEntry, contact: pb.Contact, rules: Iterable[pb.Rule], silences: Iterable[pb.SilenceEntry], now: float
) -> str:
    """Return why the entry must wait, or "" if it need not.

    Silences apply only to users, so that the records of other systems stay complete.
    """
    if not entry.incident.events:
        return ""
    if contact.WhichOneof("way") not in MACHINE_CHANNELS and is_silenced(silences, entry.incident, now):
        return SILENCED
    return (
        ""
        if _is_within_rule_hours(entry, rules, now)
        else msg("delivery.outside_rule_hours", "waiting for the time window of its rule")
    )


def _rule_applies(rule: pb.Rule, entry: OutboxEntry) -> bool:
    return entry.contact in rule.contacts and rule_matches(rule, entry.incident)


def _is_within_rule_hours(entry: OutboxEntry, rules: Iterable[pb.Rule], now: float) -> bool:
    return any(_rule_applies(rule, entry) and is_rule_active(rule, now) for rule in rules)


def _can_attempt(entries: Sequence[OutboxEntry], now: float) -> bool:
    """Return whether a contact's entries can be sent: no message is in flight, and the backoff has ended.

    A clock that was set back does not extend the backoff beyond its maximum.
    """
    if any(entry.sending for entry in entries):
        return False
    due = max(entry.next_attempt for entry in entries)
    return not now < due <= now + MAX_BACKOFF_SECONDS


def reset_backoff(entries: Iterable[OutboxEntry]) -> None:
    """Make the entries eligible for an immediate attempt, for example after their contact was changed."""
    for entry in entries:
        entry.next_attempt = 0.0
