"""The role of a node in a group as users see it: Active, Standby, or the reason why it is neither."""

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import msg
from hasys.model.placement_records import NodeState, Phase, boot_hash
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
    survivor = find_survivor(group, view)
    if node == survivor:
        return ACTIVE
    if node == assignment.node:
        if survivor or state is NodeState.LOST or is_record_unconfirmed(group, view):
            return (NodeState.NOT_READY if state is NodeState.READY else state).value
        if group.phase in (Phase.RUNNING, Phase.DEGRADED):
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


def find_survivor(group: Group, view: ClusterView) -> str:
    """Return the node that has taken the group over without a leader, until the record shows the group there.

    The leader adopts a takeover only after its discovery, which takes two TTLs after a cold start.
    """
    assigned = group.assignment.node
    survivor = assigned if is_being_adopted(group) else ""
    # In a pair, the survivor's guard has reported to both stores before the leader answers it for the first time.
    reported = min(group.seen.unbounded_overrides, default="") if view.two_node_takeover else ""
    if (claimant := group.quorum_override_holder or reported) not in ("", assigned):
        survivor = claimant
    is_present = survivor in view.nodes and not condition_of(view.nodes[survivor], view).is_lost
    return survivor if is_present and not group.farm else ""


def is_record_unconfirmed(group: Group, view: ClusterView) -> bool:
    """Return whether a group of a pair is recorded as serving on a node that may have rebooted since.

    Nothing is committed while one of two nodes is off, so the record can be arbitrarily old.
    """
    node = view.nodes.get(group.assignment.node)
    if node is None or group.farm or not view.two_node_takeover or group.phase not in (Phase.RUNNING, Phase.DEGRADED):
        return False
    boot = boot_hash(node.seen.boot_id or node.seen.last_boot)
    return not boot or any(r.boot not in (0, boot) for r in group.resources if group.is_resource_report_current(r))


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
    if node == group.assignment.node or role_of(node, group, view) in (ACTIVE, STANDBY, STOPPING):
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
