"""How a node stands: in contact or lost, fit to take a group or not, and when that will have to be asked again.

A node counts as in contact while it *confirms*: its keep-alives name a recent grant. One that is heard but deaf must
lose its groups like a silent one, so silence is counted from the last confirmation.
"""

from __future__ import annotations

from dataclasses import dataclass

from hasys.model.networks import LARGE_PACKETS_LOST
from hasys.model.records import NodeState
from hasys.model.timing import with_drift
from hasys.model.view import ClusterView, Group, Node


@dataclass(frozen=True, slots=True)
class NodeCondition:
    """The state of a node and, unless it is Ready, why. ``reason`` holds no running figures: it is stored."""

    state: NodeState
    reason: str = ""

    @property
    def is_ready(self) -> bool:
        return self.state is NodeState.READY

    @property
    def is_lost(self) -> bool:
        return self.state is NodeState.LOST


NOT_SEEN_YET = NodeCondition(NodeState.NOT_READY, "not heard yet")
"""Nothing is known under this leader, for or against the node."""
NO_AGENT = NodeCondition(NodeState.NOT_READY, "its agent does not run")


def discovery_timeout(view: ClusterView) -> float:
    """How long a new leader listens before it may call a node lost.

    A guard asks the lost leader within one keep-alive period, all stores after one retry, confirms at once; two of
    these may be lost.
    """
    return view.timing.keepalive + 3 * view.timing.retry + 2 * view.timing.rtt


def boot_grace(view: ClusterView) -> float:
    """How long after a cold start absence proves nothing: machines do not boot at the same instant."""
    return 2 * view.timing.ttl


def discovery_deadline(view: ClusterView) -> float:
    """When a new leader has heard everybody who can be heard."""
    return view.leader_since + (boot_grace(view) if view.cold else discovery_timeout(view))


def earlier_grants_expiry(view: ClusterView) -> float:
    """From when on a new leader can let another node have a group."""
    return view.silent_since + with_drift(view.timing.ttl)


def timeout_start(node: Node, view: ClusterView) -> float:
    """The moment from which the silence of a node counts."""
    base = max(view.silent_since, discovery_deadline(view) - view.timing.suspicion_timeout)
    last = last_contact(node, view)
    return base if last is None else max(last, base)


def last_contact(node: Node, view: ClusterView) -> float | None:
    """When the node was last heard while it heard us too; None: never."""
    last_seen, confirmed = node.seen.heard, node.seen.confirmed
    if last_seen is None or confirmed is None:
        return None
    return last_seen if last_seen - confirmed <= view.timing.leader_fallback else confirmed


def lost_at(node: Node, view: ClusterView) -> float:
    """When the node will count as lost unless it is heard again; already past: it is lost."""
    return timeout_start(node, view) + view.timing.suspicion_timeout


def is_in_contact(node: Node, view: ClusterView) -> bool:
    """Has this leader a fresh confirmation of the node? Not yet after another election, whatever this store heard when
    it led before: nothing that the guard says of itself is known."""
    last = last_contact(node, view)
    return bool(node.seen.boot_id) and last is not None and view.now < last + view.timing.suspicion_timeout


def condition_of(node: Node, view: ClusterView) -> NodeCondition:
    """The contract's node state with its reason."""
    record, seen = node.record, node.seen
    if not node.runs_groups:
        return (
            NodeCondition(NodeState.READY)
            if seen.connected
            else NodeCondition(NodeState.LOST, "its store does not answer")
        )
    if record.fence_confirmed and not is_in_contact(node, view):
        return NodeCondition(NodeState.LOST, "an operator confirmed that it is off")
    if view.now >= lost_at(node, view):
        cannot_receive = seen.heard is not None and view.now < seen.heard + view.timing.suspicion_timeout
        if record.shutdown_boot_id and not cannot_receive:
            return NodeCondition(NodeState.LOST, "it was shut down in order")
        return NodeCondition(NodeState.LOST, "it is heard but hears nothing" if cannot_receive else "no keep-alive")
    if last_contact(node, view) is None or not seen.boot_id:
        return NOT_SEEN_YET
    if node.is_leaving:
        return NodeCondition(NodeState.DRAINED, "by an operator" if record.drained else "it shuts down")
    if not seen.armed:
        return NodeCondition(NodeState.NOT_READY, seen.message or "its guard is not armed")
    if not seen.agent_alive:
        return NO_AGENT
    if LARGE_PACKETS_LOST in (seen.cut or ()):
        return NodeCondition(NodeState.NOT_READY, f"not reached at {LARGE_PACKETS_LOST}: the MTU differs on the way")
    if seen.disk_failed:
        return NodeCondition(NodeState.NOT_READY, seen.message or "its disk takes no writes")
    return NodeCondition(NodeState.READY)


def is_manual(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether the group may run on this node, but goes there only on a user's command."""
    info, candidate = view.nodes.get(node), group.candidate(node)
    if info is None or candidate is None:
        return False
    return info.site != view.primary_site if candidate.takeover is None else not candidate.takeover
