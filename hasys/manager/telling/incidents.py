"""Which events belong together, and when somebody is told of them. Pure: times are given.

Events about one group, or one node, that come within a short while are one incident. It is told once, when it has gone
quiet; again only for what follows, and not sooner than after ``REPEAT_SECONDS``, unless it has become worse. An
outage that the manager observes itself, and its end, are sent without delay.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.manager.telling import observed
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import Severity
from hasys.v1 import objects_pb2 as objects

QUIET_SECONDS, MAX_WAIT_SECONDS = 5.0, 30.0
"""Seconds without another event after which an incident is told; seconds after which it is told in any case."""
REPEAT_SECONDS = 300.0
"""Seconds between two messages about the same group."""
LATE_SECONDS = 900.0
"""Seconds after which an event is no news: what happened while the manager, or its way to the cluster, was off."""
MAX_EVENTS = 50
"""Events in one incident: what is normal is left out first."""

SEVERITIES = tuple(map(str, Severity))
"""From the quietest on."""
RESOLVES: Mapping[str, tuple[str, ...]] = {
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
    **observed.RESOLVES,
}  # fmt: skip
"""Reason -> the reasons whose trouble is over with it."""
PROBLEM_REASONS = frozenset(reason for ended in RESOLVES.values() for reason in ended)
"""Reasons that describe a condition, which lasts until another event ends it."""
_GROUP_WIDE_REASONS = ("GroupRunning", "GroupStopped")
"""They end the troubles of every resource and monitor of the group."""


@dataclass(slots=True)
class IncidentAggregator:
    """What is known of one group, or one node, and was not told yet."""

    incident: pb.Incident
    first: float = 0.0
    last: float = 0.0
    """When its first and last untold events came."""
    told: float | None = None
    """When somebody was told last."""
    told_grade: str = str(Severity.NORMAL)
    """Only worse than this is told again at once."""
    owed: str = ""
    """Grade of a trouble that somebody was told of: he hears of its end too."""
    troubles: dict[str, str] = field(default_factory=dict)
    """What is wrong now: reason and object -> grade."""

    def add(self, event: objects.Event, age: float, now: float) -> None:
        """``age``: seconds since it happened, by the clock of the cluster."""
        incident = self.incident
        if not incident.events:
            self.first = now
        self.last = now
        incident.events.append(event)
        incident.events[-1].ClearField("before")  # a manifest that no message has room for
        if len(incident.events) > MAX_EVENTS:
            _drop_one_event(incident)
        incident.late = incident.late or age > LATE_SECONDS
        if event.reason in observed.RESOLVES:  # the recipients of an alert also get the message that replaces it
            for reason in observed.RESOLVES[event.reason]:
                incident.grade = max_severity(
                    incident.grade or event.type, self.troubles.get(problem_key(event, reason), event.type)
                )
        self._update_problems(event)
        incident.over = not self.troubles
        incident.grade = self._severity_after(event)

    def _update_problems(self, event: objects.Event) -> None:
        """Begin or end a trouble."""
        if event.reason == "GroupDeleted":
            self.troubles.clear()
        for reason in RESOLVES.get(event.reason, ()):
            if event.reason in _GROUP_WIDE_REASONS:
                for key in [key for key in self.troubles if key.startswith(f"{reason} ")]:
                    del self.troubles[key]
            else:
                self.troubles.pop(problem_key(event, reason), None)
        if event.reason in PROBLEM_REASONS:
            self.troubles[problem_key(event)] = event.type

    def _severity_after(self, event: objects.Event) -> str:
        worst = max_severity(self.incident.grade or str(Severity.NORMAL), event.type)
        if self.incident.over and self.owed:
            worst = max_severity(worst, self.owed)
        return (
            str(Severity.WARNING) if self.incident.late and self.incident.over and worst == Severity.CRITICAL else worst
        )

    def due_at(self) -> float | None:
        """When to tell; None: there is nothing to tell."""
        if not self.incident.events:
            return None
        if any(event.reason in observed.SEVERITIES for event in self.incident.events):
            return self.last
        earliest = min(self.last + QUIET_SECONDS, self.first + MAX_WAIT_SECONDS)
        if self.told is None or severity_rank(self.incident.grade) > severity_rank(self.told_grade):
            return earliest
        return max(earliest, self.told + REPEAT_SECONDS)

    def is_due(self, now: float) -> bool:
        """Also when the clock was set back meanwhile."""
        due = self.due_at()
        return due is not None and not now < due <= now + REPEAT_SECONDS

    def take(self, now: float, *, has_recipients: bool) -> pb.Incident:
        """What there is to tell, which is then no news any more. ``has_recipients``: is there anybody who hears it?"""
        incident = self.incident
        self.incident = pb.Incident(
            cluster=incident.cluster, cluster_name=incident.cluster_name, group=incident.group, node=incident.node
        )
        if has_recipients:
            self.told = now
            still_critical = Severity.CRITICAL in self.troubles.values()
            self.told_grade = (
                incident.grade if still_critical else min(incident.grade, str(Severity.WARNING), key=severity_rank)
            )
            self.owed = "" if incident.over else max_severity(incident.grade, self.owed or incident.grade)
        return incident

    def is_idle(self, now: float) -> bool:
        """Nothing is wrong, and nothing was told lately: it can be forgotten."""
        quiet = self.told is None or not 0 <= now - self.told < REPEAT_SECONDS
        return quiet and not self.troubles and not self.incident.events


def merge_incidents(older: pb.Incident, newer: pb.Incident) -> pb.Incident:
    """Of the same group: what could not be told yet, and what followed."""
    merged = pb.Incident()
    merged.CopyFrom(newer)
    del merged.events[:]
    merged.events.extend((*older.events, *newer.events))
    merged.left_out += older.left_out
    merged.late = older.late or newer.late
    merged.grade = max_severity(older.grade, newer.grade)
    while len(merged.events) > MAX_EVENTS:
        _drop_one_event(merged)
    return merged


def _drop_one_event(incident: pb.Incident) -> None:
    """One event: the first normal one, else one from the middle, so that beginning and end stay."""
    normal = (
        index for index, event in enumerate(incident.events) if event.type == Severity.NORMAL and index < MAX_EVENTS - 1
    )
    del incident.events[next(normal, MAX_EVENTS // 2)]
    incident.left_out += 1


def problem_key(event: objects.Event, reason: str = "") -> str:
    """Return the key in ``IncidentAggregator.troubles`` for the event's object and a reason, by default the event's own."""
    return f"{reason or event.reason} {event.regarding.kind}/{event.regarding.name}"


def leading_event(incident: pb.Incident) -> objects.Event:
    """Return the event that the headline of the incident is about."""
    events = incident.events
    for event in reversed(events):
        if event.reason in observed.SEVERITIES:
            if event.reason in observed.RECOVERIES and any(other.type == Severity.CRITICAL for other in events):
                break  # the recipient has not yet been notified of the outage that has ended
            return event
        if event.type == Severity.CRITICAL:
            break
    if (running := completed_failover(incident)) is not None:
        return running
    if incident.over and incident.grade != Severity.NORMAL and all(other.type == Severity.NORMAL for other in events):
        return next((other for other in reversed(events) if other.reason in RESOLVES), events[-1])
    return max(reversed(events), key=lambda other: severity_rank(other.type))


def completed_failover(incident: pb.Incident) -> objects.Event | None:
    """Return the event with which the incident's failover succeeded, unless something critical happened as well."""
    events = incident.events
    start = next((index for index, event in enumerate(events) if event.reason == "FailoverStarted"), len(events))
    running = next((event for event in reversed(events[start:]) if event.reason == "GroupRunning"), None)
    return running if incident.grade != Severity.CRITICAL else None


def event_subject(event: objects.Event) -> tuple[str, str]:
    """The group that it is about, else the node; neither: the cluster."""
    group = event.regarding.name if event.regarding.kind == "Group" else event.regarding.group
    if group:
        return group, ""
    return "", event.regarding.name if event.regarding.kind == "Node" else event.node


def severity_rank(severity: str) -> int:
    """0: the quietest. One that a newer version of the cluster has counts as the loudest."""
    return SEVERITIES.index(severity) if severity in SEVERITIES else len(SEVERITIES) - 1


def max_severity(first: str, second: str) -> str:
    return max(first, second, key=severity_rank)
