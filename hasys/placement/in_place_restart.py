"""The leader's part in the restart of a group that is not a farm.

The Active's agent does the work (:mod:`hasys.reconciler.groups.restart`). The assignment does not change, and every
fault during a restart is handled as at any other time.
"""

from hasys.model.cluster_view import ClusterView, Group, Operation, OperationType
from hasys.model.coded_messages import msg
from hasys.model.placement_records import Phase, ResourceState
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.failover_timing_breakdown import START_TIMEOUT_SECONDS
from hasys.placement.maintenance import explain_maintenance

_HELD_PHASES = (Phase.RUNNING, Phase.DEGRADED, Phase.FAILED, Phase.BLOCKED)


def find_running(group: Group, view: ClusterView) -> Operation | None:
    """Return the restart that the group's node is carrying out, or None."""
    for op in view.operations:
        is_restart = op.type is OperationType.RESTART and op.group == group.name and op.executor
        if is_restart and op.record.is_running and op.record.epoch == group.assignment.epoch:
            return op
    return None


def begin(builder: DecisionBuilder, op: Operation) -> str:
    """Let the agent begin, or return the reason why the restart is refused."""
    group = builder.groups[op.group]
    is_held = group.phase in _HELD_PHASES and not builder.has_new_epoch(op.group)
    if not is_held or op.executor != group.assignment.node or not _is_available(builder, op.executor):
        return msg(
            "restart.not_serving",
            t"{op.group} is starting or moving, or its node does not respond; see 'hasys status {op.group}'",
        )
    if find_running(group, builder.view) is not None:
        return msg("restart.in_progress", t"{op.group} is already restarting")
    if cause := explain_maintenance(group, builder.view):
        return msg("restart.in_maintenance", t"{cause}; end that with 'hasys maintenance off' first")
    builder.start_operation(op, group.assignment.epoch)
    return ""


def _is_available(builder: DecisionBuilder, node: str) -> bool:
    return (
        node in builder.nodes and builder.nodes[node].seen.agent_alive and not builder.get_node_condition(node).is_lost
    )


def check_progress(builder: DecisionBuilder, op: Operation) -> None:
    """Finish the restart of a group that is still on its node, once the result is known or overdue."""
    group = builder.groups[op.group]
    # The result can arrive before the states of the resources.
    is_settled = all(item.state in (ResourceState.RUNNING, ResourceState.FAILED) for item in group.resources)
    deadline = builder.stall_start_time(op.since, group) + group.stop_timeout + START_TIMEOUT_SECONDS
    if op.outcome and (is_settled or not op.succeeded):
        builder.finish_operation(op, op.succeeded, op.outcome, op.record.epoch)
    elif group.phase in (Phase.FAILED, Phase.BLOCKED) and not _is_available(builder, op.executor):
        builder.finish_operation(op, False, group.record.reason, op.record.epoch)
    elif builder.check_deadline_or_schedule(deadline):
        message = msg("restart.overdue", t"{op.group} is still restarting; see 'hasys status {op.group}'")
        builder.finish_operation(op, False, message, op.record.epoch)
    else:
        return
    if group.phase is Phase.DEGRADED:  # The warning was withheld during the restart.
        builder.add_group_event(op.group, "GroupDegraded", node=group.assignment.node, cause=group.record.reason)
