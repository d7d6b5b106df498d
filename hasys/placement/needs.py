"""Groups that need others (``spec.needs``), as an application server needs its database.

Nothing of a group begins before what it needs runs, wherever that is: after a power cut, a failover, an operator's
start. What runs goes on when something that it needs stops or fails (docs/decisions/0030). So nothing is taken from
anybody here: the record says what is missing, and the node that has the group begins nothing meanwhile.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hasys.model.records import Phase
from hasys.model.view import ClusterView, Group, ResourceState
from hasys.placement.draft import DecisionBuilder
from hasys.placement.phase import PhaseOverride, phase_of

RECONNECT_GRACE_SECONDS = 30.0
"""Seconds in which a group finds again what it needs: until then a monitor says nothing against its node."""
_SERVING_PHASES = (Phase.RUNNING, Phase.DEGRADED)


def sort_by_dependencies(groups: Mapping[str, Group]) -> list[str]:
    """Their names, each after those that it needs: one decision then sees what it decided about them."""
    names = sorted(groups)
    if not any(group.needs for group in groups.values()):
        return names
    order: dict[str, None] = {}
    visited: set[str] = set()
    stack = [(name, False) for name in reversed(names)]
    while stack:
        name, ready = stack.pop()
        if ready:
            order[name] = None
        elif name in groups and name not in visited:
            visited.add(name)
            stack.append((name, True))
            stack += [(other, False) for other in groups[name].needs]
    return list(order)


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Record what is missing. When that is there again, what failed without it is tried again at once. Of a farm its
    seats wait, and not the relay: while that moves, they may be serving."""
    group = builder.groups[name]
    missing = {} if group.deleting or group.farm else _find_missing(group, builder.view)
    names, is_stuck = ", ".join(missing), any(_is_stuck(builder.groups.get(other)) for other in missing)
    if (names, is_stuck) == (group.record.waits, group.record.stuck):
        return
    builder.set_group(name, replace(group.record, waits=names, stuck=is_stuck))
    if (
        group.phase is Phase.FAILED
        and group.record.waits
        and not (names or group.record.paused)
        and group.assignment.node
    ):
        builder.assign(name, group.assignment.retry("what it needs runs again"))
        builder.add_group_event(name, "Retrying", node=group.assignment.node, cause="what it needs runs again")


def check_waiting(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """The phase of a group that has not begun because it waits."""
    group = builder.groups[name]
    phase, _ = phase_of(group, moved=builder.has_moved(name))
    if not is_waiting(group) or phase not in (Phase.STARTING, Phase.FAILING_OVER):
        return None
    return Phase.BLOCKED if group.record.stuck else phase, describe_missing(builder, name)


def is_waiting(group: Group) -> bool:
    """It waits, and its node has begun nothing of it."""
    has_begun = any(
        group.is_current(resource) and resource.state is not ResourceState.STOPPED for resource in group.resources
    )
    return bool(group.record.waits) and not has_begun


def describe_missing(builder: DecisionBuilder, name: str) -> str:
    """What the group waits for, or runs without; empty: nothing."""
    return "; ".join(_find_missing(builder.groups[name], builder.view).values())


def explain_monitor_failure(builder: DecisionBuilder, name: str) -> str:
    """Why what monitors find may be no fault of the node: something that the group needs is away, or was a moment ago.
    Empty: nothing."""
    if missing := describe_missing(builder, name):
        return missing
    for other in builder.groups[name].needs:
        since = builder.groups[other].seen.phase_since if other in builder.groups else None
        if since is not None and not builder.check_deadline(since + RECONNECT_GRACE_SECONDS):
            return f"{other} has just come back"
    return ""


def warn_about_dependents(name: str, groups: Mapping[str, Group]) -> str:
    """What an operator should know who stops a group that others need; empty: none of them runs."""
    dependents = sorted(
        group.name
        for group in groups.values()
        if name in group.needs and group.phase in _SERVING_PHASES and not group.owner
    )
    return f"without {name} these go on for now, but cannot start again: {', '.join(dependents)}" if dependents else ""


def _find_missing(group: Group, view: ClusterView) -> dict[str, str]:
    """Group that it needs and that does not run -> how that is. Of a farm one node that serves is enough: it is
    Degraded then."""
    missing = {}
    for name in group.needs:
        dependency = view.groups.get(name)
        if dependency is None:
            missing[name] = f"waits for {name}, which does not exist"
        elif dependency.phase not in _SERVING_PHASES:
            missing[name] = f"waits for {name}, which is {dependency.phase.value}"
        elif _is_holder_unseen(dependency, view):
            missing[name] = f"waits for {name}, which is {Phase.STARTING.value}"
    return missing


def _is_holder_unseen(group: Group, view: ClusterView) -> bool:
    """The cluster is starting, and the node that had the group has not been heard yet."""
    node = view.nodes.get(group.assignment.node)
    return view.cold and node is not None and not node.seen.boot_id


def _is_stuck(group: Group | None) -> bool:
    """Does it wait for an operator, or for a retry?"""
    return group is None or group.assignment.stopped or group.phase in (Phase.FAILED, Phase.BLOCKED)
