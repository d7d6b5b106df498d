"""Which node should run a group: the highest priority among those that can, then the name. No scores, no memory."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.model.findings import MonitorAction
from hasys.model.networks import FaultLevel
from hasys.model.records import Phase
from hasys.model.view import ClusterView, Group
from hasys.placement import directories, farms, networks
from hasys.placement.conditions import condition_of, is_manual


def rank_nodes(group: Group) -> list[str]:
    """The group's nodes, preferred first."""
    return [
        candidate.node
        for candidate in sorted(group.candidates, key=lambda candidate: (-candidate.priority, candidate.node))
    ]


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Why this node cannot take the group now; empty: it can."""
    info = view.nodes.get(node)
    if info is None:
        return "unknown node"
    if not info.runs_groups:
        return "a witness runs no groups"
    condition = condition_of(info, view)
    if not condition.is_ready:
        return f"{condition.state.value}, {condition.reason}"
    fault = networks.severe_fault(group, node, view)
    if fault is not None:
        return fault.text
    return (
        group.outdated_reason(node)
        or directories.find_obstacle(node, group, view)
        or find_unmet_precondition(node, group)
        or _explain_lost_dependency(group, view)
    )


def explain_manual_only(node: str, group: Group, view: ClusterView) -> str:
    """Why the group does not come to this node by itself, though it can run there; empty: it does."""
    if not is_manual(node, group, view):
        return ""
    return f"by an operator's word alone: hasys switchover {group.name} --to {node}"


def _explain_lost_dependency(group: Group, view: ClusterView) -> str:
    """Why it would run nowhere else, though it runs where it is: something that it needs has gone meanwhile. Empty: it
    would, or has to try."""
    holder = view.nodes.get(group.assignment.node)
    if not group.record.stuck or group.phase not in (Phase.RUNNING, Phase.DEGRADED):
        return ""
    is_alive = holder is not None and not condition_of(holder, view).is_lost
    return f"it could not start again without {group.record.waits}" if is_alive else ""


def find_preflight_problem(node: str, group: Group, view: ClusterView) -> str:
    """What the node itself says that it lacks to run the group; empty: nothing. Where no other is left it tries all the
    same: it may have got that since."""
    info = view.nodes.get(node)
    if info is None or node == group.assignment.node:
        return ""
    return info.seen.unable.get(group.name, "") or _find_replica_fault(node, group)


def _find_replica_fault(node: str, group: Group) -> str:
    """Return the fault of a replica that the record still counts as complete, as an idle primary drops no standby."""
    for name, replicas in sorted(group.replicas.items()):
        record, replica = group.record.copies.get(name), replicas.get(node)
        if record is not None and record.partner == node and replica is not None and replica.state == "Broken":
            return f"{name}: {replica.message or replica.state}"
    return ""


def find_unmet_precondition(node: str, group: Group) -> str:
    """What the group's gates wait for before it may go to this node; empty: nothing. They bind every node but the one
    that has the group, or had it last, and none before its first start."""
    return group.closed.get(node, "") if group.assignment.latest_node not in ("", node) else ""


def describe_preconditions(group: Group) -> str:
    """What the group waits for, node by node, to be put behind a reason: "; n2: gate replica: 87 is less than 95"."""
    unmet = {node: find_unmet_precondition(node, group) for node in rank_nodes(group)}
    return "".join(f"; {node}: {reason}" for node, reason in unmet.items() if reason)


def eligible_nodes(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> list[str]:
    """Nodes that can take the group now and by itself, preferred first."""
    excluded = set(without)
    return [
        node
        for node in rank_nodes(group)
        if node not in excluded and not (explain_manual_only(node, group, view) or find_obstacle(node, group, view))
    ]


def select_node(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str | None:
    """The node to use: of a farm one that serves, then one that lacks nothing, then one that reaches its gateway, then
    one against which no monitor speaks, then one where the group has not failed, then one that monitors prefer."""
    instances = farms.instances_by_node(group, view) if group.farm else {}
    serving = {node for node, instance in instances.items() if farms.is_serving(instance, view)}

    def rank(node: str) -> tuple[bool, bool, bool, bool, bool, bool, int]:
        fault, is_preferred = (
            networks.fault_level(group, node, view),
            not group.monitor_failures(node, MonitorAction.PREFER),
        )
        has_failed, has_problem = node in group.record.failures, bool(find_preflight_problem(node, group, view))
        is_idle = bool(serving) and node not in serving
        return (
            is_idle,
            has_problem,
            fault >= FaultLevel.GATEWAY,
            bool(group.monitor_failures(node)),
            has_failed,
            not is_preferred,
            fault,
        )

    return min(eligible_nodes(group, view, without=without), key=rank, default=None)


def select_by_monitors(group: Group, view: ClusterView) -> str | None:
    """Where the group should rather be by its monitors with action Prefer; None: nowhere."""
    holder = group.assignment.node
    if not group.monitor_failures(holder, MonitorAction.PREFER):
        return None
    nodes = eligible_nodes(group, view, without=[holder])
    healthy = (
        node for node in nodes if node not in group.record.failures and not networks.fault_level(group, node, view)
    )
    healthy = (node for node in healthy if not find_preflight_problem(node, group, view))
    return next(
        (
            node
            for node in healthy
            if not group.monitor_failures(node) and not group.monitor_failures(node, MonitorAction.PREFER)
        ),
        None,
    )


def select_untried(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str | None:
    """The preferred able node on which the group has not failed, and against which no monitor speaks, if any; one that
    lacks something comes last."""
    nodes = (
        node
        for node in eligible_nodes(group, view, without=without)
        if node not in group.record.failures and not group.monitor_failures(node)
    )
    return min(nodes, key=lambda node: bool(find_preflight_problem(node, group, view)), default=None)


def describe_obstacles(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str:
    """Why no node can take the group, node by node: "n2: Lost, no keep-alive"."""
    excluded = set(without)
    nodes = [node for node in rank_nodes(group) if node not in excluded]
    reasons = {
        node: find_obstacle(node, group, view)
        or find_preflight_problem(node, group, view)
        or explain_manual_only(node, group, view)
        for node in nodes
    }
    return "; ".join(f"{node}: {reason}" for node, reason in reasons.items() if reason) or "it has no other node"


def describe_drawbacks(group: Group, view: ClusterView, *, without: Iterable[str] = ()) -> str:
    """Like :func:`describe_obstacles`, with what is wrong with nodes that can take it."""
    excluded = set(without)
    parts = []
    for node in rank_nodes(group):
        fault = networks.group_fault(group, node, view)
        reason = (
            find_obstacle(node, group, view)
            or explain_manual_only(node, group, view)
            or (fault.text if fault is not None else "it failed there")
        )
        if node not in excluded:
            parts.append(f"{node}: {reason}")
    return "; ".join(parts) or "it has no other node"
