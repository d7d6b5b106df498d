"""Predict what would happen if an operation were requested or a failure occurred now.

The functions run the leader's own decision on a modified copy of its view, and write nothing.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from hasys.model.cluster_view import ClusterView, Group, Node, Operation, OperationType
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.model.placement_records import NodeState, OperationRecord, OperationState, Phase
from hasys.placement import database_eligibility, group_rules, node_selection, replicated_data, rule_enforcement
from hasys.placement import group_dependencies as dependencies
from hasys.placement.decide import evaluate_placement
from hasys.placement.decision import RecordWrite
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_redundancy_check import (
    describe_quorum_loss,
    explain_not_redundant,
    explain_standby_not_ready,
    predict_anchor_failover,
    voting_members,
)
from hasys.placement.lost_node_hazards import explain_manual_failover
from hasys.placement.node_conditions import condition_of, discovery_deadline, has_recent_contact, with_node_unreachable
from hasys.placement.role_table import AutomationPolicy, automation_policy_of
from hasys.placement.role_table_outcomes import explain_no_automatic_move


@dataclass(frozen=True, slots=True)
class Prediction:
    """What would happen to one group."""

    current_node: str
    """The node that holds the group now. It is "" if there is none or that node is already lost."""
    node: str
    """The node that would hold the group, or "" if no node would serve it."""
    reason: str = ""
    """Why no node would serve the group, or why the group would wait or stay."""
    redundancy_problem: str = ""
    """Why the group would then not survive the loss of its node, or "" if it would."""
    is_graceful: bool = False
    """Whether the group would stop gracefully on its node before it starts elsewhere."""
    loss: str = ""
    """The writes that the move can lose although it needs no consent, or ""."""


def predictions_reliable_at(view: ClusterView) -> float:
    """Return the time by which a new leader has heard from every reachable node. It declares none lost before."""
    return max(discovery_deadline(view), view.silent_since + view.timing.suspicion_timeout)


def skip_discovery(view: ClusterView) -> ClusterView | None:
    """Return the view of a new leader as if its predictions were reliable now, or None if it still awaits a node."""
    nodes = (node for node in view.nodes.values() if node.runs_groups and node.record.state is not NodeState.LOST)
    if not all(has_recent_contact(node, view) for node in nodes):
        return None
    shift = max(0.0, predictions_reliable_at(view) - view.now) + 1  # The second exceeds any rounding error.
    return replace(view, leader_since=view.leader_since - shift, silent_since=view.silent_since - shift)


def predict_operation(operation: Operation, view: ClusterView) -> tuple[OperationRecord, Mapping[str, Prediction]]:
    """Return the operation's record after the leader's next decision, and the predictions for affected groups.

    The predictions cover the groups that would move, the operation's own group, and the groups that could not leave a
    node that is being drained.
    """
    operation = replace(operation, job_wait=0)  # The forecast is about the move that follows the wait.
    view = replace(view, groups={name: _assume_prepared(group, operation, view) for name, group in view.groups.items()})
    view = replace(view, confirms_moves=False)  # Assume that the destination keeps up.
    long_ago = min(view.silent_since, view.now - 2 * view.timing.ttl)  # A new leader would merely begin it later.
    builder = evaluate_placement(replace(view, operations=(*view.operations, operation), silent_since=long_ago))
    steps = (step for change in builder.build().changes for step in change.steps if isinstance(step, RecordWrite))
    records = {step.name: step.record for step in steps if isinstance(step.record, OperationRecord)}
    leaving_node = (
        operation.node if operation.node in builder.nodes and builder.nodes[operation.node].is_leaving else ""
    )
    predictions = {}
    for name, group in builder.groups.items():
        before = view.groups[name].assignment.node
        moves = group.assignment.node != before or _is_syncing_to_yield(group, builder.view)
        if name == operation.group or moves or (leaving_node and before == leaving_node):
            predictions[name] = _predict_group(_live_holder(view.groups[name], view), group, builder)
    record = records.get(operation.name, operation.record)
    if operation.type is OperationType.STOP and not record.message:
        warnings = (
            dependencies.running_dependents_warning(operation.group, view.groups),
            rule_enforcement.stopping_followers_warning(operation.group, view),
        )
        record = replace(record, message=join_texts("; ", filter(None, warnings)))
    return record, predictions


def _is_syncing_to_yield(group: Group, view: ClusterView) -> bool:
    """Return whether a placement rule moves the group as soon as the replica at its destination is in sync."""
    return bool(group.record.destination and group_rules.explain_violation(group, view))


def _assume_prepared(group: Group, operation: Operation, view: ClusterView) -> Group:
    """Return the group as it would be once the destination of the operation's planned move is in sync."""
    group = database_eligibility.assume_slots_copied(group)
    is_switchover = operation.type is OperationType.SWITCHOVER and operation.group == group.name
    is_drained = operation.type is OperationType.DRAIN and operation.node == group.assignment.node
    if not (is_switchover or is_drained):
        return group
    node = (is_switchover and operation.node) or node_selection.select_node(
        group, view, without=[group.assignment.node]
    )
    return replicated_data.assume_prepared(group, node or "", view)


