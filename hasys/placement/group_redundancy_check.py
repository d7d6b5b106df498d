"""Determine whether a group would survive the loss of its node, and raise an alert once if it would not.

The status shows the current answer. The alert waits until nothing relevant to the group (its nodes, the voters, its
phase and its monitors) has changed for a while. A node that comes straight back therefore raises no alert, and nothing
is computed while groups are moving.

In a two-node cluster, the surviving node needs no majority if the policy lets it take over, and with the policy
``safe`` no group is ever redundant. In both cases the event for the lost node serves as the alert.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group, Node, Role
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.placement_records import Phase
from hasys.placement import adoptions, directory_replica_eligibility, farm_relays, group_rules, node_selection
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.lost_node_hazards import explain_manual_failover
from hasys.placement.maintenance import explain_maintenance
from hasys.placement.node_conditions import with_node_unreachable

STABLE_SECONDS = 5.0
"""The time without relevant changes before the alert is raised or cleared."""


def explain_not_redundant(group: Group, view: ClusterView) -> str:
    """Return why the group would not survive the loss of its node, or "" if it would.

    Diverged writes count too, because they exist on one node only.
    """
    return (
        group.reverted_replica  # The next reason would only say that the replica is not in sync.
        or explain_no_takeover(group, view)
        or group.divergence
        or explain_manual_failover(group, view)
        or _explain_differences(group, view)
        or _explain_failed_proof(group, view)
    )


def _explain_failed_proof(group: Group, view: ClusterView) -> str:
    """Return why the group did not work on its Active or on a node to which it could fail over, or ""."""
    for node, cause in group.failed_proofs.items():
        if node == group.assignment.node:
            return cause
        if node in view.nodes and not node_selection.explain_manual_only(node, group, view):
            return msg(
                "placement.proof_failed",
                "{cause}; fix that, then run 'hasys doctor drill {group} --node {node}' or switch over",
                cause=cause,
                group=group.name,
                node=node,
            )
    return ""


def _explain_differences(group: Group, view: ClusterView) -> str:
    """Return how a node to which the group could fail over differs from the Active, or "".

    One such node is enough, because the choice of the next node ignores differences.
    """
    if group.compared_with != group.assignment.node:
        return ""
    for node, summary in group.differences.items():
        is_usable = node in view.nodes and not node_selection.find_node_obstacle(node, group, view)
        if is_usable and not node_selection.explain_manual_only(node, group, view):
            return msg(
                "placement.differences", "{summary}; see 'hasys doctor diff {group}'", summary=summary, group=group.name
            )
    return ""


def explain_no_takeover(group: Group, view: ClusterView) -> str:
    """Return why no other node would take the group over after the loss of its node, or "" if one would."""
    if adoptions.is_pinned(group):
        return adoptions.explain_pending_handover(group)
    if group.quorum_override_holder:
        return msg(
            "placement.override_may_serve", "{node} may be serving the group", node=group.quorum_override_holder
        )  # Its holder is decided shortly.
    holder = group.assignment.node
    if not holder:
        return msg("placement.unassigned", "not assigned to any node")
    is_needed_for_quorum = holder in view.nodes and view.nodes[holder].seen.needed and not view.two_node_takeover
    if view.may_serve_unseen(holder) and not is_needed_for_quorum:
        return msg("placement.last_node_mode", "no group fails over in the last-node mode")
    if group.farm:
        return farm_relays.explain_not_redundant(group, view) or (
            describe_quorum_loss(holder, view) if is_needed_for_quorum else _describe_takeover_faults(view)
        )
    if group.rules.with_group in view.groups:
        return _explain_follower_stays(group, view) or (
            describe_quorum_loss(holder, view) if is_needed_for_quorum else ""
        )
    spare = [  # This runs in every decision, so stop at the first usable node.
        candidate.node
        for candidate in group.candidates
        if candidate.node != holder and not node_selection.explain_manual_only(candidate.node, group, view)
    ]
    if not is_needed_for_quorum and any(
        not group.describe_monitor_failures(node)
        and not node_selection.find_obstacle(node, group, view)
        and not _find_takeover_obstacle(node, group, view)
        for node in spare
    ):
        return ""
    others = node_selection.eligible_nodes(group, view, without=[holder])
    if not others:
        return node_selection.describe_ineligible_nodes(group, view, without=[holder])
    if is_needed_for_quorum:
        return describe_quorum_loss(holder, view)
    return join_texts(
        "; ",
        (
            concat(node, ": ", group.describe_monitor_failures(node) or _find_takeover_obstacle(node, group, view))
            for node in others
        ),
    )


def explain_standby_not_ready(group: Group, view: ClusterView) -> str:
    """Return a reason if the Standby of a two-node cluster has yet to report that it would take the group over.

    A Standby becomes ready up to a second after the leader sees no other obstacle. Its report applies only to the
    current placement, so ``view`` must not be a predicted one. Groups that never fail over automatically are not
    reported.
    """
    is_automatic = not (group.manual or group.record.paused or explain_maintenance(group, view))
    if not view.two_node_takeover or group.farm or not is_automatic or not _is_serving(group):
        return ""
    if explain_manual_failover(group, view):
        return ""
    for name, node in voting_members(view).items():
        ready = node.seen.takeover_groups
        if name != group.assignment.node and ready is not None and group.name not in ready:
            return msg("placement.standby_not_ready", "{node} is not yet ready to take over", node=name)
    return ""


def _is_serving(group: Group) -> bool:
    return group.phase in (Phase.RUNNING, Phase.DEGRADED)


def predict_anchor_failover(group: Group, view: ClusterView) -> str:
    """Return the node of the follower's anchor after the loss of the follower's node, or "" if it would have none."""
    anchors, holder = group_rules.anchors_of(group, view), group.assignment.node
    if not anchors or holder not in view.nodes:
        return ""
    after = with_node_unreachable(holder, view)
    for anchor in reversed(anchors):
        if anchor.assignment.node == holder:
            after = after.with_group_on(anchor.name, node_selection.select_node(anchor, after, without=[holder]) or "")
    return after.groups[anchors[0].name].assignment.node


def _explain_follower_stays(group: Group, view: ClusterView) -> str:
    """Return why a follower would not start on the node to which its anchor would fail over, or "" if it would."""
    anchor, node = group.rules.with_group, predict_anchor_failover(group, view)
    if not node:
        return msg(
            "placement.rule_anchor_alone", "it must run with {other}, which no other node can take", other=anchor
        )
    after = with_node_unreachable(group.assignment.node, view).with_group_on(anchor, node)
    if group.find_candidate(node) is None:
        reason = msg("placement.rule_not_listed", "it is not a node of {group}", group=group.name)
    else:
        reason = (
            node_selection.find_obstacle(node, group, after)
            or node_selection.explain_manual_only(node, group, after)
            or group.describe_monitor_failures(node)
            or _find_takeover_obstacle(node, group, view)
        )
    return reason and msg(
        "placement.rule_cannot_follow",
        "{other} would fail over to {node}, which cannot take {group}: {reason}",
        other=anchor,
        node=node,
        group=group.name,
        reason=reason,
    )


def _describe_takeover_faults(view: ClusterView) -> str:
    """Return the guards' reasons why one of two nodes would not take over the other's clients, or ""."""
    nodes = sorted(view.nodes.items()) if view.two_node_takeover else ()
    return join_texts("; ", (concat(name, ": ", node.seen.message) for name, node in nodes if node.seen.message))


def classify_problem(problem: str, group: Group, view: ClusterView) -> Reason:
    """Return the typed reason for a result of :func:`explain_not_redundant` with the same group and view."""
    holder = group.assignment.node
    if problem and group.quorum_override_holder not in ("", holder):
        return Reason(ReasonKind.TAKEOVER_UNRECORDED, (group.quorum_override_holder,))
    if not problem or problem != describe_quorum_loss(holder, view):
        return NO_REASON
    if unreachable := _list_unreachable_voters(holder, view):
        return Reason(ReasonKind.VOTERS_UNREACHABLE, unreachable)
    return Reason(ReasonKind.NEEDED_FOR_MAJORITY, (holder,))


def _list_unreachable_voters(node: str, view: ClusterView) -> tuple[str, ...]:
    voters = sorted(voting_members(view).items())
    return tuple(name for name, info in voters if not info.seen.connected and name != node)


def describe_quorum_loss(node: str, view: ClusterView) -> str:
    """Describe the consequence of losing a node that is needed for a majority."""
    unreachable = _list_unreachable_voters(node, view)
    return msg("placement.quorum_depends_on_node", t"quorum would be lost without {node}") + (
        ": " + msg("placement.voters_unreachable", "{names} unreachable", names=", ".join(unreachable))
        if unreachable
        else ""
    )


def _find_takeover_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return what would keep a Ready node from taking over in time or at all, or "".

    In a two-node cluster this includes the guard's reason why it cannot take over automatically, such as a fault of the
    arbiter disk.
    """
    info = view.nodes.get(node)
    if info is None:
        return ""
    if not info.seen.agent_current:
        return msg("placement.agent_not_current", "its agent has not caught up since the node returned")
    if directory_replica_eligibility.can_receive_final_batch(
        node, group, view
    ):  # Enough for a planned move, but not for a failover.
        return directory_replica_eligibility.explain_missing_writes(node, group, view)
    return node_selection.find_preflight_problem(node, group, view) or (
        info.seen.message if view.two_node_takeover else ""
    )


