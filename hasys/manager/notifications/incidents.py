"""Aggregate events into incidents and decide when an incident is due. The caller passes the time.

Events about one group or one node that arrive close together form one incident, which is sent once no further events
arrive. Later events form a new incident, which is throttled only if it repeats the same problem. A failover is never
throttled. An outage that the manager observes itself, and its end, are sent without delay.
"""

from collections.abc import Collection, Iterable, Mapping
from copy import deepcopy
from dataclasses import dataclass, field

from hasys.api.schema.failover_timeline import END_REASONS
from hasys.manager.history.search_index_tokenizer import event_group
from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.planned_work import update_work
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as objects

QUIET_SECONDS, MAX_WAIT_SECONDS = 5.0, 30.0
"""An incident is due after a quiet period without further events, or at the latest after the maximum wait."""
FAILOVER_QUIET_SECONDS, FAILOVER_WAIT_SECONDS = 2.0, 10.0
"""A failover is due shortly after its result, or at the latest after this wait for the result."""
REPEAT_SECONDS = 300.0
"""The minimum interval between two alerts about the same problem."""
FLAP_STABLE_SECONDS, FLAP_MEMORY_SECONDS = 60.0, 900.0
"""The end of a problem that was alerted twice within the second time is sent only when it has lasted the first."""
LATE_SECONDS = 900.0
"""An older event is marked as late. It happened while the manager was down or could not reach the cluster."""
MAX_EVENTS = 50
"""The maximum number of events in one incident. Normal events are dropped first."""

