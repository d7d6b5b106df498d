"""Enforce the mandatory placement rules, by moving a group that violates one and by delaying starts during moves.

Assignments change at once, but a group needs time to stop. The record ``placement_wait`` covers that time: it is
written together with a new assignment, and the agent starts no resource while it is set. Two groups that must be apart
therefore never run on one node, even while they exchange their nodes.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group, Operation
from hasys.model.coded_messages import concat, msg
from hasys.model.placement_records import Phase
from hasys.model.timing import SYNC_TIMEOUT_SECONDS
from hasys.placement import adoptions, database_eligibility, group_rules, node_selection, pre_switchover_sync
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import PhaseOverride, has_begun_to_start, phase_of

POLL_SECONDS = 0.25
"""The interval between decisions while a start is delayed. No event announces that a grant has expired."""


def yield_node(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Move a group gracefully off a node that its rules forbid, or stop it if no node is left."""
    group = builder.groups[name]
    if group.is_moving or group.assignment.node in group.seen.override_epochs:
        return None  # Another move now would cut the graceful stop of the previous holder short.
    node = node_selection.select_node_to_yield_to(group, builder.view)
    loss = node_selection.explain_planned_loss(node, group, builder.view) if node is not None else ""
    if loss and not _yields_to_move(group, builder.view):
        return Phase.DEGRADED, concat(cause, "; ", loss)
    needs_sync = node is not None and bool(group.outdated_data_reason(node))
    if node is not None and needs_sync and database_eligibility.can_prepare(group, builder.view):
        if not _has_sync_timed_out(builder, group):
            pre_switchover_sync.renew_destination(builder, name, node)
            return Phase.DEGRADED, msg(
                "placement.rule_syncing", t"{cause}; moving to {node} once the replica there is in sync"
            )
        node = None
    if node is None:
        builder.move_group(name, "", cause, "GroupUnassigned")
    else:
        builder.move_group(name, node, cause, "MoveStarted")
    return None


def _yields_to_move(group: Group, view: ClusterView) -> bool:
    """Return whether a group that the rules name is out of service because it moves or fails over.

    A planned move has asked for losses before it began. A first start and ``hasys start`` can wait.
    """
    for other in (view.groups[name] for name in group.rules.mandatory if name in view.groups):
        is_automatic = other.assignment.epoch > 1 and not other.assignment.operation
        if other.assignment.previous_node or (is_automatic and other.phase not in (Phase.RUNNING, Phase.DEGRADED)):
            return True
    return False


def _has_sync_timed_out(builder: DecisionBuilder, group: Group) -> bool:
    """Return whether another group has waited too long for this group's node."""
    waiting = (
        other
        for other in group_rules.apart_groups(group, builder.view)
        if other.assignment.node == group.assignment.node and other.record.placement_wait
    )
    return any(
        builder.check_deadline_or_schedule(builder.wait_start_time(other.seen.epoch_since) + SYNC_TIMEOUT_SECONDS)
        for other in waiting
    )


def record_start_delay(builder: DecisionBuilder, name: str) -> None:
    """Record why the group must not begin to start on its node yet.

    Call this after every change of the group's assignment, so that both are written in one transaction.
    """
    group = builder.groups[name]
    reason, is_stuck = _find_start_delay(group, builder.view)
    if reason != group.record.placement_wait:
        builder.set_group_record(name, replace(group.record, placement_wait=reason))
    if reason and not is_stuck:
        builder.check_deadline_or_schedule(builder.now + POLL_SECONDS)


