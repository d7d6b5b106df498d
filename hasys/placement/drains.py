"""Drain a node. Its groups move elsewhere, and it receives none until it is undrained."""

from dataclasses import replace

from hasys.model.cluster_view import Group, Operation
from hasys.model.coded_messages import msg
from hasys.placement import farms, group_rules, node_selection, promotable_eligibility
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.failover_timing_breakdown import START_TIMEOUT_SECONDS


def begin(builder: DecisionBuilder, op: Operation) -> str:
    """Begin a drain, and return the reason if it is refused.

    A drain with ``reason: shutdown`` lasts only for the node's current boot, and stops the groups that cannot move
    elsewhere.
    """
    node = builder.nodes[op.node]
    if op.reason == "shutdown":
        if not node.seen.boot_id:
            return msg(
                "placement.drain_guard_unreachable",
                t"the guard of {op.node} is unreachable, so there is nothing to hand over",
            )
        builder.set_node_record(op.node, replace(node.record, shutdown_boot_id=node.seen.boot_id))
    elif not node.record.drained:
        builder.set_node_record(op.node, replace(node.record, drained=True))
    builder.add_node_event(op.node, "NodeDrained", actor=op.actor, cause=op.cause)
    builder.start_operation(op)
    return ""


def undrain(builder: DecisionBuilder, op: Operation) -> str:
    node = builder.nodes[op.node]
    if node.is_leaving:
        builder.set_node_record(op.node, replace(node.record, drained=False, shutdown_boot_id=""))
    for other in builder.view.operations:
        if other.record.job_wait_until and not other.group and other.node == op.node:
            builder.finish_operation(other, False, _describe_cancellation(op.node))
    builder.add_node_event(op.node, "NodeUndrained", actor=op.actor, cause=op.cause)
    builder.finish_operation(op, True, msg("placement.undrained", t"{op.node} can take groups again"))
    return ""


def _describe_cancellation(node: str) -> str:
    return msg("placement.drain_cancelled", t"{node} was undrained before the drain finished")


def groups_on_node(builder: DecisionBuilder, node: str) -> list[Group]:
    """Return the groups that are assigned to the node or that it may still hold."""
    return [group for group in builder.groups.values() if group.assignment.node == node or node in group.seen.may_hold]


def _is_move_undecided(builder: DecisionBuilder, group: Group) -> bool:
    """Return whether only a later pass can tell if the group can move.

    This is the case while a quorum override is being adopted or a destination is being brought in sync, or if this
    decision has just changed the assignment. A follower moves only after its anchors.
    """
    anchors = group_rules.anchors_of(group, builder.view)
    return any(anchor.is_moving and anchor.assignment.node == group.assignment.node for anchor in anchors) or any(
        member.seen.override_epochs or member.record.destination or builder.has_new_epoch(member.name)
        for member in (group, *anchors)
    )


def check_progress(builder: DecisionBuilder, op: Operation) -> None:
    """Finish a drain when the node is empty, when a group cannot move, or when the deadline has passed."""
    node = builder.nodes[op.node]
    if not node.is_leaving:
        builder.finish_operation(op, False, _describe_cancellation(op.node))
        return
    remaining = groups_on_node(builder, op.node)
    if not (remaining or node.record.shutdown_boot_id):
        remaining = [group for group in builder.groups.values() if promotable_eligibility.may_return_to(op.node, group)]
    if not remaining:
        builder.finish_operation(op, True, msg("placement.drain_finished", t"{op.node} has no groups"))
        return
    stuck = [
        group
        for group in remaining
        if group.assignment.node == op.node and not (group.is_moving or _is_move_undecided(builder, group))
    ]
    # Its clients drain.
    stuck = [group for group in stuck if not (group.owner and farms.explain_planned_stop(group, builder.view))]
    if stuck:
        first = min(stuck, key=lambda group: len(group_rules.anchors_of(group, builder.view)))
        obstacles = node_selection.describe_ineligible_nodes(first, builder.view, without=[op.node])
        names = ", ".join(sorted(group.name for group in stuck))
        stay, them = ("stays", "it") if len(stuck) == 1 else ("stay", "them")
        text = msg(
            "placement.drain_no_target",
            "{names} {en_stay} on {node} until another node can take {en_them}: {reason}",
            names=names,
            en_stay=stay,
            node=op.node,
            en_them=them,
            reason=obstacles,
        )
        builder.finish_operation(op, False, text)
        return
    deadline = (
        builder.stall_start_time(op.since, *remaining)
        + max(group.stop_timeout + (group.drain if group.owner else 0.0) for group in remaining)
        + START_TIMEOUT_SECONDS
    )
    if builder.check_deadline_or_schedule(deadline):
        builder.finish_operation(
            op,
            False,
            msg(
                "placement.drain_timed_out",
                "{node} still holds {names}",
                node=op.node,
                names=", ".join(group.name for group in remaining),
            ),
        )
