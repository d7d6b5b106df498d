"""Validate, start and finish operators' commands. Every operation ends in success, a refusal or a timeout.

``begin`` handles a pending operation and may finish it immediately. ``check_progress`` handles a running one.
Operations change the same assignment as automatic decisions do, and skip checks only where their name says so. None can
break the guarantee that two nodes never hold a group (S1), which the grants enforce.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import UTC, datetime

from hasys.model.cluster_view import Group, Operation, OperationType
from hasys.model.coded_messages import join_texts, msg, program_output
from hasys.model.database_replica_record import SLOT_NOT_COPIED
from hasys.model.node_jobs import is_job_command
from hasys.model.placement_records import NodeState, Phase
from hasys.placement import (
    adoptions,
    database_eligibility,
    directory_replica_eligibility,
    drains,
    fencing,
    group_dependencies,
    group_rules,
    in_place_restart,
    job_waits,
    maintenance,
    network_fault_failover,
    node_selection,
    pre_switchover_sync,
    replicated_data,
    rolling_restart,
    rule_enforcement,
    scheduled_operations,
)
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.failover_timing_breakdown import START_TIMEOUT_SECONDS
from hasys.placement.node_conditions import NO_AGENT, NOT_SEEN_YET, discovery_deadline, earlier_grants_expiry
from hasys.placement.role_table import AutomationPolicy, automation_policy_of

DRILL_COMMAND_PREFIX = "hasys drill "
"""The prefix of the command line that drills groups."""
REPORT_GRACE_SECONDS = 30.0
"""The time after a command's timeout within which its node must report the result."""
SLOT_WAIT_SECONDS = 30.0
"""How long a planned move waits for a standby to copy a new replication slot."""

_KEEP_PENDING = "later"
"""Returned in place of a refusal to keep the operation pending."""
_RESETS_FAILOVER_COUNT = (
    OperationType.SWITCHOVER, OperationType.FAILOVER, OperationType.RESOLVE, OperationType.RETRY, OperationType.RESUME,
    OperationType.START,
)  # fmt: skip
"""The operations that reset a group's count of failovers."""
_REFUSED_WHILE_STOPPED = (
    OperationType.SWITCHOVER, OperationType.FAILOVER, OperationType.RESOLVE, OperationType.RETRY, OperationType.RESTART,
)  # fmt: skip
_AGENT_OPERATIONS = (OperationType.RUN, OperationType.RESTART_PROCESS)
_NODE_OPERATIONS = (OperationType.DRAIN, OperationType.UNDRAIN, OperationType.FENCE_CONFIRM, *_AGENT_OPERATIONS)

_WITNESS_REFUSALS = {
    OperationType.FENCE_CONFIRM: msg("placement.witness_holds_nothing", "it holds no groups"),
    **dict.fromkeys(_AGENT_OPERATIONS, msg("placement.witness_has_no_agent", "it runs no agent")),
}


def begin(builder: DecisionBuilder, op: Operation) -> None:
    """Start a pending operation, or refuse it with a reason.

    If a new leader has not yet heard from every guard, a refusal is postponed until it has. A drain is postponed too,
    because it stops the groups that have nowhere to go.
    """
    if scheduled_operations.is_scheduled_later(builder, op):
        return
    error = scheduled_operations.explain_missed_schedule(builder, op) or _validate_target(builder, op)
    if error:
        builder.finish_operation(op, False, error)
        return
    if op.type is OperationType.RESTART and not op.executor and _has_failed(builder.groups[op.group]):
        op = replace(op, type=OperationType.RETRY, step="")  # The user has repaired what made the last restart fail.
    is_early = _is_discovering_nodes(builder)
    refusal = (
        msg("placement.discovering_nodes", "the new leader has not heard from every node yet")
        if is_early and op.type is OperationType.DRAIN
        else _BEGIN_HANDLERS[op.type](builder, op)
    )
    if refusal == _KEEP_PENDING:
        return
    if refusal and is_early:
        builder.check_deadline_or_schedule(discovery_deadline(builder.view))
    elif refusal:
        is_moving = op.group in builder.groups and builder.groups[op.group].is_moving
        builder.finish_operation(op, False, refusal, group_was_moving=is_moving)
    elif op.type in _RESETS_FAILOVER_COUNT and builder.groups[op.group].record.failovers:
        builder.set_group_record(op.group, replace(builder.groups[op.group].record, failovers=()))


