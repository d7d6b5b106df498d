"""What waits for each contact, and what may leave now. Pure: times are given."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from hasys.manager.telling.incidents import join
from hasys.manager.telling.rules import is_open, is_silent, matches
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Grade

FIRST, LONGEST = 30.0, 900.0
"""Seconds until a message that was not taken is tried again: at first, and at last."""
DAY, TRIES = 86400.0, 10
"""A message is given up after so many seconds and so many attempts: a clock that jumps gives nothing up."""
MACHINES = ("syslog", "trap")
"""Ways to other systems, which are told everything at any time."""
SILENCED = "silenced"
WAITING, DELIVERED, FAILED, DROPPED = "waiting", "delivered", "failed", "dropped"


class Decision(Enum):
    """What to do with a parcel that is ready, if other processes can send it too."""

    SEND = auto()
    WAIT = auto()
    DISCARD = auto()


@dataclass(slots=True, eq=False)
class Parcel:
    """One incident for one contact. Without events: the sign of life."""

    id: str
    contact: str
    created: float
    incident: pb.Incident
    hushed: bool = False
    """A silence held it back: when that ends, only what is still wrong is told."""
    attempts: int = 0
    tried: float | None = None
    """For the first time."""
    next: float = 0.0
    answer: str = ""
    sending: bool = False
    finished: frozenset[str] = frozenset()
    """Mail addresses that need no further attempt, while the server defers others."""

    @property
    def about(self) -> tuple[str, str, str]:
        return self.incident.cluster, self.incident.group, self.incident.node

    def failed(self, answer: str, now: float) -> bool:
        """Note an attempt that failed; False: it was the last one."""
        self.answer, self.sending = answer, False
        self.tried = now if self.tried is None else min(self.tried, now)
        self.next = now + min(LONGEST, FIRST * 2 ** min(self.attempts, 10))
        self.attempts += 1
        return now - self.tried < DAY or self.attempts < TRIES


@dataclass(slots=True)
class Leaving:
    """What becomes of the parcels now."""

    ready: dict[str, list[Parcel]] = field(default_factory=dict)
    """By contact: what one message is to tell."""
    held: list[Parcel] = field(default_factory=list)
    """Those that begin to wait for something; their answer says for what."""
    dropped: list[Parcel] = field(default_factory=list)
    """Those that are not told any more; their answer says why."""


@dataclass(slots=True)
class Outbox:
    """All that was not delivered yet."""

    parcels: dict[str, Parcel] = field(default_factory=dict)

    def add(self, parcel: Parcel) -> Parcel:
        """What waits about the same group and follows is told together with it. Returns what holds it now."""
        waiting = [one for one in self.parcels.values() if one.contact == parcel.contact]
        if parcel.incident.grade == Grade.CRITICAL or any(one.finished for one in waiting):
            pause_is_over(waiting)  # neither an emergency nor a reachable recipient waits for an earlier backoff
        for known in self.parcels.values():
            same = known.contact == parcel.contact and known.about == parcel.about
            if same and not known.sending and known.incident.events and parcel.incident.events:
                known.incident, known.finished = join(known.incident, parcel.incident), frozenset()
                return known
        self.parcels[parcel.id] = parcel
        return parcel

    def ready(
        self,
        contacts: Mapping[str, pb.Contact],
        rules: Sequence[pb.Rule],
        silences: Sequence[pb.SilenceEntry],
        now: float,
    ) -> Leaving:
        """Look through all of them."""
        found = Leaving()
        for parcel in self.parcels.values():
            if parcel.sending:
                found.ready.setdefault(parcel.contact, []).append(parcel)
            elif why := _in_vain(parcel, contacts, rules):
                parcel.answer = why
                found.dropped.append(parcel)
            elif why := _waits_for(parcel, contacts[parcel.contact], rules, silences, now):
                parcel.hushed = parcel.hushed or why == SILENCED
                if parcel.answer != why:
                    parcel.answer = why
                    found.held.append(parcel)
            else:
                found.ready.setdefault(parcel.contact, []).append(parcel)
        found.ready = {contact: own for contact, own in found.ready.items() if _may_try(own, now)}
        return found


def _in_vain(parcel: Parcel, contacts: Mapping[str, pb.Contact], rules: Iterable[pb.Rule]) -> str:
    contact = contacts.get(parcel.contact)
    if contact is None or contact.off:
        return "the contact was deleted or switched off"
    if parcel.incident.events and not any(_is_for(rule, parcel) for rule in rules):
        return "no rule tells it any more"
    if parcel.hushed and parcel.incident.over and any(one.type != Grade.NORMAL for one in parcel.incident.events):
        return "it was over before the silence was"
    return ""


def _waits_for(
    parcel: Parcel, contact: pb.Contact, rules: Iterable[pb.Rule], silences: Iterable[pb.SilenceEntry], now: float
) -> str:
    """Empty: for nothing. A silence is for people: the records of other systems stay complete."""
    if not parcel.incident.events:
        return ""
    if contact.WhichOneof("way") not in MACHINES and is_silent(silences, parcel.incident, now):
        return SILENCED
    return "" if _is_time(parcel, rules, now) else "waits for the hours of its rule"


def _is_for(rule: pb.Rule, parcel: Parcel) -> bool:
    return parcel.contact in rule.contacts and matches(rule, parcel.incident)


def _is_time(parcel: Parcel, rules: Iterable[pb.Rule], now: float) -> bool:
    return any(_is_for(rule, parcel) and is_open(rule, now) for rule in rules)


def _may_try(parcels: Sequence[Parcel], now: float) -> bool:
    """One message at a time to each contact, and a pause after one that was not taken, which a clock that was set back
    does not make longer."""
    if any(parcel.sending for parcel in parcels):
        return False
    due = max(parcel.next for parcel in parcels)
    return not now < due <= now + LONGEST


def pause_is_over(parcels: Iterable[Parcel]) -> None:
    """Try at once: somebody changed the contact."""
    for parcel in parcels:
        parcel.next = 0.0