SEVERITIES = tuple(map(str, Severity))
"""The severities in ascending order."""
REDUNDANCY_PROBLEMS = ("RedundancyLost", "PartnerDropped", "InstanceDropped")
RESOLVED = "ProblemResolved"
AGENT_PROBLEMS = (
    "BackupRepositoryUnusable", "CannotLetGo", "CheckIncomplete", "CommonStartFailed", "CopyOutdated", "DiskSpaceLow",
    "ForeignMount", "ForeignPrimary", "InstanceFailed", "OthersMayMount", "RiskFound", "SettingsRefused", "StopBlocked",
)  # fmt: skip
"""The problems that an agent ends with ``RESOLVED``, each on its own node.

An older or restarted agent may never report the end, so such a problem does not keep later incidents open.
"""
AGENT_PROBLEM_SECONDS = 30 * 86400.0
"""These problems are forgotten when their group or node has had no event for this long."""
RESOLVES: Mapping[str, tuple[str, ...]] = {
    "GroupRunning": (
        "GroupFailed", "GroupBlocked", "GroupDegraded", "StartFailed", "FailoverStarted", "RestartOnNode",
        "ResourceFailed", "MonitorFailed", "AddressTaken",
    ),
    "GroupStopped": ("GroupFailed", "GroupDegraded", "FailoverStarted", "RestartOnNode", "ResourceFailed"),
    "GroupDegraded": ("GroupFailed", "GroupBlocked", "FailoverStarted", "RestartOnNode"),
    "ResourceStarted": ("ResourceFailed",),
    "MonitorRecovered": ("MonitorFailed",),
    "RedundancyBack": REDUNDANCY_PROBLEMS,
    "PartnerJoined": ("PartnerDropped",),
    "InstanceJoined": ("InstanceDropped", "InstanceFailed"),
    RESOLVED: AGENT_PROBLEMS,
    **dict.fromkeys(("GroupAdopted", "GroupHandedBack"), ("AdoptionBlocked",)),
    "BackupCompleted": ("BackupFailed", "BackupOverdue"),
    "WalArchiveResumed": ("WalArchiveFailing",),
    "NameWritten": ("NameNotWritten",),
    "ServerTakenIn": ("ServerLeftOut",),
    "StandbyMatches": ("StandbyDiffers",),
    "DivergenceResolved": ("WritesOutOfService",),
    "GroupBackupCompleted": ("GroupBackupFailed", "GroupBackupOverdue"),
    "BackupMaintenancePassed": ("BackupMaintenanceFailed",),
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
_PEER_REASONS = ("ServerLeftOut", "ServerTakenIn", "InstanceDropped")
"""The cause of these events begins with the server or node that they concern, which is one of several."""
_GROUP_WIDE_REASONS = ("GroupRunning", "GroupStopped", "RedundancyBack")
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
    troubles: dict[str, str] = field(default_factory=dict)
    """The severity of each open problem, keyed by :func:`problem_key`. An expected problem is Normal."""
    alerted: dict[str, str] = field(default_factory=dict)
    """The problems whose end has yet to be sent, each with the severity that selected the recipients of its alert."""
    deferred: dict[str, objects.Event] = field(default_factory=dict)
    """The event of each open problem that is alerted if it outlasts its explanation."""
    recent: dict[str, list[float]] = field(default_factory=dict)
    """The last two times at which each kind of warning was sent."""
    recipients: list[str] = field(default_factory=list)
    """The contacts of the last notification."""
    work: dict[str, float] = field(default_factory=dict)
    """See :mod:`hasys.manager.notifications.planned_work`."""
    failover_at: float | None = None
    """When the start of an unsent failover arrived."""

    # ------------------------------------------------------------ events and problems
    def add_event(self, event: objects.Event, age: float, now: float) -> None:
        """Add an event that happened ``age`` seconds ago on the cluster's clock."""
        incident = self.incident
        ends_waiting_all_clear = (
            event.type != Severity.NORMAL and now - self.first > REPEAT_SECONDS and not self.warnings()
        )
        if not incident.events or ends_waiting_all_clear:
            self.first = now
        self.last = now
        incident.events.append(event)
        incident.events[-1].ClearField("before")  # a manifest is too large for any message
        if len(incident.events) > MAX_EVENTS:
            _drop_least_important_event(incident)
        incident.late = incident.late or age > LATE_SECONDS
        if self.failover_at is None and _failover_start(incident) is not None:
            self.failover_at = now
        for key in self.resolved_by(event):
            del self.troubles[key]
            self.deferred.pop(key, None)
        if event.reason in PROBLEM_REASONS:
            self.troubles[problem_key(event)] = event.type
            self.deferred.pop(problem_key(event), None)
        update_work(self.work, event, now)
        self._summarize()

    def resolved_by(self, event: objects.Event) -> list[str]:
        """Return the keys of the open problems that the event ends."""
        if event.reason == "GroupDeleted":
            return list(self.troubles)
        is_deletion = event.reason == "ObjectDeleted" and event.regarding.kind != "Group"
        reasons = PROBLEM_REASONS if is_deletion else resolved_reasons(event)
        return [
            key
            for key in self.troubles
            if (reason := problem_reason(key)) in reasons
            and (event.reason in _GROUP_WIDE_REASONS or _keys_overlap(key, problem_key(event, reason)))
        ]

    def mark_expected(self, event: objects.Event) -> None:
        """Make an unsent warning Normal, and defer its problem."""
        if self.is_open(event) and problem_key(event) not in self.alerted:
            self.defer(event)
            self.troubles[problem_key(event)] = str(Severity.NORMAL)
        event.type = str(Severity.NORMAL)
        self._summarize()

    def defer(self, event: objects.Event) -> None:
        """Keep the event of an open problem, so that it can be raised later."""
        if self.is_open(event):
            self.deferred[problem_key(event)] = deepcopy(event)

    def forget_problem(self, event: objects.Event) -> None:
        """Drop a problem without an all-clear, so that its next event counts as new."""
        for problems in (self.troubles, self.alerted, self.deferred):
            problems.pop(problem_key(event), None)
        self.recent.pop(_repeat_key(event), None)
        self._summarize()

    def _summarize(self) -> None:
        """Update the incident's severity. A late incident that is already over is at most a warning."""
        incident = self.incident
        incident.over = all(self.troubles[key] == Severity.NORMAL for key in self.open_problems(incident.events))
        worst = worst_event_severity(incident)
        if incident.late and incident.over:
            worst = min(worst, str(Severity.WARNING), key=severity_rank)
        incident.grade = max([worst, *(self.alerted[key] for key in self.cleared())], key=severity_rank)
        if _failover_start(incident) is None:
            self.failover_at = None

    def open_problems(self, events: Iterable[objects.Event] = ()) -> list[str]:
        """Return the keys of the problems that are certainly open. One in ``AGENT_PROBLEMS`` must be in ``events``."""
        reported = {problem_key(event) for event in events if event.reason in AGENT_PROBLEMS}
        return [key for key in self.troubles if key in reported or problem_reason(key) not in AGENT_PROBLEMS]

    def warnings(self) -> list[objects.Event]:
        """Return the unsent events that are not Normal."""
        return [event for event in self.incident.events if event.type != Severity.NORMAL]

    def cleared(self) -> list[str]:
        """Return the keys of the alerted problems that the unsent events have ended."""
        return [key for key in self.alerted if key not in self.troubles]

    def is_open(self, event: objects.Event) -> bool:
        return problem_key(event) in self.troubles

    def has_alerted(self, *reasons: str) -> bool:
        """Return whether a problem with one of these reasons was alerted, and its end has not been sent."""
        return any(problem_reason(key) in reasons for key in self.alerted)

    def has_unexpected(self, *reasons: str) -> bool:
        """Return whether a problem with one of these reasons is open and has no explanation."""
        return any(problem_reason(key) in reasons and grade != Severity.NORMAL for key, grade in self.troubles.items())

    def has_observation(self) -> bool:
        """Return whether the manager itself has created one of the unsent events."""
        return any(event.reason in manager_event_reasons.SEVERITIES for event in self.incident.events)

    # ------------------------------------------------------------ timing
    def due_at(self) -> float | None:
        """Return when the incident is due, or None if there are no unsent events."""
        if not self.incident.events:
            return None
        if self.has_observation():
            return self.last
        if self.failover_at is not None:
            limit = self.failover_at + FAILOVER_WAIT_SECONDS
            since_start = self.incident.events[_failover_start(self.incident) :]
            has_result = any(event.reason in END_REASONS for event in since_start)
            return min(limit, self.last + FAILOVER_QUIET_SECONDS) if has_result else limit
        earliest = min(self.last + QUIET_SECONDS, self.first + MAX_WAIT_SECONDS)
        if self.told is None or not self.is_throttled():
            return earliest
        repeat_at = self.told + REPEAT_SECONDS
        return max(earliest, min(repeat_at, self.last + FLAP_STABLE_SECONDS) if self.cleared() else repeat_at)

    def is_throttled(self) -> bool:
        """Return whether the unsent events only repeat recent alerts, or end a problem that keeps returning."""
        warnings, cleared = self.warnings(), self.cleared()
        if self.failover_at is not None or self.has_observation() or not (warnings or cleared):
            return False
        return all(map(self._is_repeated, warnings)) and all(map(self._is_flapping, cleared))

    def _is_repeated(self, event: objects.Event) -> bool:
        times = self.recent.get(_repeat_key(event))
        if not times or self.first - times[-1] >= REPEAT_SECONDS:
            return False
        # An all-clear must not remain the last message about a problem that is back.
        return problem_key(event) in self.alerted or not (self.is_open(event) or event.type == Severity.CRITICAL)

    def _is_flapping(self, key: str) -> bool:
        return problem_reason(key) != "FailoverStarted" and any(
            len(times) > 1 for other, times in self.recent.items() if other.startswith(f"{key} ")
        )

    def take(self, now: float, recipients: Collection[str]) -> pb.Incident:
        """Return the events collected so far as an incident to send, and start a new incident."""
        incident = self.incident
        cleared = self.cleared()
        if self.is_throttled() and now - self.last >= FLAP_STABLE_SECONDS:
            for event in self.warnings():  # the repetitions belong to the alert that now ends
                if problem_key(event) in cleared:
                    event.type = str(Severity.NORMAL)
        for key in cleared:
            del self.alerted[key]
        for event in self.warnings():
            if (key := problem_key(event)) in self.troubles:
                self.alerted[key] = max_severity(incident.grade, self.alerted.get(key, incident.grade))
        if incident.grade != Severity.NORMAL:
            self.recipients = sorted(recipients)
        if recipients and incident.grade != Severity.NORMAL:
            self.told = now
            self.recent = {key: times for key, times in self.recent.items() if now - times[-1] < FLAP_MEMORY_SECONDS}
            for key in set(map(_repeat_key, self.warnings())):
                self.recent[key] = [*self.recent.get(key, ())[-1:], now]
        self.failover_at = None
        self.incident = pb.Incident(
            cluster=incident.cluster, cluster_name=incident.cluster_name, group=incident.group, node=incident.node
        )
        return incident

    def is_idle(self, now: float) -> bool:
        """Return whether the aggregator can be deleted: it has no problems, work, events or recent notification."""
        quiet = self.told is None or not 0 <= now - self.told < REPEAT_SECONDS
        problems = self.troubles if now - self.last < AGENT_PROBLEM_SECONDS else self.open_problems()
        return quiet and not (problems or self.work or self.incident.events)


def has_come(due: float, now: float) -> bool:
    """Return whether a due time is reached. One that is too far ahead counts as well: the clock was set back."""
    return not now < due <= now + REPEAT_SECONDS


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
    """Drop the first normal event, or else a mild one from the middle, so that the beginning and the end remain."""

    def importance(index: int) -> tuple[bool, int, int]:
        event = incident.events[index]
        distance = index if event.type == Severity.NORMAL else abs(index - MAX_EVENTS // 2)
        return event.reason in ("FailoverStarted", "MoveStarted"), severity_rank(event.type), distance

    del incident.events[min(range(MAX_EVENTS - 1), key=importance)]
    incident.left_out += 1


def resolved_reasons(event: objects.Event) -> tuple[str, ...]:
    """Return the reasons of the problems that the event can end."""
    return (event.cause,) if event.reason == RESOLVED else RESOLVES.get(event.reason, ())


def problem_key(event: objects.Event, reason: str = "") -> str:
    """Return the key in ``IncidentAggregator.troubles`` for the event's object and a reason, by default the event's
    own.
    """
    key = f"{reason or event.reason} {event.regarding.kind}/{event.regarding.name}"
    peer = event.cause.partition(": ")[0]
    if event.reason in _PEER_REASONS and not {" ", "/"}.intersection(peer):  # an older agent gives only the error
        return f"{key} {peer}"
    return f"{key} {event.node}" if event.reason in ("InstanceJoined", RESOLVED, *AGENT_PROBLEMS) else key


def problem_reason(key: str) -> str:
    """Return the reason in a key of :func:`problem_key`."""
    return key.partition(" ")[0]


def _keys_overlap(first: str, second: str) -> bool:
    """Return whether two problem keys are equal, apart from a server or node that only one of them names."""
    return all(one == other for one, other in zip(first.split(), second.split(), strict=False))


def _repeat_key(event: objects.Event) -> str:
    replica = event.cause.partition(": ")[0] if event.reason == "PartnerDropped" else ""
    return f"{problem_key(event)} {event.node} {replica}"


def worst_event_severity(incident: pb.Incident) -> str:
    """Return the highest severity among the events. ``grade`` can be higher, to reach the recipients of an alert."""
    return max((event.type for event in incident.events), key=severity_rank, default=str(Severity.NORMAL))


def _failover_start(incident: pb.Incident) -> int | None:
    """Return the index of the event that began the incident's last failover, or None.

    After the failure of a resource or monitor, the group leaves its node gracefully, which the events call a move.
    """
    has_failed = any(
        event.reason in ("MonitorFailed", "ResourceFailed", "StartFailed") and event.type != Severity.NORMAL
        for event in incident.events
    )
    for index, event in reversed(list(enumerate(incident.events))):
        if event.reason == "FailoverStarted" and event.type != Severity.NORMAL:
            return index
        if has_failed and (event.reason, event.actor) == ("MoveStarted", "controller"):
            return index
    return None


def is_urgent(incident: pb.Incident) -> bool:
    """Return whether the incident is critical or contains a failover."""
    return incident.grade == Severity.CRITICAL or _failover_start(incident) is not None


def headline_event(incident: pb.Incident) -> objects.Event:
    """Return the event that the headline of the incident is about."""
    events, worst = incident.events, worst_event_severity(incident)
    for event in reversed(events):
        if event.reason in manager_event_reasons.SEVERITIES:
            if event.type == Severity.NORMAL and worst != Severity.NORMAL:
                break  # a recovery must not hide a problem of which the recipient has not been notified
            return event
        if event.type == Severity.CRITICAL:
            break
    if (running := failover_success_event(incident)) is not None:
        return running
    if worst != Severity.CRITICAL and (start := _failover_start(incident)) is not None:
        return events[start]
    if incident.grade != Severity.NORMAL and worst == Severity.NORMAL:
        return next((other for other in reversed(events) if other.reason in RESOLVES), events[-1])
    return max(reversed(events), key=lambda other: severity_rank(other.type))


def failover_success_event(incident: pb.Incident) -> objects.Event | None:
    """Return the event with which the incident's failover succeeded, unless something critical happened as well."""
    start = _failover_start(incident)
    if start is None or worst_event_severity(incident) == Severity.CRITICAL:
        return None
    return next((event for event in reversed(incident.events[start:]) if event.reason == "GroupRunning"), None)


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
