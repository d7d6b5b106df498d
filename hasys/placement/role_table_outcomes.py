"""Carry out the outcomes of the role table (see :mod:`hasys.placement.role_table`), with one function for each.

A function may return a phase override, which is the phase and reason of a group that is waiting for something.
Otherwise the phase is derived from the group's resources.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, msg
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.placement_records import GroupFailureRecord, NodeState, Phase
from hasys.placement import (
    agent_loss,
    failback,
    failover_limits,
    group_dependencies,
    group_rules,
    maintenance,
    network_fault_failover,
    node_selection,
    pre_switchover_sync,
    restored_replicas,
    rule_enforcement,
)
from hasys.placement.backoff import backoff_delay
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import PhaseOverride, has_stale_reports, phase_of
from hasys.placement.node_conditions import NO_AGENT, discovery_deadline
from hasys.placement.role_table import (
    AutomationPolicy,
    GroupSituation,
    Outcome,
    automation_policy_of,
    list_failed_vital_resources,
)

FORGET_FAILURES_SECONDS = 600.0
"""The time in the Running phase after which earlier failures are forgotten. Each node is tried once until then."""
STABLE_RUN_SECONDS = 60.0
"""A group that ran this long before it failed is not flapping, so its first retry has no delay."""
REFENCE_SECONDS = 5.0
"""A guard that fences a group this soon after its start is likely to do so again, so the next start waits this long."""


def apply_outcome(
    builder: DecisionBuilder, name: str, situation: GroupSituation, outcome: Outcome, cause: str
) -> PhaseOverride:
    """Carry out the action, such as a move or a retry, that the group's situation and failover policy call for.

    ``outcome`` comes from the role table. ``cause`` describes the situation for the event history.
    """
    return (_BLOCK_HANDLERS[situation] if outcome is Outcome.BLOCK else _OUTCOME_HANDLERS[outcome])(
        builder, name, cause
    )


# ---------------------------------------------------------------- one function per outcome
def _stay_or_fail_back(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Leave the group on its node, forget old failures, and consider a failback."""
    group = builder.groups[name]
    can_forget = group.record.failures and group.phase is Phase.RUNNING
    if can_forget and builder.check_deadline_or_schedule(
        builder.wait_start_time(group.seen.phase_since) + FORGET_FAILURES_SECONDS
    ):
        builder.set_group_record(name, replace(group.record, failures={}))
    phase_override = _report_unavoidable_network_fault(builder, name) or _handle_lost_agent(builder, name)
    if phase_override is None and builder.groups[name].assignment == group.assignment:
        failback.reconcile(builder, name)
    return phase_override