def find_required_force_flag(operation: Operation, view: ClusterView) -> str:
    """Return the name of the operation field that a refused forced move needs, or "" if none would help."""
    if operation.type is not OperationType.FAILOVER or (operation.accept_loss and operation.accept_inconsistent):
        return ""
    record, _ = predict_operation(replace(operation, accept_loss=True, accept_inconsistent=True), view)
    if record.state is OperationState.FAILED:
        return ""
    return "acceptMixture" if operation.accept_loss else "acceptLoss"


def predict_node_loss(name: str, view: ClusterView) -> Mapping[str, Prediction]:
    """Return predictions for the groups that would move, stop or lose their redundancy if this node were lost."""
    after = _view_with_node_lost(name, view)
    if view.nodes[name].seen.needed:
        predictions = {group.name: _predict_without_quorum(group, name, view, after) for group in view.groups.values()}
    else:
        predictions = _predict_with_quorum(view, after)
    return {
        name: prediction
        for name, prediction in predictions.items()
        if _is_affected(view.groups[name], prediction, view)
    }


def predict_site_loss(node: str, view: ClusterView) -> Mapping[str, Prediction]:
    """Return predictions for the groups that would be affected if every member at this node's site were lost."""
    site = view.nodes[node].site
    site_nodes, after = [name for name, member in view.nodes.items() if member.site == site], view
    for name in site_nodes:
        after = _view_with_node_lost(name, after)
    voters = voting_members(after)
    if 2 * sum(member.seen.connected for member in voters.values()) > len(voters):
        predictions = _predict_with_quorum(view, after)
    else:
        predictions = {name: _predict_manual_recovery(group, view, after) for name, group in view.groups.items()}
    return {
        name: prediction
        for name, prediction in predictions.items()
        if _is_affected(view.groups[name], prediction, view)
    }


def _predict_with_quorum(view: ClusterView, after: ClusterView) -> dict[str, Prediction]:
    """Predict the outcome for each group when the nodes that are lost in ``after`` leave a majority."""
    builder, predictions = evaluate_placement(after), {}
    for name, group in builder.groups.items():
        holder = _live_holder(view.groups[name], view)
        is_lost = holder and builder.get_node_condition(holder).is_lost
        reason = explain_manual_failover(view.groups[name], view) if is_lost else ""
        predictions[name] = Prediction(holder, "", reason) if reason else _predict_group(holder, group, builder)
    return predictions


def _predict_manual_recovery(group: Group, view: ClusterView, after: ClusterView) -> Prediction:
    """Predict the outcome for a group when the remaining sites have no majority and need an operator."""
    survivors = [
        candidate.node
        for candidate in group.candidates
        if candidate.node in after.nodes and not condition_of(after.nodes[candidate.node], after).is_lost
    ]
    recoverable = [name for name in survivors if after.nodes[name].is_learner]
    reason = (
        msg(
            "placement.prediction_site_recover",
            "an operator can start the group at the other site by running 'hasys cluster site recover' on {node}",
            node=recoverable[0],
        )
        if recoverable
        else msg("placement.prediction_no_remote_node", "no node at another site can run the group")
    )
    return Prediction(_live_holder(group, view), "", reason)


def predict_link_loss(link: tuple[str, str], view: ClusterView) -> Mapping[str, Prediction]:
    """Return predictions for the groups that would be affected if an interface lost its link.

    ``link`` is a pair of node and interface. The node itself is assumed to remain reachable.
    """
    name, interface = link
    node = view.nodes[name]
    others = (fault for fault in node.seen.networks if fault.interface != interface)
    networks = (
        *others,
        InterfaceFault(
            interface,
            FaultLevel.LINK,
            msg("placement.prediction_no_carrier", t"interface {interface} has no carrier"),
        ),
    )
    unplugged = replace(node, seen=replace(node.seen, networks=networks, networks_since=None))
    builder = evaluate_placement(replace(view, nodes={**view.nodes, name: unplugged}))
    predictions = {
        group: _predict_group(_live_holder(view.groups[group], view), after, builder)
        for group, after in builder.groups.items()
    }
    return {
        group: prediction
        for group, prediction in predictions.items()
        if _is_affected(view.groups[group], prediction, view)
    }


