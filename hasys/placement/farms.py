"""Farms: which part of the clients each node should have, and how a node leaves in order.

The seats of a farm are groups with one node each; what else happens to them is decided as for any other group. Each
look compares who serves with who has clients, so nothing here remembers how that came about.
"""

from __future__ import annotations

import math
from dataclasses import replace

from hasys.model.farms import instance_name
from hasys.model.findings import MonitorAction
from hasys.model.records import NodeState, Phase
from hasys.model.timing import format_seconds
from hasys.model.view import ClusterView, Group, Operation, OperationType, ResourceState
from hasys.placement import networks
from hasys.placement.backoff import backoff_delay
from hasys.placement.conditions import condition_of, is_in_contact
from hasys.placement.draft import DecisionBuilder
from hasys.placement.phase import PhaseOverride, phase_of
from hasys.placement.shares import distribute_buckets

FLAP_WINDOW_SECONDS = 600.0
"""Seconds after which nobody remembers that a monitor spoke against a node."""
CONNECTION_REPORT_SECONDS = 3.0
"""Seconds until a node that gets no new clients has told whether some are still connected."""
NOT_ADMITTING_REASON = "its guard lets no clients in yet"


def instances_by_node(farm: Group, view: ClusterView) -> dict[str, Group]:
    """Node -> its seat, of the nodes that have one."""
    by_node = {
        candidate.node: view.groups.get(instance_name(farm.name, candidate.node)) for candidate in farm.candidates
    }
    return {node: group for node, group in by_node.items() if group is not None}


# ---------------------------------------------------------------- who serves
def explain_not_serving(instance: Group, view: ClusterView) -> str:
    """Why the seat can serve nobody now; empty: it can."""
    assignment, node = instance.assignment, instance.candidates[0].node
    info = view.nodes.get(node)
    if info is None:
        return f"{node} is not a member"
    condition = condition_of(info, view)
    if condition.is_lost:
        return f"{node} is lost: {condition.reason}"
    if instance.deleting or not assignment.node:
        return instance.record.reason or "it has not started"
    if info.seen.released.get(instance.name, 0) >= assignment.epoch:
        return f"the guard of {node} fenced it"
    for resource in instance.resources:
        if resource.essential and not resource.deleting:
            state = resource.state if instance.is_current(resource) else ResourceState.STARTING
            if state is not ResourceState.RUNNING:
                return f"{resource.name} is {state.value}" + (f": {resource.message}" if resource.message else "")
    fault = networks.severe_fault(instance, node, view)
    if fault is not None:
        return fault.text
    is_admitting = instance.name in info.seen.serving or not is_in_contact(
        info, view
    )  # a new leader has yet to hear its guard
    return "" if is_admitting else NOT_ADMITTING_REASON


def is_serving(instance: Group, view: ClusterView) -> bool:
    """Clients that come to it are answered."""
    return not explain_not_serving(instance, view)


def is_excused(instance: Group, view: ClusterView) -> bool:
    """Its node or an operator is the reason if it does not serve."""
    info = view.nodes.get(instance.candidates[0].node)
    is_away = info is None or info.is_leaving or condition_of(info, view).state is NodeState.LOST
    return is_away or instance.assignment.stopped or instance.record.paused


def is_downtime_planned(instance: Group, view: ClusterView) -> bool:
    """An operator is the reason if it does not serve: he stopped it, or changed it, and it has yet to fail."""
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
    """Why it should get no clients as long as another seat serves; empty: it gets its part."""
    node = instance.candidates[0].node
    change_reason = "its programs start again with what was changed" if instance.name in view.changing_instances else ""
    unfit = instance.monitor_failures(node) or instance.monitor_failures(node, MonitorAction.STOP)
    return (
        explain_not_serving(instance, view)
        or explain_planned_stop(instance, view)
        or change_reason
        or unfit
        or _explain_flapping(instance, view)
    )


def stable_at(instance: Group, view: ClusterView) -> float:
    """When a node is believed whose monitors were ill again and again: each time its clients would come and go."""
    seen = instance.seen
    failures = sum(view.now - began < FLAP_WINDOW_SECONDS for began in seen.fault_times)
    if failures < 2 or seen.healthy_since is None:
        return -math.inf
    return seen.healthy_since + backoff_delay(failures - 1)


def _explain_flapping(instance: Group, view: ClusterView) -> str:
    return (
        "its monitors failed again and again: they have yet to stay well"
        if view.now < stable_at(instance, view)
        else ""
    )


# ---------------------------------------------------------------- who gets which clients
def reconcile(builder: DecisionBuilder) -> None:
    """Give each node of each farm its part. What a node had that serves no more goes to others at once; what is only
    better waits until the last change is complete."""
    for name in [name for name, group in builder.groups.items() if group.farm and builder.view.farms]:
        farm = builder.groups[name]
        before = farm.record.shares
        for instance in instances_by_node(farm, builder.view).values():
            builder.check_deadline(stable_at(instance, builder.view))
        desired = _desired_shares(farm, builder.view)
        if not farm.record.seed or desired == {node: buckets for node, buckets in before.items() if buckets}:
            continue
        has_stranded = any(buckets and node not in desired for node, buckets in before.items())
        if has_stranded or is_rebalance_complete(farm, builder.view):
            builder.set_group(name, replace(farm.record, shares=desired))
            summary = ", ".join(f"{node} {to_percent(buckets)} %" for node, buckets in sorted(desired.items()))
            builder.add_group_event(name, "ClientsShared", cause=summary or "no node serves")