def _report_unavoidable_network_fault(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Report a network fault on the group's node when no other node is better, so that the group stays."""
    group = builder.groups[name]
    view, holder = builder.view, group.assignment.node
    fault = network_fault_failover.holder_fault_requiring_move(group, view)
    if fault is None or view.now < network_fault_failover.peer_fault_report_deadline(group, fault, view):
        return None
    phase, _ = phase_of(group, moved=builder.has_new_epoch(name))
    if phase not in (Phase.RUNNING, Phase.DEGRADED, Phase.STARTING):
        return None
    drawbacks = node_selection.describe_all_node_problems(group, view, without=[holder])
    reason = msg(
        "placement.fault_no_better_node",
        "{node}: {cause}; no better node is available: {reason}",
        node=holder,
        cause=fault.text,
        reason=drawbacks,
    )
    return Phase.STARTING if phase is Phase.STARTING else Phase.DEGRADED, reason


def _handle_lost_agent(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Report or move a group on a node whose agent has been absent for the grace period."""
    group, view = builder.groups[name], builder.view
    node = builder.nodes[group.assignment.node]
    if node.record.state is not NodeState.NOT_READY or builder.get_node_condition(node.name) != NO_AGENT:
        return None
    deadline = builder.wait_start_time(node.seen.state_since) + view.timing.agent_grace
    if not builder.check_deadline_or_schedule(deadline):
        return None
    is_replaceable = agent_loss.is_replaceable(group, node, view)
    if has_stale_reports(group, view):  # The node has rebooted, so its guard has nothing to fence.
        cause = msg(
            "placement.awaits_agent",
            "the group cannot start on {node}, whose agent is not running; run 'hasys doctor' on {node}",
            node=node.name,
        )
        if is_replaceable and not group.owner:
            return _fail_over(builder, name, cause)
        return Phase.STARTING, cause, Reason(ReasonKind.AWAITS_AGENT, (node.name,))
    if is_replaceable:
        return None
    reason = msg(
        "placement.runs_without_agent",
        "the group is not monitored, because the agent of {node} is not running; run 'hasys doctor' on {node}",
        node=node.name,
    )
    return _mark_degraded(group, builder.view, reason, Reason(ReasonKind.UNMONITORED, (node.name,)))


def _assign_unheld_group(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Assign a group that no node holds. After a cluster start, the preferred node is given time to appear."""
    group = builder.groups[name]
    if group.is_moving:
        return None
    if phase_override := rule_enforcement.wait_for_anchor(builder, name):
        return phase_override
    node = node_selection.select_node(group, builder.view)
    deadline = discovery_deadline(builder.view)
    preferred = _preferred_node(builder, group)
    if builder.now < deadline and node != preferred:
        builder.check_deadline_or_schedule(deadline)
        return Phase.STOPPED, (
            msg("placement.waiting_for_preferred", "waiting for {node}, which may still be starting", node=preferred)
            if preferred
            else msg("placement.waiting_for_any_node", "waiting for a node that may still be starting")
        )
    if node is None:
        return _report_no_eligible_node(group, builder.view)
    operation = group.assignment.operation if group.owner else ""  # A rolling restart tracks its instances by this.
    builder.set_group_assignment(
        name,
        group.assignment.move_to(
            node,
            msg("placement.was_unassigned", "it was assigned to the best available node"),
            operation=operation,
            revoke=False,
        ),
    )
    cause = (
        msg("placement.rule_best_node", "it is the best Ready node under the group's placement rules")
        if group.rules.named or name in builder.view.yielding_groups
        else msg("placement.first_ready_node", "it is the group's first Ready node")
    )
    builder.add_group_event(name, "GroupAssigned", node=node, cause=cause)
    return None


def _report_no_eligible_node(group: Group, view: ClusterView) -> PhaseOverride:
    is_planned = any(view.nodes[node].is_leaving for node in group.nodes_by_priority if node in view.nodes)
    text = msg(
        "placement.no_eligible_node",
        "no node can run the group: {reason}",
        reason=node_selection.describe_ineligible_nodes(group, view),
    )
    advice, choice = rule_enforcement.offer_anchor_switchover(group, view), NO_REASON
    if not advice:
        advice, choice = restored_replicas.offer_forced_start(group, view)
    exclusion = node_selection.find_exclusion_reason(group, view)
    return Phase.STOPPED if is_planned else Phase.BLOCKED, text + advice, exclusion if exclusion.kind else choice


def _preferred_node(builder: DecisionBuilder, group: Group) -> str | None:
    """Return the node that would be selected if every member were healthy, except those confirmed to be off."""
    unmet_preferences = partial(group_rules.count_unmet_preferences, group=group, view=builder.view)
    for name in sorted(group.nodes_by_priority, key=unmet_preferences):
        node = builder.nodes.get(name)
        is_away = node is None or node.is_leaving or bool(node_selection.explain_manual_only(name, group, builder.view))
        is_away = is_away or bool(group_rules.find_obstacle(name, group, builder.view))
        is_away = is_away or (node is not None and node.record.fence_confirmed)
        if node is not None and node.runs_groups and not is_away and name not in group.record.failures:
            return name
    return None


def _fail_over(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    group = builder.groups[name]
    holder = group.assignment.node
    node = node_selection.select_node(group, builder.view, without=[holder])
    if node is None and group.owner:
        return Phase.BLOCKED, msg(
            "placement.instance_waits_for_node",
            "{cause}; the instance starts when {node} is back",
            cause=cause,
            node=holder,
        )
    if node is None:
        obstacles = node_selection.describe_ineligible_nodes(group, builder.view, without=[holder])
        text = msg(
            "placement.no_failover_target",
            "{cause}; no other node can take the group: {reason}",
            cause=cause,
            reason=obstacles,
        )
        return Phase.BLOCKED, text, node_selection.find_exclusion_reason(group, builder.view, without=[holder])
    _revoke_and_reassign(builder, name, node, cause)
    return None


def _revoke_and_reassign(builder: DecisionBuilder, name: str, node: str, cause: str) -> None:
    holder = builder.groups[name].assignment.node
    builder.move_group(name, node, cause, "RestartOnNode" if node == holder else "FailoverStarted", revoke=True)


def _restart_fenced(builder: DecisionBuilder, name: str, cause: str, *, elsewhere: bool) -> PhaseOverride:
    """Restart a group that its guard has fenced.

    The group is down, so the fastest start is the best one, unless that was just tried.
    """
    group = builder.groups[name]
    holder = group.assignment.node
    is_recent = group.seen.epoch_since is not None and builder.now < group.seen.epoch_since + REFENCE_SECONDS
    if not node_selection.find_obstacle(holder, group, builder.view) and not is_recent:
        _revoke_and_reassign(builder, name, holder, cause)
        return None
    other = node_selection.select_node(group, builder.view, without=[holder]) if elsewhere else None
    if other is not None and not (is_recent and group.assignment.previous_node == other):
        _revoke_and_reassign(builder, name, other, cause)
        return None
    if is_recent and group.seen.epoch_since is not None:
        builder.check_deadline_or_schedule(group.seen.epoch_since + REFENCE_SECONDS)
        return Phase.FAILED, msg("placement.fenced_after_start", t"{cause} (right after starting); retrying shortly")
    excluded = [] if elsewhere else [candidate.node for candidate in group.candidates if candidate.node != holder]
    obstacles = node_selection.describe_ineligible_nodes(group, builder.view, without=excluded)
    text = msg(
        "placement.waiting_for_eligible_node",
        "{cause}; waiting for an eligible node: {reason}",
        cause=cause,
        reason=obstacles,
    )
    return Phase.BLOCKED, text, node_selection.find_exclusion_reason(group, builder.view, without=excluded)


def _move_off_leaving_node(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Move a group gracefully off a node that is leaving.

    If no other node can take the group, a node that shuts down stops it and a drained node keeps it. A drained node
    also keeps it while the only other node has a preflight problem, or while the move would stop another group. Only a
    shutdown justifies the loss of what is not replicated.
    """
    group = builder.groups[name]
    holder = group.assignment.node
    # The guard of a holder with an override has yet to replace it with the assignment.
    if group.is_moving or holder in group.seen.override_epochs:
        return None
    node, info = node_selection.select_node(group, builder.view, without=[holder]), builder.nodes.get(holder)
    must_leave = info is None or bool(info.record.shutdown_boot_id) or group.find_candidate(holder) is None
    is_drained = info is not None and info.record.drained
    find_objection = node_selection.find_planned_move_problem if is_drained else node_selection.find_preflight_problem
    if group.promotions and node_selection.is_holder_unfit(group, builder.view):
        # As in a failover, a current instance is tried despite its lag.
        group = replace(group, promotions={key: replace(record, faults={}) for key, record in group.promotions.items()})
    if node is not None and (loss := node_selection.explain_planned_loss(node, group, builder.view)):
        return None if is_drained else _mark_degraded(group, builder.view, concat(cause, "; ", loss))
    if node is not None and (must_leave or not find_objection(node, group, builder.view)):
        pre_switchover_sync.move_without_loss(builder, name, node, cause)
    elif must_leave:
        return _stop_or_delete(
            builder,
            name,
            msg("placement.stopped_without_target", t"{cause}, and no other node can take the group"),
        )
    return None


def _move_off_unusable_node(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Move a group off a node on which it cannot serve any client.

    This is done as a planned move, because the guard is reachable and its release comes sooner than the end of its
    lease. The stop gets less time than usual (see :func:`hasys.placement.switchover_stop_supervisor.reconcile`).
    """
    group = builder.groups[name]
    holder = group.assignment.node
    node = node_selection.select_node(group, builder.view, without=[holder])
    if group.is_moving or node is None:
        return None
    builder.move_group(name, node, cause, "FailoverStarted")
    return None


def _stop_or_delete(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Stop the group gracefully, and delete it once it is marked for deletion and no node can hold it."""
    group = builder.groups[name]
    if group.is_moving:
        return None
    if group.assignment.node:
        builder.move_group(name, "", cause, "GroupUnassigned")
    elif group.deleting and not group.seen.may_hold:
        builder.add_group_deleted_event(name)
        builder.delete_group(name)
    return None


def _move_or_retry(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Handle a resource that has failed permanently on its node.

    Each node is tried once. After that the group is retried with backoff, so that it does not bounce between nodes.
    """
    group = builder.groups[name]
    holder = group.assignment.node
    if group.record.waits:
        return Phase.FAILED, concat(cause, "; ", group_dependencies.describe_missing_dependencies(builder, name))
    was_stable = (
        group.phase is Phase.RUNNING
        and builder.now >= builder.wait_start_time(group.seen.phase_since) + STABLE_RUN_SECONDS
    )
    if group.phase is not Phase.FAILED or _has_failed_since_refusal(group):
        _count_failure(builder, name, cause)
        group = builder.groups[name]
    node = node_selection.select_node_without_failures(group, builder.view, without=[holder])
    if node is not None:
        builder.move_group(name, node, cause, "MoveStarted")
        return None
    due = builder.now if group.phase is not Phase.FAILED else builder.wait_start_time(group.seen.phase_since)
    due += 0.0 if was_stable else backoff_delay(_failure_count(group, holder))
    if not builder.check_deadline_or_schedule(due):
        preconditions = node_selection.describe_unmet_preconditions(group)
        if group.owner:
            return Phase.FAILED, msg("placement.instance_backoff", t"{cause}; retrying with backoff")
        return Phase.FAILED, (
            msg("placement.retry_backoff", t"{cause}; no other node is left to try, retrying with backoff")
            + preconditions
            + node_selection.offer_manual_successor(group, builder.view)
        )
    if not was_stable:
        _retry_on_least_failed_node(builder, name, msg("placement.backoff_elapsed", "the backoff delay has elapsed"))
        return None
    _retry_on_least_failed_node(builder, name, cause, without=[holder])
    # A Running group would otherwise become Degraded, which means that it serves.
    return (
        (Phase.FAILED, msg("placement.retrying_shortly", t"{cause}; retrying shortly"))
        if builder.groups[name].assignment.node == holder
        else None
    )


def _move_on_monitor_failure(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Move a running group whose monitor has failed to a better node, if there is one. Each node is tried once."""
    group = builder.groups[name]
    if group.is_moving:
        return None
    holder = group.assignment.node
    if explanation := group_dependencies.explain_dependency_as_cause(builder, name):
        return _mark_degraded(group, builder.view, concat(cause, "; ", explanation))
    if not builder.check_deadline_or_schedule(
        min(
            builder.wait_start_time(finding.since) + finding.grace_period
            for finding in group.monitor_failures_on(holder)
        )
    ):
        return _mark_degraded(group, builder.view, cause)
    node = node_selection.select_node_without_failures(group, builder.view, without=[holder])
    if node is None and group.owner:
        return _mark_degraded(
            group,
            builder.view,
            msg(
                "placement.instance_gets_no_clients",
                t"{cause}; the instance gets no clients while another node is serving",
            ),
        )
    if node is None:
        return _mark_degraded(
            group,
            builder.view,
            (
                msg("placement.no_better_node", t"{cause}; no better node is available")
                + node_selection.describe_unmet_preconditions(group)
            ),
        )
    if all(finding.is_tracking for finding in group.monitor_failures_on(holder)):
        builder.add_group_event(name, "StartFailed", node=holder, cause=cause)
    else:
        _count_failure(builder, name, cause)
    builder.move_group(name, node, cause, "MoveStarted")
    return None


def _stay_degraded(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    return _mark_degraded(
        builder.groups[name],
        builder.view,
        msg(
            "placement.degraded_until_switchover",
            "{cause}; {reason}; run 'hasys switchover {group}'",
            group=name,
            cause=cause,
            reason=_explain_no_automatic_move(builder, name),
        ),
    )


def _mark_degraded(group: Group, view: ClusterView, reason: str, typed: Reason = NO_REASON) -> PhaseOverride:
    """Mark a serving group as Degraded. Any other phase that follows from its resources takes precedence."""
    phase, detail = phase_of(group, moved=False)
    return (
        (Phase.DEGRADED, concat(reason, "; ", detail) if detail else reason, typed)
        if phase in (Phase.RUNNING, Phase.DEGRADED) and not has_stale_reports(group, view)
        else None
    )


def _stop_and_pause(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Stop the group at a monitor's request, and pause it so that only an operator can start it again."""
    if builder.groups[name].is_moving:
        return None
    builder.move_group(name, "", cause, "GroupUnassigned")
    builder.set_group_record(name, replace(builder.groups[name].record, paused=True))
    builder.add_group_event(name, "GroupPaused")
    return None


def _retry_on_least_failed_node(
    builder: DecisionBuilder, name: str, cause: str, *, without: Sequence[str] = ()
) -> None:
    """Retry the group on the node where it has failed least often, preferring another node to the current one.

    That way a broken node is not retried forever while another one may have recovered. If there is no other choice, the
    group is retried in place. A retry displaces no other group, which would otherwise move with every attempt.
    """
    group = builder.groups[name]
    holder = group.assignment.node
    nodes = [
        node
        for node in node_selection.eligible_nodes(group, builder.view, without=without)
        if not group_rules.displaces_group(node, group, builder.view)
    ]
    node = min(nodes, key=lambda candidate: (_failure_count(group, candidate), candidate == holder), default=holder)
    if node != holder:
        builder.move_group(name, node, cause, "Retrying")
        return
    builder.set_group_assignment(name, group.assignment.retry(cause))
    builder.add_group_event(name, "Retrying", node=node, cause=cause)


def _failure_count(group: Group, node: str) -> int:
    """Return the recorded number of times that the group has failed on this node."""
    previous = group.record.failures.get(node)
    return previous.count if previous else 0


def _has_failed_since_refusal(group: Group) -> bool:
    """Return whether a start after a repair in place has failed. The phase may have been Failed all the time."""
    failure = group.record.failures.get(group.assignment.node)
    return bool(failure and failure.refused) and any(not each.refused for each in list_failed_vital_resources(group))


def _count_failure(builder: DecisionBuilder, name: str, cause: str) -> None:
    group = builder.groups[name]
    holder, epoch = group.assignment.node, group.assignment.epoch
    previous = group.record.failures.get(holder)
    is_refused = {resource.refused for resource in list_failed_vital_resources(group)} == {True}
    if previous and not previous.refused:  # That failure still keeps other nodes from installing the same release.
        is_refused = False
    failure = GroupFailureRecord(epoch, cause, previous.count + 1 if previous else 1, is_refused)
    elsewhere = {node: previous for node, previous in group.record.failures.items() if node != holder}
    builder.set_group_record(name, replace(group.record, failures={**elsewhere, holder: failure}))
    builder.add_group_event(name, "StartFailed", node=holder, cause=cause)


# ---------------------------------------------------------------- decisions that Manual or a pause leave to an operator
def _explain_no_automatic_move(builder: DecisionBuilder, name: str) -> str:
    return explain_no_automatic_move(builder.groups[name], builder.view)


def explain_no_automatic_move(group: Group, view: ClusterView) -> str:
    """Return why the group does not move automatically."""
    policy = automation_policy_of(group, view)
    if policy is AutomationPolicy.LIMITED:
        return failover_limits.explain_limit(group)
    return maintenance.explain_maintenance(group, view) or (
        msg("placement.policy_paused", "the group is paused")
        if policy is AutomationPolicy.PAUSED
        else msg("placement.policy_manual", "the failover mode is Manual")
    )


def _await_manual_placement(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    last_cause = builder.groups[name].assignment.cause
    if reason := maintenance.explain_maintenance(builder.groups[name], builder.view):
        return Phase.STOPPED, concat(reason, "; ", last_cause) if last_cause else reason
    return Phase.STOPPED, (
        msg(
            "placement.unassigned_until_resumed",
            "not assigned to any node, and {reason}; run 'hasys maintenance off {group} --failover-only' or 'hasys "
            "switchover {group}'",
            group=name,
            reason=_explain_no_automatic_move(builder, name),
        )
        + (concat("; ", last_cause) if last_cause else "")
    )


def _await_manual_switchover(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    return Phase.BLOCKED, msg(
        "placement.blocked_until_switchover",
        "{cause}; {reason}; run 'hasys switchover {group}', or repair the node",
        group=name,
        cause=cause,
        reason=_explain_no_automatic_move(builder, name),
    )


def _await_manual_retry(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    is_limited = automation_policy_of(builder.groups[name], builder.view) is AutomationPolicy.LIMITED
    phase = Phase.BLOCKED if is_limited else Phase.FAILED
    if builder.groups[name].phase is not phase:
        _count_failure(builder, name, cause)
    return phase, msg(
        "placement.failed_until_retry",
        "{cause}; {reason}; run 'hasys retry {group}' or 'hasys switchover {group}'",
        group=name,
        cause=cause,
        reason=_explain_no_automatic_move(builder, name),
    )


def _stay_stopped(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Leave a stopped group as it is. The cause of its assignment already says who stopped it."""
    return None


_BLOCK_HANDLERS: dict[GroupSituation, Callable[[DecisionBuilder, str, str], PhaseOverride]] = {
    GroupSituation.STOPPED: _stay_stopped,
    GroupSituation.NOBODY: _await_manual_placement,
    GroupSituation.LOST: _await_manual_switchover,
    GroupSituation.GAVE_UP: _await_manual_switchover,
    GroupSituation.CUT_OFF: _await_manual_switchover,
    GroupSituation.NO_GATEWAY: _await_manual_switchover,
    GroupSituation.IDLE: _await_manual_switchover,
    GroupSituation.FAILED: _await_manual_retry,
}

_OUTCOME_HANDLERS: dict[Outcome, Callable[[DecisionBuilder, str, str], PhaseOverride]] = {
    Outcome.STAY: _stay_or_fail_back,
    Outcome.PLACE: _assign_unheld_group,
    Outcome.FAIL_OVER: _fail_over,
    Outcome.RESTART: partial(_restart_fenced, elsewhere=True),
    Outcome.RESTART_HERE: partial(_restart_fenced, elsewhere=False),
    Outcome.RETREAT: _move_or_retry,
    Outcome.EVADE: _move_on_monitor_failure,
    Outcome.HALT: _stop_and_pause,
    Outcome.STAY_UNFIT: _stay_degraded,
    Outcome.MOVE: _move_off_leaving_node,
    Outcome.ESCAPE: _move_off_unusable_node,
    Outcome.YIELD: rule_enforcement.yield_node,
    Outcome.STOP: _stop_or_delete,
}
