"""Which node should run a group: the highest priority among those that can, then the name. No scores, no memory."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.model.findings import MonitorAction
from hasys.model.networks import Fault
from hasys.model.records import Phase
from hasys.model.view import Group, View
from hasys.placement import directories, farms, networks
from hasys.placement.conditions import condition_of, is_manual


def ranked(group: Group) -> list[str]:
    """The group's nodes, preferred first."""
    return [c.node for c in sorted(group.candidates, key=lambda c: (-c.priority, c.node))]


def why_not(node: str, group: Group, view: View) -> str:
    """Why this node cannot take the group now; empty: it can."""
    info = view.nodes.get(node)
    if info is None:
        return "unknown node"
    if not info.runs_groups:
        return "a witness runs no groups"
    how = condition_of(info, view)
    if not how.ready:
        return f"{how.state.value}, {how.why}"
    trouble = networks.severe(group, node, view)
    if trouble is not None:
        return trouble.text
    return group.outdated(node) or directories.why_not(node, group, view) or gated(node, group) or _lost(group, view)


def waits(node: str, group: Group, view: View) -> str:
    """Why the group does not come to this node by itself, though it can run there; empty: it does."""
    if not is_manual(node, group, view):
        return ""
    return f"by an operator's word alone: hasys switchover {group.name} --to {node}"


def _lost(group: Group, view: View) -> str:
    """Why it would run nowhere else, though it runs where it is: something that it needs has gone meanwhile. Empty: it
    would, or has to try."""
    holder = view.nodes.get(group.assignment.node)
    if not group.record.stuck or group.phase not in (Phase.RUNNING, Phase.DEGRADED):
        return ""
    alive = holder is not None and not condition_of(holder, view).lost
    return f"it could not start again without {group.record.waits}" if alive else ""


def unable(node: str, group: Group, view: View) -> str:
    """What the node itself says that it lacks to run the group; empty: nothing. Where no other is left it tries all the
    same: it may have got that since."""
    info = view.nodes.get(node)
    if info is None or node == group.assignment.node:
        return ""
    return info.seen.unable.get(group.name, "") or _broken_replica(node, group)


def _broken_replica(node: str, group: Group) -> str:
    """Return the fault of a replica that the record still counts as complete, as an idle primary drops no standby."""
    for name, replicas in sorted(group.replicas.items()):
        record, replica = group.record.copies.get(name), replicas.get(node)
        if record is not None and record.partner == node and replica is not None and replica.state == "Broken":
            return f"{name}: {replica.message or replica.state}"
    return ""


def gated(node: str, group: Group) -> str:
    """What the group's gates wait for before it may go to this node; empty: nothing. They bind every node but the one
    that has the group, or had it last, and none before its first start."""
    return group.closed.get(node, "") if group.assignment.last not in ("", node) else ""


def gates(group: Group) -> str:
    """What the group waits for, node by node, to be put behind a reason: "; n2: gate replica: 87 is less than 95"."""
    waits = {n: gated(n, group) for n in ranked(group)}
    return "".join(f"; {node}: {why}" for node, why in waits.items() if why)


def able(group: Group, view: View, *, without: Iterable[str] = ()) -> list[str]:
    """Nodes that can take the group now and by itself, preferred first."""
    excluded = set(without)
    return [n for n in ranked(group) if n not in excluded and not (waits(n, group, view) or why_not(n, group, view))]


def best(group: Group, view: View, *, without: Iterable[str] = ()) -> str | None:
    """The node to use: of a farm one that serves, then one that lacks nothing, then one that reaches its gateway, then
    one against which no monitor speaks, then one where the group has not failed, then one that monitors prefer."""
    here = farms.seats(group, view) if group.farm else {}
    serving = {node for node, seat in here.items() if farms.serves(seat, view)}

    def rank(node: str) -> tuple[bool, bool, bool, bool, bool, bool, int]:
        fault, preferred = networks.fault(group, node, view), not group.unfit(node, MonitorAction.PREFER)
        failed, lacking = node in group.record.failures, bool(unable(node, group, view))
        idle = bool(serving) and node not in serving
        return idle, lacking, fault >= Fault.GATEWAY, bool(group.unfit(node)), failed, not preferred, fault

    return min(able(group, view, without=without), key=rank, default=None)


def better(group: Group, view: View) -> str | None:
    """Where the group should rather be by its monitors with action Prefer; None: nowhere."""
    holder = group.assignment.node
    if not group.unfit(holder, MonitorAction.PREFER):
        return None
    nodes = able(group, view, without=[holder])
    good = (n for n in nodes if n not in group.record.failures and not networks.fault(group, n, view))
    good = (n for n in good if not unable(n, group, view))
    return next((n for n in good if not group.unfit(n) and not group.unfit(n, MonitorAction.PREFER)), None)


def untried(group: Group, view: View, *, without: Iterable[str] = ()) -> str | None:
    """The preferred able node on which the group has not failed, and against which no monitor speaks, if any; one that
    lacks something comes last."""
    nodes = (n for n in able(group, view, without=without) if n not in group.record.failures and not group.unfit(n))
    return min(nodes, key=lambda node: bool(unable(node, group, view)), default=None)


def obstacles(group: Group, view: View, *, without: Iterable[str] = ()) -> str:
    """Why no node can take the group, node by node: "n2: Lost, no keep-alive"."""
    excluded = set(without)
    nodes = [n for n in ranked(group) if n not in excluded]
    reasons = {n: why_not(n, group, view) or unable(n, group, view) or waits(n, group, view) for n in nodes}
    return "; ".join(f"{n}: {why}" for n, why in reasons.items() if why) or "it has no other node"


def complaints(group: Group, view: View, *, without: Iterable[str] = ()) -> str:
    """Like :func:`obstacles`, with what is wrong with nodes that can take it."""
    excluded = set(without)
    parts = []
    for node in ranked(group):
        trouble = networks.lost(group, node, view)
        why = (
            why_not(node, group, view)
            or waits(node, group, view)
            or (trouble.text if trouble is not None else "it failed there")
        )
        if node not in excluded:
            parts.append(f"{node}: {why}")
    return "; ".join(parts) or "it has no other node"
