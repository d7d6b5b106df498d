"""The reconcile pass for one group.

The pass continues any move in progress, applies the role table (see :mod:`hasys.placement.role_table` and
:mod:`hasys.placement.role_table_outcomes`), waits for other nodes that may hold the group (see
:mod:`hasys.placement.previous_holder_wait`), and records the resulting phase.
"""

import math
from dataclasses import replace

from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.placement_records import Assignment, Phase
from hasys.placement import (
    adoptions,
    directory_replica_eligibility,
    failover_limits,
    farm_relays,
    farms,
    group_dependencies,
    in_place_restart,
    maintenance,
    network_fault_failover,
    post_failover_reboot,
    pre_switchover_sync,
    previous_holder_wait,
    promotable_eligibility,
    restored_replicas,
    role_table_outcomes,
    rule_enforcement,
    scheduled_operations,
    switchover_stop_supervisor,
    unlogged_tables,
)
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import PhaseOverride, has_stale_reports, phase_of
from hasys.placement.node_conditions import node_loss_deadline
from hasys.placement.role_table import (
    FAULT_SITUATIONS,
    ROLE_TABLE,
    GroupSituation,
    automation_policy_of,
    situation_of,
    start_attempt_deadline,
)


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Decide what happens to one group, and record the result."""
    scheduled_operations.resume_if_due(builder, name)
    scheduled_operations.start_if_due(builder, name)
    promotable_eligibility.drop_unwatched_standbys(builder, name)
    group = builder.groups[name]
    if adoptions.is_pinned(group):
        _record_phase(builder, name, adoptions.reconcile(builder, name))
        return
    if blocked := _block_on_possible_takeover(builder, name):
        _record_phase(builder, name, blocked)
        return
    if previous_holder_wait.adopt_override(builder, name):
        _record_phase(builder, name, None)
        _schedule_holder_checks(builder, name)
        return
    unlogged_tables.turn_back_if_not_copied(builder, name)
    switchover_stop_supervisor.reconcile(builder, name)
    pre_switchover_sync.reconcile(builder, name)
    restored_replicas.reconcile(builder, name)
    directory_replica_eligibility.reconcile(builder, name)
    if wait_reason := directory_replica_eligibility.explain_awaiting_first_reports(builder, name):
        _record_phase(builder, name, (Phase.STOPPED, wait_reason))
        return
    if group.owner and _try_drain_farm_instance(builder, name):
        return
    group_dependencies.reconcile(builder, name)
    group = builder.groups[name]
    situation, cause = situation_of(group, builder.view)
    if situation is GroupSituation.GAVE_UP and previous_holder_wait.is_peer_unheard(builder):
        return
    before = builder.groups[name].assignment
    outcome = ROLE_TABLE[situation, automation_policy_of(group, builder.view)]
    lost_record = builder.nodes[group.assignment.node].record if situation is GroupSituation.LOST else None
    may_have_token = builder.view.uses_tokens and not builder.view.is_excluded(group.assignment.node)
    if lost_record is not None and may_have_token and not lost_record.fence_confirmed:
        phase_override = previous_holder_wait.block_until_fence_confirmed(builder, name, cause)
    elif situation in FAULT_SITUATIONS and previous_holder_wait.is_token_stuck(builder, before.node):
        phase_override = previous_holder_wait.keep_on_failed_disk(builder, name, situation)
    else:
        phase_override = role_table_outcomes.apply_outcome(builder, name, situation, outcome, cause)
    if name in builder.groups:
        _record_failover(builder, name, situation, before)
        if group.farm and situation is GroupSituation.SERVING:
            farm_relays.reconcile(builder, name)
        phase_override = (
            phase_override
            or group_dependencies.dependency_wait_phase(builder, name)
            or previous_holder_wait.blocked_phase_for_holders(builder, name)
            or rule_enforcement.start_delay_phase(builder, name)
        )
        _record_phase(
            builder,
            name,
            farm_relays.phase_from_instances(builder, name)
            if group.farm and phase_override is None
            else phase_override,
        )
        _schedule_holder_checks(builder, name)


def _block_on_possible_takeover(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Block the group if it may be running at another site or on another survivor."""
    view, group = builder.view, builder.groups[name]
    survivor = "" if name in view.served_groups else view.awaited_survivor
    if survivor and view.has_competitor:
        return Phase.BLOCKED, msg(
            "placement.competing_survivor",
            "{node} has continued alone too; run 'hasys recover' to choose the server whose data to keep",
            node=survivor,
        )
    if not survivor and (
        not view.awaited_members
        or len(
            {builder.nodes[candidate.node].site for candidate in group.candidates if candidate.node in builder.nodes}
        )
        < 2
    ):
        return None
    members = tuple(filter(None, (survivor, *view.awaited_members)))
    text = msg(
        "placement.remote_takeover_possible",
        "{names} may have taken over and cannot be reached; if there was no takeover, run 'hasys cluster site confirm'",
        names=", ".join(members),
    )
    return Phase.BLOCKED, text, Reason(ReasonKind.TAKEOVER_POSSIBLE, members)


def _try_drain_farm_instance(builder: DecisionBuilder, name: str) -> bool:
    """Drain a farm instance that should stop gracefully, and return whether this is such an instance."""
    group = builder.groups[name]
    reason = "" if group.deleting or group.assignment.stopped else farms.explain_planned_stop(group, builder.view)
    if not reason or builder.get_node_condition(group.candidates[0].node).is_lost:
        return False
    _record_phase(builder, name, farms.drain_and_stop(builder, name, reason))
    _schedule_holder_checks(builder, name)
    return True