def start_delay_phase(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Return the phase of a group that would start but for a placement rule, or None."""
    group = builder.groups[name]
    reason, is_stuck = _find_start_delay(group, builder.view)
    if not reason:
        return None
    phase, _ = phase_of(group, moved=builder.has_new_epoch(name))
    if phase not in (Phase.STARTING, Phase.FAILING_OVER):
        return None
    return Phase.BLOCKED if is_stuck else phase, reason


def _find_start_delay(group: Group, view: ClusterView) -> tuple[str, bool]:
    """Return why the group must not begin to start on its node, and whether that lasts until an operator acts."""
    node = group.assignment.node
    if not node or not (group.rules.mandatory or group.name in view.yielding_groups):
        return "", False
    if adoptions.is_pinned(group):
        return "", False  # Its service already runs.
    # A group that has begun gets this too, because it would start again if its node rebooted.
    if violation := group_rules.explain_violation(group, view):
        pinned = group_rules.explain_pinned(group, view)
        is_stuck = bool(pinned) or not group_rules.has_live_holder(group, view)
        return concat(violation, "; ", pinned) if pinned else violation, is_stuck
    if has_begun_to_start(group):
        return "", False
    for other in group_rules.apart_groups(group, view):
        if other.assignment.node == node:
            pinned = group_rules.explain_pinned(other, view)
            reason = _describe_wait(other, node)
            return concat(reason, "; ", pinned) if pinned else reason, bool(pinned)
        if node in _former_holders(other):
            return _describe_wait(other, node), _is_blocked_by_holder(other)
    for anchor in group_rules.anchors_of(group, view):
        if elsewhere := _former_holders(anchor) - {node}:
            return _describe_wait(anchor, min(elsewhere)), _is_blocked_by_holder(anchor)
    return "", False


def _former_holders(group: Group) -> set[str]:
    """Return the nodes on which an earlier epoch of the group may still run."""
    recorded = {node for node, _ in group.assignment.previous_holders}
    return (recorded & group.seen.may_hold) | set(group.seen.override_epochs)


def _is_blocked_by_holder(group: Group) -> bool:
    return group.phase is Phase.BLOCKED and group.assignment.revoked


def _describe_wait(other: Group, node: str) -> str:
    return msg("placement.rule_waiting", "waiting for {group} to stop on {node}", group=other.name, node=node)


def wait_for_anchor(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Return the phase of an unassigned follower whose anchor has no node either, or None for any other group."""
    group = builder.groups[name]
    anchor = builder.groups.get(group.rules.with_group)
    if anchor is None or anchor.assignment.node:
        return None
    return Phase.STOPPED, group_rules.explain_rule_at(group.nodes_by_priority[0], group, builder.view)


# ---------------------------------------------------------------- operators' commands
def explain_refused_switchover(group: Group, view: ClusterView) -> str:
    """Return why a follower that is on its anchor's node cannot be moved by itself, or "" for any other group."""
    anchors = group_rules.anchors_of(group, view)
    if not anchors or not group.assignment.node or anchors[0].assignment.node != group.assignment.node:
        return ""
    return msg(
        "placement.rule_switch_anchor",
        "{group} must run with {other}; run 'hasys switchover {anchor}' to move them together",
        group=group.name,
        other=anchors[0].name,
        anchor=anchors[-1].name,
    )


def offer_anchor_switchover(group: Group, view: ClusterView) -> str:
    """Return a suffix with the command that brings the anchor to a node on which the follower can run, or ""."""
    anchors = group_rules.anchors_of(group, view)
    if not anchors:
        return ""
    for node in node_selection.eligible_nodes(anchors[-1], view, without=[anchors[-1].assignment.node]):
        if not node_selection.find_stranded_groups(node, anchors[-1], view):
            return "; " + msg(
                "placement.rule_offer_switchover",
                "to start it on {node}, run 'hasys switchover {anchor} --to {node}'",
                node=node,
                anchor=anchors[-1].name,
            )
    return ""


def try_stop_while_yielding(builder: DecisionBuilder, op: Operation) -> bool:
    """Let a stop command take over a stop that a rule has begun, and return whether there is such a stop."""
    group = builder.groups[op.group]
    if not group.rules.mandatory or group.assignment.node:
        return False
    stopped = replace(group.assignment, stopped=True, cause=op.cause, operation=op.name)
    builder.set_group_record(op.group, replace(group.record, assignment=stopped, starts_at=op.until))
    builder.start_operation(op, stopped.epoch)
    return True


def try_start_with_anchor(builder: DecisionBuilder, op: Operation) -> bool:
    """Let a follower start as soon as its anchor does, and return whether the anchor has no node now."""
    group = builder.groups[op.group]
    phase = wait_for_anchor(builder, op.group)
    if phase is None or group.record.paused:
        return False
    builder.set_group_assignment(op.group, replace(group.assignment, stopped=False))
    anchor = group.rules.with_group
    message = msg("placement.rule_starts_later", "{reason}; it starts with {anchor}", reason=phase[1], anchor=anchor)
    builder.finish_operation(op, False, message, group.assignment.epoch)
    return True


def stopping_followers_warning(name: str, view: ClusterView) -> str:
    """Return a notice for an operator who stops a group that has followers, or "" if it has none."""
    followers = [
        other.name
        for other in map(view.groups.get, group_rules.affected_groups(name, view))
        if other is not None
        and not other.assignment.stopped
        and not group_rules.explain_pinned(other, view)
        and name in (anchor.name for anchor in group_rules.anchors_of(other, view))
    ]
    if not followers:
        return ""
    return msg(
        "placement.rule_followers_stop",
        "these groups stop and start with {group}: {names}",
        group=name,
        names=", ".join(followers),
    )
