"""Restart a farm one node at a time. Each instance stops gracefully, and must serve again before the next stops."""

from dataclasses import replace

from hasys.model.cluster_view import Operation, OperationType
from hasys.model.coded_messages import msg
from hasys.model.placement_records import Phase
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.failover_timing_breakdown import START_TIMEOUT_SECONDS
from hasys.placement.farms import instances_by_node, is_expected_not_to_serve, is_serving


def begin(builder: DecisionBuilder, op: Operation) -> str:
    """Start a rolling restart, and return the reason if it is refused."""
    group = builder.groups[op.group]
    if not group.farm:
        return msg(
            "placement.restart_needs_farm",
            t"{op.group} is not a farm; run 'hasys stop {op.group}', then 'hasys start {op.group}'",
        )
    for other in builder.view.operations:
        if other.type is OperationType.RESTART and other.group == op.group and other.record.is_running:
            return msg(
                "placement.restart_in_progress",
                "{operation} is in progress; to cancel it, run 'hasys cancel {operation}'",
                operation=other.name,
            )
    builder.start_operation(op, group.assignment.epoch)
    return ""


def retry_instances(builder: DecisionBuilder, op: Operation) -> bool:
    """Retry every failed instance of a farm. Return False if there is none or the group is not a farm."""
    farm = builder.groups[op.group]
    failed = (
        [instance for instance in instances_by_node(farm, builder.view).values() if instance.phase is Phase.FAILED]
        if farm.farm
        else []
    )
    for instance in failed:
        builder.set_group_record(
            instance.name, replace(instance.record, failures={}, assignment=instance.assignment.retry(op.cause))
        )
        builder.add_group_event(
            instance.name, "Retrying", actor=op.actor, node=instance.assignment.node, cause=op.cause
        )
    if failed:
        builder.start_operation(op, farm.assignment.epoch)
    return bool(failed)


def check_progress(builder: DecisionBuilder, op: Operation) -> None:
    """Update or finish a rolling restart.

    If an instance does not come back, the restart fails and the remaining instances keep serving unchanged.
    """
    farm = builder.groups.get(op.group)
    if farm is None:
        builder.finish_operation(op, False, msg("placement.group_deleted", t"group {op.group} was deleted"))
        return
    instances = {
        node: instance
        for node, instance in instances_by_node(farm, builder.view).items()
        if not is_expected_not_to_serve(instance, builder.view)
    }
    started = {
        node: instance for node, instance in sorted(instances.items()) if instance.assignment.operation == op.name
    }
    done = [node for node, instance in started.items() if is_serving(instance, builder.view)]
    for node, instance in started.items():
        if node not in done and instance.assignment.node and instance.phase in (Phase.FAILED, Phase.BLOCKED):
            builder.finish_operation(
                op,
                False,
                msg(
                    "placement.restart_instance_failed",
                    "{node} did not return to service: {reason}; the remaining nodes were not restarted",
                    node=node,
                    reason=instance.record.reason,
                ),
            )
            return
    if len(done) == len(instances):
        builder.finish_operation(
            op,
            True,
            (
                msg("placement.restart_finished", "{names} restarted", names=", ".join(done))
                if done
                else msg("placement.restart_no_nodes", "no node restarted")
            ),
        )
        return
    builder.set_operation_progress(
        op,
        msg("placement.restart_progress", "{count} of {total} nodes restarted", count=len(done), total=len(instances)),
    )
    timeout_per_node = farm.drain + farm.stop_timeout + START_TIMEOUT_SECONDS
    since = builder.stall_start_time(op.since, *instances.values())
    if builder.check_deadline_or_schedule(since + timeout_per_node * len(instances)):
        builder.finish_operation(
            op,
            False,
            msg(
                "placement.restart_timed_out",
                "timed out with {count} of {total} nodes restarted",
                count=len(done),
                total=len(instances),
            ),
        )
