"""Aggregate events into incidents and decide when an incident is due. The caller passes the time.

Events about one group or one node that arrive close together form one incident, which is sent once no further events
arrive. Later events form a new incident. That one is not sent before ``REPEAT_SECONDS`` have passed, unless it is more
severe. An outage that the manager observes itself, and its end, are sent without delay.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.manager.history.search_index_tokenizer import event_group
from hasys.manager.notifications import manager_event_reasons
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as objects

QUIET_SECONDS, MAX_WAIT_SECONDS = 5.0, 30.0
"""An incident is due after a quiet period without further events, or at the latest after the maximum wait."""
REPEAT_SECONDS = 300.0
"""The minimum interval between two messages about the same group or node."""
LATE_SECONDS = 900.0
"""An older event is marked as late. It happened while the manager was down or could not reach the cluster."""
MAX_EVENTS = 50
"""The maximum number of events in one incident. Normal events are dropped first."""

SEVERITIES = tuple(map(str, Severity))
"""The severities in ascending order."""
RESOLVES: Mapping[str, tuple[str, ...]] = {
    "GroupRunning": (
        "GroupFailed", "GroupBlocked", "GroupDegraded", "StartFailed", "FailoverStarted", "RestartOnNode",
        "ResourceFailed", "MonitorFailed",
    ),
    "GroupStopped": ("GroupFailed", "GroupDegraded", "FailoverStarted", "RestartOnNode", "ResourceFailed"),
    "ResourceStarted": ("ResourceFailed",),
    "MonitorRecovered": ("MonitorFailed",),
    "RedundancyBack": ("RedundancyLost",),
    "StandbyMatches": ("StandbyDiffers",),
    "DrillPassed": ("DrillFailed",),
    "OathEnded": ("OathSworn",),
    "OathAdopted": ("OathSworn",),
    "NodeReady": ("NodeLost", "NodeNotReady", "FenceFailed"),
    "InterfaceBack": ("InterfaceLost",),
    "NetworkBack": ("NetworkLost",),
    "PacketsPass": ("PacketsLost",),
    "CertificateRenewed": ("CertificateEnds",),
    **manager_event_reasons.RESOLVES,
}  # fmt: skip
"""For each event reason, the reasons of the problems that such an event resolves."""
PROBLEM_REASONS = frozenset(reason for ended in RESOLVES.values() for reason in ended)
"""The reasons that describe a problem, which lasts until another event resolves it."""
_GROUP_WIDE_REASONS = ("GroupRunning", "GroupStopped")
"""These reasons resolve the problems of every resource and monitor of the group."""


@dataclass(slots=True)
class IncidentAggregator:
    """Collects the unsent events and tracks the open problems of one group or node.

    The field names are the keys of the JSON state in the database.
    """

    incident: pb.Incident
    first: float = 0.0
    last: float = 0.0
    """When the first and the last unsent event arrived."""
    told: float | None = None
    """When the last notification was queued."""
    told_grade: str = str(Severity.NORMAL)
    """The severity of the last notification. Only a more severe incident skips the repeat interval."""
    owed: str = ""
    """The severity of a notified problem that is still open. Its resolution is sent to the same recipients."""
    troubles: dict[str, str] = field(default_factory=dict)
    """The severity of each open problem, keyed by :func:`problem_key`."""

    def add_event(self, event: objects.Event, age: float, now: float) -> None:
        """Add an event that happened ``age`` seconds ago on the cluster's clock."""
        incident = self.incident
        if not incident.events:
            self.first = now
        self.last = now
        incident.events.append(event)
        incident.events[-1].ClearField("before")  # a manifest is too large for any message
        if len(incident.events) > MAX_EVENTS:
            _drop_least_important_event(incident)
        incident.late = incident.late or age > LATE_SECONDS
        if (
            event.reason in manager_event_reasons.RESOLVES
        ):  # the recipients of an alert also get the message that replaces it
            for reason in manager_event_reasons.RESOLVES[event.reason]:
                incident.grade = max_severity(
                    incident.grade or event.type, self.troubles.get(problem_key(event, reason), event.type)
                )
        self._update_problems(event)
        incident.over = not self.troubles
        incident.grade = self._severity_after(event)

    def _update_problems(self, event: objects.Event) -> None:
        """Open or resolve problems according to the event."""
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
        """Return the incident's severity after this event.

        A late incident that is already over is at most a warning.
        """
        worst = max_severity(self.incident.grade or str(Severity.NORMAL), event.type)
        if self.incident.over and self.owed:
            worst = max_severity(worst, self.owed)
        return (
            str(Severity.WARNING) if self.incident.late and self.incident.over and worst == Severity.CRITICAL else worst
        )

    def due_at(self) -> float | None:
        """Return when the incident is due, or None if there are no unsent events."""
        if not self.incident.events:
            return None
        if any(event.reason in manager_event_reasons.SEVERITIES for event in self.incident.events):
            return self.last
        earliest = min(self.last + QUIET_SECONDS, self.first + MAX_WAIT_SECONDS)
        if self.told is None or severity_rank(self.incident.grade) > severity_rank(self.told_grade):
            return earliest
        return max(earliest, self.told + REPEAT_SECONDS)

    def is_due(self, now: float) -> bool:
        """Return whether it is time to send a notification about the collected events.

        A due time too far ahead counts as well, because the clock was set back.
        """
        due = self.due_at()
        return due is not None and not now < due <= now + REPEAT_SECONDS

    def take(self, now: float, *, has_recipients: bool) -> pb.Incident:
        """Return the events collected so far as an incident to send, and start a new incident.

        Only an incident with recipients starts the repeat interval, which delays the next notification.
        """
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
        """Return whether the aggregator can be deleted: it has no problems, no events and no recent notification."""
        quiet = self.told is None or not 0 <= now - self.told < REPEAT_SECONDS
        return quiet and not self.troubles and not self.incident.events


