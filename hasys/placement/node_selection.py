"""Select the node that should run a group.

Among the eligible nodes, the highest priority wins and the name breaks ties. There are no scores and no stored state.
"""

from collections.abc import Callable, Iterable

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.database_replica_record import SLOT_NOT_COPIED
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.monitor_failures import MonitorAction
from hasys.model.network_faults import FaultLevel
from hasys.model.placement_records import Phase
from hasys.placement import (
    database_eligibility,
    farms,
    group_rules,
    maintenance,
    network_fault_failover,
    promotable_eligibility,
    replicated_data,
    unlogged_tables,
)
from hasys.placement.node_conditions import condition_of, is_manual_only_target


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return why the node cannot take the group now, or "" if it can."""
    return find_node_obstacle(node, group, view) or group_rules.find_obstacle(node, group, view)


def find_node_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return why the node cannot take the group, regardless of where other groups are, or "" if it can."""
    info = view.nodes.get(node)
    if info is None:
        return msg("placement.unknown_node", "unknown node")
    if not info.runs_groups:
        return msg("placement.witness_runs_no_groups", "a witness cannot run groups")
    condition = condition_of(info, view)
    if not condition.is_ready and not promotable_eligibility.must_return_to(node, group, view):
        return msg("placement.node_state", "{state}, {reason}", state=condition.state.value, reason=condition.reason)
    if view.is_excluded(node):
        if other := _find_unconfirmed_token_node(view):
            return msg(
                "placement.awaits_lost_node",
                "it takes no group until {node} is back, or is powered off and you run 'hasys fence-confirm {node}'",
                node=other,
            )
        return msg("placement.awaits_majority", "it takes no group until the last-node mode has ended")
    if node != group.assignment.node and (reason := maintenance.explain_node_maintenance(node, view)):
        return reason
    fault = network_fault_failover.fault_blocking_all_clients(group, node, view)
    if fault is not None:
        return fault.text
    return (
        replicated_data.find_obstacle(node, group, view)
        or find_unmet_precondition(node, group)
        or _explain_lost_dependency(group, view)
    )


def _find_unconfirmed_token_node(view: ClusterView) -> str:
    """Return a lost node that may still hold tokens, or ""."""
    nodes = (view.nodes[name] for name in sorted(view.token_nodes & view.nodes.keys()))
    return next((n.name for n in nodes if condition_of(n, view).is_lost and not n.record.fence_confirmed), "")


