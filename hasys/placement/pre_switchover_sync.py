"""Prepare the destination of a planned move by bringing its replicas in sync while the group still runs.

The leader records the destination in the group. A PostgreSQL primary then makes the replica on that node its
synchronous standby, and a directory primary sends that node the final batch when it stops. The record expires unless it
is renewed, so an abandoned move does not leave commits waiting for a WAN link.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group, Operation, OperationType
from hasys.model.coded_messages import msg
from hasys.model.placement_records import GroupRecord
from hasys.model.promotion_record import identify_move
from hasys.model.timing import SYNC_TIMEOUT_SECONDS, format_seconds
from hasys.placement import database_eligibility, node_selection, scheduled_operations
from hasys.placement.decision_builder import DecisionBuilder

LIFETIME_SECONDS = 20
"""The time after which a destination expires."""
RENEW_MARGIN_SECONDS = 15
"""A destination is renewed when it has less time left than this."""


def with_switchover_destination(record: GroupRecord, node: str, wall: float) -> GroupRecord:
    """Return the group's record with ``node`` as the destination of a planned move, valid for a limited time.

    Return the same record if it already has this destination and needs no renewal yet.
    """
    if record.destination == node and record.destination_until >= wall + RENEW_MARGIN_SECONDS:
        return record
    return replace(record, destination=node, destination_until=int(wall) + LIFETIME_SECONDS)


def move_without_loss(builder: DecisionBuilder, name: str, node: str, cause: str) -> None:
    """Begin a graceful move that no fault has caused. Bring an asynchronous standby on ``node`` in sync first."""
    group = builder.groups[name]
    is_asynchronous = database_eligibility.is_asynchronous_standby(node, group)
    must_sync = is_asynchronous and database_eligibility.can_prepare(group, builder.view)
    if not (must_sync or _awaits_confirmation(node, group, builder.view)):
        builder.move_group(name, node, cause, "MoveStarted")
    elif group.record.destination in ("", node):  # Otherwise a switchover is being prepared, which comes first.
        renew_destination(builder, name, node)


def _awaits_confirmation(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether the group can stay until the promotable instances on ``node`` have shown that they keep up.

    A primary can have clients before the rest of its group has started.
    """
    serving = [each for each in group.promotions.values() if each.is_serving and each.primary == group.assignment.node]
    if not serving or not view.confirms_moves or node_selection.is_holder_unfit(group, view):
        return False
    holder = view.nodes[group.assignment.node]
    if holder.record.shutdown_boot_id or not holder.seen.agent_alive or group.find_candidate(holder.name) is None:
        return False
    # A confirmation ends when the destination is due for renewal, which limits the lag that it allows.
    until = with_switchover_destination(group.record, node, view.wall_time).destination_until
    return any(promotion.confirmed_move != identify_move(promotion.term, node, until) for promotion in serving)


def prepare(builder: DecisionBuilder, op: Operation, node: str) -> str:
    """Keep ``node`` recorded as the destination of a pending switchover. Return the reason if it must be refused."""
    first = next(
        other for other in builder.view.operations if other is op or _is_pending_switchover(builder, other, op)
    )
    if first is not op:
        return msg(
            "placement.move_already_preparing",
            "{operation} is already preparing a move of {group}",
            operation=first.name,
            group=op.group,
        )
    if builder.check_deadline_or_schedule(builder.wait_start_time(op.since) + SYNC_TIMEOUT_SECONDS):
        clear(builder, op.group)
        return msg(
            "placement.presync_timed_out",
            "the replica on {node} was not in sync after {duration}, so {group} was not stopped; check the "
            "replication link and try again",
            node=node,
            duration=format_seconds(SYNC_TIMEOUT_SECONDS),
            group=op.group,
        )
    renew_destination(builder, op.group, node)
    return ""


def renew_destination(builder: DecisionBuilder, name: str, node: str) -> None:
    """Record ``node`` as the destination of the group, so that its replicas are brought in sync."""
    record = with_switchover_destination(builder.groups[name].record, node, builder.view.wall_time)
    if record is not builder.groups[name].record:
        builder.set_group_record(name, record)
    scheduled_operations.check_wall_deadline_or_schedule(builder, record.destination_until - RENEW_MARGIN_SECONDS + 1)


def _is_pending_switchover(builder: DecisionBuilder, other: Operation, op: Operation) -> bool:
    same_group = other.type is OperationType.SWITCHOVER and other.group == op.group
    is_ready = not (other.record.is_running or other.record.job_wait_until)
    return same_group and is_ready and not scheduled_operations.is_scheduled_later(builder, other)


def clear(builder: DecisionBuilder, name: str) -> None:
    """Remove the recorded destination of the group's planned move, if it has one."""
    record = builder.groups[name].record
    if record.destination:
        builder.set_group_record(name, replace(record, destination="", destination_until=0))


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Remove the recorded destination of a planned move once it has served its purpose or expired.

    If a site switchover left the group unassigned, start it on that destination.
    """
    group = builder.groups[name]
    node, assignment = group.record.destination, group.assignment
    if not node or group.is_moving:
        return  # The node that is stopping the group still needs the destination.
    if (
        scheduled_operations.check_wall_deadline_or_schedule(builder, group.record.destination_until)
        or group.deleting
        or group.find_candidate(node) is None
    ):
        clear(builder, name)
    elif (
        not assignment.current_or_last_node and not assignment.stopped
    ):  # Only a new cluster generation forgets the last node.
        if not node_selection.find_obstacle(node, group, builder.view):
            clear(builder, name)
            builder.move_group(
                name,
                node,
                msg("placement.start_after_site_move", "the group was stopped for a site switchover"),
                "GroupAssigned",
            )
    elif assignment.node in ("", node) or node not in builder.nodes or builder.get_node_condition(node).is_lost:
        clear(builder, name)