def merge_incidents(older: pb.Incident, newer: pb.Incident) -> pb.Incident:
    """Merge an incident that has not been sent yet with a later one about the same subject."""
    merged = pb.Incident()
    merged.CopyFrom(newer)
    del merged.events[:]
    merged.events.extend((*older.events, *newer.events))
    merged.left_out += older.left_out
    merged.late = older.late or newer.late
    merged.grade = max_severity(older.grade, newer.grade)
    while len(merged.events) > MAX_EVENTS:
        _drop_least_important_event(merged)
    return merged


def _drop_least_important_event(incident: pb.Incident) -> None:
    """Drop the first normal event, or else one from the middle, so that the beginning and the end remain."""
    normal = (
        index for index, event in enumerate(incident.events) if event.type == Severity.NORMAL and index < MAX_EVENTS - 1
    )
    del incident.events[next(normal, MAX_EVENTS // 2)]
    incident.left_out += 1


def problem_key(event: objects.Event, reason: str = "") -> str:
    """Return the key in ``IncidentAggregator.troubles`` for the event's object and a reason, by default the event's
    own.
    """
    return f"{reason or event.reason} {event.regarding.kind}/{event.regarding.name}"


def headline_event(incident: pb.Incident) -> objects.Event:
    """Return the event that the headline of the incident is about."""
    events = incident.events
    for event in reversed(events):
        if event.reason in manager_event_reasons.SEVERITIES:
            if event.reason in manager_event_reasons.RECOVERIES and any(
                other.type == Severity.CRITICAL for other in events
            ):
                break  # the recipient has not yet been notified of the outage that has ended
            return event
        if event.type == Severity.CRITICAL:
            break
    if (running := failover_success_event(incident)) is not None:
        return running
    if incident.over and incident.grade != Severity.NORMAL and all(other.type == Severity.NORMAL for other in events):
        return next((other for other in reversed(events) if other.reason in RESOLVES), events[-1])
    return max(reversed(events), key=lambda other: severity_rank(other.type))


def failover_success_event(incident: pb.Incident) -> objects.Event | None:
    """Return the event with which the incident's failover succeeded, unless something critical happened as well."""
    events = incident.events
    start = next((index for index, event in enumerate(events) if event.reason == "FailoverStarted"), len(events))
    running = next((event for event in reversed(events[start:]) if event.reason == "GroupRunning"), None)
    return running if incident.grade != Severity.CRITICAL else None


def event_subject(event: objects.Event) -> tuple[str, str]:
    """Return the group and the node that an event concerns. At most one is set, and neither for a cluster event."""
    group = event_group(event)
    if group:
        return group, ""
    return "", event.regarding.name if event.regarding.kind == "Node" else event.node


def severity_rank(severity: str) -> int:
    """Return the rank of a severity, from 0 for the lowest. An unknown one from a newer cluster ranks highest."""
    return SEVERITIES.index(severity) if severity in SEVERITIES else len(SEVERITIES) - 1


def max_severity(first: str, second: str) -> str:
    return max(first, second, key=severity_rank)
