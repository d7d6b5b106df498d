"""Validate, start and finish operators' commands. Every operation ends in success, a refusal or a timeout.

``begin`` handles a pending operation and may finish it immediately. ``check_progress`` handles a running one.
Operations change the same assignment as automatic decisions do, and skip checks only where their name says so. None can
break the guarantee that two nodes never hold a group (S1), which the grants enforce.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import UTC, datetime

from hasys.model.cluster_view import Group, Operation, OperationType
from hasys.model.placement_records import NodeState, Phase
from hasys.placement import (
    directory_replica_eligibility,
    drains,
    fencing,
    group_dependencies,
    network_fault_failover,
    node_selection,
    pre_switchover_sync,
    rolling_restart,
    scheduled_operations,
)
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.failover_timing_breakdown import START_TIMEOUT_SECONDS
from hasys.placement.node_conditions import NOT_SEEN_YET, discovery_deadline, earlier_grants_expiry
from hasys.placement.role_table import Policy, policy_of

DRILL_COMMAND_PREFIX = "hasys drill "
"""The prefix of the command line that drills groups."""
REPORT_GRACE_SECONDS = 30.0
"""The time after a command's timeout within which its node must report the result."""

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
    OperationType.FENCE_CONFIRM: "it holds nothing", **dict.fromkeys(_AGENT_OPERATIONS, "no agent runs there"),
}  # fmt: skip


def begin(builder: DecisionBuilder, op: Operation) -> None:
    """Start a pending operation, or refuse it with a reason.

    If a new leader has not yet heard from every guard, a refusal is postponed until it has. A drain is postponed too,
    because it stops the groups that have nowhere to go.
    """
    if scheduled_operations.is_scheduled_later(builder, op):
        return
    error = scheduled_operations.explain_missed(builder, op) or _validate_target(builder, op)
    if error:
        builder.finish_operation(op, False, error)
        return
    is_early = _is_discovering_nodes(builder)
    refusal = "too early" if is_early and op.type is OperationType.DRAIN else _BEGIN_HANDLERS[op.type](builder, op)
    if refusal == _KEEP_PENDING:
        return
    if refusal and is_early:
        builder.check_deadline(discovery_deadline(builder.view))
    elif refusal:
        builder.finish_operation(op, False, refusal)
    elif op.type in _RESETS_FAILOVER_COUNT and builder.groups[op.group].record.failovers:
        builder.set_group(op.group, replace(builder.groups[op.group].record, failovers=()))


def _must_keep_serving(builder: DecisionBuilder, groups: Iterable[Group]) -> bool:
    """Return whether a running group must not be stopped yet, because a new leader cannot grant it to another node."""
    is_running = any(group.phase is Phase.RUNNING for group in groups)
    return is_running and not builder.check_deadline(earlier_grants_expiry(builder.view))


def _drain(builder: DecisionBuilder, op: Operation) -> str:
    return (
        _KEEP_PENDING
        if _must_keep_serving(builder, drains.groups_on_node(builder, op.node))
        else drains.begin(builder, op)
    )


def _is_discovering_nodes(builder: DecisionBuilder) -> bool:
    """Return whether a new leader is still waiting for the first contact from some guard."""
    unseen = (
        node for node in builder.nodes.values() if node.runs_groups and builder.condition(node.name) is NOT_SEEN_YET
    )
    return builder.now < discovery_deadline(builder.view) and any(unseen)


def check_progress(builder: DecisionBuilder, op: Operation) -> None:
    """Finish a running operation if it has succeeded, failed or timed out."""
    if op.type is OperationType.FENCE:
        fencing.check_progress(builder, op)
    elif op.type in _AGENT_OPERATIONS:
        _check_agent_operation(builder, op)
    elif op.type is OperationType.RESTART:
        rolling_restart.check_progress(builder, op)
    elif op.group:
        _check_group_operation(builder, op)
    else:
        drains.check_progress(builder, op)


def _validate_target(builder: DecisionBuilder, op: Operation) -> str:
    """Return why the operation's group or node does not exist or is not a valid target, or "" if it is valid."""
    needs_group = op.type not in (*_NODE_OPERATIONS, OperationType.FENCE)
    if needs_group:
        group = builder.groups.get(op.group)
        if group is None:
            return f"group {op.group} does not exist"
        if group.deleting:
            return f"group {op.group} is being deleted"
        if group.assignment.stopped and op.type in _REFUSED_WHILE_STOPPED and not _is_last_resort(builder, op):
            return f"{op.group} is stopped, {group.assignment.cause}: hasys start {op.group}"
    if (op.node or not needs_group) and op.node not in builder.nodes:
        return f"node {op.node or '(none named)'} does not exist"
    if op.type in _NODE_OPERATIONS and not builder.nodes[op.node].runs_groups:
        return f"{op.node} is a witness: {_WITNESS_REFUSALS.get(op.type, 'it runs no groups')}"
    return ""


