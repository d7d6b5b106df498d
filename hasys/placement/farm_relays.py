"""Place a farm's relay. The farm is itself a group on one node, which forwards clients to the other nodes."""

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.placement_records import Phase
from hasys.placement import group_dependencies, node_selection
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.farms import (
    explain_not_ready,
    explain_not_serving,
    instances_by_node,
    is_downtime_planned,
    is_serving,
)
from hasys.placement.group_phase import PhaseOverride, phase_of
from hasys.placement.node_conditions import condition_of

SETTLE_SECONDS = 3.0
"""The time for which the relay's node must have had no clients before the relay moves away."""


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Move a farm's relay, which forwards client traffic, to a node that serves clients if its own node does not."""
    farm, view = builder.groups[name], builder.view
    instances, holder = instances_by_node(farm, view), farm.assignment.node
    if (
        farm.is_moving
        or holder not in instances
        or is_serving(instances[holder], view)
        or farm.record.shares.get(holder)
    ):
        return
    if instances[holder].name in view.changing_instances:  # It forwards clients while its programs restart.
        return
    node = next(
        (
            other
            for other in node_selection.eligible_nodes(farm, view, without=[holder])
            if other in instances and is_serving(instances[other], view)
        ),
        None,
    )
    since = max(farm.seen.turned_away.get(holder, view.leader_since), builder.wait_start_time(farm.seen.epoch_since))
    if node is not None and builder.check_deadline_or_schedule(since + SETTLE_SECONDS):
        builder.move_group(
            name,
            node,
            msg("placement.relay_not_serving", "the relay node {node} serves no clients", node=holder),
            "MoveStarted",
        )


def phase_from_instances(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Derive a farm's phase from its per-node instances, or return None if they do not override it.

    This applies to a farm whose relay, the node that forwards the client traffic, is healthy.
    """
    farm, view = builder.groups[name], builder.view
    instances = instances_by_node(farm, view)
    if instances and all(group_dependencies.is_waiting_for_dependency(instance) for instance in instances.values()):
        first = next(iter(instances.values()))
        return first.phase, first.record.reason
    phase, _ = phase_of(farm, moved=builder.has_new_epoch(name))
    if phase is Phase.STOPPED and any(_is_assigned_or_held(instance) for instance in instances.values()):
        return Phase.STOPPING, msg("placement.farm_stopping", "its instances are stopping")
    idle = {
        node: reason for node, instance in sorted(instances.items()) if (reason := explain_not_serving(instance, view))
    }
    any_serving = len(idle) < len(instances)
    if any_serving:
        idle = {node: reason for node, reason in idle.items() if not is_downtime_planned(instances[node], view)}
    all_starting = all(
        instances[node].phase in (Phase.STOPPED, Phase.STARTING) or not explain_not_ready(instances[node], view)
        for node in idle
    )
    if phase is not Phase.RUNNING or not idle or (any_serving and all_starting and farm.phase is not Phase.DEGRADED):
        return None
    text = join_texts(
        "; ", (reason if _is_node_absent(node, view) else concat(node, ": ", reason) for node, reason in idle.items())
    )
    if any_serving:
        return Phase.DEGRADED, text
    any_failed = any(instance.phase in (Phase.FAILED, Phase.BLOCKED) for instance in instances.values())
    return (Phase.FAILED if any_failed else Phase.STARTING), text


def _is_node_absent(node: str, view: ClusterView) -> bool:
    """Return whether the node is lost or is not a member, in which case its instance's reason already names it."""
    return node not in view.nodes or condition_of(view.nodes[node], view).is_lost


def explain_not_redundant(farm: Group, view: ClusterView) -> str:
    """Return why the loss of one node would end the service, or "" if other nodes would still serve."""
    instances = instances_by_node(farm, view)
    serving = [node for node, instance in sorted(instances.items()) if is_serving(instance, view)]
    if len(serving) > 1:
        return ""
    return (
        msg("placement.farm_single_node", "only {node} is serving", node=serving[0])
        if serving
        else msg("placement.farm_no_node", "no node is serving")
    )


def _is_assigned_or_held(instance: Group) -> bool:
    return bool(instance.assignment.node or instance.seen.may_hold)
