"""Distribute a farm's clients among its nodes, and drain an instance before it stops.

Each farm instance is a group with a single node, and is otherwise handled like any other group. Every pass compares the
instances that can serve with those that have clients, so no history is kept here.
"""

import math
from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group, Operation, OperationType
from hasys.model.coded_messages import concat, msg
from hasys.model.farm_names import instance_name
from hasys.model.monitor_failures import MonitorAction
from hasys.model.placement_records import NodeState, Phase, ResourceState
from hasys.model.timing import format_seconds
from hasys.placement import network_fault_failover
from hasys.placement.backoff import backoff_delay
from hasys.placement.bucket_distribution import distribute_buckets
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import PhaseOverride, phase_of
from hasys.placement.node_conditions import condition_of, has_recent_contact

FLAP_WINDOW_SECONDS = 600.0
"""The time after which a monitor failure no longer counts towards flapping."""
CONNECTION_REPORT_SECONDS = 3.0
"""The time within which a node that receives no new clients reports whether any are still connected."""


def instances_by_node(farm: Group, view: ClusterView) -> dict[str, Group]:
    """Return the farm's existing instances, keyed by node."""
    by_node = {
        candidate.node: view.groups.get(instance_name(farm.name, candidate.node)) for candidate in farm.candidates
    }
    return {node: group for node, group in by_node.items() if group is not None}


# ---------------------------------------------------------------- which instances serve
def explain_not_serving(instance: Group, view: ClusterView) -> str:
    """Return why the instance cannot serve clients now, or "" if it can."""
    if reason := explain_not_ready(instance, view):
        return reason
    if not instance.has_address:
        return ""
    info = view.nodes[instance.candidates[0].node]
    is_admitting = instance.name in info.seen.serving or not has_recent_contact(
        info, view
    )  # A new leader awaits the guard.
    return "" if is_admitting else msg("placement.instance_not_admitting", "its guard is not admitting clients yet")


def explain_not_ready(instance: Group, view: ClusterView) -> str:
    """Return why the instance could not serve even if its guard admitted clients, or "" if it could."""
    assignment, node = instance.assignment, instance.candidates[0].node
    info = view.nodes.get(node)
    if info is None:
        return msg("placement.node_not_member", t"{node} is not a member")
    condition = condition_of(info, view)
    if condition.is_lost:
        return msg("placement.node_lost", t"{node} is lost: {condition.reason}")
    if instance.deleting or not assignment.node:
        return instance.record.reason or msg("placement.instance_not_started", "not started yet")
    if info.seen.released.get(instance.name, 0) >= assignment.epoch:
        return msg("placement.fenced_by_guard", t"fenced by the guard of {node}")
    for resource in instance.resources:
        if resource.essential and not resource.deleting:
            state = resource.state if instance.is_resource_report_current(resource) else ResourceState.STARTING
            if state is not ResourceState.RUNNING:
                return msg(
                    "placement.resource_state", "{resource} is {state}", resource=resource.name, state=state.value
                ) + (concat(": ", resource.message) if resource.message else "")
    fault = network_fault_failover.fault_blocking_all_clients(instance, node, view)
    return fault.text if fault is not None else ""


def is_serving(instance: Group, view: ClusterView) -> bool:
    """Return whether the instance responds to the clients that reach it."""
    return not explain_not_serving(instance, view)


def is_expected_not_to_serve(instance: Group, view: ClusterView) -> bool:
    """Return whether the instance is not expected to serve, because of its node's state or an operator's command."""
    info = view.nodes.get(instance.candidates[0].node)
    is_away = info is None or info.is_leaving or condition_of(info, view).state is NodeState.LOST
    return is_away or instance.assignment.stopped or instance.record.paused


def is_downtime_planned(instance: Group, view: ClusterView) -> bool:
    """Return whether an operator stopped the instance, or changed it and it has not failed since."""
    info = view.nodes.get(instance.candidates[0].node)
    if instance.name in view.changing_instances and all(
        resource.state is not ResourceState.FAILED for resource in instance.resources
    ):
        return True
    restarts = (op.name for op in view.operations if op.type is OperationType.RESTART and op.group == instance.owner)
    is_requested = (
        instance.assignment.stopped
        or instance.assignment.operation in restarts
        or find_stop_operation(instance, view) is not None
    )
    return is_requested or (info is not None and info.is_leaving)


