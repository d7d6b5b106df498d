"""Derive the phase of a group from its assignment and the last reported states of its resources."""

from hasys.model.cluster_view import ClusterView, Group, Resource
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.message_codes import Reason
from hasys.model.placement_records import Phase, ResourceState, boot_hash

PhaseOverride = tuple[Phase, str] | tuple[Phase, str, Reason] | None
"""The phase and reason of a group that is waiting for something, or None to derive them from its resources.

A typed reason follows the text if a program has to recognize the cause.
"""


def phase_of(group: Group, *, moved: bool) -> tuple[Phase, str]:
    """Derive a group's phase and its reason from its assignment and the reported states of its resources.

    This applies to a group that has no phase override.

    ``moved`` says that the recorded phase belongs to an older epoch. For the overrides, such as waiting for a node, an
    operator or a retry, see :mod:`hasys.placement.role_table_outcomes` and :mod:`hasys.placement.previous_holder_wait`.
    """
    assignment = group.assignment
    waiting_for = (
        assignment.previous_node
        if assignment.previous_node != assignment.node and assignment.previous_node in group.seen.may_hold
        else ""
    )
    stop_waits = _describe_stop_waits(group, waiting_for)
    if not assignment.node:
        return (
            (Phase.STOPPING, msg("placement.stopping_on", "stopping on {node}", node=waiting_for) + stop_waits)
            if waiting_for
            else (Phase.STOPPED, assignment.cause)
        )
    if waiting_for and not _has_running_resource(group):
        if assignment.revoked:
            return Phase.FAILING_OVER, assignment.cause
        return Phase.STOPPING, msg(
            "placement.stopping_then_starting",
            "stopping on {previous}, then starting on {node}",
            previous=waiting_for,
            node=assignment.node,
        ) + stop_waits
    return _phase_from_resources(group, moved=moved)


def _describe_stop_waits(group: Group, node: str) -> str:
    """Return what the resources that ``node`` is stopping wait for, as the continuation of a reason, or ""."""
    waiting = [
        resource
        for resource in group.resources
        if resource.node == node and resource.state is ResourceState.STOPPING and resource.message
    ]
    return concat("; ", _describe_resources(waiting)) if waiting else ""


def has_stale_reports(group: Group, view: ClusterView) -> bool:
    """Return whether the group's node has rebooted since it reported the resources, which voids those reports."""
    node = view.nodes.get(group.assignment.node)
    current_boot = boot_hash(node.seen.boot_id) if node is not None else 0
    # A new leader that has not heard from the node yet must not undo an earlier leader's finding that it rebooted.
    is_decidable = bool(current_boot) or group.phase is Phase.STARTING
    return is_decidable and any(
        group.is_resource_report_current(resource) and resource.boot not in (0, current_boot)
        for resource in group.resources
    )


def has_begun_to_start(group: Group) -> bool:
    """Return whether the assigned node has reported any resource as not stopped at the current epoch."""
    return any(
        group.is_resource_report_current(resource) and resource.state is not ResourceState.STOPPED
        for resource in group.resources
    )


def _has_running_resource(group: Group) -> bool:
    """Return whether a resource runs at the current epoch, which implies that the previous holder is out."""
    return any(
        group.is_resource_report_current(resource) and resource.state is ResourceState.RUNNING
        for resource in group.resources
    )


def _phase_from_resources(group: Group, *, moved: bool) -> tuple[Phase, str]:
    assignment = group.assignment
    before = Phase.STARTING if moved else group.phase
    resources = [resource for resource in group.resources if not resource.deleting]
    waiting = [
        resource
        for resource in resources
        if not (group.is_resource_report_current(resource) and resource.state is ResourceState.RUNNING)
    ]
    if not waiting:
        return Phase.RUNNING, ""
    failed = [
        resource
        for resource in waiting
        if group.is_resource_report_current(resource) and resource.state is ResourceState.FAILED
    ]
    if any(resource.essential for resource in failed):
        return Phase.FAILED, _describe_resources(failed)
    if len(failed) == len(waiting):
        return Phase.DEGRADED, _describe_resources(failed)
    reported = [resource for resource in waiting if group.is_resource_report_current(resource)]
    if reported and not any(
        group.is_resource_report_current(resource) and resource.state is not ResourceState.STOPPED
        for resource in resources
    ):
        before = Phase.STARTING  # Its node has rebooted and has not started the group yet.
    if before in (Phase.RUNNING, Phase.DEGRADED) and reported:
        return Phase.DEGRADED, _describe_resources(reported)
    if before is Phase.RUNNING:
        return Phase.RUNNING, ""  # A new resource is not reported yet, but the others serve.
    took_over = assignment.revoked and assignment.previous_node not in ("", assignment.node)
    return (
        (Phase.FAILING_OVER, assignment.cause)
        if took_over
        else (Phase.STARTING, msg("placement.starting_on", t"starting on {assignment.node}"))
    )


def _describe_resources(resources: list[Resource]) -> str:
    return join_texts(
        "; ",
        (
            msg("placement.resource_state", "{resource} is {state}", resource=resource.name, state=resource.state.value)
            + (concat(": ", resource.message) if resource.message else "")
            for resource in resources
        ),
    )
