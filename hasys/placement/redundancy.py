"""Would the loss of a group's node be survived? If not: why, and the alert that says so once.

What status shows is of the moment. The alert waits until nothing that bears on the group (its nodes, the voters, its
phase and monitors) has changed for a while: a node that comes straight back is no news, and nothing is worked out
for it while groups move. Of two nodes alone the one that is left needs no majority where their policy lets it take
over; with the policy safe nothing is ever redundant. For both the event of the lost node is the alert.
"""

from __future__ import annotations

from dataclasses import replace

from hasys.model.records import Phase
from hasys.model.view import ClusterView, Group, Node, Role
from hasys.placement import choice, directories, relays
from hasys.placement.draft import DecisionBuilder

STABLE_SECONDS = 5.0
"""Seconds without a change before the alert, and before its end is told."""


def explain_not_redundant(group: Group, view: ClusterView) -> str:
    """Why the loss of the group's node would not be survived; empty: it would."""
    if group.override_holder:
        return f"{group.override_holder} may serve it"  # which node does is decided in a moment
    holder = group.assignment.node
    if not holder:
        return "no node has it"
    is_needed_for_quorum = holder in view.nodes and view.nodes[holder].seen.needed and not view.two_node_takeover
    if group.farm:
        return relays.explain_not_redundant(group, view) or (
            describe_quorum_loss(holder, view) if is_needed_for_quorum else ""
        )
    spare = [  # asked in each decision: the first good one will do
        candidate.node
        for candidate in group.candidates
        if candidate.node != holder and not choice.explain_manual_only(candidate.node, group, view)
    ]
    if not is_needed_for_quorum and any(
        not group.monitor_failures(node)
        and not choice.find_obstacle(node, group, view)
        and not _find_takeover_obstacle(node, group, view)
        for node in spare
    ):
        return ""
    others = choice.eligible_nodes(group, view, without=[holder])
    if not others:
        return choice.describe_obstacles(group, view, without=[holder])
    if is_needed_for_quorum:
        return describe_quorum_loss(holder, view)
    return "; ".join(
        f"{node}: {group.monitor_failures(node) or _find_takeover_obstacle(node, group, view)}" for node in others
    )


def describe_quorum_loss(node: str, view: ClusterView) -> str:
    """What the loss of a node means that is needed for a majority."""
    unreachable = [
        name for name, info in sorted(voting_members(view).items()) if not info.seen.connected and name != node
    ]
    return f"without {node} there would be no majority" + (
        f": {', '.join(unreachable)} not reached" if unreachable else ""
    )


def _find_takeover_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """What keeps a node that is Ready from taking over in time, or at all; of two nodes, what keeps it from doing so by
    itself, in its guard's words: the arbiter's disk, say."""
    info = view.nodes.get(node)
    if info is None:
        return ""
    if not info.seen.follows:
        return "its agent has not heard yet that it is back"
    if directories.can_receive_final_batch(node, group, view):  # enough for a planned move, but not for a failover
        return directories.explain_incomplete(node, group, view)
    return choice.find_preflight_problem(node, group, view) or (info.seen.message if view.two_node_takeover else "")


def voting_members(view: ClusterView) -> dict[str, Node]:
    """The members that decide by majority."""
    return {name: info for name, info in view.nodes.items() if info.role is not Role.OBSERVER and not info.copies}


def reconcile(builder: DecisionBuilder) -> None:
    """Tell of each group that serves when it has lost its redundancy, and when it has it back."""
    if builder.view.by_tokens:
        return
    changed_at = {
        name: max(builder.wait_start(node.seen.state_since), builder.wait_start(node.seen.connected_since))
        for name, node in builder.nodes.items()
    }
    voters_changed_at = max((changed_at[name] for name in voting_members(builder.view)), default=builder.now)
    for name, group in list(builder.groups.items()):
        if len(group.candidates) < 2 or group.phase not in (Phase.RUNNING, Phase.DEGRADED) or group.is_moving:
            continue
        node_times = (changed_at[candidate.node] for candidate in group.candidates if candidate.node in changed_at)
        group_times = (group.seen.epoch_since, group.seen.phase_since, *(finding.since for finding in group.findings))
        if builder.check_deadline(
            max(voters_changed_at, *node_times, *(builder.wait_start(since) for since in group_times)) + STABLE_SECONDS
        ):
            _update_alert(builder, name)


def _standby_nodes(builder: DecisionBuilder, group: Group) -> list[Node]:
    """The group's nodes but the one that has it."""
    names = (candidate.node for candidate in group.candidates if candidate.node != group.assignment.node)
    return [builder.nodes[name] for name in names if name in builder.nodes]


def _update_alert(builder: DecisionBuilder, name: str) -> None:
    group = builder.groups[name]
    reason = explain_not_redundant(group, builder.view)
    if bool(reason) is bool(group.record.alone):
        return
    if not reason and any(
        builder.condition(node.name).is_ready and not node.seen.told for node in _standby_nodes(builder, group)
    ):
        return  # a new leader hears within seconds what they lack
    holder = group.assignment.node
    builder.set_group(name, replace(group.record, alone=reason))
    if reason:
        builder.add_group_event(name, "RedundancyLost", node=holder, cause=reason)
    else:
        builder.add_group_event(name, "RedundancyBack", node=holder)