def _has_failed(group: Group) -> bool:
    return not (group.farm or group.owner) and group.phase in (Phase.FAILED, Phase.BLOCKED)


def _begin_restart(builder: DecisionBuilder, op: Operation) -> str:
    group = builder.groups[op.group]
    return (rolling_restart.begin if group.farm or group.owner else in_place_restart.begin)(builder, op)


def _track_restart(builder: DecisionBuilder, op: Operation) -> None:
    group = builder.groups.get(op.group)
    if group is None or group.farm:
        rolling_restart.check_progress(builder, op)
    elif op.executor and group.assignment.epoch == op.record.epoch:
        in_place_restart.check_progress(builder, op)
    else:
        _track_group_operation(builder, op)


def _must_defer_stop(builder: DecisionBuilder, groups: Iterable[Group]) -> bool:
    """Return whether a running group must not be stopped yet, because a new leader cannot grant it to another node."""
    is_running = any(group.phase is Phase.RUNNING for group in groups)
    return is_running and not builder.check_deadline_or_schedule(earlier_grants_expiry(builder.view))


def _awaits_slot_copies(builder: DecisionBuilder, op: Operation, group: Group, node: str) -> bool:
    """Return whether the move should wait, because the node lacks only copies of slots that it is about to make."""
    causes = set(node_selection.find_slots_at_risk(node, group, builder.view).values())
    deadline = builder.wait_start_time(op.since) + SLOT_WAIT_SECONDS
    return causes == {SLOT_NOT_COPIED} and not builder.check_deadline_or_schedule(deadline)


def _begin_drain(builder: DecisionBuilder, op: Operation) -> str:
    groups = drains.groups_on_node(builder, op.node)
    if _must_defer_stop(builder, groups) or job_waits.wait(builder, op, op.node, groups):
        return _KEEP_PENDING
    for group in groups if op.reason != "shutdown" else ():
        target = node_selection.select_node(group, builder.view, without=[op.node])
        if target and _awaits_slot_copies(builder, op, group, target):
            return _KEEP_PENDING
    return drains.begin(builder, op)


def _is_discovering_nodes(builder: DecisionBuilder) -> bool:
    """Return whether a new leader is still waiting for the first contact from some guard."""
    unseen = (
        node
        for node in builder.nodes.values()
        if node.runs_groups and builder.get_node_condition(node.name) is NOT_SEEN_YET
    )
    return builder.now < discovery_deadline(builder.view) and any(unseen)


def check_progress(builder: DecisionBuilder, op: Operation) -> None:
    """Finish a running operation if it has succeeded, failed or timed out."""
    if op.type is OperationType.FENCE:
        fencing.check_progress(builder, op)
    elif op.type in _AGENT_OPERATIONS:
        _track_agent_operation(builder, op)
    elif op.type is OperationType.RESTART:
        _track_restart(builder, op)
    elif op.group:
        _track_group_operation(builder, op)
    else:
        drains.check_progress(builder, op)