def _is_last_resort(builder: DecisionBuilder, op: Operation) -> bool:
    """Return whether the operation accepts data loss for a group that ``hasys start`` cannot start on any node."""
    is_forced = op.type is OperationType.FAILOVER and op.accept_loss
    return is_forced and node_selection.select_node(builder.groups[op.group], builder.view) is None


# ---------------------------------------------------------------- moving a group
def _move(builder: DecisionBuilder, op: Operation, node: str, *, revoke: bool) -> str:
    holder = builder.groups[op.group].assignment.node
    event = "GroupAssigned" if not holder else "FailoverStarted" if revoke else "MoveStarted"
    builder.move(op.group, node, op.cause, event, revoke=revoke, operation=op)
    builder.start_operation(op, builder.groups[op.group].assignment.epoch)
    return ""


def _switchover(builder: DecisionBuilder, op: Operation) -> str:
    """Begin a graceful move to the named or the best node, and return the reason if it is refused."""
    group = builder.groups[op.group]
    assignment = group.assignment
    if group.is_moving:
        return _describe_move(group)
    if op.node and op.node == assignment.node:
        return f"{op.group} is already on {op.node}"
    if op.node:
        if group.candidate(op.node) is None:
            return f"{op.node} is not one of the nodes of {op.group}: {', '.join(group.ranked_nodes)}"
        reason = node_selection.find_obstacle(
            op.node, pre_switchover_sync.assume_prepared(group, op.node, builder.view), builder.view
        )
        if reason:
            return f"{op.node} cannot take {op.group}: {reason}"
    target = op.node or node_selection.select_node(group, builder.view, without=[assignment.node])
    if not target:
        return (
            f"no other node can take {op.group}: "
            f"{node_selection.describe_obstacles(group, builder.view, without=[assignment.node])}"
        )
    if assignment.node and (problem := node_selection.find_preflight_problem(target, group, builder.view)):
        return f"{target} could not run {op.group}: {problem}"
    is_lost = assignment.node in builder.nodes and builder.condition(assignment.node).is_lost
    if group.disk_in_use and not is_lost:
        return (
            f"{op.group} cannot leave {assignment.node} in order: {group.disk_in_use}; end that first, "
            f"or hasys failover {op.group} --force --to {target}"
        )
    if group.outdated_reason(target):
        return pre_switchover_sync.prepare(builder, op) or _KEEP_PENDING
    return (
        _KEEP_PENDING
        if not is_lost and _must_keep_serving(builder, [group])
        else _move(builder, op, target, revoke=is_lost)
    )


def _describe_move(group: Group) -> str:
    move = group.assignment
    return f"{group.name} is already moving from {move.previous_node} to {move.node or 'nobody'}: {move.cause}"


def _stop(builder: DecisionBuilder, op: Operation) -> str:
    """Stop a group so that no node runs it, whatever happens to nodes, leaders and monitors afterwards."""
    group = builder.groups[op.group]
    assignment = group.assignment
    if assignment.stopped:
        builder.start_operation(op, assignment.epoch)
        return ""
    if group.is_moving:
        return _describe_move(group)
    is_lost = assignment.node in builder.nodes and builder.condition(assignment.node).is_lost
    if group.owner and assignment.node and not is_lost:
        builder.start_operation(op, assignment.epoch + 1)  # It gets that epoch once its clients have drained.
        return ""
    if group.disk_in_use and not is_lost:
        return f"{op.group} cannot leave {assignment.node} in order: {group.disk_in_use}; end that first"
    stopped = replace(
        assignment.move_to("", op.cause, operation=op.name, revoke=is_lost or not assignment.node), stopped=True
    )
    builder.set_group(op.group, replace(group.record, assignment=stopped, starts_at=op.until))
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
        return _describe_move(group)
    return _switchover(builder, op) if op.node else _place(builder, op)


def _place(builder: DecisionBuilder, op: Operation) -> str:
    """Assign a group that no node holds to the best node."""
    group = builder.groups[op.group]
    target = node_selection.select_node(group, builder.view)
    if not target:
        return f"no node can run {op.group}: {node_selection.describe_obstacles(group, builder.view)}"
    return _move(builder, op, target, revoke=False)


