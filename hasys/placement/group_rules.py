"""Evaluate the placement rules of groups (``spec.placement``) against the current assignments.

The group that has a rule yields to the group that the rule names, and the rules form no cycle. A named group is
therefore placed first, and each yielding group adapts to the result, so placement converges without scores. A group
with a ``with`` rule is a *follower*, and the group that it names is its *anchor*. See
docs/development/architecture/placement.md.

Read next: :mod:`hasys.placement.rule_enforcement`, which acts on a violated rule.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import msg
from hasys.model.timing import SYNC_TIMEOUT_SECONDS
from hasys.placement import adoptions, maintenance
from hasys.placement.node_conditions import condition_of
from hasys.placement.replicated_data import data_of


def sort_named_first(names: Iterable[str], groups: Mapping[str, Group]) -> list[str]:
    """Return the names in their order, except that each group comes after those that its rules name."""
    return sort_topologically(names, lambda name: groups[name].rules.named)


def sort_topologically(names: Iterable[str], predecessors: Callable[[str], Iterable[str]]) -> list[str]:
    """Return the names in their order, except that each comes after its predecessors among them."""
    members = dict.fromkeys(names)
    order: dict[str, None] = {}
    visited: set[str] = set()
    stack = [(name, False) for name in reversed(members)]
    while stack:
        name, is_ready = stack.pop()
        if is_ready:
            order[name] = None
        elif name in members and name not in visited:
            visited.add(name)
            stack.append((name, True))
            stack += [(other, False) for other in predecessors(name)]
    return list(order)


def affected_groups(name: str, view: ClusterView) -> list[str]:
    """Return the groups that may have to move if this group moves, in the order in which they are placed."""
    found: dict[str, None] = {}
    pending = [name]
    while pending:
        for other in view.yielding_groups.get(pending.pop(), ()):
            if other not in found and other != name:
                found[other] = None
                pending.append(other)
    return sort_named_first(sorted(found), view.groups)


def anchors_of(group: Group, view: ClusterView) -> list[Group]:
    """Return the group's anchor, the anchor of that group, and so on. The last one determines the node of all."""
    anchors: dict[str, Group] = {}
    while (name := group.rules.with_group) in view.groups and name not in anchors:
        group = anchors[name] = view.groups[name]
    return list(anchors.values())


def apart_groups(group: Group, view: ClusterView) -> Iterator[Group]:
    """Yield the groups with which this group must not share a node, whichever of the two has the rule."""
    yield from (view.groups[name] for name in group.rules.apart_from if name in view.groups)
    yield from _groups_that_make_way(group, view)


def _groups_that_make_way(group: Group, view: ClusterView) -> Iterator[Group]:
    others = (view.groups.get(name) for name in view.yielding_groups.get(group.name, ()))
    return (other for other in others if other is not None and group.name in other.rules.apart_from)


def displaces_group(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether another group would have to leave the node if this group moved there."""
    return any(other.assignment.node == node for other in _groups_that_make_way(group, view))


def max_displacement_seconds(group: Group, view: ClusterView) -> float:
    """Return how long a failover of the group may wait for another group to stop on the new node."""
    others = (other for other in _groups_that_make_way(group, view) if group.find_candidate(other.assignment.node))
    return max((other.stop_timeout + SYNC_TIMEOUT_SECONDS * bool(data_of(other)) for other in others), default=0.0)


def has_live_holder(group: Group, view: ClusterView) -> bool:
    """Return whether the group is assigned to a node that is not lost."""
    node = view.nodes.get(group.assignment.node)
    return node is not None and not condition_of(node, view).is_lost


def explain_pinned(group: Group, view: ClusterView) -> str:
    """Return why no rule may move the group, or "" if one may. A drain overrides a pause, as it does without rules."""
    if adoptions.is_pinned(group):
        return adoptions.explain_pending_handover(group)
    node = view.nodes.get(group.assignment.node)
    if group.deleting or (node is not None and node.is_leaving):
        return ""
    if group.record.paused:
        return msg("placement.rule_group_paused", "{group} is paused", group=group.name)
    return maintenance.explain_maintenance(group, view)


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return the mandatory rule that keeps the group from moving to the node, or "" if there is none."""
    if reason := _explain_own_rule(node, group, view):
        return reason
    for other in _groups_that_make_way(group, view):
        if other.assignment.node == node != group.assignment.node and (reason := explain_pinned(other, view)):
            return msg(
                "placement.rule_pinned_group",
                "{other} must leave the node first, but {reason}",
                other=other.name,
                reason=reason,
            )
    return ""


def _explain_own_rule(node: str, group: Group, view: ClusterView) -> str:
    if (other := find_violated_group(node, group, view)) is None:
        return ""
    if other.name == group.rules.with_group:
        return msg("placement.rule_with", "{group} must run with {other}", group=group.name, other=other.name)
    return msg("placement.rule_apart", "{group} must run apart from {other}", group=group.name, other=other.name)


def find_violated_group(node: str, group: Group, view: ClusterView) -> Group | None:
    """Return the group that is named in the first mandatory rule that this group would violate on the node."""
    anchor = view.groups.get(group.rules.with_group)
    if anchor is not None and anchor.assignment.node != node:
        return anchor
    others = (view.groups.get(name) for name in group.rules.apart_from)
    return next((other for other in others if other is not None and other.assignment.node == node), None)


def explain_violation(group: Group, view: ClusterView) -> str:
    """Return the group's mandatory rule that its assigned node violates, or "" if there is none."""
    node = group.assignment.node
    return explain_rule_at(node, group, view) if node else ""


def explain_rule_at(node: str, group: Group, view: ClusterView) -> str:
    """Return the group's own rule that excludes the node, together with the node of the named group, or ""."""
    if (other := find_violated_group(node, group, view)) is None:
        return ""
    rule = _explain_own_rule(node, group, view)
    if other.assignment.node:
        return msg("placement.rule_assigned", t"{rule}, which is assigned to {other.assignment.node}")
    if other.assignment.stopped:
        return msg("placement.rule_stopped", t"{rule}, which is stopped")
    return msg("placement.rule_unassigned", t"{rule}, which has no node")


def count_unmet_preferences(node: str, group: Group, view: ClusterView) -> int:
    """Return how many of the group's preferences the node does not meet."""

    def is_there(name: str) -> bool:
        return name in view.groups and view.groups[name].assignment.node == node

    rules = group.rules
    return sum(not is_there(name) for name in rules.prefer_with) + sum(map(is_there, rules.prefer_apart_from))
