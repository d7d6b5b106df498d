"""What was asked for a time of day: a move that begins then, a pause that ends then.

Such times go by the wall clock of whoever leads, looked at anew in each decision: a clock that is set right is right
from then on, and another leader goes by the same time. What was to begin long ago is not done without a word hours
later, when nobody expects it any more: it fails, and says so. So does what somebody asked for who has lost his rights
meanwhile. The end of a pause cannot come too late.
"""

from __future__ import annotations

from dataclasses import replace

from hasys.model.view import Operation, OperationType
from hasys.placement import choice
from hasys.placement.draft import DecisionBuilder

MAX_DELAY_SECONDS = 600.0
"""Seconds after which a move is not made any more: nobody led meanwhile, or the clock was set forward."""


def check_wall_deadline(builder: DecisionBuilder, deadline: float) -> bool:
    """Is it this late by the wall? If not, decide again then at the latest."""
    return builder.check_deadline(builder.now + deadline - builder.view.wall_time)


def is_scheduled_later(builder: DecisionBuilder, op: Operation) -> bool:
    """Is its time still to come? Not for a group that is gone."""
    return bool(op.at) and op.group in builder.groups and not check_wall_deadline(builder, op.at)


def explain_missed(builder: DecisionBuilder, op: Operation) -> str:
    """Why it is not done now that its time has come; empty: it is."""
    delay = builder.view.wall_time - op.at
    if not op.at or delay <= MAX_DELAY_SECONDS:
        return op.denied
    return f"its time was {delay / 60:.0f} min ago, and nobody led then or the clock was set: ask for it again"


def cancel(builder: DecisionBuilder, op: Operation) -> str:
    """What has begun is ended by another order, but for a restart: the nodes whose turn has not come are spared."""
    target = next((other for other in builder.view.operations if other.name == op.cancels), None)
    if target is None:
        return f"{op.cancels} has ended already"
    if target.type is not OperationType.RESTART and (
        target.record.is_running or not is_scheduled_later(builder, target)
    ):
        return f"{op.cancels} has begun already"
    builder.finish_operation(
        target, False, f"cancelled by {op.actor}" + (f": {progress}" if (progress := target.record.message) else "")
    )
    message = f"{op.cancels} goes no further" if target.record.is_running else f"{op.cancels} will not be done"
    builder.finish_operation(op, True, message)
    return ""


def resume_if_due(builder: DecisionBuilder, name: str) -> None:
    """As an operator's resume, at the time that he said."""
    record = builder.groups[name].record
    if record.paused and record.paused_until and check_wall_deadline(builder, record.paused_until):
        builder.set_group(name, replace(record, paused=False, paused_until=0, failovers=()))
        builder.add_group_event(name, "GroupResumed", cause="the time of its pause is over")


def start_if_due(builder: DecisionBuilder, name: str) -> None:
    """As an operator's start, at the time that he said; sooner, he has started it himself."""
    group = builder.groups[name]
    if not group.record.starts_at or group.is_moving:
        return
    if group.assignment.stopped and not check_wall_deadline(builder, group.record.starts_at):
        return
    stopped = group.assignment.stopped
    builder.set_group(name, replace(group.record, starts_at=0, assignment=replace(group.assignment, stopped=False)))
    target = choice.select_node(group, builder.view) if stopped else ""
    if target:
        builder.move(name, target, "the time for which it was stopped is over", "GroupAssigned")
