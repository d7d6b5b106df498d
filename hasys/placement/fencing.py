"""Decide when a fence agent powers off a lost node, and record the result. An agent performs the fence.

A lease expires by itself, so an address alone never requires a node to be powered off. This level of fencing exists
because a node whose guard is dead may still run programs and keep disks mounted. A fence is requested once per loss. A
failure is left to an operator, because power-cycling a machine in a loop fixes nothing.
"""

from dataclasses import replace

from hasys.model.cluster_view import Node, Operation
from hasys.model.coded_messages import concat, msg
from hasys.model.placement_records import FencingRecord
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_conditions import has_recent_contact, node_loss_deadline

REPORT_GRACE_SECONDS = 30.0
"""The time, after the longest duration of the fence, within which the executing node must report the result."""


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Request a fence if the node has been lost for long enough and may hold something.

    A recorded failure is cleared when the node is in contact again.
    """
    node = builder.nodes[name]
    fencing = node.fencing
    if fencing is None:
        return
    if has_recent_contact(node, builder.view):
        if fencing.record.failed:
            builder.finish_fence_operation(name)
        return
    if fencing.record != FencingRecord() or not _needs_fence(builder, node):
        return
    if builder.view.may_serve_unseen(name):
        return  # If the node boots while it is still cut off, it starts its groups. Only an operator can prevent that.
    due = node_loss_deadline(node, builder.view) + fencing.delay
    executor = next(
        (
            candidate
            for candidate in fencing.nodes or sorted(builder.nodes)
            if candidate != name and _can_run_fence_agent(builder, candidate)
        ),
        "",
    )
    if builder.check_deadline_or_schedule(due) and executor:
        cause = msg(
            "placement.fence_executor",
            "{node} with {agent}: {reason}",
            node=executor,
            agent=fencing.agent,
            reason=builder.get_node_condition(name).reason,
        )
        builder.request_fence(name, executor, cause)
        builder.add_node_event(name, "FenceStarted", cause=cause)


def begin(builder: DecisionBuilder, op: Operation) -> str:
    """Start a fence operation, which the executing agent then picks up. Return the reason if it is refused."""
    if _is_target_back_or_removed(builder, op):
        builder.finish_fence_operation(op.node)
        return msg("placement.fence_target_back", t"{op.node} is reachable again")
    builder.start_operation(op)
    return ""


def check_progress(builder: DecisionBuilder, op: Operation) -> None:
    """Finish a fence operation when its result has arrived, it has timed out, or its executor is unavailable."""
    if op.outcome and op.succeeded:
        builder.finish_fence_operation(op.node)
        # A target that is back was rebooted, and its next boot is in contact.
        if not _is_target_back_or_removed(builder, op) and not builder.view.may_serve_unseen(op.node):
            record_powered_off(builder, op.node)
            builder.add_node_event(op.node, "NodeFenced", cause=concat(op.executor, ": ", op.outcome))
        builder.finish_operation(op, True, concat(op.executor, ": ", op.outcome))
    elif op.outcome:
        builder.finish_fence_operation(op.node, op.outcome)
        builder.add_node_event(op.node, "FenceFailed", cause=concat(op.executor, ": ", op.outcome))
        builder.finish_operation(op, False, concat(op.executor, ": ", op.outcome))
    else:
        deadline = builder.wait_start_time(op.since) + op.timeout + REPORT_GRACE_SECONDS
        if builder.check_deadline_or_schedule(deadline) or not _can_run_fence_agent(builder, op.executor):
            builder.finish_fence_operation(op.node)
            builder.finish_operation(
                op, False, msg("placement.fence_no_result", "{node} did not report a result", node=op.executor)
            )


def record_powered_off(builder: DecisionBuilder, name: str) -> None:
    """Record that the node is powered off, which frees everything that its last boot held."""
    node = builder.nodes[name]
    builder.set_node_record(name, replace(node.record, fence_confirmed=True, fence_boot_id=node.seen.last_boot))


def _needs_fence(builder: DecisionBuilder, node: Node) -> bool:
    """Return whether the node is lost, is not known to be off, and may hold part of a group."""
    if not builder.get_node_condition(node.name).is_lost or node.record.fence_confirmed or node.record.shutdown_boot_id:
        return False
    return any(
        node.name in group.seen.may_hold or node.name in (group.assignment.node, group.assignment.previous_node)
        for group in builder.groups.values()
    )


def _can_run_fence_agent(builder: DecisionBuilder, name: str) -> bool:
    node = builder.nodes.get(name)
    return node is not None and node.runs_groups and node.seen.agent_alive and has_recent_contact(node, builder.view)


def _is_target_back_or_removed(builder: DecisionBuilder, op: Operation) -> bool:
    node = builder.nodes.get(op.node)
    return node is None or has_recent_contact(node, builder.view)
