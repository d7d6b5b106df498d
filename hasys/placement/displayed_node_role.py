"""The role of a node in a group as users see it: Active, Standby, or the reason why it is neither."""

from __future__ import annotations

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import msg
from hasys.model.placement_records import NodeState, Phase
from hasys.placement import farms, group_dependencies, maintenance, network_fault_failover, node_selection
from hasys.placement.node_conditions import condition_of
from hasys.placement.role_table_outcomes import FORGET_FAILURES_SECONDS

ACTIVE, STANDBY, STARTING, STOPPING, FAILED = "Active", "Standby", "Starting", "Stopping", "Failed"


def role_of(node: str, group: Group, view: ClusterView) -> str:
    """Return Active, Standby, Starting, Stopping or Failed, or the node state that prevents the Standby role."""
    if group.farm:
        return _farm_role_of(node, group, view)
    assignment = group.assignment
    info = view.nodes.get(node)
    state = condition_of(info, view).state if info is not None else NodeState.LOST
    if survivor := _find_unadopted_survivor(group, view):
        if node == survivor:
            return ACTIVE
        if node == assignment.node:
            return state.value
    if node == assignment.node:
        if state is NodeState.LOST:
            return state.value
        if group.phase in (Phase.RUNNING, Phase.DEGRADED) or is_being_adopted(group):
            return ACTIVE
        if group.phase in (Phase.FAILED, Phase.BLOCKED) and not group_dependencies.is_waiting_for_dependency(group):
            return FAILED
        return STARTING
    if node == assignment.previous_node and group.is_moving:
        return STOPPING
    if state is not NodeState.READY:
        return state.value
    if maintenance.explain_node_maintenance(node, view):
        return NodeState.NOT_READY.value
    if network_fault_failover.fault_blocking_all_clients(
        group, node, view
    ) is not None or node_selection.find_preflight_problem(node, group, view):
        return NodeState.NOT_READY.value
    return FAILED if node in group.record.failures else STANDBY


def is_being_adopted(group: Group) -> bool:
    """Return whether a recorded failover only confirms a takeover, so that the group is already on its new node."""
    return group.phase is Phase.FAILING_OVER and group.assignment.node in group.seen.override_epochs


def _find_unadopted_survivor(group: Group, view: ClusterView) -> str:
    """Return the node that has taken the group over, while the assignment still names the node that is returning."""
    survivor, assigned = group.quorum_override_holder, view.nodes.get(group.assignment.node)
    if survivor not in view.nodes or assigned is None or survivor == assigned.name:
        return ""
    is_returning = condition_of(assigned, view).state is not NodeState.READY
    return survivor if is_returning and not condition_of(view.nodes[survivor], view).is_lost else ""


def _farm_role_of(node: str, farm: Group, view: ClusterView) -> str:
    """Return Active for a node that serves the farm's clients, and otherwise the role of its instance."""
    instance = farms.instances_by_node(farm, view).get(node)
    if instance is None:
        return STARTING
    return (
        ACTIVE
        if farms.is_serving(instance, view)
        else role
        if (role := role_of(node, instance, view)) != ACTIVE
        else STARTING
    )


def explain_not_standby(node: str, group: Group, view: ClusterView) -> str:
    """Return what keeps a node that does not hold the group from being its Standby, or ""."""
    if group.farm:
        instance = farms.instances_by_node(group, view).get(node)
        return farms.explain_no_clients(instance, view) if instance is not None else ""
    if node == group.assignment.node or role_of(node, group, view) in (STANDBY, STOPPING):
        return ""
    failure = group.record.failures.get(node)
    earlier_failure = (
        msg(
            "placement.earlier_failure",
            "{message}; cleared after {group} has run for {minutes:g} min",
            message=failure.message,
            group=group.name,
            minutes=FORGET_FAILURES_SECONDS / 60,
        )
        if failure
        else ""
    )
    return (
        node_selection.find_obstacle(node, group, view)
        or node_selection.find_preflight_problem(node, group, view)
        or earlier_failure
    )
