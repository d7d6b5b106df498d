"""Keep a planned move from emptying PostgreSQL's unlogged tables, which are copied only after the primary has stopped.

What the reports show in advance prevents the move. If the copy fails nevertheless, the group returns to the former
primary, whose files are intact until another replica has recorded itself as the primary.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import msg
from hasys.model.placement_records import GroupFailureRecord
from hasys.placement import group_rules, network_fault_failover
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_conditions import condition_of, is_manual_only_target

HEADROOM_BYTES = 1 << 26
"""The space that must remain for the WAL of the promotion."""


def explain_lack_of_space(node: str, group: Group) -> str:
    """Return why the node has no room for the tables and for the chunks in which they arrive, or ""."""
    for reports in group.replicas.values():
        primary, standby = reports.get(group.assignment.node), reports.get(node)
        if primary is None or standby is None or not primary.unlogged_bytes or standby.free_bytes is None:
            continue
        if standby.free_bytes < (required := 2 * primary.unlogged_bytes + HEADROOM_BYTES):
            return msg(
                "placement.no_unlogged_space",
                "the unlogged tables of {group} need {required} MiB on {node}, which has {available} MiB; free some "
                "space or truncate the tables, or accept their loss with 'hasys failover {group} --force --to {node}'",
                group=group.name,
                node=node,
                required=required >> 20,
                available=standby.free_bytes >> 20,
            )
    return ""


def explain_failed_copy(node: str, group: Group) -> str:
    """Return why the node lacks the tables of a stopped primary, or why the last move there has failed, or ""."""
    if _find_source(node, group):
        return _describe_failed_copy(node)
    failure = group.record.failures.get(node)
    has_tables = any(report.unlogged_bytes for reports in group.replicas.values() for report in reports.values())
    # A drain would otherwise stop the database again and again.
    if has_tables and failure is not None and failure.epoch == group.assignment.epoch - 1:
        return msg(
            "placement.last_move_failed",
            "the last move to {node} failed ({cause}); correct that, then run 'hasys retry {group}'",
            node=node,
            cause=failure.message,
            group=group.name,
        )
    return ""


def turn_back_if_not_copied(builder: DecisionBuilder, name: str) -> None:
    """Return the group to its former primary if its new node lacks the tables, unless a fault has caused the move."""
    group = builder.groups[name]
    assignment = group.assignment
    source = _find_source(assignment.node, group)
    if not source or not _can_return_to(source, group, builder.view):
        return
    cause = _describe_failed_copy(assignment.node)
    failures = {**group.record.failures, assignment.node: GroupFailureRecord(assignment.epoch, cause)}
    builder.set_group_record(name, replace(group.record, failures=failures))
    if group.is_moving and assignment.previous_node == source:
        builder.set_group_assignment(name, assignment.revert_to_previous_holder(cause))
        builder.add_group_event(name, "MoveTurnedBack", node=source, cause=cause)
    else:
        builder.move_group(name, source, cause, "MoveTurnedBack")


def _describe_failed_copy(node: str) -> str:
    return msg(
        "placement.unlogged_not_copied",
        t"the unlogged tables could not be copied to {node}; see the event StopFailed or the log of {node}",
    )


def _find_source(node: str, group: Group) -> str:
    """Return the last primary of a database whose tables the node lacks, or ""."""
    for name, record in group.record.copies.items():
        reports = group.replicas.get(name, {})
        if record.primary != node and any(
            node in reports[reporter].unlogged_missing for reporter in (record.primary, node) if reporter in reports
        ):
            return record.primary
    return ""


def _can_return_to(source: str, group: Group, view: ClusterView) -> bool:
    """Return whether the group would serve on the node again. A drain is no obstacle, because it can wait."""
    node, failure = view.nodes.get(source), group.record.failures.get(source)
    if node is None or group.deleting or group.find_candidate(source) is None or view.is_excluded(source):
        return False
    return node.seen.agent_alive and not (
        condition_of(node, view).is_lost
        or node.record.shutdown_boot_id
        or node.seen.disk_failed
        or (node.site != view.primary_site and is_manual_only_target(source, group, view))  # After a site switchover.
        or (failure is not None and failure.epoch == group.assignment.epoch - 1)
        or group.monitor_failures_on(source)
        or network_fault_failover.fault_level(group, source, view)
        or group_rules.find_obstacle(source, group, view)
        or any(not record.can_serve(source) for record in group.record.copies.values())
    )