def _validate_target(builder: DecisionBuilder, op: Operation) -> str:
    """Return why the operation's group or node does not exist or is not a valid target, or "" if it is valid."""
    is_for_node = op.type in _NODE_OPERATIONS or (op.type in maintenance.OPERATION_TYPES and not op.group)
    needs_group = not is_for_node and op.type is not OperationType.FENCE
    if needs_group:
        group = builder.groups.get(op.group)
        if group is None:
            return msg("placement.group_not_found", t"group {op.group} does not exist")
        if group.deleting:
            return msg("placement.group_being_deleted", t"group {op.group} is being deleted")
        if handover := adoptions.explain_pending_handover(group):
            return handover
        if (
            group.assignment.stopped
            and op.type in _REFUSED_WHILE_STOPPED
            and not _is_last_resort_data_loss_start(builder, op)
        ):
            return msg(
                "placement.group_is_stopped",
                t"{op.group} is stopped ({group.assignment.cause}); run 'hasys start {op.group}'",
            )
    if (op.node or not needs_group) and op.node not in builder.nodes:
        return (
            msg("placement.node_not_found", t"node {op.node} does not exist")
            if op.node
            else msg("placement.node_not_specified", "no node is specified")
        )
    is_job = op.type is OperationType.RUN and is_job_command(op.command.split())
    if is_for_node and not is_job and not builder.nodes[op.node].runs_groups:
        return msg(
            "placement.node_is_witness",
            "{node} is a witness: {reason}",
            node=op.node,
            reason=_WITNESS_REFUSALS.get(op.type) or msg("placement.witness_has_no_groups", "it runs no groups"),
        )
    return ""


def _is_last_resort_data_loss_start(builder: DecisionBuilder, op: Operation) -> bool:
    """Return whether the operation accepts data loss for a group that ``hasys start`` cannot start on any node.

    The same applies to a node whose own writes a start elsewhere would quarantine.
    """
    group = builder.groups[op.group]
    is_forced = op.type is OperationType.FAILOVER and op.accept_loss
    return is_forced and (
        directory_replica_eligibility.has_diverged(op.node, group)
        or node_selection.select_node(group, builder.view) is None
    )


# ---------------------------------------------------------------- moving a group
def _begin_move(builder: DecisionBuilder, op: Operation, node: str, *, revoke: bool) -> str:
    holder = builder.groups[op.group].assignment.node
    event = "GroupAssigned" if not holder else "FailoverStarted" if revoke else "MoveStarted"
    builder.move_group(op.group, node, op.cause, event, revoke=revoke, operation=op)
    builder.start_operation(op, builder.groups[op.group].assignment.epoch)
    return ""


def _begin_switchover(builder: DecisionBuilder, op: Operation) -> str:
    """Begin a graceful move to the named or the best node, and return the reason if it is refused."""
    group = builder.groups[op.group]
    assignment = group.assignment
    has_left = assignment.node and op.record.job_wait_node not in ("", assignment.node)
    if has_left and op.node in ("", assignment.node):  # Another move has done the work, and must not be reversed.
        builder.start_operation(op, assignment.epoch)
        return ""
    if has_left:
        return _describe_other_move(group.name, assignment.node, assignment.cause)
    if group.is_moving:
        return _describe_move_in_progress(group)
    if op.node and op.node == assignment.node:
        return msg("placement.already_on_node", t"{op.group} is already on {op.node}")
    if reason := rule_enforcement.explain_refused_switchover(group, builder.view):
        return reason
    if op.node:
        if group.find_candidate(op.node) is None:
            return msg(
                "placement.node_not_in_group",
                "{node} is not a node of {group}; its nodes are {names}",
                node=op.node,
                group=op.group,
                names=", ".join(group.nodes_by_priority),
            )
        reason = node_selection.find_obstacle(
            op.node, replicated_data.assume_prepared(group, op.node, builder.view), builder.view
        )
        if reason:
            return msg("placement.node_cannot_take", t"{op.node} cannot take {op.group}: {reason}")
    target = op.node or node_selection.select_node(group, builder.view, without=[assignment.node])
    if not target:
        return msg(
            "placement.no_other_node_can_take",
            "no other node can take {group}: {reason}",
            group=op.group,
            reason=node_selection.describe_ineligible_nodes(group, builder.view, without=[assignment.node]),
        )
    if assignment.node and (problem := node_selection.find_preflight_problem(target, group, builder.view)):
        return msg(
            "placement.preflight_failed",
            "{group} would fail to start on {node}: {reason}",
            group=op.group,
            node=target,
            reason=problem,
        )
    is_lost = assignment.node in builder.nodes and builder.get_node_condition(assignment.node).is_lost
    can_stay = group_rules.has_live_holder(group, builder.view)
    if _awaits_slot_copies(builder, op, group, target):
        return _KEEP_PENDING
    if can_stay and (reason := node_selection.find_planned_move_problem(target, group, builder.view)):
        return msg(
            "placement.node_cannot_take",
            "{node} cannot take {group}: {reason}",
            node=target,
            group=op.group,
            reason=reason,
        )
    if group.disk_busy_reason and not is_lost:
        return msg(
            "placement.switchover_disk_busy",
            "cannot stop {group} gracefully on {node}: {reason}; resolve that first, or run 'hasys "
            "failover {group} --force --to {target}'",
            group=op.group,
            node=assignment.node,
            reason=group.disk_busy_reason,
            target=target,
        )
    if group.outdated_data_reason(target) and database_eligibility.can_prepare(group, builder.view):
        if job_waits.wait_for_switchover(builder, op, group):
            return _KEEP_PENDING
        return pre_switchover_sync.prepare(builder, op, target) or _KEEP_PENDING
    loss = database_eligibility.explain_possible_loss(target, group, builder.view)
    if loss and assignment.node and not is_lost:
        return msg(
            "placement.node_cannot_take",
            "{node} cannot take {group}: {reason}",
            node=target,
            group=op.group,
            reason=loss,
        )
    return (
        _KEEP_PENDING
        if job_waits.wait_for_switchover(builder, op, group) or (not is_lost and _must_defer_stop(builder, [group]))
        else _begin_move(builder, op, target, revoke=is_lost)
    )