def _desired_shares(farm: Group, view: ClusterView) -> dict[str, int]:
    """By the weights of those that serve. One against which only a monitor speaks is better than none, and than one
    whose programs are about to start again."""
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
    """No node may still have clients that should be elsewhere."""
    return not any(
        _open_buckets(instance, view) & ~farm.record.shares.get(node, 0)
        for node, instance in instances_by_node(farm, view).items()
    )


def _open_buckets(instance: Group, view: ClusterView) -> int:
    """The buckets that it may have open."""
    info = view.nodes.get(instance.candidates[0].node)
    return info.seen.open.get(instance.name, 0) if info is not None else 0


def to_percent(buckets: int) -> int:
    """Of all clients."""
    return round(buckets.bit_count() / 2.56)


# ---------------------------------------------------------------- leaving in order
def explain_planned_stop(instance: Group, view: ClusterView) -> str:
    """Why the seat is to stop, though nothing is wrong with it; empty: it is to run."""
    farm, info = view.groups.get(instance.owner), view.nodes.get(instance.candidates[0].node)
    if farm is None or farm.deleting or info is None:
        return ""
    if farm.assignment.stopped:
        return f"{farm.name} is stopped"
    if farm.candidate(info.name) is None:
        return f"{info.name} is no longer one of its nodes"
    if info.record.shutdown_boot_id:
        return f"{info.name} shuts down"
    if info.record.drained and _has_other_serving(instance, farm, view):
        return f"{info.name} is drained"
    operation = find_stop_operation(instance, view)
    return operation.cause if operation is not None else ""


def _has_other_serving(instance: Group, farm: Group, view: ClusterView) -> bool:
    """Does another node serve, and will it go on?"""
    members = instances_by_node(farm, view).items()
    return any(
        other.name != instance.name and not view.nodes[node].is_leaving and is_serving(other, view)
        for node, other in members
    )


def find_stop_operation(instance: Group, view: ClusterView) -> Operation | None:
    """An operator's command that is under way and asks for its stop."""
    for op in view.operations:
        if op.type is OperationType.STOP and op.group == instance.name and op.record.epoch > instance.assignment.epoch:
            return op
        is_restart = op.type is OperationType.RESTART and op.group == instance.owner and op.record.is_running
        if is_restart and instance.name == next_to_restart(op, view):
            return op
    return None


def next_to_restart(op: Operation, view: ClusterView) -> str:
    """The seat that a restart of its farm stops next; empty: none, or one has to serve again first. What the restart
    has stopped or started names it in its assignment."""
    farm = view.groups[op.group]
    remaining = []
    for node, instance in sorted(instances_by_node(farm, view).items()):
        if is_excused(instance, view):
            continue
        if instance.assignment.operation != op.name:
            remaining.append((is_serving(instance, view), node == farm.assignment.node, instance.name))
        elif not is_serving(instance, view):
            return ""
    return min(remaining)[2] if remaining else ""


def drain_deadline(instance: Group, view: ClusterView) -> float:
    """When the clients of the seat will have had their time; infinite: it still gets new ones. There is nothing to wait
    for when no other node could take the next ones."""
    farm, node = view.groups.get(instance.owner), instance.candidates[0].node
    if (
        farm is None
        or farm.assignment.stopped
        or not is_serving(instance, view)
        or not _has_other_serving(instance, farm, view)
    ):
        return -math.inf
    if farm.record.shares.get(node) or _open_buckets(instance, view):
        return math.inf
    seen = view.nodes[node].seen
    has_no_clients = instance.name not in seen.connected_to and seen.serving  # nobody is connected any more
    return farm.seen.turned_away.get(node, view.leader_since) + (
        min(instance.drain, CONNECTION_REPORT_SECONDS) if has_no_clients else instance.drain
    )


def is_drained(instance: Group, view: ClusterView) -> bool:
    """Nobody is cut off when it stops now."""
    return view.now >= drain_deadline(instance, view)


def drain_and_stop(builder: DecisionBuilder, name: str, reason: str) -> PhaseOverride:
    """New clients go elsewhere, those that are connected have their time, then it stops."""
    instance = builder.groups[name]
    if instance.is_moving:
        return None
    if not instance.assignment.node:
        return Phase.STOPPED, reason
    if builder.check_deadline(drain_deadline(instance, builder.view)):
        operation = find_stop_operation(instance, builder.view)
        builder.move(name, "", reason, "GroupUnassigned", operation=operation)
        if operation is not None and operation.type is OperationType.STOP:
            builder.assign(name, replace(builder.groups[name].assignment, stopped=True))
        return None
    phase, _ = phase_of(instance, moved=builder.has_moved(name))
    return (
        phase,
        f"{reason}: it gets no new clients, and stops when the others have had {format_seconds(instance.drain)}",
    )
