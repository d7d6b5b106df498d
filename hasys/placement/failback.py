"""Move a healthy group gracefully to a better node.

A group moves if its monitors with action Prefer favor another node. A group with failback enabled also returns to a
node that meets more of its placement preferences or has a higher priority, once all involved have been stable for the
configured time.
"""

from hasys.model.coded_messages import msg
from hasys.model.monitor_failures import MonitorAction
from hasys.model.placement_records import Phase
from hasys.model.timing import format_seconds
from hasys.placement import group_rules, network_fault_failover, node_selection, pre_switchover_sync
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.role_table import AutomationPolicy, automation_policy_of

SETTLE_SECONDS = 3.0
"""The time for which a monitor must have preferred another node, in case other nodes report the same result."""


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Move a healthy group to a node that has a higher priority or that its monitors prefer.

    If the better node has not been Ready for long enough, schedule a check for when it will have been.
    """
    group = builder.groups[name]
    if (
        group.is_moving
        or group.phase is not Phase.RUNNING
        or automation_policy_of(group, builder.view) is not AutomationPolicy.AUTO
    ):
        return
    preferred = node_selection.select_monitor_preferred_node(group, builder.view)
    if preferred is not None:
        since = max(builder.wait_start_time(finding.since) for finding in group.findings)
        if builder.check_deadline_or_schedule(since + SETTLE_SECONDS):
            pre_switchover_sync.move_without_loss(
                builder,
                name,
                preferred,
                group.describe_monitor_failures(group.assignment.node, MonitorAction.PREFER),
            )
        return
    if group.failback is None or _was_placed_by_operator(builder, name):
        return
    target = find_failback_target(builder, name)
    if target is None:
        return
    named = (builder.groups[other] for other in group.rules.named if other in builder.groups)
    due = (
        max(
            *(builder.wait_start_time(other.seen.phase_since) for other in named),
            builder.wait_start_time(group.seen.phase_since),
            builder.wait_start_time(builder.nodes[target].seen.state_since),
        )
        + group.failback
    )
    if builder.check_deadline_or_schedule(due):
        pre_switchover_sync.move_without_loss(builder, name, target, _describe_failback(builder, name, target))


def _describe_failback(builder: DecisionBuilder, name: str, target: str) -> str:
    group = builder.groups[name]
    here, there = (
        group_rules.count_unmet_preferences(node, group, builder.view) for node in (group.assignment.node, target)
    )
    if there < here:
        return msg("placement.rule_failback", "failback: {node} meets more of its placement preferences", node=target)
    return msg(
        "placement.failback",
        "failback: {node} has been healthy for {duration}",
        node=target,
        duration=format_seconds(group.failback or 0.0),
    )


def find_failback_target(builder: DecisionBuilder, name: str) -> str | None:
    """Return the best node that ranks higher than the current one and has no known problem, or None."""
    group = builder.groups[name]
    holder, priorities = group.assignment.node, {candidate.node: candidate.priority for candidate in group.candidates}

    def rank(node: str) -> tuple[int, int]:
        return group_rules.count_unmet_preferences(node, group, builder.view), -priorities[node]

    for node in sorted(node_selection.eligible_nodes(group, builder.view, without=[holder]), key=rank):
        if holder not in priorities or rank(node) >= rank(holder):
            return None  # The remaining nodes rank no higher.
        objection = (
            group.describe_monitor_failures(node)
            or group.describe_monitor_failures(node, MonitorAction.PREFER)
            or node_selection.find_planned_move_problem(node, group, builder.view)
        )
        if (
            node not in group.record.failures
            and not objection
            and not network_fault_failover.fault_level(group, node, builder.view)
        ):
            return node
    return None


def _was_placed_by_operator(builder: DecisionBuilder, name: str) -> bool:
    """Return whether an operator's command put the group on its current node."""
    assignment = builder.groups[name].assignment
    return bool(assignment.operation) and assignment.attempt == 0
