"""Handle operations that are scheduled for a time of day, such as the start of a move or the end of a pause.

These times refer to the leader's wall clock, which is read again for each decision. A corrected clock therefore takes
effect immediately, and a new leader uses the same times.

An operation that is long overdue fails with an explanation instead of running hours later, when it is no longer
expected. So does an operation whose requester has lost the necessary permissions. The end of a pause is applied however
late it is.
"""

from dataclasses import replace

from hasys.model.cluster_view import Operation, OperationType
from hasys.model.coded_messages import concat, msg
from hasys.placement import node_selection
from hasys.placement.decision_builder import DecisionBuilder

MAX_DELAY_SECONDS = 600.0
"""The delay after which a scheduled move is abandoned, because there was no leader or the clock jumped forward."""


def check_wall_deadline_or_schedule(builder: DecisionBuilder, deadline: float) -> bool:
    """Return whether a wall-clock deadline has passed. If it has not, schedule another decision for that time."""
    return builder.check_deadline_or_schedule(builder.now + deadline - builder.view.wall_time)


def is_scheduled_later(builder: DecisionBuilder, op: Operation) -> bool:
    """Return whether the operation's time is still in the future. This is false if its group no longer exists."""
    return bool(op.at) and op.group in builder.groups and not check_wall_deadline_or_schedule(builder, op.at)


def explain_missed_schedule(builder: DecisionBuilder, op: Operation) -> str:
    """Return why an operation whose time has come must not run, or "" if it may."""
    delay = builder.view.wall_time - op.at
    if not op.at or delay <= MAX_DELAY_SECONDS + (op.job_wait if op.record.job_wait_node else 0):
        return op.denied
    return msg(
        "placement.schedule_missed",
        "the scheduled time passed {minutes:.0f} min ago, while there was no leader or because the clock "
        "was changed; submit the command again",
        minutes=delay / 60,
    )


def cancel(builder: DecisionBuilder, op: Operation) -> str:
    """Cancel a waiting operation or a rolling restart, and return the reason if that is refused.

    Any other operation that has begun can only be superseded by another command. Cancelling a rolling restart spares
    the nodes that it has not reached yet.
    """
    target = next((other for other in builder.view.operations if other.name == op.cancels), None)
    if target is None:
        return msg("placement.cancel_already_finished", "{operation} has already finished", operation=op.cancels)
    is_rolling = target.type is OperationType.RESTART and builder.groups[op.group].farm
    if not is_rolling and (
        target.record.is_running or not (target.record.job_wait_until or is_scheduled_later(builder, target))
    ):
        return msg("placement.cancel_already_started", "{operation} has already started", operation=op.cancels)
    builder.finish_operation(
        target if op.is_internal else replace(target, at=0),  # An operator who cancels it needs no warning.
        False,
        msg("placement.cancelled_by", t"cancelled by {op.actor}")
        + (concat(": ", op.reason) if op.reason else "")
        + (concat(": ", progress) if (progress := target.record.message) else ""),
    )
    message = (
        msg("placement.cancelled_midway", "{operation} is cancelled and will not continue", operation=op.cancels)
        if target.record.is_running
        else msg("placement.cancelled_before_start", "{operation} is cancelled and will not run", operation=op.cancels)
    )
    builder.finish_operation(op, True, message)
    return ""


def resume_if_due(builder: DecisionBuilder, name: str) -> None:
    """Resume a paused group at the time that the operator specified."""
    record = builder.groups[name].record
    if record.paused and record.paused_until and check_wall_deadline_or_schedule(builder, record.paused_until):
        builder.set_group_record(name, replace(record, paused=False, paused_until=0, failovers=()))
        builder.add_group_event(name, "GroupResumed", cause=msg("placement.pause_expired", "the pause has expired"))


def start_if_due(builder: DecisionBuilder, name: str) -> None:
    """Start a stopped group at the time that the operator specified, unless it was started manually before."""
    group = builder.groups[name]
    if not group.record.starts_at or group.is_moving:
        return
    if group.assignment.stopped and not check_wall_deadline_or_schedule(builder, group.record.starts_at):
        return
    stopped = group.assignment.stopped
    builder.set_group_record(
        name, replace(group.record, starts_at=0, assignment=replace(group.assignment, stopped=False))
    )
    target = node_selection.select_node(group, builder.view) if stopped else ""
    if target:
        builder.move_group(name, target, msg("placement.stop_expired", "the timed stop has expired"), "GroupAssigned")