def _record_failover(builder: DecisionBuilder, name: str, situation: GroupSituation, before: Assignment) -> None:
    """Count a move that a fault caused, and request a reboot of the old node if the group is configured for it."""
    after = builder.groups[name].assignment
    if (
        situation in FAULT_SITUATIONS
        and after.epoch != before.epoch
        and before.node
        and after.node not in ("", before.node)
    ):
        group = builder.groups[name]
        failovers = failover_limits.counted_failover_epochs(group, builder.view)
        if failovers != group.record.failovers:
            builder.set_group_record(name, replace(group.record, failovers=failovers))
        post_failover_reboot.request(builder, name, before)
    expiry = failover_limits.limit_expiry(builder.groups[name], builder.view)
    if expiry is not None:
        builder.check_deadline_or_schedule(expiry)


_PHASE_EVENTS = {
    Phase.RUNNING: "GroupRunning",
    Phase.DEGRADED: "GroupDegraded",
    Phase.FAILED: "GroupFailed",
    Phase.BLOCKED: "GroupBlocked",
    Phase.STOPPED: "GroupStopped",
}

_TRANSITIONAL_PHASES = (Phase.STARTING, Phase.STOPPING, Phase.FAILING_OVER)


def _record_phase(builder: DecisionBuilder, name: str, phase_override: PhaseOverride) -> None:
    """Record the group's phase, with an event if it enters a phase that users should know about.

    Previous holders that are proven to be out are removed from the assignment, because resources deleted from the group
    disappear only then. Usually a phase is entered at the same moment, and one write records both. That is not so if a
    new leader learns of the release after it saw the group running, if a group without resources starts again, or if
    something on a lost node outlives the move. A group that is not in a transitional phase is therefore checked even if
    its phase has not changed.
    """
    group = builder.groups[name]
    if phase_override is None and group.assignment.node and has_stale_reports(group, builder.view):
        phase_override = Phase.STARTING, msg("placement.starting_on", t"starting on {group.assignment.node}")
    state = phase_override or phase_of(group, moved=builder.has_new_epoch(name))
    phase, reason, typed = state if len(state) == 3 else (*state, NO_REASON)
    may_be_restarting = phase_override is None and phase in (Phase.STARTING, Phase.DEGRADED)
    restart = in_place_restart.find_running(group, builder.view) if may_be_restarting else None
    if restart is not None:
        phase, reason = Phase.DEGRADED, concat(restart.cause, ": ", reason)
    if phase is Phase.RUNNING and (
        degraded := [
            resource for resource in group.resources if resource.degraded and group.is_resource_report_current(resource)
        ]
    ):
        phase, reason = (
            Phase.DEGRADED,
            join_texts("; ", (concat(resource.name, ": ", resource.message) for resource in degraded)),
        )
    if phase_override is None and phase is Phase.STARTING and _is_stopped_for_maintenance(builder, name):
        phase, reason = Phase.DEGRADED, maintenance.explain_maintenance(group, builder.view)
    is_new_phase = phase is not group.phase
    pruned = group.assignment.without_released_holders(group.seen.may_hold)
    if (is_new_phase or phase not in _TRANSITIONAL_PHASES) and pruned != group.assignment and not group.deleting:
        builder.set_group_assignment(name, pruned)
    record = builder.groups[name].record
    if (record.phase, record.reason, record.typed_reason) != (phase, reason, typed):
        builder.set_group_record(name, replace(record, phase=phase, reason=reason, typed_reason=typed))
    is_reported_by_farm = group.owner and phase in (Phase.FAILED, Phase.BLOCKED)  # The other instances serve.
    is_handed_back = group.adoption is not None and group.adoption.phase.is_handed_back  # The service keeps running.
    if is_new_phase and phase in _PHASE_EVENTS and not (is_reported_by_farm or is_handed_back or restart):
        # The epoch may be months old when a restart ends, and its age would read as the time that the restart took.
        since = group.seen.phase_since if (group.phase, phase) == (Phase.DEGRADED, Phase.RUNNING) else None
        builder.add_group_event(name, _PHASE_EVENTS[phase], since=since, node=group.assignment.node, cause=reason)


def _is_stopped_for_maintenance(builder: DecisionBuilder, name: str) -> bool:
    """Return whether a group without running resources was stopped in maintenance mode, and so is not starting."""
    group = builder.groups[name]
    has_run = group.phase in (Phase.RUNNING, Phase.DEGRADED) and not builder.has_new_epoch(name)
    return has_run and bool(maintenance.explain_maintenance(group, builder.view))


def _schedule_holder_checks(builder: DecisionBuilder, name: str) -> None:
    """Schedule placement decisions for the times at which the group may have to leave its assigned node.

    These are the times at which the node would count as lost, it would be late in starting the group, or its network
    fault would count as settled.
    """
    group = builder.groups[name]
    node = builder.nodes.get(group.assignment.node)
    if node is not None:
        builder.check_deadline_or_schedule(node_loss_deadline(node, builder.view))
        if (idle := start_attempt_deadline(group, builder.view)) < math.inf:
            builder.check_deadline_or_schedule(idle)
        fault = network_fault_failover.holder_fault_requiring_move(group, builder.view)
        if fault is not None:
            builder.check_deadline_or_schedule(
                network_fault_failover.peer_fault_report_deadline(group, fault, builder.view)
            )
