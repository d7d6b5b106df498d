"""The catalog of event reasons and their message templates.

A single table keeps the history consistent everywhere. It also says what each reason means and what to do about it.
tools/reference.py generates docs/reference/events.md from it.

An event carries the cause, node, epoch and duration, so that a user can see why a group moved without reading logs.
Controllers and agents only name a reason and fill in its template. An unknown reason is a programming error and raises
an exception.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from hasys.model.text import msg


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
    meaning: str
    advice: str = ""
    """What the operator should do, or "" if no action is needed. ``GROUP`` and ``NODE`` stand for the event's names."""
    no_advice: str = "Nothing."
    """What the reference page says if there is no advice. Notifications omit it."""
    measures: str = ""
    """What the duration of the event measures, or "" if the event has no duration."""

    @property
    def timed(self) -> bool:
        """Whether the event has a duration."""
        return bool(self.measures)


N, W, C = Severity.NORMAL, Severity.WARNING, Severity.CRITICAL

_REASONS = (
    # Group events, recorded by the controllers.
    EventReason(
        "GroupAssigned", N, "{group} goes to {node}: {cause}",
        meaning="A group without a node was given one.",
        measures="how long what caused it had lasted when it was decided; 0 for an order",
    ),
    EventReason(
        "FailoverStarted", W, "{group} fails over from {previous} to {node}: {cause}",
        meaning="The holder was lost, gave up, or is cut off from clients: the group goes elsewhere as soon as can be.",
        advice="Find out why the old node was lost or gave up; `hasys history GROUP` shows how the failover went.",
        measures="how long what caused it had lasted when it was decided; 0 for an order",
    ),
    EventReason(
        "MoveStarted", N, "{group} moves from {previous} to {node}: {cause}",
        meaning="A planned move: the old node stops first, in order.",
        no_advice="Nothing, if you asked for it; else mend what the text names.",
        measures="how long what caused it had lasted when it was decided; 0 for an order",
    ),
    EventReason(
        "RestartOnNode", W, "{group} starts again on {node}: {cause}",
        meaning="The same node runs the group anew.",
        advice="Look why its guard gave it up: the text, and the log of the guard on that node.",
        measures="how long what caused it had lasted when it was decided; 0 for an order",
    ),
    EventReason(
        "GroupUnassigned", N, "{group} leaves {node}: {cause}",
        meaning="The group is stopped in order, nobody runs it.",
        measures="how long what caused it had lasted when it was decided; 0 for an order",
    ),
    EventReason(
        "StopOverdue", W, "{group} did not stop on {node}: {cause}",
        meaning="The stop time of a planned move passed: the group is fenced on its old node. The text names the "
        "blocker.",
        advice="Mend the stop of the resource that the text names, or give it more time: `failover.stopTimeout`.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "GroupGranted", N, "{node} may run {group}: {cause}",
        meaning="The leader's first grant to a new holder: the text says what it waited for.",
    ),
    EventReason(
        "GroupPermitted", N, "the guard of {node} lets {group} act",
        meaning="The grant has arrived: addresses speak and programs start from here on.",
        measures="since the node read its assignment",
    ),
    EventReason(
        "FirstAnswer", N, "monitor {resource} got the first answer on {node}",
        meaning="After a start of its group a monitor that asks the service itself (TCP, HTTP, script) found it well.",
        measures="since the monitor began to look",
    ),
    EventReason(
        "GroupRunning", N, "{group} runs on {node}",
        meaning="Every resource of the group runs.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "GroupDegraded", W, "{group} is degraded on {node}: {cause}",
        meaning="It serves, but not all of it.",
        advice="`hasys status GROUP` shows which resource or monitor is not well.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "GroupInterrupted", N, "{group} is interrupted on {node}: {cause}",
        meaning="A required resource that was running has failed or restarts. The availability report counts downtime "
        "from here.",
        no_advice="Nothing; other events say what follows.",
    ),
    EventReason(
        "GroupRestored", N, "{group} is no longer interrupted on {node}",
        meaning="Every required resource that was running runs again on the same node.",
    ),
    EventReason(
        "RedundancyLost", W, "{group} runs on {node} alone: {cause}",
        meaning="The loss of that node would not be survived.",
        advice="Mend what the text names; `hasys status` shows when it is mended.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "RedundancyBack", N, "{group} on {node} is redundant again",
        meaning="The loss of its node would be survived.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "GroupFailed", C, "{group} failed: {cause}",
        meaning="The group does not run and no move would help now; it is tried again with back-off.",
        advice="`hasys describe` the failed resource: exit status and output. Mend it, then `hasys retry GROUP`.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "GroupBlocked", C, "{group} is blocked: {cause}",
        meaning="Automatic action is switched off or impossible; the text says what to do.",
        advice="Do what the text says.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "GroupStopped", N, "{group} is stopped: {cause}",
        meaning="Nobody runs it, as asked or for lack of a node.",
        no_advice="Nothing, if you asked for it; else bring one of its nodes back.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "StartFailed", W, "{group} gives up on {node}: {cause}",
        meaning="A resource failed there after its restarts in place; counted against that node.",
        advice="`hasys describe` the resource that the text names.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "Retrying", N, "{group} is tried again on {node}: {cause}",
        meaning="Only what failed is started again.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "GroupPaused", N, "{group}: automatic failover is off",
        meaning="Nothing moves by itself until it is resumed.",
        advice="`hasys resume GROUP` when the maintenance is over.",
    ),
    EventReason(
        "GroupResumed", N, "{group}: automatic failover is on",
        meaning="As the group's failover mode says.",
    ),
    EventReason(
        "MoveTurnedBack", W, "{group} stays on {node}: {cause}",
        meaning="A switchover whose disk could not leave in the stop time. Everything else was stopped and starts "
        "there again.",
        advice="End what the text names, then move it again; or `hasys failover GROUP --force --to NODE`.",
    ),
    EventReason(
        "ClientsShared", N, "{group} shares its clients anew: {cause}",
        meaning="A node of the farm began or ceased to serve, or a weight changed.",
    ),
    EventReason(
        "GroupDeleted", N, "{group} is deleted",
        meaning="No node can hold it any more.",
    ),
    # Node events, recorded by the controllers.
    EventReason(
        "NodeReady", N, "{node} is ready",
        meaning="Its guard is heard, hears us, and its agent works.",
        measures="how long the state before lasted",
    ),
    EventReason(
        "NodeNotReady", W, "{node} is not ready: {cause}",
        meaning="Heard, but not fit to take a group over.",
        advice="Mend what the text names: until then the node takes no group.",
        measures="how long the state before lasted",
    ),
    EventReason(
        "NodeLost", W, "{node} is lost: {cause}",
        meaning="Silent for longer than the suspicion time.",
        advice="Look at the machine and its networks. If it is off for good: `hasys fence-confirm NODE`.",
        measures="how long it had been silent",
    ),
    EventReason(
        "InterfaceLost", W, "{node}: {cause}",
        meaning="An interface that groups use there. What it serves moves if another node is better off.",
        advice="Look at cable, switch port and interface.",
    ),
    EventReason(
        "InterfaceBack", N, "{node}: {interface} works again",
        meaning="And has done so for a while: a bouncing link counts as lost.",
    ),
    EventReason(
        "NodeStopped", N, "{node} is off: it was shut down in order",
        meaning="It had handed everything over before.",
    ),
    EventReason(
        "NetworkLost", W, "{node} is not reached at {address} any more: what it has to say goes over its other network",
        meaning="One of two networks between the members is gone; nothing moves, but the next loss may cost the node.",
        advice="Mend that network soon: the next loss may cost the node.",
    ),
    EventReason(
        "NetworkBack", N, "{node} is reached at {address} again",
        meaning="Both networks carry again.",
    ),
    EventReason(
        "PacketsLost", W, "{node} is not reached at {address}",
        meaning="The members reach each other there by TCP; datagrams, or packets of full size, do not arrive.",
        advice="Open that UDP port in the firewall of the machine; for large packets give the whole way the same MTU.",
    ),
    EventReason(
        "PacketsPass", N, "{node} is reached at {address} again",
        meaning="What was lost on the way arrives again.",
    ),
    EventReason(
        "NodeDrained", N, "{node} takes no groups: {cause}",
        meaning="Drained by an operator, or shutting down in order.",
        advice="`hasys undrain NODE` when the maintenance is over.",
    ),
    EventReason(
        "NodeUndrained", N, "{node} may take groups again: {cause}",
        meaning="The end of a drain or of a shutdown.",
    ),
    EventReason(
        "NodeRebooting", W, "{node} is asked to reboot: {cause}",
        meaning="A group with rebootFailedNode has left it, its release is confirmed, and it has no other group.",
        advice="Look why the group failed there.",
    ),
    EventReason(
        "NodeNotRebooted", W, "{node} is not rebooted after a failover: {cause}",
        meaning="rebootFailedNode asked for it. It has other groups, or its reboot command failed or is not "
        "configured.",
        advice="Do what the text asks for, or reboot the node by hand when that suits.",
    ),
    EventReason(
        "FenceConfirmed", W, "{node} counts as off: {cause}",
        meaning="An operator swore that the node is off; its grants count as over. Wrong, this breaks S1.",
        advice="Make sure that the machine is and stays off until it is mended.",
    ),
    EventReason(
        "FenceStarted", W, "{node} is being fenced by {cause}",
        meaning="It was lost for as long as its Fencing says while it may still have held a group.",
        advice="Wait for NodeFenced or FenceFailed.",
    ),
    EventReason(
        "NodeFenced", W, "{node} was switched off: {cause}",
        meaning="A fence agent said so: its grants count as over.",
        advice="Find out why the node was lost.",
    ),
    EventReason(
        "FenceFailed", C, "{node} could not be fenced: {cause}",
        meaning="Nothing more is tried until it is heard again.",
        advice="Switch it off by hand, then `hasys fence-confirm NODE`; test its fence agent.",
    ),
    EventReason(
        "OathSworn", C, "{group} is held by {node} without a majority: {cause}",
        meaning="resolve or failover --force without a majority, or a policy of two nodes: the group runs there until "
        "a majority answers. Recorded when the store is back; the time is that of the beginning.",
        advice="Bring a majority back.",
    ),
    EventReason(
        "OathEnded", W, "{group} is no longer held by {node} without a majority: {cause}",
        meaning="A majority took the group over or gave it to another node, the operator gave it up, or the node "
        "slept.",
    ),
    EventReason(
        "OathAdopted", W, "{group} stays on {node}, which held it without a majority: {cause}",
        meaning="The majority is back and found nobody else running the group: it goes on under a new epoch, without "
        "a stop.",
        measures="since the group was given to this node",
    ),
    EventReason(
        "FenceCleared", N, "{node} is back with another boot",
        meaning="The earlier fence-confirm no longer counts.",
    ),
    # Operation and cluster events.
    EventReason(
        "OperationSucceeded", N, "{operation}: {cause}",
        meaning="The end of an operator's command.",
        measures="how long the command took",
    ),
    EventReason(
        "OperationFailed", W, "{operation}: {cause}",
        meaning="The end of an operator's command; the text says why.",
        advice="Read the reason in the text, mend it, give the command again.",
        measures="how long the command took",
    ),
    EventReason(
        "ClusterCreated", N, "cluster {name} begins with profile {profile}",
        meaning="The first leader ever.",
    ),
    EventReason(
        "SiteMoved", N, "all goes on at another site, where {node} leads: {cause}",
        meaning="The last word of a site: `hasys site move`.",
    ),
    EventReason(
        "LevelRaised", N, "cluster {name}: every member understands level {level}; what is new in it can be used",
        meaning="An upgrade is complete: each member's store told that it runs the new version.",
        no_advice="Nothing. From now on no member may go back to the version before.",
    ),
    EventReason(
        "MembersChanged", N, "{node}: addresses or role changed",
        meaning="node.yaml of the leader differs from the store.",
    ),
    # Configuration changes, recorded with each apply and delete.
    EventReason(
        "ObjectCreated", N, "{actor} created {object}",
        meaning="By `hasys apply`.",
    ),
    EventReason(
        "ObjectChanged", N, "{actor} changed {object}: {cause}",
        meaning="Each field with its value before and after; of the environment of programs only the names.",
        no_advice="Nothing; the way back: `hasys get KIND/NAME --previous`, piped into `hasys apply -f -`.",
    ),
    EventReason(
        "ObjectDeleted", N, "{actor} deleted {object}",
        meaning="Asked for; a group takes its resources along, and is gone when no node can hold it.",
        no_advice="Nothing; the way back is the same.",
    ),
    EventReason(
        "MoreChanged", N, "{actor} created, changed or deleted {count} more objects",
        meaning="Of one request the first 50 have an event of their own.",
    ),
    # Resource events, reported by agents.
    EventReason(
        "ResourceStarted", N, "{resource} runs on {node}",
        meaning="A resource reached Running.",
        measures="how long the start took",
    ),
    EventReason(
        "ResourceStopped", N, "{resource} stopped on {node}",
        meaning="A resource was stopped as asked.",
        measures="how long the stop took",
    ),
    EventReason(
        "StopFailed", W, "{resource} did not stop by itself on {node}: {cause}",
        meaning="What was left of it was killed.",
        advice="Give it a longer stop timeout, or a stop command that ends it.",
    ),
    EventReason(
        "ResourceFailed", W, "{resource} failed on {node}: {cause}",
        meaning="After its restarts in place.",
        advice="`hasys describe` it: exit status and output.",
        measures="since its start began",
    ),
    EventReason(
        "ResourceRestarted", W, "{resource} was restarted on {node}: {cause}",
        meaning="It died and was started in place.",
        advice="If it happens again and again, find out why it dies: `hasys describe` shows how it ended.",
    ),
    EventReason(
        "ResourceAdopted", N, "{resource} was found running on {node}",
        meaning="A new agent took over what runs.",
    ),
    EventReason(
        "RiskFound", W, "{resource} runs on {node}, but {cause}",
        meaning="It serves. At a failover it could run twice, or go on where it must not.",
        advice="Do what the text says, before the first failover.",
    ),
    EventReason(
        "DriftRepaired", W, "{resource} was repaired on {node}: {cause}",
        meaning="Somebody changed it behind hasys.",
        advice="Find out who changed it: hasys will always change it back.",
    ),
    EventReason(
        "ForeignAddressRemoved", W, "{resource} was removed from {node}: {cause}",
        meaning="An address of a group was on a node that must not have it.",
        advice="Find out who added it.",
    ),
    EventReason(
        "ForeignMount", C, "{resource} must not be mounted on {node}: {cause}",
        meaning="A shared disk was mounted by hand on a node that does not have the group. It is unmounted unless in "
        "use.",
        advice="Unmount it there at once: two nodes that write to one file system destroy it.",
    ),
    EventReason(
        "ForeignPrimary", W, "{resource} must not be Primary on {node}: {cause}",
        meaning="A replicated volume was Primary on a node that does not have its group: after a fence, which "
        "unmounts it and does not demote it, or by hand. It is demoted unless something has it open.",
        no_advice="Nothing, if it was demoted; else end what has it open there: no other connected node can be "
        "promoted before.",
    ),
    EventReason(
        "PartnerJoined", N, "{resource} on {node}: {cause}",
        meaning="From now on nothing is confirmed that the named copy does not have: the group may move there.",
    ),
    EventReason(
        "PartnerDropped", W, "{resource} on {node}: {cause}",
        meaning="What is written now is not on the named copy: the group does not go there.",
        advice="Mend what the text names. The copy catches up by itself.",
    ),
    EventReason(
        "CopyOutdated", W, "{resource}: {cause}",
        meaning="The copy at another site is as the files were ten minutes ago or earlier. So much would be lost with "
        "this site.",
        advice="Mend what the text names: the line, or room on the disk. The copy catches up by itself.",
    ),
    EventReason(
        "FilesSetAside", W, "{resource}: {node} had files of its own, and keeps them in {cause}",
        meaning="Both nodes wrote while neither heard the other; the one that stopped keeps there what differs.",
        advice="Look whether something in that folder is still needed, then delete it.",
    ),
    EventReason(
        "ReplicaModified", W, "{group}: the replica on {node} was modified outside hasys: {cause}",
        meaning="Files of a replicated directory changed while hasys was not running on the node, or hasys cannot "
        "rule that out. The replica is compared in full, and files that differ are quarantined.",
        advice="Find the program that writes there at boot and disable it. `hasys quarantine list` on the node shows "
        "what it wrote.",
    ),
    EventReason(
        "DataQuarantined", W, "{resource} on {node} has quarantine entry {entry} in {path}: {cause}",
        meaning="hasys took data out of use and could not prove that it exists elsewhere, so it kept the data.",
        advice="On that node, run `hasys quarantine inspect ID`, recover what you need, then run `hasys quarantine "
        "delete ID`.",
    ),
    EventReason(
        "CommitUnconfirmed", W, "{resource} on {node} shows commits that only it has: {cause}",
        meaning="A client stopped waiting before the other copy had its commit. The row is there, and a failover now "
        "loses it.",
        advice="Let clients wait, and repeat a write whose answer came with a warning.",
    ),
    EventReason(
        "CommitsGivenUp", C, "{group} goes on with the copy on {node}: {cause}",
        meaning="An operator typed `hasys failover --force --accept-loss`: what the lost copy alone had is missing "
        "now.",
        advice="When the lost node returns, hasys quarantines its PostgreSQL data and resyncs it; `hasys quarantine "
        "list` on that node shows the entry. For a replicated volume, run `hasys volume resolve`.",
    ),
    EventReason(
        "CommitsDropped", W, "{resource} on {node} dropped its last commits: {cause}",
        meaning="The replica had commits that were still waiting for the synchronous standby. It now follows the new "
        "primary without them.",
        no_advice="Nothing, unless sessions set `synchronous_commit` to `off` or `local`. The WAL with those commits "
        "is in the node's quarantine.",
    ),
    EventReason(
        "SlotsLost", W, "{resource} on {node} lost replication slots: {cause}",
        meaning="Replication slots exist only on the server where they were created. They did not survive a "
        "switchover or failover, or PostgreSQL invalidated them to protect the WAL disk.",
        advice="Create each slot again and resynchronize its consumer, which has missed changes.",
    ),
    EventReason(
        "SlotsRecreated", W, "{resource} on {node} recreated physical replication slots: {cause}",
        meaning="After a switchover or failover, the new primary created the physical slots of the former primary.",
        advice="Check that each consumer has reconnected through the virtual address. Drop a slot that has no "
        "consumer, because it retains WAL.",
    ),
    EventReason(
        "ForeignStart", W, "{resource} ran on {node} without its group: {cause}",
        meaning="The server of a copied database runs, and not by hasys. It is stopped: two would write.",
        advice="Leave its start to hasys: disable its unit, and do not start it by hand.",
    ),
    EventReason(
        "MountUsersKilled", W, "{resource} was unmounted by force on {node}: {cause}",
        meaning="Processes kept the file system busy beyond killAfter, or at a stop with force: they were killed.",
        advice="Let what used the file system be stopped with the group: make it one of its resources.",
    ),
    EventReason(
        "CannotLetGo", W, "{resource} could not leave {node}: {cause}",
        meaning="It runs, and something keeps its disk in use that no kill ends: a move would fail.",
        advice="End what is named, in the way that is named.",
    ),
    EventReason(
        "NotFenceable", W, "{resource} runs where a fence on {node} does not reach: {cause}",
        meaning="It left the control group in which hasys started it, or somebody else runs it (Docker, libvirt). "
        "When the node is cut off it goes on there, while the group starts elsewhere.",
        advice="Name its control group in `runsIn`, or start it without a login session.",
    ),
    EventReason(
        "OthersMayMount", W, "{resource} may be mounted on {node} behind hasys: {cause}",
        meaning="Something else on this machine mounts the disk too, whether the group is here or not.",
        advice="Take it out there: two nodes that write to one file system destroy it.",
    ),
    EventReason(
        "CommonStartFailed", C, "common start failed on {node}: {cause}",
        meaning="The node's commonStart ended badly: it is tried again and the node gets no group, unless onFailure: "
        "Continue.",
        advice="Mend the command: its output is in the log of the agent.",
    ),
    EventReason(
        "ConfigFileReplaced", W, "{resource}: {cause}",
        meaning="The file says what the store does; the text that somebody wrote on that node lies beside it.",
        advice="Compare the two; edit the file where the group runs, and every node gets it.",
    ),
    EventReason(
        "ConfigFileRefused", W, "{resource}: a new text is not used: {cause}",
        meaning="Its `check` failed on the node where the group runs. The text from before counts again, on every "
        "node.",
        advice="Correct the text, and apply it again.",
    ),
    EventReason(
        "ServerLeftOut", W, "{resource} on {node} sends no new clients to a server: {cause}",
        meaning="The server did not answer its check; the others get its clients.",
        advice="Mend the server. It gets clients again by itself.",
    ),
    EventReason(
        "ServerTakenIn", N, "{resource} on {node} sends clients to {cause} again",
        meaning="The server answers its check again.",
    ),
    EventReason(
        "NameWritten", N, "{resource} on {node} leads clients there: {cause}",
        meaning="The name in the DNS has the addresses of that node now.",
    ),
    EventReason(
        "NameNotWritten", W, "{resource} on {node} does not lead clients there: {cause}",
        meaning="A name server did not take the address: who asks it is led elsewhere. The group runs.",
        advice="Mend what the text names. It is tried again every 5 s.",
    ),
    EventReason(
        "UndoFailed", W, "{resource}: its undo failed on {node}: {cause}",
        meaning="The stop is tried again, or goes on if the command says onStartFailure: Continue.",
        advice="Mend the undo command.",
    ),
    # Certificate events, reported by each member about itself.
    EventReason(
        "CertificateEnds", W, "the certificate of {node} ends {cause}",
        meaning="Told 60, 30, 14, 7, 3, 2 and 1 days before. All others refuse a member whose certificate has ended, "
        "and those that `hasys init` made end on one day.",
        advice="`hasys cert renew FOLDER --ca DIR` where the authority's key is; copy the files there. Nothing "
        "restarts.",
    ),
    EventReason(
        "CertificateRenewed", N, "the certificate of {node} was renewed, until {cause}",
        meaning="By hand, or by the member itself where the authority's folder lies beside its own.",
    ),
    # Monitor events, reported by agents.
    EventReason(
        "DrillPassed", N, "{group} came up on {node} in a drill",
        meaning="A [drill](drills.md) of the group's schedule.",
        measures="From its first step to the last monitor's word.",
    ),
    EventReason(
        "DrillFailed", W, "{group} would not come up on {node}: {cause}",
        meaning="A [drill](drills.md) of the group's schedule. The group serves as before; a failover would fail "
        "there.",
        advice="Mend what the text names, then `hasys drill`.",
    ),
    EventReason(
        "MonitorFailed", W, "monitor {resource} failed on {node}: {cause}",
        meaning="As often in a row as its settings say, and after its restarts, if it has any. What follows is its "
        "action.",
        advice="Mend what it watches, or its limits.",
    ),
    EventReason(
        "MonitorRecovered", N, "monitor {resource} is well again on {node}",
        meaning="The first good look after a failure.",
    ),
    EventReason(
        "MonitorRestart", W, "monitor {resource} restarts on {node}: {cause}",
        meaning="One attempt to mend it in place: of the resource, or by the command, that the monitor names.",
        advice="If it happens again and again, mend what it watches.",
    ),
    EventReason(
        "AddressTaken", C, "another machine answers for {resource} of {node}: {cause}",
        meaning="A foreign machine uses the address. It was announced again.",
        advice="Find the machine by its MAC address and take the address from it.",
    ),
    EventReason(
        "Fenced", W, "{group} was fenced on {node}: {cause}",
        meaning="The guard took everything of it down.",
        advice="`hasys history GROUP` shows why the node lost the group.",
    ),
    # Guard events, forwarded by the agent as soon as it can.
    EventReason(
        "GuardFenced", W, "the guard of {node} took down {group}: {cause}",
        meaning="It fenced these groups; in brackets when each step was done, counted from the beginning.",
        advice="`hasys history GROUP` shows why the node lost the group.",
    ),
    EventReason(
        "FileSystemStopped", W, "a disk of {group} stays mounted on {node}: {cause}",
        meaning="A fence could not unmount it, and made its file system write back and then write nothing more. The "
        "group may run elsewhere.",
        advice="End what keeps it mounted, or restart the node when it suits: until then the group cannot come back "
        "to it.",
    ),
    EventReason(
        "NodeFencedItself", W, "{node} fenced itself: {cause}",
        meaning="Told after the boot, from the note that the guard left: a fence that did not end, or a watchdog that "
        "barked.",
        advice="Find out what could not be stopped: the text names it.",
    ),
    EventReason(
        "NodeWentDown", W, "{node} is back: {cause}",
        meaning="Told after the boot, from the note that the guard left: nothing was handed over before.",
        advice="Find out why the machine went down.",
    ),
)  # fmt: skip
CATALOG: dict[str, EventReason] = {row.name: row for row in _REASONS}
"""All event reasons, by name."""

MAX_MESSAGE_CHARS = 1024
"""The maximum length of an event message. It is bounded because events are replicated."""


def get_reason(name: str) -> EventReason:
    """Return the catalog entry with this name. Raise ``KeyError`` if there is none."""
    try:
        return CATALOG[name]
    except KeyError:
        raise KeyError(f"event reason {name!r} is not in hasys/model/event_catalog.py") from None


def format_message(name: str, /, **values: object) -> str:
    """Return the message of an event.

    A missing value raises ``KeyError``, so that a template and its callers cannot drift apart unnoticed.
    """
    return msg(f"event.{name}", get_reason(name).template, **values)[:MAX_MESSAGE_CHARS]


def format_advice(name: str) -> str:
    """Return the advice for an event reason as a message with a code, or "" if there is none."""
    advice = get_reason(name).advice
    return msg(f"advice.{name}", advice) if advice else ""


def coded_templates() -> Iterator[tuple[str, str]]:
    """Yield the code and the template of each message that the two functions above can return."""
    for reason in _REASONS:
        yield f"event.{reason.name}", reason.template
        if reason.advice:
            yield f"advice.{reason.name}", reason.advice
