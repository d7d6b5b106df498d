"""Supervise a planned move, which waits a limited time for the old node to stop the group."""

from hasys.model.cluster_view import Group, OperationType, Resource
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.placement_records import ResourceState
from hasys.placement import network_fault_failover
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_conditions import node_loss_deadline

_GRACEFUL_OPERATIONS = (OperationType.SWITCHOVER, OperationType.STOP)
CUT_OFF_STOP_SECONDS = 2.0
"""The time allowed for a graceful stop on a node that clients cannot reach. After that the group is fenced."""


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Continue a planned move. If the old node takes too long, fence the group there and report the blocker."""
    group = builder.groups[name]
    assignment = group.assignment
    if not group.is_moving:
        previous = builder.nodes.get(assignment.previous_node)
        is_released = previous is not None and previous.seen.released.get(name, 0) >= assignment.previous_epoch
        if is_previous_holder_ruled_out(group) and not assignment.revoked and not is_released and not group.deleting:
            # Its grant expired without a release, so the new node need not wait for one.
            builder.set_group_assignment(name, assignment.without_released_holders(group.seen.may_hold))
        return
    previous = builder.nodes.get(assignment.previous_node)
    deadline = _stop_deadline(builder, group)
    if previous is None or builder.get_node_condition(assignment.previous_node).is_lost:
        cause = msg("placement.lost_while_stopping", "{node} was lost during the stop", node=assignment.previous_node)
    elif builder.now >= deadline:
        cause = msg(
            "placement.stop_timed_out", "the stop timed out; {reason}", reason=describe_unstopped_resources(group)
        )
    else:
        builder.check_deadline_or_schedule(deadline)
        builder.check_deadline_or_schedule(node_loss_deadline(previous, builder.view))
        return
    if blocker := _explain_rollback(builder, group):
        builder.set_group_assignment(
            name,
            assignment.revert_to_previous_holder(
                msg(
                    "placement.move_rolled_back",
                    "the move was rolled back to {node}: {reason}",
                    node=assignment.previous_node,
                    reason=blocker,
                )
            ),
        )
        builder.add_group_event(name, "MoveTurnedBack", node=assignment.previous_node, cause=blocker)
        return
    builder.set_group_assignment(name, assignment.revoke_previous_holder())
    builder.add_group_event(name, "StopOverdue", node=assignment.previous_node, cause=cause)


def _stop_deadline(builder: DecisionBuilder, group: Group) -> float:
    """Return the time at which the old node is fenced. Progress postpones it only if no fault has caused the move."""
    assignment, began = group.assignment, builder.wait_start_time(group.seen.epoch_since)
    name = assignment.previous_node
    if network_fault_failover.fault_blocking_all_clients(group, name, builder.view) is not None:
        return began + min(group.stop_timeout, CUT_OFF_STOP_SECONDS)
    node, failure = builder.nodes.get(name), group.record.failures.get(name)
    has_fault = (
        (node is not None and node.seen.disk_failed)
        or (failure is not None and failure.epoch == assignment.previous_epoch)
        or (not assignment.operation and group.monitor_failures_on(name))
        or (not assignment.operation and network_fault_failover.fault_level(group, name, builder.view))
    )
    return (began if has_fault and assignment.node else builder.stall_start_time(began, group)) + group.stop_timeout


def _explain_rollback(builder: DecisionBuilder, group: Group) -> str:
    """Return why an overdue move should be rolled back, or "" if the group should be taken by force.

    A move is rolled back if an operator moved or stopped a serving group and only a busy disk is left. The group had
    then better continue on its node than be cut off there. Every other kind of move has a reason why the group must not
    stay.
    """
    assignment = group.assignment
    remaining = unstopped_resources(group)
    is_requested = any(
        op.name == assignment.operation and op.type in _GRACEFUL_OPERATIONS for op in builder.view.operations
    )
    failure = group.record.failures.get(assignment.previous_node)
    if (
        not is_requested
        or not builder.get_node_condition(assignment.previous_node).is_ready
        or (failure and failure.epoch == assignment.previous_epoch)
    ):
        return ""
    if not remaining or not all(resource.is_disk for resource in remaining):
        return ""
    return join_texts(
        "; ",
        (
            resource.message
            or msg("placement.resource_not_stopping", "{resource} did not stop", resource=resource.name)
            for resource in remaining
        ),
    )


def is_previous_holder_ruled_out(group: Group) -> bool:
    """Return whether the recorded previous holder is proven not to hold the group any more."""
    assignment = group.assignment
    return bool(assignment.previous_node) and (
        assignment.previous_node == assignment.node or assignment.previous_node not in group.seen.may_hold
    )


def describe_unstopped_resources(group: Group) -> str:
    """Describe the resources that the previous holder has not stopped."""
    remaining = [
        msg("placement.resource_state", "{resource} is {state}", resource=resource.name, state=resource.state.value)
        + (concat(": ", resource.message) if resource.message else "")
        for resource in unstopped_resources(group)
    ]
    return (
        msg("placement.stop_blocked_by", "blocked by {reason}", reason=join_texts("; ", remaining))
        if remaining
        else msg("placement.no_stop_report", "no report from {node}", node=group.assignment.previous_node)
    )


def unstopped_resources(group: Group) -> list[Resource]:
    """Return the resources that the previous holder has not stopped, according to its last report."""
    assignment = group.assignment
    holder = (assignment.previous_node, assignment.previous_epoch)
    return [
        resource
        for resource in group.resources
        if (resource.node, resource.epoch) == holder and resource.state is not ResourceState.STOPPED
    ]