def find_exclusion_reason(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> Reason:
    """Return what the group waits for if the last-node mode keeps it off one of its Ready nodes."""
    nodes = (view.nodes[name] for name in set(group.nodes_by_priority).difference(without) if name in view.nodes)
    if not any(view.is_excluded(node.name) and condition_of(node, view).is_ready for node in nodes):
        return NO_REASON
    lost = _find_unconfirmed_token_node(view)
    return Reason(ReasonKind.LOST_NODE_UNCONFIRMED, (lost,)) if lost else Reason(ReasonKind.LAST_NODE_MODE_ENDING)


def explain_manual_only(node: str, group: Group, view: ClusterView) -> str:
    """Return why the group does not move to this node automatically although it can run there, or "" if it does."""
    if not is_manual_only_target(node, group, view):
        return ""
    anchor = view.groups.get(group.rules.with_group)
    is_anchor_there = anchor is not None and anchor.assignment.node == node
    if is_anchor_there and (not replicated_data.data_of(group) or group_rules.has_live_holder(group, view)):
        return ""  # The decision for the anchor covers its followers, as long as they lose no data.
    return msg(
        "placement.manual_only",
        "manual switchover only; run 'hasys switchover {group} --to {node}'",
        group=group.name,
        node=node,
    )


def _explain_lost_dependency(group: Group, view: ClusterView) -> str:
    """Return why a running group could not start on another node, which is that a dependency is gone.

    Return "" if the group could start elsewhere, or has to try because its node is lost.
    """
    holder = view.nodes.get(group.assignment.node)
    if not group.record.stuck or group.phase not in (Phase.RUNNING, Phase.DEGRADED):
        return ""
    is_alive = holder is not None and not condition_of(holder, view).is_lost
    return (
        msg("placement.dependency_lost", "the group could not restart without {names}", names=group.record.waits)
        if is_alive
        else ""
    )


def find_preflight_problem(node: str, group: Group, view: ClusterView) -> str:
    """Return what the node reports as missing to run the group, or "".

    If no other node is left, the group is tried there anyway, because the problem may have been fixed since.
    """
    info = view.nodes.get(node)
    if info is None or node == group.assignment.node:
        return ""
    return info.seen.preflight_errors.get(group.name, "") or _find_replica_fault(node, group)


def _find_replica_fault(node: str, group: Group) -> str:
    """Return the fault of a replica that is still recorded as in sync, because an idle primary drops no standby."""
    for name, replicas in sorted(group.replicas.items()):
        record, replica = group.record.copies.get(name), replicas.get(node)
        if (
            record is not None
            and node in record.standby_set.names
            and replica is not None
            and replica.state == "Broken"
        ):
            return concat(name, ": ", replica.message or replica.state)
    return promotable_eligibility.find_fault(node, group)


def find_unmet_precondition(node: str, group: Group) -> str:
    """Return the precondition that keeps the group from moving to this node, or "".

    Preconditions do not apply to the node that holds the group or held it last, nor before the group's first start.
    """
    return group.unmet_preconditions.get(node, "") if group.assignment.current_or_last_node not in ("", node) else ""


def describe_unmet_preconditions(group: Group) -> str:
    """Describe each node's unmet precondition as a suffix for a reason.

    An example is "; n2: precondition replica: 87 is less than 95".
    """
    unmet = {node: find_unmet_precondition(node, group) for node in group.nodes_by_priority}
    return concat(*(concat("; ", node, ": ", reason) for node, reason in unmet.items() if reason))


def offer_manual_successor(group: Group, view: ClusterView) -> str:
    """Return a suffix for a reason if no retry can succeed, because the latest data is on a manual-only node, or ""."""
    if not any(record.term and record.find_obstacle(group.assignment.node) for record in group.promotions.values()):
        return ""
    if eligible_nodes(group, view):
        return ""
    for node in group.nodes_by_priority:
        if (advice := explain_manual_only(node, group, view)) and not find_obstacle(node, group, view):
            return concat("; ", node, ": ", advice)
    return ""


def eligible_nodes(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> list[str]:
    """Return the nodes that can take the group now and automatically, in order of preference."""
    excluded = set(without)
    return [
        node
        for node in group.nodes_by_priority
        if node not in excluded and not (explain_manual_only(node, group, view) or find_obstacle(node, group, view))
    ]


def select_node(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str | None:
    """Return the best eligible node, or None if there is none.

    The criteria, most important first, are that the node serves clients (for a farm), has no preflight problem, reaches
    its gateway, has no failed monitor, has not seen the group fail, has every commit, keeps the replication slots
    and the unlogged tables, leaves a node for the groups that yield to this one, is preferred by the monitors, meets
    the group's preferences, and displaces no other group.
    """
    return min(eligible_nodes(group, view, without=without), key=_ranking(group, view), default=None)


def _ranking(group: Group, view: ClusterView, *, looks_ahead: bool = True) -> Callable[[str], tuple[int, ...]]:
    """Return the sort key of :func:`select_node`. Without ``looks_ahead``, it ignores stranded groups."""
    instances = farms.instances_by_node(group, view) if group.farm else {}
    serving = {node for node, instance in instances.items() if farms.is_serving(instance, view)}

    def rank(node: str) -> tuple[int, ...]:
        fault, is_preferred = (
            network_fault_failover.fault_level(group, node, view),
            not group.describe_monitor_failures(node, MonitorAction.PREFER),
        )
        has_failed, has_problem = node in group.record.failures, bool(find_preflight_problem(node, group, view))
        is_idle = bool(serving) and node not in serving
        return (
            is_idle,
            has_problem,
            fault >= FaultLevel.GATEWAY,
            bool(group.describe_monitor_failures(node)),
            has_failed,
            database_eligibility.is_asynchronous_standby(node, group),
            any(cause != SLOT_NOT_COPIED for cause in find_slots_at_risk(node, group, view).values()),
            bool(_explain_unlogged_loss(node, group, view)),
            len(find_stranded_groups(node, group, view)) if looks_ahead else 0,
            not is_preferred,
            fault,
            *_rank_by_rules(node, group, view),
            *promotable_eligibility.rank(node, group),
        )

    return rank


def _rank_by_rules(node: str, group: Group, view: ClusterView) -> tuple[int, bool]:
    return group_rules.count_unmet_preferences(node, group, view), group_rules.displaces_group(node, group, view)


def select_node_to_yield_to(
    group: Group, view: ClusterView, *, looks_ahead: bool = True, is_planned: bool = False
) -> str | None:
    """Return the best node for a group that a rule forces off its node, or None if there is none.

    If its node is alive, the move must lose no data, but a streaming replica can still be brought in sync. A move
    that ``is_planned`` must also keep what is not replicated.
    """
    if not group_rules.has_live_holder(group, view):
        nodes = eligible_nodes(group, view)
    else:
        nodes = [node for node in group.nodes_by_priority if not _find_yield_obstacle(node, group, view, is_planned)]
    return min(nodes, key=_ranking(group, view, looks_ahead=looks_ahead), default=None)


def _find_yield_obstacle(node: str, group: Group, view: ClusterView, is_planned: bool) -> str:
    prepared = replicated_data.assume_prepared(group, node, view)
    return (
        find_obstacle(node, prepared, view)
        or explain_manual_only(node, group, view)
        or database_eligibility.explain_possible_loss(node, prepared, view)
        or (explain_planned_loss(node, group, view) if is_planned else "")
    )


def find_stranded_groups(node: str, group: Group, view: ClusterView, *, is_planned: bool = False) -> dict[str, str]:
    """Return the groups that could not obey their rules if this group moved to the node, each with the reason."""
    if group.name not in view.yielding_groups:
        return {}
    stranded: dict[str, str] = {}
    after = view.with_group_on(group.name, node)
    for name in group_rules.affected_groups(group.name, view):
        other = view.groups.get(name)
        if other is None or other.deleting or other.assignment.stopped:
            continue
        is_placed = group_rules.has_live_holder(other, view)
        if is_placed and not group_rules.explain_violation(other, after):
            continue
        if pinned := group_rules.explain_pinned(other, view):
            stranded |= {name: pinned} if is_placed else {}
            continue
        target = select_node_to_yield_to(other, after, looks_ahead=False, is_planned=is_planned)
        if target is None:
            stranded[name] = _describe_yield_obstacles(other, after, is_planned)
        elif problem := find_preflight_problem(target, other, after):
            stranded[name] = concat(target, ": ", problem)
        after = after.with_group_on(name, target or "")
    return stranded


def _describe_yield_obstacles(group: Group, view: ClusterView, is_planned: bool) -> str:
    anchor = view.groups.get(group.rules.with_group)
    if anchor is not None and group.find_candidate(node := anchor.assignment.node) is None:
        return _describe_foreign_node(node, group, view)
    nodes = group.nodes_by_priority if anchor is None else [anchor.assignment.node]
    return join_texts("; ", (concat(node, ": ", _find_yield_obstacle(node, group, view, is_planned)) for node in nodes))


def _describe_foreign_node(node: str, group: Group, view: ClusterView) -> str:
    """Explain that a follower does not list ``node``, to which its anchor is assigned."""
    rule = group_rules.explain_rule_at(group.nodes_by_priority[0], group, view)
    if not node:
        return rule
    return msg(
        "placement.rule_foreign_node",
        "{group} must run with {other}, but {node} is not one of its nodes",
        group=group.name,
        other=group.rules.with_group,
        node=node,
    )


def explain_collateral_stop(node: str, group: Group, view: ClusterView) -> str:
    """Return which running group could not obey its rules after a move of this group to the node, or ""."""
    for name, reason in find_stranded_groups(node, group, view, is_planned=True).items():
        if group_rules.has_live_holder(view.groups[name], view):
            return msg(
                "placement.rule_would_strand",
                "{other} would have to move too, but cannot ({reason}); fix that, or run 'hasys stop {other}' first",
                other=name,
                reason=reason,
            )
    return ""


def is_holder_unfit(group: Group, view: ClusterView) -> bool:
    """Return whether the group's node has a fault, so that a promotable instance that lags is the better one."""
    holder = view.nodes.get(group.assignment.node)
    if holder is None or holder.seen.disk_failed or group.monitor_failures_on(holder.name):
        return True
    return network_fault_failover.holder_fault_requiring_move(group, view) is not None


def find_slots_at_risk(node: str, group: Group, view: ClusterView) -> dict[str, str]:
    """Return the logical slots that the group and its followers would lose on the node, each with the cause.

    Only a group that can keep serving where it is has slots at risk, because the service matters more than a slot.
    """
    if not group.assignment.node or group.phase not in (Phase.RUNNING, Phase.DEGRADED):
        return {}
    slots = {
        slot: problem
        for moved in _list_moved_groups(group, view)
        for slot, problem in database_eligibility.find_uncopied_slots(node, moved).items()
    }
    return slots if slots and _can_stay(node, group, view) else {}


def _list_moved_groups(group: Group, view: ClusterView) -> list[Group]:
    """Return the group and its followers."""
    affected = (view.groups[name] for name in group_rules.affected_groups(group.name, view) if name in view.groups)
    followers = (
        other for other in affected if any(anchor.name == group.name for anchor in group_rules.anchors_of(other, view))
    )
    return [group, *followers]


def _can_stay(instead_of: str, group: Group, view: ClusterView) -> bool:
    """Return whether the group is on another node, and neither a fault nor a shutdown forces it to leave."""
    holder = view.nodes.get(group.assignment.node)
    if holder is None or holder.name == instead_of or is_holder_unfit(group, view):
        return False
    return holder.seen.agent_alive and not (holder.record.shutdown_boot_id or condition_of(holder, view).is_lost)


def explain_slot_loss(node: str, group: Group, view: ClusterView) -> str:
    """Return which logical replication slots a planned move to the node would lose, or ""."""
    slots = find_slots_at_risk(node, group, view)
    if not slots:
        return ""
    cause = slots[min(slots)]
    return msg(
        "placement.slots_would_be_lost",
        "the move would lose the logical replication slots {names} ({cause}); fix that or drop the slots, or accept "
        "the loss with 'hasys failover {group} --force --to {node}'",
        names=", ".join(sorted(slot for slot in slots if slots[slot] == cause)),
        cause=cause,
        group=group.name,
        node=node,
    )


def explain_planned_loss(node: str, group: Group, view: ClusterView) -> str:
    """Return what a move to the node would lose that a failover may lose, but no planned move. Each of them asks."""
    return explain_slot_loss(node, group, view) or _explain_unlogged_loss(node, group, view)


def _explain_unlogged_loss(node: str, group: Group, view: ClusterView) -> str:
    if not group.replicas and group.name not in view.yielding_groups:  # Most groups, and this runs in every decision.
        return ""
    if group.assignment.node and not _can_stay(node, group, view):
        return ""
    is_serving = group.phase in (Phase.RUNNING, Phase.DEGRADED)
    reasons = (
        unlogged_tables.explain_failed_copy(node, moved)
        or (unlogged_tables.explain_lack_of_space(node, moved) if is_serving else "")
        for moved in _list_moved_groups(group, view)
    )
    return next(filter(None, reasons), "")


def find_planned_move_problem(node: str, group: Group, view: ClusterView) -> str:
    """Return why a group that could stay on its node should not move to this eligible node, or ""."""
    return (
        find_preflight_problem(node, group, view)
        or explain_planned_loss(node, group, view)
        or explain_collateral_stop(node, group, view)
    )


def select_monitor_preferred_node(group: Group, view: ClusterView) -> str | None:
    """Return the node that the group's monitors with action Prefer favor over the current one, or None."""
    holder = group.assignment.node
    if not group.describe_monitor_failures(holder, MonitorAction.PREFER):
        return None
    nodes = eligible_nodes(group, view, without=[holder])
    healthy = (
        node
        for node in nodes
        if node not in group.record.failures and not network_fault_failover.fault_level(group, node, view)
    )
    healthy = (node for node in healthy if not find_planned_move_problem(node, group, view))
    return next(
        (
            node
            for node in healthy
            if not group.describe_monitor_failures(node)
            and not group.describe_monitor_failures(node, MonitorAction.PREFER)
        ),
        None,
    )


def select_node_without_failures(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str | None:
    """Return the preferred eligible node on which neither the group nor a monitor has failed, or None.

    Nodes with a preflight problem come last.
    """
    nodes = (
        node
        for node in eligible_nodes(group, view, without=without)
        if node not in group.record.failures and not group.describe_monitor_failures(node)
    )

    def rank(node: str) -> tuple[int, ...]:
        has_problem = bool(find_preflight_problem(node, group, view))
        return has_problem, len(find_stranded_groups(node, group, view)), *_rank_by_rules(node, group, view)

    return min(nodes, key=rank, default=None)


def describe_ineligible_nodes(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str:
    """Describe for each node why it cannot take the group, for example "n2: Lost, no keep-alive"."""
    excluded = set(without)
    nodes = [node for node in group.nodes_by_priority if node not in excluded]
    if (anchor := view.groups.get(group.rules.with_group)) is not None:
        if group.find_candidate(anchor.assignment.node) is None:
            return _describe_foreign_node(anchor.assignment.node, group, view)
        if others := [node for node in nodes if node != anchor.assignment.node]:
            rule = group_rules.explain_rule_at(others[0], group, view)
            if anchor.assignment.node in excluded:
                return rule
            return concat(rule, "; ", describe_ineligible_nodes(group, view, without=[*excluded, *others]))
    reasons = {
        node: find_obstacle(node, group, view)
        or find_preflight_problem(node, group, view)
        or explain_manual_only(node, group, view)
        or explain_planned_loss(node, group, view)
        or explain_collateral_stop(node, group, view)
        for node in nodes
    }
    return join_texts("; ", (concat(node, ": ", reason) for node, reason in reasons.items() if reason)) or msg(
        "placement.no_other_node", "the group has no other node"
    )


def describe_all_node_problems(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str:
    """Describe the nodes like :func:`describe_ineligible_nodes`, and also say what is wrong with the eligible ones."""
    excluded = set(without)
    parts = []
    for node in group.nodes_by_priority:
        fault = network_fault_failover.fault_affecting_group(group, node, view)
        reason = (
            find_obstacle(node, group, view)
            or explain_manual_only(node, group, view)
            or (fault.text if fault is not None else msg("placement.failed_there", "the group failed on this node"))
        )
        if node not in excluded:
            parts.append(concat(node, ": ", reason))
    return join_texts("; ", parts) or msg("placement.no_other_node", "the group has no other node")