def _is_affected(group: Group, prediction: Prediction, view: ClusterView) -> bool:
    """Return whether the group would move or be worse off than it is now."""
    # Both reasons have the same wording, because a new leader rewrites the stored one in its first pass.
    has_new_reason = prediction.reason and prediction.reason != group.record.reason
    return bool(prediction.current_node) and bool(
        prediction.node != prediction.current_node
        or has_new_reason
        or (prediction.redundancy_problem and not explain_not_redundant(group, view))
    )


def _live_holder(group: Group, view: ClusterView) -> str:
    """Return the node that holds the group, or "" if there is none or it is lost."""
    node = view.nodes.get(group.assignment.node)
    return node.name if node is not None and not condition_of(node, view).is_lost else ""


def _predict_group(current_node: str, group: Group, builder: DecisionBuilder) -> Prediction:
    """Return the prediction for a group from the simulated decision."""
    node, is_impaired = group.assignment.node, group.phase in (Phase.BLOCKED, Phase.DEGRADED)
    if node not in builder.nodes or builder.get_node_condition(node).is_lost:
        return Prediction(current_node, "", group.record.reason if is_impaired or node else group.assignment.cause)
    if _is_syncing_to_yield(group, builder.view):
        return Prediction(current_node, group.record.destination, is_graceful=True)
    problem = builder.nodes[node].seen.preflight_errors.get(group.name, "") if node != current_node else ""
    loss = ""
    if node != current_node and database_eligibility.is_asynchronous_standby(node, group):
        loss = msg("placement.prediction_asynchronous", "the latest commits can be lost (asynchronous replication)")
    reason = group.record.reason if is_impaired else problem or loss
    if builder.nodes[node].is_leaving:
        reason = msg(
            "placement.prediction_no_target",
            "no other node can take the group: {reason}",
            reason=node_selection.describe_ineligible_nodes(group, builder.view, without=[node]),
        )
    return Prediction(current_node, node, reason, explain_not_redundant(group, builder.view), group.is_moving, loss)


def _predict_without_quorum(group: Group, lost_node: str, view: ClusterView, after: ClusterView) -> Prediction:
    """Predict the outcome for a group when the loss of a node leaves no majority to decide.

    Every node then stops its groups. In a two-node cluster the survivor keeps its own groups, and takes over the other
    node's if the policy allows it.
    """
    holder = _live_holder(group, view)
    if holder != lost_node and view.uses_tokens:
        return Prediction(holder, holder, redundancy_problem=explain_not_redundant(group, after))
    if not view.two_node_takeover:
        return Prediction(holder, "", describe_quorum_loss(lost_node, view))
    for member in (group, *group_rules.anchors_of(group, view)):
        is_reserved = automation_policy_of(member, view) in (AutomationPolicy.MANUAL, AutomationPolicy.PAUSED)
        if is_reserved and member.assignment.node in ("", group.assignment.node):
            cause = explain_no_automatic_move(member, view)
            return Prediction(holder, "", cause if member is group else concat(member.name, ": ", cause))
    reason = explain_not_redundant(group, view) or explain_standby_not_ready(group, view)
    target = predict_anchor_failover(group, view) or node_selection.select_node(group, view, without=[lost_node])
    node = "" if reason else target or ""
    return Prediction(
        holder, node, reason, node_selection.describe_ineligible_nodes(group, after, without=[node]) if node else ""
    )


def _view_with_node_lost(name: str, view: ClusterView) -> ClusterView:
    """Return the view as it would be once the node has been unreachable for long enough to count as lost."""
    after = with_node_unreachable(name, view)
    voters = voting_members(after)
    connected = sum(node.seen.connected for node in voters.values())

    def mark_needed(node: Node) -> Node:
        is_critical = node.name in voters and node.seen.connected and 2 * (connected - 1) <= len(voters)
        return replace(node, seen=replace(node.seen, needed=is_critical or node.seen.needed))

    return replace(after, nodes={other: mark_needed(node) for other, node in after.nodes.items()})
