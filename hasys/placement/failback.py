"""Move a healthy group gracefully to a better node.

A group moves if its monitors with action Prefer favor another node. A group with failback enabled also returns to a
node of higher priority once both have been stable for the configured time.
"""

from __future__ import annotations

from hasys.model.coded_messages import msg
from hasys.model.monitor_failures import MonitorAction
from hasys.model.placement_records import Phase
from hasys.model.timing import format_seconds
from hasys.placement import network_fault_failover, node_selection, pre_switchover_sync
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
    due = (
        max(
            builder.wait_start_time(group.seen.phase_since),
            builder.wait_start_time(builder.nodes[target].seen.state_since),
        )
        + group.failback
    )
    if builder.check_deadline_or_schedule(due):
        pre_switchover_sync.move_without_loss(
            builder,
            name,
            target,
            msg(
                "placement.failback",
                "failback: {node} has been healthy for {duration}",
                node=target,
                duration=format_seconds(group.failback),
            ),
        )


def find_failback_target(builder: DecisionBuilder, name: str) -> str | None:
    """Return the best node of higher priority that has no known problem, or None."""
    group = builder.groups[name]
    current = group.find_candidate(group.assignment.node)
    for node in node_selection.eligible_nodes(group, builder.view, without=[group.assignment.node]):
        other = group.find_candidate(node)
        if current is None or other is None or other.priority <= current.priority:
            return None  # The remaining nodes have no higher priority.
        objection = (
            group.describe_monitor_failures(node)
            or group.describe_monitor_failures(node, MonitorAction.PREFER)
            or node_selection.find_preflight_problem(node, group, builder.view)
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
