"""Keep a planned move pending, for a limited time, while the groups that it would stop run scheduled jobs."""

import math
from collections.abc import Iterable
from dataclasses import replace

from hasys.model.cluster_view import Group, Operation, OperationType
from hasys.model.coded_messages import msg
from hasys.model.placement_records import Phase
from hasys.model.scheduled_jobs import DEFAULT_WAIT_SECONDS
from hasys.model.timing import format_seconds
from hasys.placement import group_rules, node_selection, scheduled_operations
from hasys.placement.decision_builder import DecisionBuilder


def wait(builder: DecisionBuilder, op: Operation, node: str, groups: Iterable[Group]) -> bool:
    """Return whether the operation must wait before it moves these groups off ``node``. It waits only once."""
    record = op.record
    if not op.job_wait or (record.job_wait_node and not record.job_wait_until) or _is_withdrawn(builder, op):
        return bool(record.job_wait_until)
    jobs = [job for group in groups if _is_serving(builder, group) for job in _list_awaited(group, op)]
    until = record.job_wait_until or math.ceil(builder.view.wall_time) + op.job_wait
    if not jobs or scheduled_operations.check_wall_deadline_or_schedule(builder, until):
        builder.set_operation_record(op, replace(record, message="", job_wait_until=0))
        return False
    message = msg(
        "jobs.move_waits",
        "waiting up to {duration} for the jobs that run on {node}: {names}",
        duration=format_seconds(op.job_wait),
        node=node,
        names=", ".join(jobs),
    )
    builder.set_operation_record(op, replace(record, message=message, job_wait_until=until, job_wait_node=node))
    return True


def wait_for_switchover(builder: DecisionBuilder, op: Operation, group: Group) -> bool:
    """Like :func:`wait`, for a group and the groups that must run with it."""
    affected = (builder.groups.get(name) for name in group_rules.affected_groups(group.name, builder.view))
    followers = (other for other in affected if other and other.assignment.node == group.assignment.node)
    return wait(builder, op, group.assignment.node, (group, *followers) if _is_serving(builder, group) else ())


def _list_awaited(group: Group, op: Operation) -> list[str]:
    """Return the jobs that delay a move. Only an operator who asks for a longer wait expects an endless job to end."""
    resources = (item for item in group.resources if group.is_resource_report_current(item))
    awaited = (item for item in resources if op.job_wait > DEFAULT_WAIT_SECONDS or not item.jobs_endless)
    return [job for item in awaited for job in item.running_jobs]


def _is_serving(builder: DecisionBuilder, group: Group) -> bool:
    """A job must never delay a move that could end an outage."""
    is_running = group.phase is Phase.RUNNING and group_rules.has_live_holder(group, builder.view)
    return is_running and not node_selection.is_holder_unfit(group, builder.view)


def _is_withdrawn(builder: DecisionBuilder, op: Operation) -> bool:
    """Return whether this decision cancels the operation, which must not begin at the same time."""
    return bool(op.record.job_wait_until) and any(
        other.cancels == op.name or (other.type is OperationType.UNDRAIN and not op.group and other.node == op.node)
        for other in builder.view.operations
    )
