"""The catalog of event reasons and their message templates.

A single table keeps the history consistent everywhere. It also says what each reason means and what to do about it.
tools/reference.py generates docs/reference/events.md from it.

An event carries the cause, node, epoch and duration, so that a user can see why a group moved without reading logs.
Controllers and agents only name a reason and fill in its template. An unknown reason is a programming error and raises
an exception.
"""

from collections.abc import Iterator
from enum import StrEnum

from hasys.model.coded_messages import msg
from hasys.model.terms import standard_term
from hasys.model.value_class import value_class


class Severity(StrEnum):
    """How urgently an event needs attention."""

    NORMAL = "Normal"
    """The event is expected during normal operation."""
    WARNING = "Warning"
    """A failure was handled, or redundancy is reduced."""
    CRITICAL = "Critical"
    """A service is down or unprotected, and an operator must act."""


@value_class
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
    def has_duration(self) -> bool:
        """Whether the event has a duration."""
        return bool(self.measures)


PEER_REASONS = ("NodeLost", "NodeStopped", "NodeReady")
"""The reasons of the events that one of two nodes records about the other while there is no leader."""

N, W, C = Severity.NORMAL, Severity.WARNING, Severity.CRITICAL

_REASONS = (
    # Group events, recorded by the controllers.
    EventReason(
        "GroupAssigned", N, "{group} is assigned to {node}: {cause}",
        meaning="A group that had no node was assigned to one.",
        measures="how long the cause had lasted when the decision was made; 0 for a command",
    ),
    EventReason(
        "FailoverStarted", W, "{group} is failing over from {previous} to {node}: {cause}",
        meaning="The Active was lost, fenced the group, or is cut off from its clients. The group starts on another "
        "node as soon as possible.",
        advice="Find out why the previous node was lost or gave up the group. `hasys events --history GROUP` shows "
        "the steps of the failover.",
        measures="how long the cause had lasted when the decision was made; 0 for a command",
    ),
    EventReason(
        "MoveStarted", N, "{group} is moving from {previous} to {node}: {cause}",
        meaning="A planned move has started. The group first stops gracefully on the previous node.",
        no_advice="Nothing, if you requested the move. Otherwise fix the problem in the message.",
        measures="how long the cause had lasted when the decision was made; 0 for a command",
    ),
    EventReason(
        "RestartOnNode", W, "{group} is restarting on {node}: {cause}",
        meaning="The group is restarted on the same node.",
        advice="Check the message and the guard's log on that node to find out why the guard fenced the group.",
        measures="how long the cause had lasted when the decision was made; 0 for a command",
    ),
    EventReason(
        "GroupUnassigned", N, "{group} is stopping on {node}: {cause}",
        meaning="The group is stopped gracefully and is not assigned to another node.",
        measures="how long the cause had lasted when the decision was made; 0 for a command",
    ),
    EventReason(
        "StopOverdue", W, "{group} did not stop in time on {node}: {cause}",
        meaning="The stop timeout of a planned move expired, so the group is fenced on the previous node. The message "
        "names the blocker.",
        advice="Fix the stop of the resource in the message, or increase `failover.stopTimeout`.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "GroupGranted", N, "{node} was granted the lease for {group}: {cause}",
        meaning="The leader sent its first grant to the new Active. The message says what it waited for.",
    ),
    EventReason(
        "GroupPermitted", N, "the guard of {node} permitted {group} to start",
        meaning="The grant has arrived. From now on the group's addresses are unblocked and its programs can start.",
        measures="the time since the node read its assignment",
    ),
    EventReason(
        "FirstAnswer", N, "monitor {resource} received its first response on {node}",
        meaning="After the group started, a monitor that queries the service itself (TCP, HTTP or script) passed for "
        "the first time.",
        measures="the time since the monitor started checking",
    ),
    EventReason(
        "GroupRunning", N, "{group} is running on {node}",
        meaning="Every resource of the group is running.",
        measures="the time since the group was assigned to this node, or began to restart or to be degraded",
    ),
    EventReason(
        "GroupDegraded", W, "{group} is degraded on {node}: {cause}",
        meaning="The group is serving, but part of it is unhealthy.",
        advice="Run `hasys status GROUP` to see which resource or monitor is unhealthy.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "GroupInterrupted", N, "{group} is interrupted on {node}: {cause}",
        meaning="A required resource that was running has failed or is restarting, or its commits are waiting for a "
        "synchronous standby, or the guard has frozen the group. The availability report counts downtime from this "
        "event, or from the start of the wait.",
        measures="the time for which commits have already waited",
        no_advice="Nothing. Later events report the outcome.",
    ),
    EventReason(
        "GroupRestored", N, "{group} is no longer interrupted on {node}",
        meaning="Every required resource that was interrupted is running again on the same node. A new agent also "
        "records this event when its predecessor may have left an interruption open.",
    ),
    EventReason(
        "RedundancyLost", W, "{group} on {node} is not redundant: {cause}",
        meaning="The group would not survive the loss of this node.",
        advice="Fix the problem in the message. `hasys status` shows when the group is redundant again.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "RedundancyBack", N, "{group} on {node} is redundant again",
        meaning="The group would survive the loss of its node.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "StandbyDiffers", W, "{group} may not work on another node as it does on {node}: {cause}",
        meaning="A node differs from the Active in something that the service needs, such as a package or a "
        "configuration file. An automatic failover still takes place.",
        advice="Run `hasys doctor diff GROUP`. Make the nodes equal, or accept the difference if it is intended.",
    ),
    EventReason(
        "StandbyMatches", N, "the nodes of {group} no longer differ in a way that would break the service",
        meaning="Every breaking difference between the nodes was removed or accepted.",
    ),
    EventReason(
        "PackagesUpdated", N, "the packages of {group} on {node} were updated: {cause}",
        meaning="hasys has installed the version that the data needs, run a postponed package script, or copied a hold "
        "or a pin from the Active.",
    ),
    EventReason(
        "ReleaseCopied", N, "{node} has a copy of the newer software of {group}, for a takeover: {cause}",
        meaning="The Active was upgraded. A Standby has fetched the new files or packages, and installs them when it "
        "needs them.",
    ),
    EventReason(
        "PackageUpdateFailed", W, "the packages of {group} on {node} need attention: {cause}",
        meaning="A postponed package script has failed, a Standby cannot get the packages of the Active, or an "
        "accepted difference lets an older package run.",
        advice="Follow the instructions in the message before the next failover.",
    ),
    EventReason(
        "DifferenceAccepted", N, "{actor} accepted a difference between the nodes of {group}: {cause}",
        meaning="A user declared a difference to be intended. It is reported again if it changes.",
    ),
    EventReason(
        "AcceptanceRevoked", N, "{actor} revoked the acceptance of a difference between the nodes of {group}: {cause}",
        meaning="A difference that had been accepted counts again.",
    ),
    EventReason(
        "GroupFailed", C, "{group} failed: {cause}",
        meaning="The group is not running, and moving it would not help now. It is retried with backoff.",
        advice="Run `hasys describe` on the failed resource to see its exit status and output. Fix the problem, then "
        "run `hasys retry GROUP`.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "GroupBlocked", C, "{group} is blocked: {cause}",
        meaning="Automatic recovery is disabled or impossible. The message says what to do.",
        advice="Follow the instructions in the message.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "GroupStopped", N, "{group} is stopped: {cause}",
        meaning="No node runs the group, either on request or because no node is available.",
        no_advice="Nothing, if you requested the stop. Otherwise bring one of the group's nodes back.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "StartFailed", W, "{group} failed on {node}: {cause}",
        meaning="A resource failed on the node after its local restarts. The failure is recorded against that node.",
        advice="Run `hasys describe` on the resource in the message.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "Retrying", N, "retrying {group} on {node}: {cause}",
        meaning="Only the failed resources are restarted.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "GroupPaused", N, "{group}: automatic failover is paused",
        meaning="The group does not move automatically until it is resumed.",
        advice="Run `hasys maintenance off GROUP --failover-only` when the maintenance is finished.",
    ),
    EventReason(
        "GroupResumed", N, "{group}: automatic failover is resumed",
        meaning="The group's failover mode applies again.",
    ),
    EventReason(
        "GroupAdopted", N, "{group} was taken over from {product}",
        meaning="`hasys protect --from` has finished, or a reversal was abandoned. The other product is stopped.",
    ),
    EventReason(
        "ReversalStarted", N, "{group} is being handed back to {product}",
        meaning="A user ran `hasys protect --from --undo`. The service keeps running.",
    ),
    EventReason(
        "GroupHandedBack", N, "{product} manages the service of {group} again",
        meaning="hasys no longer acts on the group, and deleting it does not affect the service.",
    ),
    EventReason(
        "AdoptionAbandoned", W, "the handover of {group} between {product} and hasys was abandoned: {cause}",
        meaning="The service stays with the manager that it had before `hasys protect --from` was run.",
        advice="Remove the cause, and run the same command again.",
    ),
    EventReason(
        "AdoptionBlocked", W, "a step in the handover of {group} between {product} and hasys keeps failing: {cause}",
        meaning="The other product could not be stopped or resumed on a node. hasys retries until it succeeds.",
        advice="Remove the cause on that node.",
    ),
    EventReason(
        "GroupMaintenanceStarted", N, "{group} is in maintenance mode: {cause}",
        meaning="hasys does not restart the group's services or move the group by itself, and its monitors are "
        "suspended.",
        advice="Run `hasys maintenance off GROUP` when the work is finished.",
    ),
    EventReason(
        "GroupMaintenanceEnded", N, "{group} is no longer in maintenance mode: {cause}",
        meaning="hasys adopts the services that are running and starts the others.",
    ),
    EventReason(
        "NodeMaintenanceStarted", N, "{node} is in maintenance mode: {cause}",
        meaning="The groups on the node are in maintenance mode, and no other group moves to the node.",
        advice="Run `hasys maintenance off NODE` when the work is finished.",
    ),
    EventReason(
        "NodeMaintenanceEnded", N, "{node} is no longer in maintenance mode: {cause}",
        meaning="hasys supervises the groups on the node again, and the node can take other groups.",
    ),
    EventReason(
        "RestartDeferred", N, "{resource} is not restarted: {cause}",
        meaning="A service stopped in maintenance mode, or a package upgrade stopped it. hasys starts it when the "
        "maintenance or the upgrade ends, unless it is running by then.",
    ),
    EventReason(
        "MoveTurnedBack", W, "{group} stays on {node}: {cause}",
        meaning="A switchover was rolled back because a disk could not be released within the stop timeout, or "
        "because PostgreSQL's unlogged tables could not be copied. The resources are restarted on the same node.",
        advice="Remove the blocker in the message and repeat the move, or run `hasys failover GROUP --force --to "
        "NODE`.",
    ),
    EventReason(
        "ClientsShared", N, "{group} redistributed its clients: {cause}",
        meaning="A node of the farm started or stopped serving, or a weight changed.",
    ),
    EventReason(
        "GroupDeleted", N, "{group} was deleted",
        meaning="The deletion is complete: no node can still hold the group.",
    ),
    # Node events, recorded by the controllers.
    EventReason(
        "NodeReady", N, "{node} is ready",
        meaning="The node's guard and the leader reach each other, and the node's agent is running.",
        measures="how long the previous state lasted",
    ),
    EventReason(
        "NodeNotReady", W, "{node} is not ready: {cause}",
        meaning="The node is reachable, but cannot take over a group.",
        advice="Fix the problem in the message. Until then the node takes no groups.",
        measures="how long the previous state lasted",
    ),
    EventReason(
        "NodeLost", W, "{node} is lost: {cause}",
        meaning="The node has been unreachable for longer than the suspicion timeout.",
        advice="Check the machine and its networks. Until it is back, the groups that depend on it are not redundant.",
        measures="how long the node had been unreachable",
    ),
    EventReason(
        "InterfaceLost", W, "{node}: {cause}",
        meaning="An interface that groups use on the node has failed. Those groups move if another node is better "
        "connected.",
        advice="Check the cable, the switch port and the interface.",
    ),
    EventReason(
        "InterfaceBack", N, "{node}: {interface} has recovered",
        meaning="The interface has been stable for a while. A flapping link counts as failed.",
    ),
    EventReason(
        "NodeStopped", N, "{node} was shut down gracefully",
        meaning="The node handed over all of its groups before it shut down.",
    ),
    EventReason(
        "NetworkLost", W, "{node} is unreachable at {address}; its traffic uses the other network",
        meaning="One of the two networks between the members has failed. No group moves, but another failure may "
        "isolate the node.",
        advice="Repair the network soon, because another failure may isolate the node.",
    ),
    EventReason(
        "NetworkBack", N, "{node} is reachable at {address} again",
        meaning="Both networks work again.",
    ),
    EventReason(
        "PacketsLost", W, "{node} is unreachable at {address}",
        meaning="The members reach each other at this address over TCP, but UDP datagrams or full-size packets are "
        "lost.",
        advice="Open the UDP port in the machine's firewall. If large packets are lost, set the same MTU along the "
        "whole path.",
    ),
    EventReason(
        "PacketsPass", N, "{node} is reachable at {address} again",
        meaning="The packets that were being lost arrive again.",
    ),
    EventReason(
        "NodeDrained", N, "{node} is drained and takes no groups: {cause}",
        meaning="An operator drained the node, or it is shutting down gracefully.",
        advice="Run `hasys maintenance off NODE --evacuate` when the maintenance is finished.",
    ),
    EventReason(
        "NodeUndrained", N, "{node} can take groups again: {cause}",
        meaning="A drain or a shutdown has ended.",
    ),
    EventReason(
        "NodeRebooting", W, "a reboot of {node} was requested: {cause}",
        meaning="A group with rebootFailedNode has left the node, its release is confirmed, and the node has no other "
        "group.",
        advice="Find out why the group failed on that node.",
    ),
    EventReason(
        "NodeNotRebooted", W, "{node} was not rebooted after a failover: {cause}",
        meaning="rebootFailedNode requested a reboot, but the node has other groups, or its reboot command failed or "
        "is not configured.",
        advice="Follow the instructions in the message, or reboot the node manually at a convenient time.",
    ),
    EventReason(
        "FenceConfirmed", W, "{node} is treated as powered off: {cause}",
        meaning="An operator confirmed that the node is powered off, so its leases are treated as expired. A false "
        "confirmation can cause a split brain, in which two nodes run the same group.",
        advice="Make sure that the machine is powered off and stays off until it is repaired.",
    ),
    EventReason(
        "FenceStarted", W, "{node} is being fenced by {cause}",
        meaning="The node has been lost for the delay set in its Fencing object, and may still hold a group.",
        advice="Wait for NodeFenced or FenceFailed.",
    ),
    EventReason(
        "NodeFenced", W, "{node} was powered off: {cause}",
        meaning="A fence agent reported success, so the node's leases are treated as expired.",
        advice="Find out why the node was lost.",
    ),
    EventReason(
        "FenceFailed", C, "{node} could not be fenced: {cause}",
        meaning="Fencing is not retried until the node has been reachable again.",
        advice="Power off the machine manually, then run `hasys fence-confirm NODE`. Test its fence agent.",
    ),
    EventReason(
        "OathSworn", C, "{node} is running {group} under a quorum override: {cause}",
        meaning="failover --force was run without quorum. The group runs on the node until quorum returns. A takeover "
        "by a two-node policy is reported as FailoverStarted, and records this event only as a normal, internal one.",
        advice="Restore quorum.",
    ),
    EventReason(
        "OathEnded", W, "the quorum override for {group} on {node} has ended: {cause}",
        meaning="A majority adopted the group or assigned it to another node, the operator ended the override, or the "
        "node was suspended.",
    ),
    EventReason(
        "OathAdopted", N, "{group} stays on {node}, which has been running it alone: {cause}",
        meaning="The other members are back, and none of them is running the group. The group continues at a new "
        "epoch without stopping.",
        measures="the time since the group was assigned to this node",
    ),
    EventReason(
        "FenceCleared", N, "{node} is back after a reboot",
        meaning="The earlier fence-confirm no longer applies.",
    ),
    # Operation and cluster events.
    EventReason(
        "OperationSucceeded", N, "{operation}: {cause}",
        meaning="An operator's command has finished.",
        measures="how long the command took",
    ),
    EventReason(
        "OperationFailed", W, "{operation}: {cause}",
        meaning="An operator's command has failed. The message says why. The event is Normal if the command was "
        "refused at once, or if it only ran a program, because the operator has then seen the result.",
        advice="Fix the problem in the message, then run the command again.",
        measures="how long the command took",
    ),
    EventReason(
        "ClusterCreated", N, "cluster {name} was created with profile {profile}",
        meaning="The cluster has elected its first leader.",
    ),
    EventReason(
        "SiteMoved", N, "the cluster is switching over to another site, with {node} as leader: {cause}",
        meaning="This is the last event that the previous site records during `hasys cluster site move`.",
    ),
    EventReason(
        "LevelRaised", N, "cluster {name}: every member supports level {level}; its features are now available",
        meaning="An upgrade is complete: the store of every member has reported the new version.",
        no_advice="Nothing. From now on, no member may be downgraded to the previous version.",
    ),
    EventReason(
        "MembersChanged", N, "{node}: addresses or role changed",
        meaning="The leader's node.yaml differs from the stored members.",
    ),
    EventReason(
        "ContinuedAlone", W, "{node} continues as the only voter; confirmed to be off: {names}",
        meaning="An operator ran `hasys recover` on a node without a majority.",
        advice="Repair or replace the other members. Start them only while they can reach this node.",
    ),
    EventReason(
        "RecoveryContested", C, "{survivor} has continued alone, but may lack writes of {node}; run 'hasys recover'",
        meaning="An operator ran `hasys recover` on another server. This node has served without that server, or the "
        "groups never started there. Each side keeps its data and the groups that it runs. Nothing is replicated.",
        advice="Run `hasys recover` on either server. It shows the time of each side's data, and how to choose one.",
    ),
    EventReason(
        "CommandInterrupted", W, "'{command}' on {host} did not finish; run 'hasys status' to see how to continue",
        meaning="A command with several steps was killed, or its machine was lost. It may have left a service stopped.",
        advice="Run the command that `hasys status` shows. If the service is down, `hasys recover` does that for you.",
    ),
    EventReason(
        "PeerReplaced", N, "{node} is replaced by a new machine at {address}; its previous keys are revoked",
        meaning="An operator ran `hasys node replace` on the surviving node of a two-node cluster.",
    ),
    EventReason(
        "PolicyChangeStarted", N, "{actor} requested the policy {policy} for cluster {name}",
        meaning="The two-node policy is being changed, or a third voter is being added or removed. `majority` stands "
        "for three voters.",
    ),
    EventReason(
        "PolicyChanged", N, "cluster {name} now has the policy {policy}",
        meaning="A change of the two-node policy or of the third voter is complete, or has been undone.",
    ),
    EventReason(
        "LastNodeModeStarted", N, "cluster {name} is in the last-node mode, because {node} is absent",
        meaning="One of three voters has been absent for a minute. A node keeps its groups if the other member fails "
        "too, but no group fails over.",
        no_advice="Repair the absent member, or run `hasys node replace`.",
    ),
    EventReason(
        "LastNodeModeEnded", N, "cluster {name} has left the last-node mode",
        meaning="A majority decides again where the groups run.",
    ),
    # Configuration changes, recorded with each apply and delete.
    EventReason(
        "ObjectCreated", N, "{actor} created {object}",
        meaning="The object was created with `hasys apply`.",
    ),
    EventReason(
        "ObjectChanged", N, "{actor} changed {object}: {cause}",
        meaning="The message lists each changed field with its old and new value. For environment variables it lists "
        "only the names.",
        no_advice="Nothing. To undo the change, pipe `hasys config get KIND/NAME --previous` into `hasys apply -f -`.",
    ),
    EventReason(
        "ObjectDeleted", N, "{actor} deleted {object}",
        meaning="The deletion was requested. A group is deleted with its resources, and disappears when no node can "
        "still hold it.",
        no_advice="Nothing. To undo the deletion, proceed as for ObjectChanged.",
    ),
    EventReason(
        "MoreChanged", N, "{actor} created, changed or deleted {count} more objects",
        meaning="Only the first 50 objects of a request get their own event.",
    ),
    # Resource events, reported by agents.
    EventReason(
        "ResourceStarted", N, "{resource} is running on {node}",
        meaning="A resource reached Running.",
        measures="how long the start took",
    ),
    EventReason(
        "ResourceStopped", N, "{resource} stopped on {node}",
        meaning="A resource was stopped on request.",
        measures="how long the stop took",
    ),
    EventReason(
        "StopFailed", W, "{resource} did not stop gracefully on {node}: {cause}",
        meaning="The remaining processes of the resource were killed, or PostgreSQL's unlogged tables were not copied.",
        advice="Increase the resource's stop timeout, or configure a stop command that terminates it. For unlogged "
        "tables, see `hasys help --manual postgresql`.",
    ),
    EventReason(
        "StopBlocked", C, "{resource} cannot be stopped on {node}: {cause}",
        meaning="The stop action of an OCF agent keeps failing after a fence. No other node gets the group while this "
        "node is reachable, and an armed watchdog resets the node.",
        advice="Remove the cause, or reboot the node. hasys repeats the action until it succeeds.",
    ),
    EventReason(
        "MigrationStarted", N, "{resource} is migrating from {node} to {cause}",
        meaning="An application is transferring its state in a planned move. The old node serves meanwhile.",
    ),
    EventReason(
        "MigrationSent", N, "{resource} was transferred from {node}: {cause}",
        meaning="The application's send command succeeded. The application continues when the new node starts it.",
        measures="the duration of the transfer",
    ),
    EventReason(
        "MigrationFailed", W, "{resource} could not migrate from {node}: {cause}",
        meaning="The move continues, but it interrupts the application for longer or restarts it.",
        advice="Correct the cause before the next planned move. See `hasys help vms-and-containers`.",
        measures="the duration of the attempt",
    ),
    EventReason(
        "ResourceFailed", W, "{resource} failed on {node}: {cause}",
        meaning="The resource failed after its local restarts.",
        advice="Run `hasys describe` on the resource to see its exit status and output.",
        measures="the time since its start began",
    ),
    EventReason(
        "ResourceRestarted", W, "{resource} was restarted on {node}: {cause}",
        meaning="The resource exited and was restarted on the same node.",
        advice="If this happens repeatedly, find out why the resource exits. `hasys describe` shows its exit status.",
    ),
    EventReason(
        "ResourceAdopted", N, "{resource} was found running on {node}",
        meaning="A restarted agent adopted a resource that was already running.",
    ),
    EventReason(
        "RiskFound", W, "{resource} is running on {node}, but {cause}",
        meaning="The resource is serving, but after a failover it could run on two nodes, or keep running where it "
        "must not. A shared disk also reports paths that are down and a missing reservation with this event.",
        advice="Follow the instructions in the message before the first failover.",
    ),
    EventReason(
        "ProblemResolved", N, "{resource} on {node}: the problem reported as {cause} is resolved",
        meaning="A lasting problem that this node had reported has ended. The cause is the reason of the event that "
        "reported it.",
    ),
    EventReason(
        "DriftRepaired", W, "{resource} was repaired on {node}: {cause}",
        meaning="The resource was changed outside hasys.",
        advice="Find out what changed it. hasys always reverts such changes.",
    ),
    EventReason(
        "ForeignAddressRemoved", W, "{resource} was removed from {node}: {cause}",
        meaning="A group's address was configured on a node that must not have it.",
        advice="Find out what added the address.",
    ),
    EventReason(
        "ForeignMount", C, "{resource} must not be mounted on {node}: {cause}",
        meaning="A shared disk was mounted manually on a node that does not hold the group. hasys unmounts it unless "
        "it is in use.",
        advice="Unmount the disk on that node immediately. A file system is corrupted if two nodes write to it.",
    ),
    EventReason(
        "ForeignPrimary", W, "{resource} must not be Primary on {node}: {cause}",
        meaning="A replicated volume was Primary on a node that does not hold its group. It was promoted manually, or "
        "a fence unmounted it without demoting it. hasys demotes it unless a process has it open.",
        no_advice="Nothing, if it was demoted. Otherwise stop the process that has it open. Until then, no other "
        "connected node can be promoted.",
    ),
    EventReason(
        "PartnerJoined", N, "{resource} on {node}: {cause}",
        meaning="From now on, writes are acknowledged only when the named replica has them, so the group can move to "
        "its node.",
    ),
    EventReason(
        "PartnerDropped", W, "{resource} on {node}: {cause}",
        meaning="Writes no longer wait for the named replica, so the group cannot move to its node.",
        advice="Fix the problem in the message. The replica catches up automatically.",
    ),
    EventReason(
        "InstanceJoined", N, "{resource} on {node} follows the primary on {cause}",
        meaning="The instance of a promotable OCF resource replicates from the primary, and can be promoted if its "
        "resource agent allows that.",
    ),
    EventReason(
        "InstanceDropped", W, "{resource} on {cause} no longer follows the primary on {node}",
        meaning="The instance of a promotable OCF resource was lost or did not follow a new primary, so the group "
        "cannot move to its node.",
        advice="The instance restarts and follows the primary again when its node is available.",
    ),
    EventReason(
        "InstanceFailed", W, "the instance of {resource} on {node} failed: {cause}",
        meaning="An unpromoted instance of a promotable OCF resource did not start, failed its monitor action, or "
        "does not receive or apply the writes of its primary. In the last case, hasys waits and does not restart it.",
        advice="Fix the problem in the message. hasys keeps restarting the instance while there is a primary.",
    ),
    EventReason(
        "AgentCommandRefused", W, "the resource agent of {resource} on {node} was refused a command: {cause}",
        meaning="The agent of a promotable OCF resource called a command of Pacemaker in a way that hasys does not "
        "support, or exceeded the limits on attributes.",
        advice="Compare the call with the commands in 'hasys help ocf-promotable'. The agent may not work with "
        "hasys.",
    ),
    EventReason(
        "PoolerResumed", N, "{resource} on {node}: {cause}",
        meaning="A pooler held new transactions while the primary moved or restarted, and now forwards them again.",
        measures="how long the transactions were held",
    ),
    EventReason(
        "PoolerPauseTimedOut", W, "{resource} on {node}: {cause}",
        meaning="Transactions were still running when the primary had to stop, so their clients received an error.",
        advice="Move the database when no long transaction runs, or increase the pooler's pauseTimeout.",
    ),
    EventReason(
        "CopyOutdated", W, "{resource}: {cause}",
        meaning="An asynchronous replica at another site is at least ten minutes behind. The changes since then would "
        "be lost with this site.",
        advice="Fix the problem in the message, such as the WAN link or a full disk. The replica catches up "
        "automatically.",
    ),
    EventReason(
        "FilesSetAside", W, "{resource}: {node} had diverging files, which are preserved in {cause}",
        meaning="A resync had to replace files that only this replica had, for example after a split brain. The node "
        "quarantined them.",
        advice="On that node, run `hasys data quarantine list`, export the files that you need, then delete the "
        "entry. If it also lists the whole directory, `hasys data restore GROUP --quarantine ID` puts that back.",
    ),
    EventReason(
        "WritesDiverged", C, "{resource}: the replica on {node} has diverged: {cause}",
        meaning="In a cluster of two nodes, this node acknowledged writes alone, and the group now continues with the "
        "other node's replica. The cause is a split brain or a forced failover. Clients no longer see those writes. "
        "In any cluster, they can also be what frozen programs saved at a shutdown, if another node has run the group.",
        advice="On that node, run `hasys data quarantine list`, and merge the data that you need, or put all of it "
        "back with `hasys data restore GROUP --quarantine ID`. If no operator forced a failover, find out why both "
        "nodes served.",
    ),
    EventReason(
        "WritesOutOfService", C, "two sides of {group} have written separately, and these acknowledged writes are "
        "out of service: {cause}",
        meaning="The group serves with the data of one side. The other side's node keeps its writes in the quarantine. "
        "Replication and failover work, but the group is not redundant until a user has chosen a side.",
        advice="Run `hasys data quarantine resolve GROUP` soon, because clients keep adding to the current data.",
    ),
    EventReason(
        "DivergenceResolved", N, "{actor} has chosen the data of {group}: {cause}",
        meaning="A user has chosen between the two sides. The data of the other side stays in the quarantine.",
    ),
    EventReason(
        "DivergencePartlyResolved", N, "{actor} has chosen a part of the data of {group}: {cause}",
        meaning="A user has chosen a side for some writes. `hasys status` lists those that still wait for a choice.",
    ),
    EventReason(
        "ReplicaModified", W, "{group}: the replica on {node} was modified outside hasys: {cause}",
        meaning="Files of a replicated directory changed while hasys was not running on the node, or hasys cannot "
        "rule that out. The replica is compared in full, and files that differ are quarantined.",
        advice="Find the program that writes there at boot and disable it. `hasys data quarantine list` on the "
        "node shows what it wrote.",
    ),
    EventReason(
        "ReplicaDamaged", W, "{group}: a file of the replica on {node} cannot be trusted: {cause}",
        meaning="A file that hasys keeps for a replicated directory has a wrong checksum, is missing, or is older "
        "than what hasys wrote. The cause says whether hasys repairs the replica or refuses to use it.",
        advice="Check the disk of that node, and whether it was restored from a snapshot. `hasys data status` shows "
        "whether the replica needs a rebuild.",
    ),
    EventReason(
        "DataQuarantined", W, "{resource} on {node} has quarantine entry {entry} in {path}: {cause}",
        meaning="hasys took data out of use and could not prove that it exists elsewhere, so it kept the data. "
        "The event is Normal if the data is what a Standby had before it was set up.",
        advice="On that node, run `hasys data quarantine inspect ID`, and recover what you need. To put a whole "
        "directory or database back into service, run `hasys data restore GROUP --quarantine ID`. Then run "
        "`hasys data quarantine delete ID`.",
    ),
    EventReason(
        "CommitUnconfirmed", W, "{resource} on {node} has visible commits that are not replicated: {cause}",
        meaning="A client stopped waiting before the synchronous standby had its commit. The commit is visible, and a "
        "failover now would lose it.",
        advice="Let clients wait for their commits, and repeat any write that returned a warning.",
    ),
    EventReason(
        "CommitsGivenUp", C, "{group} continues with the replica on {node}: {cause}",
        meaning="An operator ran `hasys failover --force --accept-loss`, or a promotable instance still lagged when "
        "its group had to move. Writes that only the lost replica had are now missing.",
        advice="When the lost node returns, hasys quarantines its PostgreSQL data and resyncs it; `hasys data "
        "quarantine list` on that node shows the entry, and `hasys data restore GROUP --quarantine ID` puts it back. "
        "For a replicated volume, run `hasys data volume resolve`.",
    ),
    EventReason(
        "BackupCompleted", N, "{resource} on {node} completed a backup: {cause}",
        meaning="pgBackRest stored a scheduled or requested backup of a PostgreSQL database.",
    ),
    EventReason(
        "BackupFailed", W, "{resource} on {node} could not take a backup: {cause}",
        meaning="A backup of a PostgreSQL database failed. hasys retries a scheduled backup after a minute, and then "
        "at growing intervals of up to an hour.",
        advice="Correct the cause, and run `hasys postgresql backup run GROUP`.",
    ),
    EventReason(
        "BackupOverdue", W, "the backup of {resource} on {node} is overdue; the latest one is {cause}",
        meaning="A scheduled backup of a PostgreSQL database is more than an hour late, and more than twice the "
        "duration of the longest earlier backup.",
        advice="`hasys postgresql status GROUP` shows whether a backup is running or has failed.",
    ),
    EventReason(
        "BackupFoundCorruption", C, "{resource} on {node} has pages with a wrong checksum in backup {cause}",
        meaning="pgBackRest found corrupt pages in the data files. The backup contains these pages.",
        advice="List the files with `pgbackrest info --set`, and check the disk of the node from which the backup was "
        "read. If that node is a standby, rebuild its replica.",
    ),
    EventReason(
        "BackupRepositoryUnusable", W, "{resource} on {node} cannot use its backup repository: {cause}",
        meaning="The node cannot read the pgBackRest repository, or does not find the stanza of the database there. "
        "It cannot archive WAL while it is the primary. Or the group only reads the stanza, as after a restore onto "
        "new servers, or another server writes to it.",
        advice="Mount the repository on that node, or correct its pgBackRest configuration. In the other cases, "
        "follow the message.",
    ),
    EventReason(
        "BackupsTurnedOff", W, "{resource} on {node} no longer archives WAL with pgBackRest or takes backups: {cause}",
        meaning="`spec.backup` was removed, by `hasys postgresql backup disable` or by a manifest that lacks it.",
        advice="If that was not intended, run `hasys postgresql backup setup GROUP` again, and add `backup` to your "
        "manifest.",
    ),
    EventReason(
        "WalArchiveFailing", C, "{resource} on {node} cannot archive its WAL: {cause}",
        meaning="Archiving with pgBackRest has failed or hung for at least 30 s. Recent commits cannot be restored, "
        "and WAL accumulates until the disk is full.",
        advice="Make the repository available again, and check its free space. The PostgreSQL log has the error.",
    ),
    EventReason(
        "WalArchiveResumed", N, "{resource} on {node} archives its WAL again: {cause}",
        meaning="Archiving works again after `WalArchiveFailing`.",
    ),
    EventReason(
        "WalArchiveGap", W, "{resource} on {node} found a gap in its WAL archive: {cause}",
        meaning="Neither the archive nor the primary has some of the WAL that was written after the latest backup. A "
        "restore cannot reach a time between the gap and the next backup.",
        advice="hasys takes a new backup at once if the schedule is on. Otherwise take one yourself.",
    ),
    EventReason(
        "AsynchronousFailover", W, "{resource} on {node} took over from an asynchronous primary: {cause}",
        meaning="In asynchronous mode, a failover loses the commits that had not reached a standby.",
        advice="When the former primary returns, hasys quarantines its data if it has such commits; `hasys data "
        "quarantine list` on that node shows the entry, and `hasys data restore GROUP --quarantine ID` puts a "
        "database back. Among promotable resources, only Redis and MySQL get one.",
    ),
    EventReason(
        "DataRestored", W, "the directories of {group} were restored on {node}: {cause}",
        meaning="An administrator replaced the group's data with `hasys data restore`.",
        advice="Check the restored data. The previous data stays in the quarantine until you delete it, and "
        "`hasys data restore GROUP --quarantine ID` puts it back.",
    ),
    EventReason(
        "FilesRestored", N, "files of {group} were restored on {node}: {cause}",
        meaning="An administrator put single files back with `hasys data restore`.",
    ),
    EventReason(
        "RestoreFailed", W, "the restore of {group} failed on {node}: {cause}",
        meaning="If no file had been replaced, the group starts with its previous data. Otherwise it stays down.",
        advice="Correct the fault that the message names. If the group runs with its previous data, restore it again.",
    ),
    EventReason(
        "DatabaseRestored", W, "{resource} on {node} was restored: {cause}",
        meaning="An administrator replaced the database with a backup or quarantined data. The other replicas follow.",
        advice="Check the restored data. The previous data stays in the quarantine until you delete it, and "
        "`hasys data restore GROUP --quarantine ID` puts it back.",
    ),
    EventReason(
        "RestoreAbandoned", W, "the restore of {resource} on {node} was abandoned: {cause}",
        meaning="The group was started on another node before the restored data was installed. That data is deleted.",
        advice="Repeat 'hasys postgresql restore' if you still need the restore.",
    ),
    EventReason(
        "MajorUpgradeCompleted", N, "{resource} on {node} was upgraded: {cause}",
        meaning="`hasys postgresql upgrade` converted the database to a newer major version. The group is not "
        "redundant until a standby has cloned it.",
        no_advice="Nothing. When you no longer need a rollback, run `hasys postgresql upgrade --finish`.",
    ),
    EventReason(
        "MajorUpgradeFailed", W, "the major upgrade of {resource} on {node} failed: {cause}",
        meaning="The database keeps its major version and all of its data.",
        advice="Correct the cause, and run `hasys postgresql upgrade` again.",
    ),
    EventReason(
        "MajorUpgradeRolledBack", W, "the major upgrade of {resource} was rolled back on {node}: {cause}",
        meaning="The database has its previous major version and the data from the moment of the upgrade.",
        advice="The writes since the upgrade are in the quarantine of the node that ran the new version last. Recover "
        "those that you need.",
    ),
    EventReason(
        "CommitsDropped", W, "{resource} on {node} dropped its last commits: {cause}",
        meaning="The replica had commits that were still waiting for the synchronous standby. It now follows the new "
        "primary without them.",
        no_advice="Nothing, unless sessions set `synchronous_commit` to `off` or `local`. The WAL with those commits "
        "is in the node's quarantine.",
    ),
    EventReason(
        "ReplicaReverted", N, "{resource} on {node} had older data than its standby: {cause}",
        meaning="After a boot, the last primary lacked WAL that it had sent to a standby. Its disks were probably "
        "reverted to a snapshot. It fetches that WAL before it serves, or the standby takes over. To return the "
        "database to an earlier time, use `hasys data restore`.",
    ),
    EventReason(
        "SlotsLost", W, "{resource} on {node} lost replication slots: {cause}",
        meaning="The new primary had no usable copy of these slots, or PostgreSQL invalidated them to protect the WAL "
        "disk.",
        advice="Create each slot again and resynchronize its consumer, which has missed changes.",
    ),
    EventReason(
        "SlotsRecreated", W, "{resource} on {node} recreated physical replication slots: {cause}",
        meaning="The new primary had no copy of these physical slots, so it created them at its current position.",
        advice="Check that each consumer has reconnected through the virtual address. Drop a slot that has no "
        "consumer, because it retains WAL.",
    ),
    EventReason(
        "SlotsCopied", N, "{resource} on {node} restarts to load its copies of logical replication slots: {cause}",
        meaning="PostgreSQL loads a copied slot only when it starts. The standby restarts once for new logical slots, "
        "so that a failover does not have to.",
    ),
    EventReason(
        "SlotConsumerAhead", W, "{resource} on {node} has a logical consumer that may be ahead of it: {cause}",
        meaning="The consumer misses no change. It may have received transactions that the former primary never "
        "acknowledged, and that the database no longer contains.",
        advice="Compare the consumer's most recent data with the database. With PostgreSQL 17 or later, the slot "
        "option `failover` prevents this.",
    ),
    EventReason(
        "SlotConsumerAtRisk", W, "{resource} on {node} has a logical consumer that may have skipped changes: {cause}",
        meaning="Either the consumer was so far ahead at a failover that it skips changes of the new primary, or it "
        "has received those changes in a connection that hasys did not notice.",
        advice="Compare the consumer's data with the database, and resynchronize the consumer if they differ.",
    ),
    EventReason(
        "WalRetentionEnded", W, "{resource} on {node} no longer retains WAL for a replica: {cause}",
        meaning="hasys dropped the replication slot of a replica to protect the primary. If the replica needs WAL "
        "that is gone when it returns, hasys clones it again.",
        advice="Bring the replica back, or remove its node from the group.",
    ),
    EventReason(
        "SettingsChanged", N, "the configuration of {resource} was changed on {node}: {cause}",
        meaning="The configuration files of a PostgreSQL primary have changed, and its standbys receive them. The "
        "event names the parameters and files, but no values. hasys also reports with it that it has added its "
        "handler to the resource file of a DRBD volume, or has changed the volume's unit.",
    ),
    EventReason(
        "SettingsOverridden", N, "ALTER SYSTEM was undone for {resource} on {node}: {cause}",
        meaning="hasys must control these parameters, so it removed them from postgresql.auto.conf. The command "
        "'hasys postgresql config show' lists the values that hasys sets, with the reasons.",
    ),
    EventReason(
        "SettingsRefused", W, "{resource} on {node} keeps its previous configuration: {cause}",
        meaning="PostgreSQL on this node could not start with the configuration of the primary. After a failover to "
        "this node, clients would get its previous settings and access rules.",
        advice="Install what is missing on this node, or override the parameter there with 'hasys postgresql config "
        "set --node'. hasys then installs the configuration by itself.",
    ),
    EventReason(
        "ForeignStart", W, "{resource} was running on {node} without its group: {cause}",
        meaning="The server of a replicated database, or a systemd service on a Standby, was started outside hasys. "
        "hasys stops a database at once, so that two servers do not accept writes. It restarts a service when the "
        "group moves to that node.",
        advice="Let hasys start the server: disable its unit, and do not start it manually.",
    ),
    EventReason(
        "TimeoutExtended", N, "{resource} gets more time to start or stop on {node}: {cause}",
        meaning="A start, a stop or a file system check has outlasted its timeout. hasys waits for as long as it makes "
        "progress, which `hasys status` shows.",
    ),
    EventReason(
        "MountUsersKilled", W, "{resource} was forcibly unmounted on {node}: {cause}",
        meaning="Processes kept the file system busy beyond killAfter, or during a forced stop, and were killed.",
        advice="Make the program that used the file system a resource of the group, so that it stops with the group.",
    ),
    EventReason(
        "CannotLetGo", W, "{resource} cannot be released on {node}: {cause}",
        meaning="The resource is running, but its disk is in use by something that killing processes does not remove. "
        "A move would fail.",
        advice="Remove the blocker as the message describes.",
    ),
    EventReason(
        "NotFenceable", W, "{resource} on {node} cannot be fenced: {cause}",
        meaning="The program left the cgroup in which hasys started it, or another manager such as Docker or libvirt "
        "runs it. If the node is lost, the group therefore waits for `hasys recover` or a fence agent. It does not "
        "wait if hasys has merely found no processes.",
        advice="Specify its cgroup in `runsIn`, or start it without a login session.",
    ),
    EventReason(
        "SharedMemoryKept", N, "{node} now keeps shared memory after a logout, to protect {resource}: {cause}",
        meaning="By default, systemd deletes the shared memory and semaphores of an ordinary user at logout, which "
        "crashes a database of that user. hasys has set `RemoveIPC=no` until the next boot.",
    ),
    EventReason(
        "OthersMayMount", W, "{resource} may be mounted on {node} outside hasys: {cause}",
        meaning="Something else on this machine also mounts the disk, whether or not the node holds the group.",
        advice="Remove that mount configuration. A file system is corrupted if two nodes write to it.",
    ),
    EventReason(
        "CommonStartFailed", C, "common start failed on {node}: {cause}",
        meaning="The node's commonStart command failed. It is retried, and the node takes no groups unless onFailure "
        "is Continue.",
        advice="Fix the command. Its output is in the agent's log.",
    ),
    EventReason(
        "ConfigFileReplaced", W, "{resource}: {cause}",
        meaning="The file was replaced with the stored content. The previous version is saved next to it, because it "
        "was edited on that node or because the stored content was restored from a backup.",
        advice="Compare the two versions. To change the file on every node, edit it on the node that runs the group.",
    ),
    EventReason(
        "ConfigFileRefused", W, "{resource}: the new content was rejected: {cause}",
        meaning="The file's `check` failed on the node that runs the group. Every node reverts to the previous "
        "content.",
        advice="Correct the content and apply it again.",
    ),
    EventReason(
        "JobInterrupted", W, "a scheduled job of {group} was not seen to finish on {node}: {cause}",
        meaning="The group stopped, moved or lost its node during the run. A node that was lost may still have "
        "finished it. No node repeats the run by itself.",
        advice="Check the job's output, which may be incomplete. If necessary, repeat the job with the command in the "
        "event.",
    ),
    EventReason(
        "ServerLeftOut", W, "{resource} on {node} stopped sending new clients to a server: {cause}",
        meaning="The server failed its health check. The other servers get its clients.",
        advice="Repair the server. It gets clients again automatically.",
    ),
    EventReason(
        "ServerTakenIn", N, "{resource} on {node} is sending clients to {cause} again",
        meaning="The server passes its health check again.",
    ),
    EventReason(
        "NameWritten", N, "{resource} now points to {node}: {cause}",
        meaning="The DNS or NetBIOS name now resolves to the addresses of that node.",
    ),
    EventReason(
        "NameNotWritten", W, "{resource} could not be pointed to {node}: {cause}",
        meaning="A name server did not accept the update, or another host has the NetBIOS name. Clients get another "
        "address. The group keeps running.",
        advice="Fix the problem in the message. The update is retried every 5 s.",
    ),
    EventReason(
        "UndoFailed", W, "{resource}: the undo command failed on {node}: {cause}",
        meaning="The stop is retried, or continues if the command has onStartFailure: Continue.",
        advice="Fix the undo command.",
    ),
    EventReason(
        "RoleCommandFailed", W, "{resource}: the command for the new role failed on {node}: {cause}",
        meaning="A Command with standby could not change the role of its service, which may still have the old one.",
        advice="Check the service on that node before a switchover, and fix the command.",
    ),
    EventReason(
        "DiskSpaceLow", W, "a disk of {node} is nearly full: {cause}",
        meaning="The file system of the node's data directory has less than 10% and less than 2 GiB or 20,000 inodes "
        "left. When it is full, hasys continues with the space that it has reserved, but other programs cannot.",
        advice="Free some space on that node. `df -h` and `df -i` show the usage.",
    ),
    EventReason(
        "CheckIncomplete", W, "{node} cannot complete a check: {cause}",
        meaning="A file or a name service keeps the node from finishing its comparison with the other nodes, or its "
        "check of the scheduled jobs. The groups keep running and can fail over, but a difference may go unnoticed.",
        advice="Repair the mount, file or service that the message names. The node repeats the check by itself.",
    ),
    EventReason(
        "FileDamaged", W, "{path} on {node} is not as hasys wrote it: {cause}",
        meaning="One of the files in which hasys keeps its own state was changed, cut short, removed, or replaced with "
        "an older version.",
        advice="Check the node's disk with `dmesg` and `smartctl -H`. Make sure that no backup or cleanup program "
        "writes to the directories of hasys. The status shows whether anything else must be done.",
    ),
    # Certificate events, reported by each member about itself.
    EventReason(
        "CertificateEnds", W, "the certificate of {node} expires {cause}",
        meaning="Recorded 60, 30, 14, 7, 3, 2 and 1 days before the expiry. Clients and the web manager reject a "
        "member whose certificate has expired, and all certificates from `hasys init` expire on the same day.",
        advice="The automatic renewal has failed, and the member's log says why. Run `hasys cluster cert renew "
        "--member NODE` on the machine with the CA key. No restart is needed.",
    ),
    EventReason(
        "CertificateRenewed", N, "the certificate of {node} was renewed and is valid until {cause}",
        meaning="The certificate was renewed manually, or automatically a year before its expiry.",
    ),
    # Monitor events, reported by agents.
    EventReason(
        "DrillPassed", N, "{group} started successfully on {node} in a drill",
        meaning="A scheduled [drill](../guides/test-failover.md) of the group passed.",
        measures="the time from the first step to the last monitor result",
    ),
    EventReason(
        "DrillFailed", W, "{group} failed to start on {node} in a drill: {cause}",
        meaning="A scheduled [drill](../guides/test-failover.md) of the group failed. The group keeps serving, but a "
        "failover to that node would fail.",
        advice="Fix the problem in the message, then run `hasys doctor drill`.",
    ),
    EventReason(
        "GroupBackupCompleted", N, "{node} completed backup {cause} of {group}",
        meaning="The first backup of the group succeeded, or the first one after a failure or a delay.",
    ),
    EventReason(
        "GroupBackupFailed", W, "{node} could not back up {group}: {cause}",
        meaning="A backup of the group failed. The service is not affected. hasys retries a scheduled backup after a "
        "minute, and then at growing intervals of up to 30 minutes.",
        advice="Correct the cause, and run `hasys data backup GROUP`.",
    ),
    EventReason(
        "GroupBackupOverdue", W, "the backup of {group} is overdue: {cause}",
        meaning="A scheduled backup is late by its interval, but by at least 10 minutes and at most 6 hours.",
        advice="`hasys status` shows whether a backup is running or has failed.",
    ),
    EventReason(
        "MassChangeDetected", C, "unusually many files of {group} were overwritten, renamed or removed: {cause}",
        meaning="A backup found that much of a directory has lost its content, as after ransomware, a mistake or a "
        "large upgrade. The backup before the change is kept 30 days longer than others.",
        advice="If the change was not intended, remove its cause, and restore the backup in the message. "
        "`hasys data backups GROUP` lists all backups.",
    ),
    EventReason(
        "BackupsMissing", C, "{node} no longer finds recent backups of {group}: {cause}",
        meaning="Backups have left the repository before they expired. Ransomware often deletes backups first.",
        advice="Find out who deleted them, and check that every node sees the same repository.",
    ),
    EventReason(
        "BackupMaintenanceFailed", W, "{node} could not check or clean up the backups of {group}: {cause}",
        meaning="The daily check of the repository failed, or the deletion of expired backups. Backups continue.",
        advice="Correct the cause. If the repository refuses deletions on purpose, run "
        "`hasys data backup GROUP --append-only`.",
    ),
    EventReason(
        "BackupMaintenancePassed", N, "the backups of {group} passed their check again",
        meaning="The check of the repository and the deletion of expired backups succeeded after a failure.",
    ),
    EventReason(
        "MonitorFailed", W, "monitor {resource} failed on {node}: {cause}",
        meaning="The monitor reached its limit of consecutive failures, and has used up its restarts, if it has any. "
        "Its action follows.",
        advice="Fix what the monitor checks, or adjust its thresholds.",
    ),
    EventReason(
        "MonitorRecovered", N, "monitor {resource} recovered on {node}",
        meaning="The first check after a failure has passed.",
    ),
    EventReason(
        "MonitorRestart", W, "monitor {resource} triggered a restart on {node}: {cause}",
        meaning="The monitor attempts a local recovery by restarting its resource or running its command.",
        advice="If this happens repeatedly, fix what the monitor checks.",
    ),
    EventReason(
        "TickleAcksSent", N, "{node} is resetting the clients of the previous node of {resource}: {cause}",
        meaning="The node has taken an address over and sent tickle ACKs, so that the clients of the previous node "
        "stop waiting and reconnect. The count includes connections that had just been closed.",
    ),
    EventReason(
        "AddressTaken", C, "another machine is using the address of {resource} on {node}: {cause}",
        meaning="Another machine responds for the address. hasys has announced the address again.",
        advice="Find the machine by its MAC address and remove the IP address from it.",
    ),
    EventReason(
        "Fenced", W, "{group} was fenced on {node}: {cause}",
        meaning="The guard has stopped all resources of the group.",
        advice="Run `hasys events --history GROUP` to see why the node lost the group.",
    ),
    # Guard events, forwarded by the agent as soon as it can.
    EventReason(
        "GuardFenced", W, "the guard of {node} fenced {group}: {cause}",
        meaning="The guard fenced these groups. Their programs were killed and could not save their state, unless the "
        "cause says that they were stopped in order. The brackets show when each step finished, counted from the "
        "start of the fence.",
        advice="Run `hasys events --history GROUP` to see why the node lost the group.",
    ),
    EventReason(
        "FileSystemStopped", W, "a disk of {group} is still mounted on {node}: {cause}",
        meaning="A fence could not unmount the disk, so it flushed the file system and blocked further writes. The "
        "group can run on another node.",
        advice="Remove whatever keeps the disk mounted, or reboot the node at a convenient time. Until then the group "
        "cannot return to this node.",
    ),
    EventReason(
        "SplitBrain", C, "{group} ran on both nodes at the same time: {cause}",
        meaning="Under the policy gateway or arbiter, both nodes were running the group. An operator forced a "
        "failover, a paused virtual machine resumed, or both nodes reached the router but not each other. One node "
        "stops the group, and its replicated data goes to the quarantine.",
        advice="On the node that stopped the group, run `hasys data quarantine list`, and merge the data that you "
        "need, or put all of it back with `hasys data restore GROUP --quarantine ID`. Then check for a virtual "
        "machine that was paused or restored from a snapshot, filters between the nodes, or a second router with the "
        "same MAC address.",
    ),
    EventReason(
        "NodeFencedItself", W, "{node} fenced itself: {cause}",
        meaning="A fence did not finish, or the watchdog expired. The event is recorded after the reboot, from the "
        "guard's crash log.",
        advice="Find out why the item in the message could not be stopped.",
    ),
    EventReason(
        "NodeWentDown", W, "{node} is back: {cause}",
        meaning="The node went down without handing over its groups. The event is recorded after the reboot, from the "
        "guard's crash log.",
        advice="Find out why the machine went down.",
    ),
)  # fmt: skip
CATALOG: dict[str, EventReason] = {row.name: row for row in _REASONS}
"""All event reasons, by name."""

_NODE_PROBLEM_RESOLVED = "node_alert.resolved", "the problem that {node} reported as {cause} is resolved"
"""The code and the template for a problem of the node itself, whose name would otherwise appear twice."""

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
    if name == "ProblemResolved":  # Its cause is the reason of an earlier event.
        values["cause"] = standard_term(str(values["cause"]))
        if values["resource"] == values["node"]:
            return msg(*_NODE_PROBLEM_RESOLVED, **values)[:MAX_MESSAGE_CHARS]
    return msg(f"event.{name}", get_reason(name).template, **values)[:MAX_MESSAGE_CHARS]


def format_advice(name: str) -> str:
    """Return the advice for an event reason as a message with a code, or "" if there is none."""
    advice = get_reason(name).advice
    return msg(f"advice.{name}", advice) if advice else ""


def coded_templates() -> Iterator[tuple[str, str]]:
    """Yield the code and template of each message that :func:`format_message` or :func:`format_advice` returns."""
    yield _NODE_PROBLEM_RESOLVED
    for reason in _REASONS:
        yield f"event.{reason.name}", reason.template
        if reason.advice:
            yield f"advice.{reason.name}", reason.advice