def _describe_other_move(group: str, node: str, reason: str) -> str:
    return msg("placement.moved_elsewhere", t"{group} moved to {node} instead: {reason}")


def _describe_move_in_progress(group: Group) -> str:
    move = group.assignment
    return (
        msg(
            "placement.already_moving",
            "{group} is already moving from {previous} to {node}: {cause}",
            group=group.name,
            previous=move.previous_node,
            node=move.node,
            cause=move.cause,
        )
        if move.node
        else msg(
            "placement.already_stopping",
            "{group} is already stopping on {node}: {cause}",
            group=group.name,
            node=move.previous_node,
            cause=move.cause,
        )
    )


def _begin_stop(builder: DecisionBuilder, op: Operation) -> str:
    """Stop a group so that no node runs it, whatever happens to nodes, leaders and monitors afterwards."""
    group = builder.groups[op.group]
    assignment = group.assignment
    if assignment.stopped and assignment.cause == op.cause and 0 < group.record.starts_at < op.until:
        builder.set_group_record(op.group, replace(group.record, starts_at=op.until))
        if op.is_renewal:  # A site move renews its timed stops for as long as one of them makes progress.
            builder.finish_operation(op, True, msg("placement.stop_extended", "the timed stop was extended"))
            return ""
    if assignment.stopped:
        if group.record.starts_at and not op.until:  # The operator's stop outlasts that of an interrupted command.
            builder.set_group_record(op.group, replace(group.record, starts_at=0))
        builder.start_operation(op, assignment.epoch)
        return ""
    if op.is_renewal:
        builder.finish_operation(op, True, msg("placement.stop_expired", "the timed stop has expired"))
        return ""
    if op.actor == f"agent/{op.node}" and op.node != (group.quorum_override_holder or assignment.node):
        return msg("placement.stop_outdated", t"{op.node} no longer holds {op.group}")
    if group.is_moving:
        return "" if rule_enforcement.try_stop_while_yielding(builder, op) else _describe_move_in_progress(group)
    is_lost = assignment.node in builder.nodes and builder.get_node_condition(assignment.node).is_lost
    if group.owner and assignment.node and not is_lost:
        builder.start_operation(op, assignment.epoch + 1)  # It gets that epoch once its clients have drained.
        return ""
    if group.disk_busy_reason and not is_lost:
        return msg(
            "placement.stop_disk_busy",
            "cannot stop {group} gracefully on {node}: {reason}; resolve that first",
            group=op.group,
            node=assignment.node,
            reason=group.disk_busy_reason,
        )
    stopped = replace(
        assignment.move_to("", op.cause, operation=op.name, revoke=is_lost or not assignment.node), stopped=True
    )
    # A survivor that has yielded has used higher epochs. A restore is valid only in the one that follows the stop.
    released = (node.seen.released.get(op.group, 0) for node in builder.nodes.values())
    stopped = replace(stopped, epoch=max((stopped.epoch, *released)))
    builder.set_group_record(op.group, replace(group.record, assignment=stopped, starts_at=op.until))
    if assignment.node:
        builder.add_group_event(op.group, "GroupUnassigned", actor=op.actor, node=assignment.node, cause=op.cause)
    builder.start_operation(op, stopped.epoch)
    return ""