def explain_no_clients(instance: Group, view: ClusterView) -> str:
    """Return why the instance should get no clients while another one serves, or "" if it should get its share."""
    node = instance.candidates[0].node
    change_reason = (
        msg("placement.instance_restarting", "restarting to apply a configuration change")
        if instance.name in view.changing_instances
        else ""
    )
    unfit = instance.describe_monitor_failures(node) or instance.describe_monitor_failures(node, MonitorAction.STOP)
    return (
        explain_not_serving(instance, view)
        or explain_planned_stop(instance, view)
        or change_reason
        or unfit
        or _explain_flapping(instance, view)
    )


def flap_hold_down_end(instance: Group, view: ClusterView) -> float:
    """Return the time from which an instance whose monitors were flapping is trusted again.

    Without this delay, its clients would move back and forth on every change.
    """
    seen = instance.seen
    failures = sum(view.now - began < FLAP_WINDOW_SECONDS for began in seen.fault_times)
    if failures < 2 or seen.healthy_since is None:
        return -math.inf
    return seen.healthy_since + backoff_delay(failures - 1)


def _explain_flapping(instance: Group, view: ClusterView) -> str:
    return (
        msg("placement.instance_flapping", "its monitors failed repeatedly; waiting for them to stay healthy")
        if view.now < flap_hold_down_end(instance, view)
        else ""
    )


# ---------------------------------------------------------------- distributing clients
def reconcile(builder: DecisionBuilder) -> None:
    """Update the distribution of clients for every farm.

    The buckets of a node that no longer serves are reassigned immediately. A mere rebalancing waits until the previous
    change is complete.
    """
    for name in [name for name, group in builder.groups.items() if group.farm]:
        farm = builder.groups[name]
        before = farm.record.shares
        for instance in instances_by_node(farm, builder.view).values():
            builder.check_deadline_or_schedule(flap_hold_down_end(instance, builder.view))
        desired = _desired_bucket_distribution(farm, builder.view)
        if not farm.record.seed or desired == {node: buckets for node, buckets in before.items() if buckets}:
            continue
        has_stranded = any(buckets and node not in desired for node, buckets in before.items())
        if has_stranded or is_rebalance_complete(farm, builder.view):
            builder.set_group_record(name, replace(farm.record, shares=desired))
            summary = ", ".join(
                f"{node} {bucket_mask_to_percent(buckets)} %" for node, buckets in sorted(desired.items())
            )
            builder.add_group_event(
                name, "ClientsShared", cause=summary or msg("placement.farm_no_node", "no node is serving")
            )


def _desired_bucket_distribution(farm: Group, view: ClusterView) -> dict[str, int]:
    """Distribute the buckets by weight among the instances that can serve.

    If no instance is fully healthy, those with only a monitor failure are used, and after them those that are about to
    restart.
    """
    members = {
        node: instance
        for node, instance in instances_by_node(farm, view).items()
        if not explain_planned_stop(instance, view)
    }
    serving = {node: instance for node, instance in members.items() if not explain_not_serving(instance, view)}
    unchanged = {node: instance for node, instance in serving.items() if instance.name not in view.changing_instances}
    chosen = (
        {node: instance for node, instance in serving.items() if not explain_no_clients(instance, view)}
        or unchanged
        or serving
    )
    weights = {candidate.node: candidate.weight for candidate in farm.candidates if candidate.node in chosen}
    return {node: buckets for node, buckets in distribute_buckets(farm.record.shares, weights).items() if buckets}


def is_rebalance_complete(farm: Group, view: ClusterView) -> bool:
    """Return whether no farm node can still be serving client hash buckets that belong to another node."""
    return not any(
        _open_buckets(instance, view) & ~farm.record.shares.get(node, 0)
        for node, instance in instances_by_node(farm, view).items()
    )


def _open_buckets(instance: Group, view: ClusterView) -> int:
    """Return the client hash buckets that the farm instance may be serving, as a bit mask."""
    info = view.nodes.get(instance.candidates[0].node)
    return info.seen.open.get(instance.name, 0) if info is not None else 0


def bucket_mask_to_percent(buckets: int) -> int:
    """Return the percentage of all clients that a bit mask of buckets represents."""
    return round(buckets.bit_count() / 2.56)