def _force_failover(builder: DecisionBuilder, op: Operation) -> str:
    """Move a group to the named node immediately.

    The move is refused if it would be undone, since a lost or drained node gives the group away again. It is also
    refused if it would lose data that the operator has not agreed to give up.
    """
    group = builder.groups[op.group]
    if not op.node:
        return "name the node: --to NODE"
    if group.candidate(op.node) is None:
        return f"{op.node} is not one of the nodes of {op.group}: {', '.join(group.ranked_nodes)}"
    if op.node == group.assignment.node and group.phase in (Phase.RUNNING, Phase.DEGRADED):
        return f"{op.group} is already on {op.node}"
    node = builder.nodes[op.node]
    if builder.condition(op.node).is_lost or node.is_leaving or not node.runs_groups:
        return f"{op.node} cannot take {op.group}: {node_selection.find_obstacle(op.node, group, builder.view)}"
    incomplete = directory_replica_eligibility.explain_incomplete(op.node, group, builder.view)
    outdated = "; ".join(filter(None, (group.outdated_reason(op.node), incomplete)))
    if outdated and not op.accept_loss:
        return f"{op.node} cannot take {op.group}: {outdated}; to give up what {op.node} lacks: --accept-loss"
    if directory_replica_eligibility.is_inconsistent(op.node, group) and not op.accept_inconsistent:
        mixed = f"in its copy old and new files are mixed, and {op.group} may not start from them"
        return f"{op.node} cannot take {op.group}: {mixed}; to try it all the same: --accept-mixture"
    fault = network_fault_failover.severe_fault(group, op.node, builder.view)
    others = node_selection.eligible_nodes(group, builder.view, without=[op.node])
    if fault is not None and others and policy_of(group, builder.view) is Policy.AUTO:
        return f"{op.node} would give {op.group} away again, {fault.text}: hasys pause {op.group} first"
    if outdated:
        replica_records = {name: record.force_primary(op.node) for name, record in group.record.copies.items()}
        in_sync_set = group.record.directories
        new_set = in_sync_set.force_primary(op.node) if incomplete else in_sync_set
        builder.set_group(op.group, replace(group.record, copies=replica_records, directories=new_set))
        builder.add_group_event(op.group, "CommitsGivenUp", actor=op.actor, node=op.node, cause=outdated)
    return _move(builder, op, op.node, revoke=True)


def _resolve(builder: DecisionBuilder, op: Operation) -> str:
    """Make the named node the Active or a Standby of the group, by force if necessary."""
    group = builder.groups[op.group]
    if op.role == "active":
        if op.node == group.assignment.node and group.phase in (Phase.RUNNING, Phase.DEGRADED):
            builder.finish_operation(op, True, f"{op.node} is Active for {op.group}", group.assignment.epoch)
            return ""
        return _force_failover(builder, op)
    if op.role != "standby":
        return f"role {op.role or '(none)'}: use active or standby"
    if op.node != group.assignment.node:
        builder.finish_operation(op, True, f"{op.node} is not Active for {op.group}", group.assignment.epoch)
        return ""
    target = node_selection.select_node(group, builder.view, without=[op.node])
    if not target:
        return f"no other node can take {op.group}: " + node_selection.describe_obstacles(
            group, builder.view, without=[op.node]
        )
    # A revoked primary sends no final batch.
    if incomplete := directory_replica_eligibility.explain_incomplete(target, group, builder.view):
        return f"{target} cannot take {op.group}: {incomplete}"
    return _move(builder, op, target, revoke=True)


def _retry(builder: DecisionBuilder, op: Operation) -> str:
    """Retry the failed resources. If the group was fenced or no node holds it, start it at a new epoch."""
    group = builder.groups[op.group]
    assignment = group.assignment
    if op.step and op.step not in {resource.name for resource in group.resources}:
        return f"{op.group} has no resource {op.step}"
    if rolling_restart.retry_instances(builder, op):
        return ""
    if group.phase is not Phase.RUNNING and assignment.node and builder.condition(assignment.node).is_lost:
        return f"{assignment.node} is lost: hasys switchover {op.group}"
    if cleared := ", ".join(sorted(group.record.failures)):
        builder.set_group(op.group, replace(group.record, failures={}))
    if group.phase is Phase.RUNNING:
        message = f"it is forgotten that {op.group} failed on {cleared}"
        builder.finish_operation(
            op, True, message if cleared else f"nothing of {op.group} has failed", assignment.epoch
        )
        return ""
    if not assignment.node:
        return _place(builder, op)
    if builder.nodes[assignment.node].seen.released.get(op.group, 0) >= assignment.epoch:
        return _move(builder, op, assignment.node, revoke=True)
    builder.assign(op.group, assignment.retry(op.cause, step=op.step, operation=op.name))
    builder.add_group_event(op.group, "Retrying", actor=op.actor, node=assignment.node, cause=op.cause)
    builder.start_operation(op, assignment.epoch)
    return ""


