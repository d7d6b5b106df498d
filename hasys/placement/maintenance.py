"""Maintenance mode of a group or a node, in which hasys neither restarts nor moves anything by itself.

The leader treats a group in maintenance mode as paused, and assigns no group to a node in maintenance mode. The agents
do the rest (:mod:`hasys.reconciler.groups.supervision`). Leases and fencing are not affected.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group, Operation, OperationType
from hasys.model.coded_messages import concat, msg
from hasys.placement.decision_builder import DecisionBuilder

OPERATION_TYPES = (OperationType.START_MAINTENANCE, OperationType.END_MAINTENANCE)


def explain_maintenance(group: Group, view: ClusterView) -> str:
    """Return whether the group itself, its farm or its node is in maintenance mode, or "" if none of them is."""
    for candidate in (group, view.groups.get(group.owner)):
        if candidate is not None and candidate.record.maintenance:
            return _describe(candidate.name, is_on=True)
    return explain_node_maintenance(group.assignment.node, view)


def explain_node_maintenance(name: str, view: ClusterView) -> str:
    """Return a message if the node is in maintenance mode, or "" otherwise."""
    node = view.nodes.get(name)
    return _describe(name, is_on=True) if node is not None and node.record.maintenance else ""


def set_mode(builder: DecisionBuilder, op: Operation) -> str:
    """Start or end the maintenance mode of the operation's group or node, or return why it cannot start yet."""
    is_on = op.type is OperationType.START_MAINTENANCE
    if is_on and (restarting := _find_restarting_group(op, builder.view)):
        return msg(
            "maintenance.restart_in_progress",
            "{group} is restarting, and its programs will start again; repeat this command when the restart has ended",
            group=restarting,
        )
    requester = msg("maintenance.requested_by", t"requested by {op.actor}")
    cause = requester + (concat(": ", op.reason) if op.reason else "")
    stored = cause if is_on else ""
    message = _describe(op.group or op.node, is_on=is_on)
    if op.group:
        record = builder.groups[op.group].record
        builder.set_group_record(op.group, replace(record, maintenance=stored))
        if bool(record.maintenance) != is_on:
            reason = "GroupMaintenanceStarted" if is_on else "GroupMaintenanceEnded"
            builder.add_group_event(op.group, reason, actor=op.actor, cause=cause)
        if not is_on and (remaining := explain_maintenance(builder.groups[op.group], builder.view)):
            message = msg("maintenance.still_inherited", "{message}, but {reason}", message=message, reason=remaining)
    else:
        node_record = builder.nodes[op.node].record
        builder.set_node_record(op.node, replace(node_record, maintenance=stored))
        if bool(node_record.maintenance) != is_on:
            reason = "NodeMaintenanceStarted" if is_on else "NodeMaintenanceEnded"
            builder.add_node_event(op.node, reason, actor=op.actor, cause=cause)
    builder.finish_operation(op, True, message)
    return ""


def _find_restarting_group(op: Operation, view: ClusterView) -> str:
    """Return a group of the operation's target that restarts in place, or ""."""
    for other in view.operations:
        is_restart = other.type is OperationType.RESTART and other.executor and other.record.is_running
        if is_restart and (other.group == op.group if op.group else other.executor == op.node):
            return other.group
    return ""


def _describe(name: str, *, is_on: bool) -> str:
    if is_on:
        return msg("maintenance.is_on", t"{name} is in maintenance mode")
    return msg("maintenance.is_off", t"{name} is not in maintenance mode")
