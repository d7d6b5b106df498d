"""Decide which groups a node gives up when its agent is lost (docs/development/architecture/pairs.md).

Without an agent, a group's programs run unmonitored. That is better than a fence after which no node starts them.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group, Node
from hasys.placement import adoptions, farms, group_rules, node_selection, replicated_data
from hasys.placement.node_conditions import has_recent_contact
from hasys.placement.role_table import AutomationPolicy, automation_policy_of


def find_replaceable_groups(view: ClusterView) -> dict[str, tuple[str, ...]]:
    """Return, for each reachable node without an agent, the groups that its guard fences after the grace period."""
    return {
        node.name: tuple(name for name, group in view.groups.items() if is_replaceable(group, node, view))
        for node in view.nodes.values()
        if not node.seen.agent_alive and has_recent_contact(node, view)
    }


def find_groups_replaceable_after_crash(view: ClusterView) -> dict[str, tuple[str, ...]]:
    """Return the further groups that such a guard fences if one of their programs has ended.

    The node's store then hands their replica records over. That may show that the Standby is outdated, so a group that
    still works is left alone.
    """
    return {
        node: tuple(
            name
            for name, group in view.groups.items()
            if name not in replaceable and is_replaceable(group, view.nodes[node], view, has_crashed=True)
        )
        for node, replaceable in (find_replaceable_groups(view) if view.uses_tokens else {}).items()
    }


def is_replaceable(group: Group, node: Node, view: ClusterView, *, has_crashed: bool = False) -> bool:
    """Return whether the group should stop on the node anyway, or another node would serve it after a fence."""
    assignment = group.assignment
    if assignment.node != node.name:
        return assignment.previous_node == node.name and node.name in group.seen.may_hold
    if (farm := view.groups.get(group.owner)) is not None:
        return any(
            farms.is_serving(instance, view) and view.nodes[name].seen.agent_alive
            for name, instance in farms.instances_by_node(farm, view).items()
        )
    if adoptions.is_pinned(group) or automation_policy_of(group, view) is not AutomationPolicy.AUTO:
        return False
    followers = (view.groups[name] for name in group_rules.affected_groups(group.name, view) if name in view.groups)
    if any(_needs_agent_to_move(g, view, has_crashed) for g in (group, *followers) if g.assignment.node == node.name):
        return False
    released = {**node.seen.released, group.name: assignment.epoch}
    fenced = view.with_node(replace(node, seen=replace(node.seen, released=released)))
    successor = node_selection.select_node(group, fenced, without=[node.name])
    return successor is not None and not (
        node_selection.find_preflight_problem(successor, group, fenced)
        or node_selection.explain_collateral_stop(successor, group, fenced)
    )


def _needs_agent_to_move(group: Group, view: ClusterView, has_crashed: bool) -> bool:
    """Only the agent demotes a DRBD volume or a promotable resource. Under tokens, other data may be ahead here."""
    data = replicated_data.data_of(group) if view.uses_tokens else []
    return bool(group.volumes or (data and (group.promotions or not has_crashed)))