def _start(builder: DecisionBuilder, op: Operation) -> str:
    group = builder.groups[op.group]
    if group.assignment.node:
        builder.start_operation(op, group.assignment.epoch)
        return ""
    if group.is_moving:
        return _describe_move_in_progress(group)
    if not op.accept_loss and (diverged := directory_replica_eligibility.list_diverged_nodes(group, builder.view)):
        return msg(
            "placement.start_needs_choice",
            "{names} have each written to the directories of {group} alone; run 'hasys recover {group}' to choose the "
            "files to keep",
            names=", ".join(diverged),
            group=op.group,
        )
    if rule_enforcement.try_start_with_anchor(builder, op):
        return ""
    return _begin_switchover(builder, op) if op.node else _assign_to_best_node(builder, op)


def _assign_to_best_node(builder: DecisionBuilder, op: Operation) -> str:
    """Assign a group that no node holds to the best node."""
    group = builder.groups[op.group]
    target = node_selection.select_node(group, builder.view)
    if not target:
        return msg(
            "placement.no_node_can_run",
            "no node can run {group}: {reason}",
            group=op.group,
            reason=node_selection.describe_ineligible_nodes(group, builder.view),
        )
    return _begin_move(builder, op, target, revoke=False)


def _force_failover(builder: DecisionBuilder, op: Operation) -> str:
    """Move a group to the named node immediately.

    The move is refused if it would be undone, since a lost or drained node gives the group away again. It is also
    refused if it would lose data that the operator has not agreed to give up.
    """
    group = builder.groups[op.group]
    if not op.node:
        return msg("placement.target_required", "specify the target node with --to NODE")
    if group.find_candidate(op.node) is None:
        return msg(
            "placement.node_not_in_group",
            "{node} is not a node of {group}; its nodes are {names}",
            node=op.node,
            group=op.group,
            names=", ".join(group.nodes_by_priority),
        )
    if op.node == group.assignment.node and group.phase in (Phase.RUNNING, Phase.DEGRADED):
        return msg("placement.already_on_node", t"{op.group} is already on {op.node}")
    node = builder.nodes[op.node]
    is_forbidden = bool(group_rules.find_obstacle(op.node, group, builder.view))
    is_forbidden |= builder.view.is_excluded(op.node) and group_rules.has_live_holder(group, builder.view)
    if builder.get_node_condition(op.node).is_lost or node.is_leaving or not node.runs_groups or is_forbidden:
        return msg(
            "placement.node_cannot_take",
            "{node} cannot take {group}: {reason}",
            node=op.node,
            group=op.group,
            reason=group_rules.find_obstacle(op.node, group, builder.view)
            or node_selection.find_obstacle(op.node, group, builder.view),
        )
    all_data, outdated = replicated_data.data_of(group), replicated_data.explain_loss(op.node, group, builder.view)
    if outdated and not op.accept_loss:
        return msg(
            "placement.needs_accept_loss",
            "{node} cannot take {group}: {reason}; to discard the writes that {node} lacks, add --accept-loss",
            node=op.node,
            group=op.group,
            reason=outdated,
        )
    if any(data.is_inconsistent(op.node) for data in all_data) and not op.accept_inconsistent:
        mixed = msg(
            "placement.replica_inconsistent",
            t"its replica is inconsistent (a mix of old and new files), and {op.group} might fail to start from it",
        )
        return msg(
            "placement.needs_accept_mixture",
            "{node} cannot take {group}: {reason}; to try anyway, add --accept-inconsistent",
            node=op.node,
            group=op.group,
            reason=mixed,
        )
    fault = network_fault_failover.fault_blocking_all_clients(group, op.node, builder.view)
    others = node_selection.eligible_nodes(group, builder.view, without=[op.node])
    if fault is not None and others and automation_policy_of(group, builder.view) is AutomationPolicy.AUTO:
        return msg(
            "placement.would_fail_over_again",
            "{group} would fail over from {node} again ({reason}); run 'hasys maintenance on {group} "
            "--failover-only' first",
            group=op.group,
            node=op.node,
            reason=fault.text,
        )
    record = group.record
    for data in all_data if op.accept_loss else ():
        record = data.forced_to(record, op.node, builder.view)
    if record is not group.record:
        builder.set_group_record(op.group, record)
    if outdated:
        builder.add_group_event(op.group, "CommitsGivenUp", actor=op.actor, node=op.node, cause=outdated)
    return _begin_move(builder, op, op.node, revoke=True)


