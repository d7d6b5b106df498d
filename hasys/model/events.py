"""Every reason an event may carry: one table, so that the history reads the same everywhere.

What each means, and what to do about it, says docs/reference/events.md.
An event answers "why did it move?" without a look into a log: cause, node, epoch, duration. Controllers and agents only
name a reason and fill its template; an unknown reason is a programming error and raises.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Grade(StrEnum):
    """How loudly an event asks for attention."""

    NORMAL = "Normal"
    """Expected in operation."""
    WARNING = "Warning"
    """Something failed and was dealt with, or redundancy is reduced."""
    CRITICAL = "Critical"
    """A service is down or unprotected and an operator is needed."""


@dataclass(frozen=True, slots=True)
class Reason:
    """One row of the catalogue."""

    name: str
    grade: Grade
    template: str
    """Text with ``{named}`` parts, filled by :func:`text`."""
    timed: bool = False
    """It has a duration; the page says what that measures."""


N, W, C = Grade.NORMAL, Grade.WARNING, Grade.CRITICAL

_ROWS = (
    # groups: recorded by the controllers
    Reason("GroupAssigned", N, "{group} goes to {node}: {cause}", timed=True),
    Reason("FailoverStarted", W, "{group} fails over from {previous} to {node}: {cause}", timed=True),
    Reason("MoveStarted", N, "{group} moves from {previous} to {node}: {cause}", timed=True),
    Reason("RestartOnNode", W, "{group} starts again on {node}: {cause}", timed=True),
    Reason("GroupUnassigned", N, "{group} leaves {node}: {cause}", timed=True),
    Reason("StopOverdue", W, "{group} did not stop on {node}: {cause}", timed=True),
    Reason("GroupGranted", N, "{node} may run {group}: {cause}"),
    Reason("GroupPermitted", N, "the guard of {node} lets {group} act", timed=True),
    Reason("FirstAnswer", N, "monitor {resource} got the first answer on {node}", timed=True),
    Reason("GroupRunning", N, "{group} runs on {node}", timed=True),
    Reason("GroupDegraded", W, "{group} is degraded on {node}: {cause}", timed=True),
    Reason("GroupInterrupted", N, "{group} is interrupted on {node}: {cause}"),
    Reason("GroupRestored", N, "{group} is no longer interrupted on {node}"),
    Reason("RedundancyLost", W, "{group} runs on {node} alone: {cause}", timed=True),
    Reason("RedundancyBack", N, "{group} on {node} is redundant again", timed=True),
    Reason("GroupFailed", C, "{group} failed: {cause}", timed=True),
    Reason("GroupBlocked", C, "{group} is blocked: {cause}", timed=True),
    Reason("GroupStopped", N, "{group} is stopped: {cause}", timed=True),
    Reason("StartFailed", W, "{group} gives up on {node}: {cause}", timed=True),
    Reason("Retrying", N, "{group} is tried again on {node}: {cause}", timed=True),
    Reason("GroupPaused", N, "{group}: automatic failover is off"),
    Reason("GroupResumed", N, "{group}: automatic failover is on"),
    Reason("MoveTurnedBack", W, "{group} stays on {node}: {cause}"),
    Reason("ClientsShared", N, "{group} shares its clients anew: {cause}"),
    Reason("GroupDeleted", N, "{group} is deleted"),
    # nodes: recorded by the controllers
    Reason("NodeReady", N, "{node} is ready", timed=True),
    Reason("NodeNotReady", W, "{node} is not ready: {cause}", timed=True),
    Reason("NodeLost", W, "{node} is lost: {cause}", timed=True),
    Reason("InterfaceLost", W, "{node}: {cause}"),
    Reason("InterfaceBack", N, "{node}: {interface} works again"),
    Reason("NodeStopped", N, "{node} is off: it was shut down in order"),
    Reason(
        "NetworkLost", W, "{node} is not reached at {address} any more: what it has to say goes over its other network"
    ),
    Reason("NetworkBack", N, "{node} is reached at {address} again"),
    Reason("PacketsLost", W, "{node} is not reached at {address}"),
    Reason("PacketsPass", N, "{node} is reached at {address} again"),
    Reason("NodeDrained", N, "{node} takes no groups: {cause}"),
    Reason("NodeUndrained", N, "{node} may take groups again: {cause}"),
    Reason("NodeRebooting", W, "{node} is asked to reboot: {cause}"),
    Reason("NodeNotRebooted", W, "{node} is not rebooted after a failover: {cause}"),
    Reason("FenceConfirmed", W, "{node} counts as off: {cause}"),
    Reason("FenceStarted", W, "{node} is being fenced by {cause}"),
    Reason("NodeFenced", W, "{node} was switched off: {cause}"),
    Reason("FenceFailed", C, "{node} could not be fenced: {cause}"),
    Reason("OathSworn", C, "{group} is held by {node} without a majority: {cause}"),
    Reason("OathEnded", W, "{group} is no longer held by {node} without a majority: {cause}"),
    Reason("OathAdopted", W, "{group} stays on {node}, which held it without a majority: {cause}", timed=True),
    Reason("FenceCleared", N, "{node} is back with another boot"),
    # operations, cluster
    Reason("OperationSucceeded", N, "{operation}: {cause}", timed=True),
    Reason("OperationFailed", W, "{operation}: {cause}", timed=True),
    Reason("ClusterCreated", N, "cluster {name} begins with profile {profile}"),
    Reason("SiteMoved", N, "all goes on at another site, where {node} leads: {cause}"),
    Reason("LevelRaised", N, "cluster {name}: every member understands level {level}; what is new in it can be used"),
    Reason("MembersChanged", N, "{node}: addresses or role changed"),
    # settings: recorded with each apply and delete
    Reason("ObjectCreated", N, "{actor} created {object}"),
    Reason("ObjectChanged", N, "{actor} changed {object}: {cause}"),
    Reason("ObjectDeleted", N, "{actor} deleted {object}"),
    Reason("MoreChanged", N, "{actor} created, changed or deleted {count} more objects"),
    # resources: reported by agents
    Reason("ResourceStarted", N, "{resource} runs on {node}", timed=True),
    Reason("ResourceStopped", N, "{resource} stopped on {node}", timed=True),
    Reason("StopFailed", W, "{resource} did not stop by itself on {node}: {cause}"),
    Reason("ResourceFailed", W, "{resource} failed on {node}: {cause}", timed=True),
    Reason("ResourceRestarted", W, "{resource} was restarted on {node}: {cause}"),
    Reason("ResourceAdopted", N, "{resource} was found running on {node}"),
    Reason("RiskFound", W, "{resource} runs on {node}, but {cause}"),
    Reason("DriftRepaired", W, "{resource} was repaired on {node}: {cause}"),
    Reason("ForeignAddressRemoved", W, "{resource} was removed from {node}: {cause}"),
    Reason("ForeignMount", C, "{resource} must not be mounted on {node}: {cause}"),
    Reason("ForeignPrimary", W, "{resource} must not be Primary on {node}: {cause}"),
    Reason("PartnerJoined", N, "{resource} on {node}: {cause}"),
    Reason("PartnerDropped", W, "{resource} on {node}: {cause}"),
    Reason("CopyOutdated", W, "{resource}: {cause}"),
    Reason("FilesSetAside", W, "{resource}: {node} had files of its own, and keeps them in {cause}"),
    Reason("ReplicaModified", W, "{group}: the replica on {node} was modified outside hasys: {cause}"),
    Reason("DataQuarantined", W, "{resource} on {node} has quarantine entry {entry} in {path}: {cause}"),
    Reason("CommitUnconfirmed", W, "{resource} on {node} shows commits that only it has: {cause}"),
    Reason("CommitsGivenUp", C, "{group} goes on with the copy on {node}: {cause}"),
    Reason("CommitsDropped", W, "{resource} on {node} dropped its last commits: {cause}"),
    Reason("SlotsLost", W, "{resource} on {node} lost replication slots: {cause}"),
    Reason("SlotsRecreated", W, "{resource} on {node} recreated physical replication slots: {cause}"),
    Reason("ForeignStart", W, "{resource} ran on {node} without its group: {cause}"),
    Reason("MountUsersKilled", W, "{resource} was unmounted by force on {node}: {cause}"),
    Reason("CannotLetGo", W, "{resource} could not leave {node}: {cause}"),
    Reason("NotFenceable", W, "{resource} runs where a fence on {node} does not reach: {cause}"),
    Reason("OthersMayMount", W, "{resource} may be mounted on {node} behind hasys: {cause}"),
    Reason("CommonStartFailed", C, "common start failed on {node}: {cause}"),
    Reason("ConfigFileReplaced", W, "{resource}: {cause}"),
    Reason("ConfigFileRefused", W, "{resource}: a new text is not used: {cause}"),
    Reason("ServerLeftOut", W, "{resource} on {node} sends no new clients to a server: {cause}"),
    Reason("ServerTakenIn", N, "{resource} on {node} sends clients to {cause} again"),
    Reason("NameWritten", N, "{resource} on {node} leads clients there: {cause}"),
    Reason("NameNotWritten", W, "{resource} on {node} does not lead clients there: {cause}"),
    Reason("UndoFailed", W, "{resource}: its undo failed on {node}: {cause}"),
    # certificates: reported by each member of itself
    Reason("CertificateEnds", W, "the certificate of {node} ends {cause}"),
    Reason("CertificateRenewed", N, "the certificate of {node} was renewed, until {cause}"),
    # monitors: reported by agents
    Reason("DrillPassed", N, "{group} came up on {node} in a drill", timed=True),
    Reason("DrillFailed", W, "{group} would not come up on {node}: {cause}"),
    Reason("MonitorFailed", W, "monitor {resource} failed on {node}: {cause}"),
    Reason("MonitorRecovered", N, "monitor {resource} is well again on {node}"),
    Reason("MonitorRestart", W, "monitor {resource} restarts on {node}: {cause}"),
    Reason("AddressTaken", C, "another machine answers for {resource} of {node}: {cause}"),
    Reason("Fenced", W, "{group} was fenced on {node}: {cause}"),
    # guards: told by the agent when it can
    Reason("GuardFenced", W, "the guard of {node} took down {group}: {cause}"),
    Reason("FileSystemStopped", W, "a disk of {group} stays mounted on {node}: {cause}"),
    Reason("NodeFencedItself", W, "{node} fenced itself: {cause}"),
    Reason("NodeWentDown", W, "{node} is back: {cause}"),
)
CATALOGUE: dict[str, Reason] = {row.name: row for row in _ROWS}
"""Reasons by name."""

MAX_MESSAGE = 1024
"""Longest event text, in characters: events are replicated."""


def reason(name: str) -> Reason:
    """The row of that name; KeyError names the catalogue."""
    try:
        return CATALOGUE[name]
    except KeyError:
        raise KeyError(f"event reason {name!r} is not in hasys/model/events.py") from None


def text(name: str, /, **parts: object) -> str:
    """The message of an event; missing parts raise KeyError, so a template and its use cannot drift apart."""
    return reason(name).template.format(**parts)[:MAX_MESSAGE]
