"""What a failover's time is made of, as the leader knows it: how long it took to notice, what it waited for. Pure."""

from __future__ import annotations

from hasys.model.records import Assignment
from hasys.model.view import ClusterView, Group, Node
from hasys.placement import networks
from hasys.placement.conditions import condition_of, timeout_start

START_TIMEOUT_SECONDS = 300.0
"""Seconds that a start may take before the operation that asked for it ends as failed (the start itself goes on)."""


def fault_duration(group: Group, view: ClusterView) -> float:
    """Seconds since the holder was last heard, since it told of its network, or since monitors spoke against it; 0 when
    nothing does: an order, or a failure that was acted on when it was told."""
    holder = group.assignment.node
    node = view.nodes.get(holder)
    if node is None:
        return 0.0
    if condition_of(node, view).is_lost:
        return max(0.0, view.now - timeout_start(node, view))
    since = [finding.since for finding in group.findings_against(holder)]
    if networks.holder_fault(group, view) is not None:
        since.append(node.seen.networks_since)
    return max((view.now - (view.leader_since if start is None else start) for start in since), default=0.0)


def explain_handover(assignment: Assignment, previous: Node | None, group: str) -> str:
    """Why the node of the assignment may have the group now."""
    if assignment.previous_node in ("", assignment.node) or previous is None:
        return "nobody else held it"
    if previous.record.fence_confirmed:
        return f"an operator confirmed that {assignment.previous_node} is off"
    if previous.seen.released.get(group, 0) >= assignment.previous_epoch:
        return f"{assignment.previous_node} released it"
    return f"the lease of {assignment.previous_node} is over"