def _force_node_role(builder: DecisionBuilder, op: Operation) -> str:
    """Make the named node the Active or a Standby of the group, by force if necessary."""
    group = builder.groups[op.group]
    if op.role == "active":
        if op.node == group.assignment.node and group.phase in (Phase.RUNNING, Phase.DEGRADED):
            builder.finish_operation(
                op,
                True,
                msg("placement.is_active", t"{op.node} is Active for {op.group}"),
                group.assignment.epoch,
            )
            return ""
        return _force_failover(builder, op)
    if op.role != "standby":
        return msg("placement.invalid_role", "invalid role {value!r}; use active or standby", value=op.role)
    if op.node != group.assignment.node:
        builder.finish_operation(
            op,
            True,
            msg("placement.is_not_active", t"{op.node} is not Active for {op.group}"),
            group.assignment.epoch,
        )
        return ""
    target = node_selection.select_node(group, builder.view, without=[op.node])
    if not target:
        return msg(
            "placement.no_other_node_can_take",
            "no other node can take {group}: {reason}",
            group=op.group,
            reason=node_selection.describe_ineligible_nodes(group, builder.view, without=[op.node]),
        )
    # A revoked primary sends no final batch.
    if incomplete := directory_replica_eligibility.explain_missing_writes(target, group, builder.view):
        return msg(
            "placement.node_cannot_take",
            "{node} cannot take {group}: {reason}",
            node=target,
            group=op.group,
            reason=incomplete,
        )
    return _begin_move(builder, op, target, revoke=True)


