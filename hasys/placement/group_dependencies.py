"""Handle groups that depend on other groups (``spec.needs``), as an application server depends on its database.

A group does not begin to start until its dependencies run, on whichever node. This applies after a power outage, a
failover or an operator's start. A running group keeps running when a dependency stops or fails (see
docs/development/architecture/placement.md). This module therefore never takes a group from its node. It only records
what is missing, and the assigned node waits.
"""

from collections.abc import Mapping
from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import join_texts, msg
from hasys.model.placement_records import Phase, ResourceState
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import PhaseOverride, has_begun_to_start, phase_of
from hasys.placement.group_rules import sort_topologically
from hasys.placement.maintenance import explain_maintenance

RECONNECT_GRACE_SECONDS = 30.0
"""The time that a group has to reconnect to a dependency. Monitor failures do not count against its node until then."""
_SERVING_PHASES = (Phase.RUNNING, Phase.DEGRADED)


def sort_by_dependencies(groups: Mapping[str, Group]) -> list[str]:
    """Return the group names with dependencies first, so that one decision sees what it decided about them."""
    names = sorted(groups)
    if not any(group.needs for group in groups.values()):
        return names
    return sort_topologically(names, lambda name: groups[name].needs)


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Record the missing dependencies, and retry a group that failed without them as soon as they are back.

    In a farm the instances wait, but the relay does not, because the instances may be serving while the relay moves.
    """
    group = builder.groups[name]
    missing = {} if group.deleting or group.farm else _find_missing_dependencies(group, builder.view)
    names, is_stuck = ", ".join(missing), any(_is_dependency_stuck(builder.groups.get(other)) for other in missing)
    if (names, is_stuck) == (group.record.waits, group.record.stuck):
        return
    builder.set_group_record(name, replace(group.record, waits=names, stuck=is_stuck))
    if (
        group.phase is Phase.FAILED
        and group.record.waits
        and not (names or group.record.paused or explain_maintenance(group, builder.view))
        and group.assignment.node
    ):
        builder.set_group_assignment(
            name, group.assignment.retry(msg("placement.dependencies_back", "its dependencies are running again"))
        )
        builder.add_group_event(
            name,
            "Retrying",
            node=group.assignment.node,
            cause=msg("placement.dependencies_back", "its dependencies are running again"),
        )


def dependency_wait_phase(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Return the phase of a group that has not begun to start because it waits for a dependency, or None."""
    group = builder.groups[name]
    phase, _ = phase_of(group, moved=builder.has_new_epoch(name))
    if not is_waiting_for_dependency(group) or phase not in (Phase.STARTING, Phase.FAILING_OVER):
        return None
    return Phase.BLOCKED if group.record.stuck else phase, describe_missing_dependencies(builder, name)


def is_waiting_for_dependency(group: Group) -> bool:
    """Return whether the group waits for a dependency and its node has not started any of its resources."""
    return bool(group.record.waits) and not has_begun_to_start(group)


def describe_missing_dependencies(builder: DecisionBuilder, name: str) -> str:
    """Describe the dependencies that the group waits for or runs without, or return "" if there are none."""
    return join_texts("; ", _find_missing_dependencies(builder.groups[name], builder.view).values())


def explain_dependency_as_cause(builder: DecisionBuilder, name: str) -> str:
    """Return why a monitor failure may not be the node's fault, or "".

    This is the case if a dependency of the group is down or has only just come back.
    """
    if missing := describe_missing_dependencies(builder, name):
        return missing
    for other in builder.groups[name].needs:
        since = builder.groups[other].seen.phase_since if other in builder.groups else None
        if since is not None and not builder.check_deadline_or_schedule(since + RECONNECT_GRACE_SECONDS):
            return msg("placement.dependency_just_back", "its dependency {group} has only just recovered", group=other)
    return ""


def running_dependents_warning(name: str, groups: Mapping[str, Group]) -> str:
    """Return a warning for an operator who stops a group on which running groups depend, or "" if there are none."""
    dependents = sorted(
        group.name
        for group in groups.values()
        if name in group.needs and group.phase in _SERVING_PHASES and not group.owner
    )
    return (
        msg(
            "placement.dependents_warning",
            "these groups keep running, but cannot restart without {group}: {names}",
            group=name,
            names=", ".join(dependents),
        )
        if dependents
        else ""
    )


def _find_missing_dependencies(group: Group, view: ClusterView) -> dict[str, str]:
    """Return a description of each dependency that is not running, keyed by its name.

    A farm counts as running if one node serves, in which case it is Degraded.
    """
    missing = {}
    for name in group.needs:
        dependency = view.groups.get(name)
        if dependency is None:
            missing[name] = msg("placement.dependency_missing", "waiting for {group}, which does not exist", group=name)
        elif dependency.phase not in _SERVING_PHASES:
            missing[name] = msg(
                "placement.dependency_not_running",
                "waiting for {group}, which is {phase}",
                group=name,
                phase=dependency.phase.value,
            )
        elif _is_awaiting_holder_contact(dependency, view) or (
            name in group.record.waits.split(", ") and _is_still_starting(dependency, view)
        ):
            missing[name] = msg(
                "placement.dependency_not_running",
                "waiting for {group}, which is {phase}",
                group=name,
                phase=Phase.STARTING.value,
            )
    return missing


def _is_awaiting_holder_contact(group: Group, view: ClusterView) -> bool:
    """Return whether the cluster is starting and the group's node has not made contact yet."""
    node = view.nodes.get(group.assignment.node)
    return view.cold and node is not None and not node.seen.boot_id


def _is_still_starting(group: Group, view: ClusterView) -> bool:
    """Return whether an essential resource has yet to run. A leader that missed the reboot shows that as Degraded.

    This only prolongs a wait, because a group that restarts one resource may well be serving.
    """
    return not (group.farm or explain_maintenance(group, view)) and any(
        resource.essential and resource.state in (ResourceState.STOPPED, ResourceState.STARTING)
        for resource in group.resources
        if group.is_resource_report_current(resource) and not resource.deleting
    )


def _is_dependency_stuck(group: Group | None) -> bool:
    """Return whether a dependency does not exist, or waits for an operator or a retry."""
    return group is None or group.assignment.stopped or group.phase in (Phase.FAILED, Phase.BLOCKED)