def voting_members(view: ClusterView) -> dict[str, Node]:
    """Return the members that count towards a majority."""
    return {name: info for name, info in view.nodes.items() if info.role is not Role.OBSERVER and not info.is_learner}


def reconcile(builder: DecisionBuilder) -> None:
    """Record an event for each serving group that has lost or regained its redundancy."""
    if builder.view.uses_tokens and not builder.view.absent_voter:
        return
    changed_at = {
        name: max(builder.wait_start_time(node.seen.state_since), builder.wait_start_time(node.seen.connected_since))
        for name, node in builder.nodes.items()
    }
    voters_changed_at = max((changed_at[name] for name in voting_members(builder.view)), default=builder.now)
    for name, group in list(builder.groups.items()):
        if len(group.candidates) < 2 or not _is_serving(group) or group.is_moving:
            continue
        node_times = (changed_at[candidate.node] for candidate in group.candidates if candidate.node in changed_at)
        group_times = (group.seen.epoch_since, group.seen.phase_since, *(finding.since for finding in group.findings))
        if builder.check_deadline_or_schedule(
            max(voters_changed_at, *node_times, *(builder.wait_start_time(since) for since in group_times))
            + STABLE_SECONDS
        ):
            _update_redundancy_alert(builder, name)


def _standby_nodes(builder: DecisionBuilder, group: Group) -> list[Node]:
    """Return the group's nodes other than the assigned one."""
    names = (candidate.node for candidate in group.candidates if candidate.node != group.assignment.node)
    return [builder.nodes[name] for name in names if name in builder.nodes]


def _update_redundancy_alert(builder: DecisionBuilder, name: str) -> None:
    group = builder.groups[name]
    reason = explain_not_redundant(group, builder.view)
    if bool(reason) is bool(group.record.alone):
        return
    if not reason and any(
        builder.get_node_condition(node.name).is_ready and not node.seen.preflight_reported
        for node in _standby_nodes(builder, group)
    ):
        return  # They report their preflight problems to a new leader within seconds.
    holder = group.assignment.node
    builder.set_group_record(name, replace(group.record, alone=reason))
    if reason:
        builder.add_group_event(name, "RedundancyLost", node=holder, cause=reason)
    else:
        builder.add_group_event(name, "RedundancyBack", node=holder)
