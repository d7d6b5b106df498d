"""Determine whether a node is in contact or lost, whether it can take a group, and when that can change.

A node is in contact while it *confirms*, which means that its keep-alives name a recent grant. A node that can send but
not receive must lose its groups like an unreachable one, so the timeout counts from the last confirmation.
"""

from dataclasses import dataclass, replace

from hasys.model.cluster_view import ClusterView, Group, Node
from hasys.model.coded_messages import msg
from hasys.model.message_codes import Code
from hasys.model.network_faults import LARGE_PACKETS_LOST
from hasys.model.placement_records import NodeState
from hasys.model.timing import add_clock_drift_margin


@dataclass(frozen=True, slots=True)
class NodeCondition:
    """The state of a node and, unless it is Ready, the reason.

    The reason is stored, so it must not contain values that change continuously.
    """

    state: NodeState
    reason: str = ""
    code: str = ""
    """The :class:`Code` of the reason, if programs must recognize it. It is not stored."""

    @property
    def is_ready(self) -> bool:
        return self.state is NodeState.READY

    @property
    def is_lost(self) -> bool:
        return self.state is NodeState.LOST


STORE_UNREACHABLE = msg("node_condition.store_unreachable", "its store is unreachable")
NO_KEEP_ALIVE = msg("node_condition.no_keep_alive", "no keep-alive")
DISK_NOT_WRITABLE = msg("node_condition.disk_failed", "its disk is not writable")
NOT_SEEN_YET = NodeCondition(NodeState.NOT_READY, msg("node_condition.not_seen_yet", "no contact yet"))
"""The condition of a node about which this leader knows nothing yet."""
NO_AGENT = NodeCondition(NodeState.NOT_READY, msg("node_condition.no_agent", "its agent is not running"))
MAX_RETURN_GRACE_SECONDS = 10.0
"""The longest time for which a new leader waits for the node of a frozen group."""


def discovery_timeout(view: ClusterView) -> float:
    """Return the seconds for which a new leader listens before it may declare a node lost.

    A guard contacts the old leader within one keep-alive period, contacts all stores after one retry, and confirms
    immediately. The timeout allows for the loss of two of these messages.
    """
    return view.timing.keepalive + 3 * view.timing.retry + 2 * view.timing.rtt


def cold_start_grace_seconds(view: ClusterView) -> float:
    """Return the seconds after a cold start in which a node may be absent, as machines do not all boot at once."""
    return 2 * view.timing.ttl


def discovery_deadline(view: ClusterView) -> float:
    """Return the time by which a new leader has heard from every reachable node."""
    return view.leader_since + (cold_start_grace_seconds(view) if view.cold else discovery_timeout(view))


def return_grace_seconds(node: Node, view: ClusterView) -> float:
    """Return how much longer a new leader listens for a node that may have frozen a group with replicated data.

    After a switch reboot the ports come up one by one, and a failover would restart a database that could continue. The
    wait is a fraction of the time without a leader, so it does not apply when only one member has failed.
    """
    outage = view.leader_since - view.silent_since
    if view.cold or outage < 2 * view.timing.ttl or node.seen.boot_id or node.record.state is NodeState.LOST:
        return 0.0
    groups = (group for group in view.groups.values() if group.assignment.node == node.name)
    has_replicas = any(group.has_directories or group.replicas for group in groups)
    return min(outage / 4, MAX_RETURN_GRACE_SECONDS) if has_replicas else 0.0


def earlier_grants_expiry(view: ClusterView) -> float:
    """Return the time at which all grants of earlier leaders have expired, so that groups can change nodes."""
    return view.silent_since + add_clock_drift_margin(view.timing.ttl)


def node_timeout_start_time(node: Node, view: ClusterView) -> float:
    """Return the time from which the node's timeout counts."""
    expected_by = discovery_deadline(view) + return_grace_seconds(node, view)
    base = max(view.silent_since, expected_by - view.timing.suspicion_timeout)
    last = last_contact(node, view)
    return base if last is None else max(last, base)


def last_contact(node: Node, view: ClusterView) -> float | None:
    """Return the last time at which the node and the leader could reach each other, or None if they never could."""
    last_seen, confirmed = node.seen.last_heard, node.seen.confirmed
    if last_seen is None or confirmed is None:
        return None
    return last_seen if last_seen - confirmed <= view.timing.leader_fallback else confirmed


def node_loss_deadline(node: Node, view: ClusterView) -> float:
    """Return the time at which the node counts as lost unless it makes contact again. It is past for a lost node."""
    return node_timeout_start_time(node, view) + view.timing.suspicion_timeout


def has_recent_contact(node: Node, view: ClusterView) -> bool:
    """Return whether the node has recently confirmed one of this leader's lease grants in a keep-alive.

    Right after an election this is false, even if this store received confirmations in an earlier term as leader,
    because the guard's current status is not known yet.
    """
    last = last_contact(node, view)
    return bool(node.seen.boot_id) and last is not None and view.now < last + view.timing.suspicion_timeout


def condition_of(node: Node, view: ClusterView) -> NodeCondition:
    """Return the node's state, as defined by the API, with its reason."""
    record, seen = node.record, node.seen
    if not node.runs_groups:
        return NodeCondition(NodeState.READY) if seen.connected else NodeCondition(NodeState.LOST, STORE_UNREACHABLE)
    if record.fence_confirmed and not has_recent_contact(node, view):
        return NodeCondition(NodeState.LOST, msg("node_condition.fence_confirmed", "it is confirmed to be powered off"))
    if view.now >= node_loss_deadline(node, view):
        cannot_receive = seen.last_heard is not None and view.now < seen.last_heard + view.timing.suspicion_timeout
        if record.shutdown_boot_id and not cannot_receive:
            return NodeCondition(NodeState.LOST, msg("node_condition.shut_down", "shut down gracefully"))
        return NodeCondition(
            NodeState.LOST,
            msg("node_condition.one_way", "it sends keep-alives but receives no replies")
            if cannot_receive
            else NO_KEEP_ALIVE,
        )
    if last_contact(node, view) is None or not seen.boot_id:
        return NOT_SEEN_YET
    if node.is_leaving:
        return NodeCondition(
            NodeState.DRAINED,
            msg("node_condition.drained_by_operator", "by an operator")
            if record.drained
            else msg("node_condition.shutting_down", "shutting down"),
        )
    if not seen.armed:
        return NodeCondition(
            NodeState.NOT_READY, seen.message or msg("node_condition.guard_not_armed", "its guard is not armed")
        )
    if not seen.agent_alive:
        return NO_AGENT
    if LARGE_PACKETS_LOST in (seen.unreachable_addresses or ()):
        reason = msg(
            "node_condition.large_packets_lost",
            "not reached at {en_addresses}: MTU mismatch on the path",
            en_addresses=LARGE_PACKETS_LOST,
        )
        return NodeCondition(NodeState.NOT_READY, reason, Code.PATH_FAULT)
    if seen.disk_failed:
        return NodeCondition(NodeState.NOT_READY, seen.message or DISK_NOT_WRITABLE)
    return NodeCondition(NodeState.READY)


def is_manual_only_target(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether the group may run on this node, but goes there only on a user's command."""
    info, candidate = view.nodes.get(node), group.find_candidate(node)
    if info is None or candidate is None:
        return False
    return info.site != view.primary_site if candidate.takeover is None else not candidate.takeover


def with_node_unreachable(name: str, view: ClusterView) -> ClusterView:
    """Return the view as if this leader had never heard from the node."""
    node = view.nodes[name]
    return view.with_node(replace(node, seen=replace(node.seen, last_heard=None, confirmed=None, connected=False)))
