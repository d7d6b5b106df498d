"""Which events belong together, and when somebody is told of them. Pure: times are given.

Events about one group, or one node, that come within a short while are one incident. It is told once, when it has gone
quiet; again only for what follows, and not sooner than after ``AGAIN``, unless it has become worse. An
outage that the manager observes itself, and its end, are sent without delay.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.manager.telling import observed
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Grade
from hasys.v1 import objects_pb2 as objects

QUIET, LONGEST = 5.0, 30.0
"""Seconds without another event after which an incident is told; seconds after which it is told in any case."""
AGAIN = 300.0
"""Seconds between two messages about the same group."""
OLD = 900.0
"""Seconds after which an event is no news: what happened while the manager, or its way to the cluster, was off."""
MOST = 50
"""Events in one incident: what is normal is left out first."""

GRADES = tuple(map(str, Grade))
"""From the quietest on."""
ENDS: Mapping[str, tuple[str, ...]] = {
    "GroupRunning": (
        "GroupFailed", "GroupBlocked", "GroupDegraded", "StartFailed", "FailoverStarted", "RestartOnNode",
        "ResourceFailed", "MonitorFailed",
    ),
    "GroupStopped": ("GroupFailed", "GroupDegraded", "FailoverStarted", "RestartOnNode", "ResourceFailed"),
    "ResourceStarted": ("ResourceFailed",),
    "MonitorRecovered": ("MonitorFailed",),
    "RedundancyBack": ("RedundancyLost",),
    "DrillPassed": ("DrillFailed",),
    "OathEnded": ("OathSworn",),
    "OathAdopted": ("OathSworn",),
    "NodeReady": ("NodeLost", "NodeNotReady", "FenceFailed"),
    "InterfaceBack": ("InterfaceLost",),
    "NetworkBack": ("NetworkLost",),
    "PacketsPass": ("PacketsLost",),
    "CertificateRenewed": ("CertificateEnds",),
    **observed.ENDS,
}  # fmt: skip
"""Reason -> the reasons whose trouble is over with it."""
LASTING = frozenset(reason for ended in ENDS.values() for reason in ended)
"""Reasons that describe a condition, which lasts until another event ends it."""
_OF_ALL = ("GroupRunning", "GroupStopped")
"""They end the troubles of every resource and monitor of the group."""


@dataclass(slots=True)
class Gathering:
    """What is known of one group, or one node, and was not told yet."""

    incident: pb.Incident
    first: float = 0.0
    last: float = 0.0
    """When its first and last untold events came."""
    told: float | None = None
    """When somebody was told last."""
    told_grade: str = str(Grade.NORMAL)
    """Only worse than this is told again at once."""
    owed: str = ""
    """Grade of a trouble that somebody was told of: he hears of its end too."""
    troubles: dict[str, str] = field(default_factory=dict)
    """What is wrong now: reason and object -> grade."""

    def add(self, event: objects.Event, age: float, now: float) -> None:
        """``age``: seconds since it happened, by the clock of the cluster."""
        found = self.incident
        if not found.events:
            self.first = now
        self.last = now
        found.events.append(event)
        found.events[-1].ClearField("before")  # a manifest that no message has room for
        if len(found.events) > MOST:
            _leave_out(found)
        found.late = found.late or age > OLD
        if event.reason in observed.ENDS:  # the recipients of an alert also get the message that replaces it
            for reason in observed.ENDS[event.reason]:
                found.grade = worse(
                    found.grade or event.type, self.troubles.get(trouble_key(event, reason), event.type)
                )
        self._judge(event)
        found.over = not self.troubles
        found.grade = self._grade(event)

    def _judge(self, event: objects.Event) -> None:
        """Begin or end a trouble."""
        if event.reason == "GroupDeleted":
            self.troubles.clear()
        for reason in ENDS.get(event.reason, ()):
            if event.reason in _OF_ALL:
                for key in [key for key in self.troubles if key.startswith(f"{reason} ")]:
                    del self.troubles[key]
            else:
                self.troubles.pop(trouble_key(event, reason), None)
        if event.reason in LASTING:
            self.troubles[trouble_key(event)] = event.type

    def _grade(self, event: objects.Event) -> str:
        worst = worse(self.incident.grade or str(Grade.NORMAL), event.type)
        if self.incident.over and self.owed:
            worst = worse(worst, self.owed)
        return str(Grade.WARNING) if self.incident.late and self.incident.over and worst == Grade.CRITICAL else worst

    def due(self) -> float | None:
        """When to tell; None: there is nothing to tell."""
        if not self.incident.events:
            return None
        if any(event.reason in observed.GRADES for event in self.incident.events):
            return self.last
        soon = min(self.last + QUIET, self.first + LONGEST)
        if self.told is None or rank(self.incident.grade) > rank(self.told_grade):
            return soon
        return max(soon, self.told + AGAIN)

    def is_due(self, now: float) -> bool:
        """Also when the clock was set back meanwhile."""
        due = self.due()
        return due is not None and not now < due <= now + AGAIN

    def take(self, now: float, *, told: bool) -> pb.Incident:
        """What there is to tell, which is then no news any more. ``told``: is there anybody who hears it?"""
        taken = self.incident
        self.incident = pb.Incident(
            cluster=taken.cluster, cluster_name=taken.cluster_name, group=taken.group, node=taken.node
        )
        if told:
            self.told = now
            still_critical = Grade.CRITICAL in self.troubles.values()
            self.told_grade = taken.grade if still_critical else min(taken.grade, str(Grade.WARNING), key=rank)
            self.owed = "" if taken.over else worse(taken.grade, self.owed or taken.grade)
        return taken

    def is_past(self, now: float) -> bool:
        """Nothing is wrong, and nothing was told lately: it can be forgotten."""
        quiet = self.told is None or not 0 <= now - self.told < AGAIN
        return quiet and not self.troubles and not self.incident.events


def join(older: pb.Incident, newer: pb.Incident) -> pb.Incident:
    """Of the same group: what could not be told yet, and what followed."""
    made = pb.Incident()
    made.CopyFrom(newer)
    del made.events[:]
    made.events.extend((*older.events, *newer.events))
    made.left_out += older.left_out
    made.late = older.late or newer.late
    made.grade = worse(older.grade, newer.grade)
    while len(made.events) > MOST:
        _leave_out(made)
    return made


def _leave_out(incident: pb.Incident) -> None:
    """One event: the first normal one, else one from the middle, so that beginning and end stay."""
    normal = (n for n, event in enumerate(incident.events) if event.type == Grade.NORMAL and n < MOST - 1)
    del incident.events[next(normal, MOST // 2)]
    incident.left_out += 1


def trouble_key(event: objects.Event, reason: str = "") -> str:
    """Return the key in ``Gathering.troubles`` for the event's object and a reason, by default the event's own."""
    return f"{reason or event.reason} {event.regarding.kind}/{event.regarding.name}"


def leading_event(incident: pb.Incident) -> objects.Event:
    """Return the event that the headline of the incident is about."""
    events = incident.events
    for event in reversed(events):
        if event.reason in observed.GRADES:
            if event.reason in observed.RECOVERIES and any(one.type == Grade.CRITICAL for one in events):
                break  # the recipient has not yet been notified of the outage that has ended
            return event
        if event.type == Grade.CRITICAL:
            break
    if (running := completed_failover(incident)) is not None:
        return running
    if incident.over and incident.grade != Grade.NORMAL and all(one.type == Grade.NORMAL for one in events):
        return next((one for one in reversed(events) if one.reason in ENDS), events[-1])
    return max(reversed(events), key=lambda one: rank(one.type))


def completed_failover(incident: pb.Incident) -> objects.Event | None:
    """Return the event with which the incident's failover succeeded, unless something critical happened as well."""
    events = incident.events
    begun = next((n for n, one in enumerate(events) if one.reason == "FailoverStarted"), len(events))
    running = next((one for one in reversed(events[begun:]) if one.reason == "GroupRunning"), None)
    return running if incident.grade != Grade.CRITICAL else None


def subject_of(event: objects.Event) -> tuple[str, str]:
    """The group that it is about, else the node; neither: the cluster."""
    group = event.regarding.name if event.regarding.kind == "Group" else event.regarding.group
    if group:
        return group, ""
    return "", event.regarding.name if event.regarding.kind == "Node" else event.node


def rank(grade: str) -> int:
    """0: the quietest. One that a newer version of the cluster has counts as the loudest."""
    return GRADES.index(grade) if grade in GRADES else len(GRADES) - 1


def worse(one: str, other: str) -> str:
    return max(one, other, key=rank)
