"""The catalog of event reasons and their message templates.

A single table keeps the history consistent everywhere. docs/reference/events.md explains what each reason means and
what to do about it.

An event carries the cause, node, epoch and duration, so that a user can see why a group moved without reading logs.
Controllers and agents only name a reason and fill in its template. An unknown reason is a programming error and raises
an exception.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Severity(StrEnum):
    """How urgently an event needs attention."""

    NORMAL = "Normal"
    """The event is expected during normal operation."""
    WARNING = "Warning"
    """A failure was handled, or redundancy is reduced."""
    CRITICAL = "Critical"
    """A service is down or unprotected, and an operator must act."""


@dataclass(frozen=True, slots=True)
class EventReason:
    """One entry of the catalog."""

    name: str
    severity: Severity
    template: str
    """The message, with ``{named}`` placeholders that :func:`format_message` fills in."""
    timed: bool = False
    """Whether the event has a duration. docs/reference/events.md says what the duration measures."""


N, W, C = Severity.NORMAL, Severity.WARNING, Severity.CRITICAL

_REASONS = (
    # Group events, recorded by the controllers.
    EventReason("GroupAssigned", N, "{group} goes to {node}: {cause}", timed=True),
    EventReason("FailoverStarted", W, "{group} fails over from {previous} to {node}: {cause}", timed=True),
    EventReason("MoveStarted", N, "{group} moves from {previous} to {node}: {cause}", timed=True),
    EventReason("RestartOnNode", W, "{group} starts again on {node}: {cause}", timed=True),
    EventReason("GroupUnassigned", N, "{group} leaves {node}: {cause}", timed=True),
    EventReason("StopOverdue", W, "{group} did not stop on {node}: {cause}", timed=True),
    EventReason("GroupGranted", N, "{node} may run {group}: {cause}"),
    EventReason("GroupPermitted", N, "the guard of {node} lets {group} act", timed=True),
    EventReason("FirstAnswer", N, "monitor {resource} got the first answer on {node}", timed=True),
    EventReason("GroupRunning", N, "{group} runs on {node}", timed=True),
    EventReason("GroupDegraded", W, "{group} is degraded on {node}: {cause}", timed=True),
    EventReason("GroupInterrupted", N, "{group} is interrupted on {node}: {cause}"),
    EventReason("GroupRestored", N, "{group} is no longer interrupted on {node}"),
    EventReason("RedundancyLost", W, "{group} runs on {node} alone: {cause}", timed=True),
    EventReason("RedundancyBack", N, "{group} on {node} is redundant again", timed=True),
    EventReason("GroupFailed", C, "{group} failed: {cause}", timed=True),
    EventReason("GroupBlocked", C, "{group} is blocked: {cause}", timed=True),
    EventReason("GroupStopped", N, "{group} is stopped: {cause}", timed=True),
    EventReason("StartFailed", W, "{group} gives up on {node}: {cause}", timed=True),
    EventReason("Retrying", N, "{group} is tried again on {node}: {cause}", timed=True),
    EventReason("GroupPaused", N, "{group}: automatic failover is off"),
    EventReason("GroupResumed", N, "{group}: automatic failover is on"),
    EventReason("MoveTurnedBack", W, "{group} stays on {node}: {cause}"),
    EventReason("ClientsShared", N, "{group} shares its clients anew: {cause}"),
    EventReason("GroupDeleted", N, "{group} is deleted"),
    # Node events, recorded by the controllers.
    EventReason("NodeReady", N, "{node} is ready", timed=True),
    EventReason("NodeNotReady", W, "{node} is not ready: {cause}", timed=True),
    EventReason("NodeLost", W, "{node} is lost: {cause}", timed=True),
    EventReason("InterfaceLost", W, "{node}: {cause}"),
    EventReason("InterfaceBack", N, "{node}: {interface} works again"),
    EventReason("NodeStopped", N, "{node} is off: it was shut down in order"),
    EventReason(
        "NetworkLost", W, "{node} is not reached at {address} any more: what it has to say goes over its other network"
    ),
    EventReason("NetworkBack", N, "{node} is reached at {address} again"),
    EventReason("PacketsLost", W, "{node} is not reached at {address}"),
    EventReason("PacketsPass", N, "{node} is reached at {address} again"),
    EventReason("NodeDrained", N, "{node} takes no groups: {cause}"),
    EventReason("NodeUndrained", N, "{node} may take groups again: {cause}"),
    EventReason("NodeRebooting", W, "{node} is asked to reboot: {cause}"),
    EventReason("NodeNotRebooted", W, "{node} is not rebooted after a failover: {cause}"),
    EventReason("FenceConfirmed", W, "{node} counts as off: {cause}"),
    EventReason("FenceStarted", W, "{node} is being fenced by {cause}"),
    EventReason("NodeFenced", W, "{node} was switched off: {cause}"),
    EventReason("FenceFailed", C, "{node} could not be fenced: {cause}"),
    EventReason("OathSworn", C, "{group} is held by {node} without a majority: {cause}"),
    EventReason("OathEnded", W, "{group} is no longer held by {node} without a majority: {cause}"),
    EventReason("OathAdopted", W, "{group} stays on {node}, which held it without a majority: {cause}", timed=True),
    EventReason("FenceCleared", N, "{node} is back with another boot"),
    # Operation and cluster events.
    EventReason("OperationSucceeded", N, "{operation}: {cause}", timed=True),
    EventReason("OperationFailed", W, "{operation}: {cause}", timed=True),
    EventReason("ClusterCreated", N, "cluster {name} begins with profile {profile}"),
    EventReason("SiteMoved", N, "all goes on at another site, where {node} leads: {cause}"),
    EventReason(
        "LevelRaised", N, "cluster {name}: every member understands level {level}; what is new in it can be used"
    ),
    EventReason("MembersChanged", N, "{node}: addresses or role changed"),
    # Configuration changes, recorded with each apply and delete.
    EventReason("ObjectCreated", N, "{actor} created {object}"),
    EventReason("ObjectChanged", N, "{actor} changed {object}: {cause}"),
    EventReason("ObjectDeleted", N, "{actor} deleted {object}"),
    EventReason("MoreChanged", N, "{actor} created, changed or deleted {count} more objects"),
    # Resource events, reported by agents.
    EventReason("ResourceStarted", N, "{resource} runs on {node}", timed=True),
    EventReason("ResourceStopped", N, "{resource} stopped on {node}", timed=True),
    EventReason("StopFailed", W, "{resource} did not stop by itself on {node}: {cause}"),
    EventReason("ResourceFailed", W, "{resource} failed on {node}: {cause}", timed=True),
    EventReason("ResourceRestarted", W, "{resource} was restarted on {node}: {cause}"),
    EventReason("ResourceAdopted", N, "{resource} was found running on {node}"),
    EventReason("RiskFound", W, "{resource} runs on {node}, but {cause}"),
    EventReason("DriftRepaired", W, "{resource} was repaired on {node}: {cause}"),
    EventReason("ForeignAddressRemoved", W, "{resource} was removed from {node}: {cause}"),
    EventReason("ForeignMount", C, "{resource} must not be mounted on {node}: {cause}"),
    EventReason("ForeignPrimary", W, "{resource} must not be Primary on {node}: {cause}"),
    EventReason("PartnerJoined", N, "{resource} on {node}: {cause}"),
    EventReason("PartnerDropped", W, "{resource} on {node}: {cause}"),
    EventReason("CopyOutdated", W, "{resource}: {cause}"),
    EventReason("FilesSetAside", W, "{resource}: {node} had files of its own, and keeps them in {cause}"),
    EventReason("ReplicaModified", W, "{group}: the replica on {node} was modified outside hasys: {cause}"),
    EventReason("DataQuarantined", W, "{resource} on {node} has quarantine entry {entry} in {path}: {cause}"),
    EventReason("CommitUnconfirmed", W, "{resource} on {node} shows commits that only it has: {cause}"),
    EventReason("CommitsGivenUp", C, "{group} goes on with the copy on {node}: {cause}"),
    EventReason("CommitsDropped", W, "{resource} on {node} dropped its last commits: {cause}"),
    EventReason("SlotsLost", W, "{resource} on {node} lost replication slots: {cause}"),
    EventReason("SlotsRecreated", W, "{resource} on {node} recreated physical replication slots: {cause}"),
    EventReason("ForeignStart", W, "{resource} ran on {node} without its group: {cause}"),
    EventReason("MountUsersKilled", W, "{resource} was unmounted by force on {node}: {cause}"),
    EventReason("CannotLetGo", W, "{resource} could not leave {node}: {cause}"),
    EventReason("NotFenceable", W, "{resource} runs where a fence on {node} does not reach: {cause}"),
    EventReason("OthersMayMount", W, "{resource} may be mounted on {node} behind hasys: {cause}"),
    EventReason("CommonStartFailed", C, "common start failed on {node}: {cause}"),
    EventReason("ConfigFileReplaced", W, "{resource}: {cause}"),
    EventReason("ConfigFileRefused", W, "{resource}: a new text is not used: {cause}"),
    EventReason("ServerLeftOut", W, "{resource} on {node} sends no new clients to a server: {cause}"),
    EventReason("ServerTakenIn", N, "{resource} on {node} sends clients to {cause} again"),
    EventReason("NameWritten", N, "{resource} on {node} leads clients there: {cause}"),
    EventReason("NameNotWritten", W, "{resource} on {node} does not lead clients there: {cause}"),
    EventReason("UndoFailed", W, "{resource}: its undo failed on {node}: {cause}"),
    # Certificate events, reported by each member about itself.
    EventReason("CertificateEnds", W, "the certificate of {node} ends {cause}"),
    EventReason("CertificateRenewed", N, "the certificate of {node} was renewed, until {cause}"),
    # Monitor events, reported by agents.
    EventReason("DrillPassed", N, "{group} came up on {node} in a drill", timed=True),
    EventReason("DrillFailed", W, "{group} would not come up on {node}: {cause}"),
    EventReason("MonitorFailed", W, "monitor {resource} failed on {node}: {cause}"),
    EventReason("MonitorRecovered", N, "monitor {resource} is well again on {node}"),
    EventReason("MonitorRestart", W, "monitor {resource} restarts on {node}: {cause}"),
    EventReason("AddressTaken", C, "another machine answers for {resource} of {node}: {cause}"),
    EventReason("Fenced", W, "{group} was fenced on {node}: {cause}"),
    # Guard events, forwarded by the agent as soon as it can.
    EventReason("GuardFenced", W, "the guard of {node} took down {group}: {cause}"),
    EventReason("FileSystemStopped", W, "a disk of {group} stays mounted on {node}: {cause}"),
    EventReason("NodeFencedItself", W, "{node} fenced itself: {cause}"),
    EventReason("NodeWentDown", W, "{node} is back: {cause}"),
)
CATALOG: dict[str, EventReason] = {row.name: row for row in _REASONS}
"""All event reasons, by name."""

MAX_MESSAGE_CHARS = 1024
"""The maximum length of an event message. It is bounded because events are replicated."""


def get_reason(name: str) -> EventReason:
    """Return the catalog entry with this name. Raise ``KeyError`` if there is none."""
    try:
        return CATALOG[name]
    except KeyError:
        raise KeyError(f"event reason {name!r} is not in hasys/model/events.py") from None


def format_message(name: str, /, **values: object) -> str:
    """Return the message of an event.

    A missing value raises ``KeyError``, so that a template and its callers cannot drift apart unnoticed.
    """
    return get_reason(name).template.format(**values)[:MAX_MESSAGE_CHARS]