def _begin_retry(builder: DecisionBuilder, op: Operation) -> str:
    """Retry the failed resources. If the group was fenced or no node holds it, start it at a new epoch."""
    group = builder.groups[op.group]
    assignment = group.assignment
    if op.step and op.step not in {resource.name for resource in group.resources}:
        return msg(
            "placement.resource_not_found", "{group} has no resource {resource}", group=op.group, resource=op.step
        )
    if rolling_restart.retry_instances(builder, op):
        return ""
    if group.phase is not Phase.RUNNING and assignment.node and builder.get_node_condition(assignment.node).is_lost:
        return msg("placement.retry_node_lost", t"{assignment.node} is lost; run 'hasys switchover {op.group}'")
    if cleared := ", ".join(sorted(group.record.failures)):
        builder.set_group_record(op.group, replace(group.record, failures={}))
    if group.phase is Phase.RUNNING:
        message = msg(
            "placement.failures_cleared",
            "cleared the recorded failures of {group} on {names}",
            group=op.group,
            names=cleared,
        )
        builder.finish_operation(
            op,
            True,
            message if cleared else msg("placement.nothing_to_retry", t"{op.group} has no failures to retry"),
            assignment.epoch,
        )
        return ""
    if not assignment.node:
        return _assign_to_best_node(builder, op)
    if builder.nodes[assignment.node].seen.released.get(op.group, 0) >= assignment.epoch:
        return _begin_move(builder, op, assignment.node, revoke=True)
    builder.set_group_assignment(op.group, assignment.retry(op.cause, step=op.step, operation=op.name))
    builder.add_group_event(op.group, "Retrying", actor=op.actor, node=assignment.node, cause=op.cause)
    builder.start_operation(op, assignment.epoch)
    return ""


def _track_group_operation(builder: DecisionBuilder, op: Operation) -> None:
    group = builder.groups.get(op.group)
    if group is None:
        builder.finish_operation(op, False, msg("placement.group_deleted", t"group {op.group} was deleted"))
        return
    assignment = group.assignment
    if group.owner and assignment.epoch < op.record.epoch:
        return  # The instance's clients are still draining.
    if assignment.epoch != op.record.epoch:
        failure = next((entry for entry in group.record.failures.values() if entry.epoch == op.record.epoch), None)
        reason = failure.message if failure else assignment.cause
        builder.finish_operation(
            op,
            False,
            (
                _describe_other_move(op.group, assignment.node, reason)
                if assignment.node
                else msg("placement.unassigned_instead", t"{op.group} was left without a node instead: {reason}")
            ),
            op.record.epoch,
        )
    elif group.phase in (Phase.RUNNING, Phase.DEGRADED):
        builder.finish_operation(
            op,
            True,
            msg(
                "placement.phase_on_node",
                "{group} is {phase} on {node}",
                group=op.group,
                phase=group.phase.value,
                node=assignment.node,
            ),
            op.record.epoch,
        )
    elif op.type is OperationType.STOP and group.phase is Phase.STOPPED:
        parts = (
            msg("placement.stopped_until_start", t"{op.group} is stopped until you run 'hasys start {op.group}'"),
            group_dependencies.running_dependents_warning(op.group, builder.groups),
            rule_enforcement.stopping_followers_warning(op.group, builder.view),
        )
        builder.finish_operation(op, True, join_texts("; ", filter(None, parts)), op.record.epoch)
    elif group.phase in (Phase.FAILED, Phase.BLOCKED):
        builder.finish_operation(op, False, group.record.reason, op.record.epoch)
    else:
        deadline = builder.stall_start_time(op.since, group) + group.stop_timeout + START_TIMEOUT_SECONDS
        if builder.check_deadline_or_schedule(deadline):
            message = msg(
                "placement.operation_timed_out",
                "{group} is still {phase}: {reason}; the command timed out, but the change continues",
                group=op.group,
                phase=group.phase.value,
                reason=group.record.reason,
            )
            builder.finish_operation(op, False, message, op.record.epoch)


# ---------------------------------------------------------------- pausing and confirming a fence
def _pause_or_resume(builder: DecisionBuilder, op: Operation) -> str:
    paused = op.type is OperationType.PAUSE
    record, until = builder.groups[op.group].record, op.until if paused else 0
    if until and until <= builder.view.wall_time:
        return msg("placement.pause_end_passed", "the end time of the pause is in the past")
    if (record.paused, record.paused_until) != (paused, until):
        builder.set_group_record(op.group, replace(record, paused=paused, paused_until=until))
        cause = (
            msg(
                "placement.paused_until",
                "until {until:%Y-%m-%d %H:%M:%S} UTC",
                until=datetime.fromtimestamp(until, UTC),
            )
            if until
            else ""
        )
        cause = join_texts("; ", filter(None, (program_output(op.reason), cause)))
        builder.add_group_event(op.group, "GroupPaused" if paused else "GroupResumed", actor=op.actor, cause=cause)
    message = (
        msg("placement.paused", t"automatic failover of {op.group} is paused")
        if paused
        else msg("placement.resumed", t"{op.group} is resumed")
    )
    builder.finish_operation(op, True, message, builder.groups[op.group].assignment.epoch)
    return ""


