"""Explain the timing of a failover: how long detection took, and what the new node waited for."""

from hasys.model.cluster_view import ClusterView, Group, Node
from hasys.model.coded_messages import msg
from hasys.model.placement_records import Assignment
from hasys.placement import network_fault_failover
from hasys.placement.node_conditions import condition_of, node_timeout_start_time

START_TIMEOUT_SECONDS = 300.0
"""The time that a start may take before the operation that requested it fails. The start itself continues."""


def fault_duration(group: Group, view: ClusterView) -> float:
    """Return the seconds for which the fault on the group's node has lasted.

    The time counts from the node's last contact, from its report of a network fault, or from the failure of a monitor.
    It is 0 if there is no such fault, as for an operator's command or a failure that was handled as soon as it was
    reported.
    """
    holder = group.assignment.node
    node = view.nodes.get(holder)
    if node is None:
        return 0.0
    if condition_of(node, view).is_lost:
        return max(0.0, view.now - node_timeout_start_time(node, view))
    since = [finding.since for finding in group.monitor_failures_on(holder)]
    if network_fault_failover.holder_fault_requiring_move(group, view) is not None:
        since.append(node.seen.networks_since)
    return max((view.now - (view.leader_since if start is None else start) for start in since), default=0.0)


def explain_takeover_allowed(
    assignment: Assignment, previous: Node | None, group: str, *, is_held: bool = False
) -> str:
    """Return why the assigned node may take the group now."""
    if assignment.carried or is_held:
        return msg("placement.handover_carried", "the group is already running there")
    if assignment.previous_node in ("", assignment.node) or previous is None:
        return msg("placement.handover_no_holder", "no other node held the group")
    if previous.record.fence_confirmed:
        return msg(
            "placement.handover_fence_confirmed",
            "{node} is confirmed to be powered off",
            node=assignment.previous_node,
        )
    if previous.seen.released.get(group, 0) >= assignment.previous_epoch:
        return msg("placement.handover_released", "{node} released the group", node=assignment.previous_node)
    return msg("placement.handover_lease_expired", "the lease of {node} expired", node=assignment.previous_node)