# ---------------------------------------------------------------- stopping gracefully
def explain_planned_stop(instance: Group, view: ClusterView) -> str:
    """Return why a healthy instance should stop, or "" if it should run."""
    farm, info = view.groups.get(instance.owner), view.nodes.get(instance.candidates[0].node)
    if farm is None or farm.deleting or info is None:
        return ""
    if farm.assignment.stopped:
        return msg("placement.farm_stopped", "{group} is stopped", group=farm.name)
    if farm.find_candidate(info.name) is None:
        return msg("placement.node_removed_from_group", "{node} is no longer a node of the group", node=info.name)
    if info.record.shutdown_boot_id:
        return msg("placement.instance_node_shutting_down", "the node is shutting down")
    if info.record.drained and _is_other_instance_serving(instance, farm, view):
        return msg("placement.instance_node_drained", "the node is drained")
    operation = find_stop_operation(instance, view)
    return operation.cause if operation is not None else ""


def _is_other_instance_serving(instance: Group, farm: Group, view: ClusterView) -> bool:
    """Return whether another instance serves on a node that is not leaving."""
    members = instances_by_node(farm, view).items()
    return any(
        other.name != instance.name and not view.nodes[node].is_leaving and is_serving(other, view)
        for node, other in members
    )


def find_stop_operation(instance: Group, view: ClusterView) -> Operation | None:
    """Return the operation in progress that requires the instance to stop, or None."""
    for op in view.operations:
        if op.type is OperationType.STOP and op.group == instance.name and op.record.epoch > instance.assignment.epoch:
            return op
        is_restart = op.type is OperationType.RESTART and op.group == instance.owner and op.record.is_running
        if is_restart and instance.name == next_to_restart(op, view):
            return op
    return None


def next_to_restart(op: Operation, view: ClusterView) -> str:
    """Return the instance that a rolling restart stops next.

    Return "" if none is left, or if a restarted instance has yet to serve again. An instance that the restart has
    stopped or started names the operation in its assignment.
    """
    farm = view.groups[op.group]
    remaining = []
    for node, instance in sorted(instances_by_node(farm, view).items()):
        if is_expected_not_to_serve(instance, view):
            continue
        if instance.assignment.operation != op.name:
            remaining.append((is_serving(instance, view), node == farm.assignment.node, instance.name))
        elif not is_serving(instance, view):
            return ""
    return min(remaining)[2] if remaining else ""


def drain_deadline(instance: Group, view: ClusterView) -> float:
    """Return the time at which the instance's connections will have had their drain time.

    The result is infinite while the instance still receives new clients. There is nothing to wait for if no other node
    could take them.
    """
    farm, node = view.groups.get(instance.owner), instance.candidates[0].node
    if (
        farm is None
        or farm.assignment.stopped
        or not instance.has_address
        or not is_serving(instance, view)
        or not _is_other_instance_serving(instance, farm, view)
    ):
        return -math.inf
    if farm.record.shares.get(node) or _open_buckets(instance, view):
        return math.inf
    seen = view.nodes[node].seen
    has_no_clients = instance.name not in seen.connected_to and seen.serving  # All clients have disconnected.
    return farm.seen.turned_away.get(node, view.leader_since) + (
        min(instance.drain, CONNECTION_REPORT_SECONDS) if has_no_clients else instance.drain
    )


def has_drain_time_elapsed(instance: Group, view: ClusterView) -> bool:
    """Return whether the instance's drain time is over, so that it can stop."""
    return view.now >= drain_deadline(instance, view)


def drain_and_stop(builder: DecisionBuilder, name: str, reason: str) -> PhaseOverride:
    """Stop an instance once new clients go elsewhere and the existing connections have had their drain time."""
    instance = builder.groups[name]
    if instance.is_moving:
        return None
    if not instance.assignment.node:
        return Phase.STOPPED, reason
    if builder.check_deadline_or_schedule(drain_deadline(instance, builder.view)):
        operation = find_stop_operation(instance, builder.view)
        builder.move_group(name, "", reason, "GroupUnassigned", operation=operation)
        if operation is not None and operation.type is OperationType.STOP:
            builder.set_group_assignment(name, replace(builder.groups[name].assignment, stopped=True))
        return None
    phase, _ = phase_of(instance, moved=builder.has_new_epoch(name))
    return (
        phase,
        msg(
            "placement.instance_draining",
            "{reason}; accepting no new clients, and stopping after existing connections have had {duration} to finish",
            reason=reason,
            duration=format_seconds(instance.drain),
        ),
    )