def _confirm_node_powered_off(builder: DecisionBuilder, op: Operation) -> str:
    if builder.get_node_condition(op.node).state is not NodeState.LOST:
        return msg(
            "placement.fence_confirm_node_alive",
            t"{op.node} is still running: its guard is responding; power it off first",
        )
    fencing.record_powered_off(builder, op.node)
    builder.add_node_event(op.node, "FenceConfirmed", actor=op.actor, cause=op.cause)
    message: str = msg("placement.fence_confirmed", t"{op.node} is now treated as powered off")
    if builder.view.may_serve_unseen(op.node):
        message += "; " + msg(
            "placement.keep_off_until_connected",
            "keep it off until its network works, because it starts its groups again if it boots in isolation",
        )
    builder.finish_operation(op, True, message)
    return ""


# ---------------------------------------------------------------- running a command
def _delegate_to_agent(builder: DecisionBuilder, op: Operation) -> str:
    """Mark the operation as running, which makes the agent on its node execute it."""
    node = builder.nodes[op.node]  # On a witness, the store runs the operation.
    if builder.get_node_condition(op.node).is_lost or (node.runs_groups and not node.seen.agent_alive):
        return msg(
            "placement.agent_unavailable",
            "{node} is not available to run the command: {reason}",
            node=op.node,
            reason=builder.get_node_condition(op.node).reason or NO_AGENT.reason,
        )
    builder.start_operation(op)
    return ""


def _track_agent_operation(builder: DecisionBuilder, op: Operation) -> None:
    if op.outcome:
        builder.finish_operation(
            op,
            op.succeeded,
            msg(
                "placement.command_result",
                "{command} on {node}: {message}",
                command=op.command,
                node=op.node,
                message=op.outcome,
            ),
        )
        return
    # A drill does not survive its node.
    if op.command.startswith(DRILL_COMMAND_PREFIX) and builder.get_node_condition(op.node).is_lost:
        builder.finish_operation(
            op,
            False,
            msg("placement.drill_interrupted", t"the drill was interrupted because {op.node} is lost"),
        )
        return
    if builder.check_deadline_or_schedule(builder.wait_start_time(op.since) + op.timeout + REPORT_GRACE_SECONDS):
        builder.finish_operation(
            op,
            False,
            msg(
                "placement.command_no_result",
                t"{op.command}: {op.node} did not report a result; the command may have run",
            ),
        )


_BEGIN_HANDLERS: dict[OperationType, Callable[[DecisionBuilder, Operation], str]] = {
    OperationType.SWITCHOVER: _begin_switchover,
    OperationType.FAILOVER: _force_failover,
    OperationType.RESOLVE: _force_node_role,
    OperationType.RETRY: _begin_retry,
    OperationType.PAUSE: _pause_or_resume,
    OperationType.RESUME: _pause_or_resume,
    OperationType.FENCE_CONFIRM: _confirm_node_powered_off,
    OperationType.DRAIN: _begin_drain,
    OperationType.UNDRAIN: drains.undrain,
    OperationType.RUN: _delegate_to_agent,
    OperationType.RESTART_PROCESS: _delegate_to_agent,
    OperationType.STOP: _begin_stop,
    OperationType.START: _start,
    OperationType.RESTART: _begin_restart,
    OperationType.FENCE: fencing.begin,
    OperationType.CANCEL: scheduled_operations.cancel,
    OperationType.START_MAINTENANCE: maintenance.set_mode,
    OperationType.END_MAINTENANCE: maintenance.set_mode,
}