def _check_group_operation(builder: DecisionBuilder, op: Operation) -> None:
    group = builder.groups.get(op.group)
    if group is None:
        builder.finish_operation(op, False, f"group {op.group} was deleted")
        return
    assignment = group.assignment
    if group.owner and assignment.epoch < op.record.epoch:
        return  # The instance's clients are still draining.
    if assignment.epoch != op.record.epoch:
        failure = next((entry for entry in group.record.failures.values() if entry.epoch == op.record.epoch), None)
        reason = failure.message if failure else assignment.cause
        builder.finish_operation(
            op, False, f"{op.group} went to {assignment.node or 'nobody'} instead: {reason}", op.record.epoch
        )
    elif group.phase in (Phase.RUNNING, Phase.DEGRADED):
        builder.finish_operation(op, True, f"{op.group} is {group.phase.value} on {assignment.node}", op.record.epoch)
    elif op.type is OperationType.STOP and group.phase is Phase.STOPPED:
        parts = (
            f"{op.group} is stopped until 'hasys start {op.group}'",
            group_dependencies.warn_about_dependents(op.group, builder.groups),
        )
        builder.finish_operation(op, True, "; ".join(filter(None, parts)), op.record.epoch)
    elif group.phase in (Phase.FAILED, Phase.BLOCKED):
        builder.finish_operation(op, False, group.record.reason, op.record.epoch)
    else:
        deadline = builder.wait_start(op.since) + group.stop_timeout + START_TIMEOUT_SECONDS
        if builder.check_deadline(deadline):
            message = f"{op.group} is still {group.phase.value}: {group.record.reason}; it goes on without this command"
            builder.finish_operation(op, False, message, op.record.epoch)


# ---------------------------------------------------------------- pausing and confirming a fence
def _pause_or_resume(builder: DecisionBuilder, op: Operation) -> str:
    paused = op.type is OperationType.PAUSE
    record, until = builder.groups[op.group].record, op.until if paused else 0
    if until and until <= builder.view.wall_time:
        return "the time until which it was to be paused is over"
    if (record.paused, record.paused_until) != (paused, until):
        builder.set_group(op.group, replace(record, paused=paused, paused_until=until))
        cause = f"until {datetime.fromtimestamp(until, UTC):%Y-%m-%d %H:%M:%S} UTC" if until else ""
        builder.add_group_event(op.group, "GroupPaused" if paused else "GroupResumed", actor=op.actor, cause=cause)
    message = f"{op.group} is paused: nothing moves by itself" if paused else f"{op.group} is resumed"
    builder.finish_operation(op, True, message, builder.groups[op.group].assignment.epoch)
    return ""


def _fence_confirm(builder: DecisionBuilder, op: Operation) -> str:
    if builder.condition(op.node).state is not NodeState.LOST:
        return f"{op.node} is alive: its guard is heard; power it off first"
    fencing.confirm_off(builder, op.node)
    builder.add_node_event(op.node, "FenceConfirmed", actor=op.actor, cause=op.cause)
    builder.finish_operation(op, True, f"{op.node} counts as off")
    return ""


# ---------------------------------------------------------------- running a command
def _begin_on_agent(builder: DecisionBuilder, op: Operation) -> str:
    """Mark the operation as running, which makes the agent on its node execute it."""
    if builder.condition(op.node).is_lost or not builder.nodes[op.node].seen.agent_alive:
        return f"{op.node} is not there to run it: {builder.condition(op.node).reason or 'no agent'}"
    builder.start_operation(op)
    return ""


def _check_agent_operation(builder: DecisionBuilder, op: Operation) -> None:
    if op.outcome:
        builder.finish_operation(op, op.succeeded, f"{op.command} on {op.node}: {op.outcome}")
        return
    # A drill does not survive its node.
    if op.command.startswith(DRILL_COMMAND_PREFIX) and builder.condition(op.node).is_lost:
        builder.finish_operation(op, False, f"it was interrupted: {op.node} is lost")
        return
    if builder.check_deadline(builder.wait_start(op.since) + op.timeout + REPORT_GRACE_SECONDS):
        builder.finish_operation(op, False, f"{op.command}: {op.node} has not said how it ended; it may have run")


_BEGIN_HANDLERS: dict[OperationType, Callable[[DecisionBuilder, Operation], str]] = {
    OperationType.SWITCHOVER: _switchover,
    OperationType.FAILOVER: _force_failover,
    OperationType.RESOLVE: _resolve,
    OperationType.RETRY: _retry,
    OperationType.PAUSE: _pause_or_resume,
    OperationType.RESUME: _pause_or_resume,
    OperationType.FENCE_CONFIRM: _fence_confirm,
    OperationType.DRAIN: _drain,
    OperationType.UNDRAIN: drains.undrain,
    OperationType.RUN: _begin_on_agent,
    OperationType.RESTART_PROCESS: _begin_on_agent,
    OperationType.STOP: _stop,
    OperationType.START: _start,
    OperationType.RESTART: rolling_restart.begin,
    OperationType.FENCE: fencing.begin,
    OperationType.CANCEL: scheduled_operations.cancel,
}
