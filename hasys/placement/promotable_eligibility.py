"""Rank and describe the instances of a group's promotable resources.

:mod:`hasys.model.promotion_record` has the rules.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.promotion_record import PromotionRecord, explain_wait_for_nodes
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import has_stale_reports
from hasys.placement.node_conditions import condition_of, has_recent_contact


def find_fault(node: str, group: Group) -> str:
    """Return the error of one of the node's instances, or "". The group is still tried there as a last resort."""
    records = sorted(group.promotions.items())
    return next((concat(name, ": ", record.faults[node]) for name, record in records if node in record.faults), "")


def may_return_to(node: str, group: Group) -> bool:
    """Return whether the group has left the node, but no other instance has taken over from its primary yet."""
    is_last_primary = any(each.primary == node and node in each.current for each in group.promotions.values())
    return is_last_primary and group.assignment.node not in ("", node)


def must_return_to(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether a drained node takes the group back, because its last writes have reached no other instance."""
    info = view.nodes[node]
    if not info.record.drained or group.assignment.node not in group.record.failures:
        return False
    is_only_source = any(
        record.primary == node and not record.promoted and record.successors == {node}
        for record in group.promotions.values()
    )
    return is_only_source and condition_of(replace(info, record=replace(info.record, drained=False)), view).is_ready


def drop_unwatched_standbys(builder: DecisionBuilder, name: str) -> None:
    """Rule out the Standbys of MariaDB while no agent could notice that the primary acknowledges commits alone."""
    group, view = builder.groups[name], builder.view
    holder = view.nodes.get(group.assignment.node)
    if holder is None or holder.seen.agent_alive or not has_recent_contact(holder, view):
        return
    if holder.seen.released.get(name, 0) >= group.assignment.epoch or has_stale_reports(group, view):
        return  # A fence or a reboot has ended the primary together with the agent.
    for resource, record in group.promotions.items():
        is_serving = record.is_semisynchronous and record.is_serving and record.primary == holder.name
        standbys = record.current - {holder.name}
        if is_serving and standbys and not any(_may_have_agent(node, view) for node in standbys):
            builder.drop_standbys(name, resource, standbys)


def _may_have_agent(name: str, view: ClusterView) -> bool:
    node = view.nodes.get(name)
    if node is None or condition_of(node, view).is_lost:
        return False
    return node.seen.agent_alive or not has_recent_contact(node, view)


def rank(node: str, group: Group) -> tuple[int, int]:
    """Return a sort key that puts the last primary first, and then the node that the resource agents prefer."""
    records = group.promotions.values()
    scores = (record.scores.get(node, 0) for record in records if not record.elects)
    return sum(record.primary != node for record in records), -sum(scores)


def describe(name: str, group: Group, view: ClusterView) -> str:
    """Describe for each node but the assigned one whether its instance of a resource could be promoted."""
    record, ready, others = group.promotions.get(name), [], []
    for node in group.nodes_by_priority if record is not None and record.term else ():
        assert record is not None
        if node == group.assignment.node or node not in view.nodes or condition_of(view.nodes[node], view).is_lost:
            continue
        if reason := record.faults.get(node) or record.find_obstacle(node):
            others.append(concat(node, ": ", reason))
        else:
            ready.append(node)
    summary = [msg("promotable.can_be_promoted", "can be promoted on {names}", names=", ".join(ready))] if ready else []
    way_out = _explain_wait(record, group, view) if record is not None and record.term else ""
    return join_texts("; ", filter(None, (*summary, *others, way_out)))


def _explain_wait(record: PromotionRecord, group: Group, view: ClusterView) -> str:
    """Return what an operator can do if every instance that may be promoted is on a lost node, or ""."""
    nodes = group.nodes_by_priority
    live = [node for node in nodes if node in view.nodes and not condition_of(view.nodes[node], view).is_lost]
    eligible = {node for node in nodes if not record.find_obstacle(node)}
    if not live or not eligible or eligible.intersection(live) or group.assignment.node in live:
        return ""
    return explain_wait_for_nodes(eligible, group.name, live[0])
