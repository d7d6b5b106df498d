"""Handle other nodes that may still hold a group, for which the assigned node has to wait.

Such a node may hold the group under a quorum override, may be lost, or may be unable to release it.
"""

from hasys.model.cluster_view import Group
from hasys.model.coded_messages import concat, msg
from hasys.model.message_codes import Reason, ReasonKind
from hasys.model.placement_records import Phase
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.group_phase import PhaseOverride, phase_of
from hasys.placement.lost_node_hazards import find_hazardous_resource
from hasys.placement.node_conditions import NOT_SEEN_YET, discovery_deadline, last_contact
from hasys.placement.role_table import GroupSituation

RELEASE_GRACE_SECONDS = 2.0
"""The time that a node may take to release a group before the status reports what blocks it."""
GUARD_START_SECONDS = 10.0
"""The time that a booting node's guard may start after its store, which already restores the quorum of two nodes."""


def adopt_override(builder: DecisionBuilder, name: str) -> bool:
    """Assign a group to the node that holds it under a quorum override, and return whether there is such a node.

    The node keeps serving. The assignment is made once every reachable node has been heard from. See
    docs/development/architecture/leases.md.
    """
    group = builder.groups[name]
    node = group.quorum_override_holder
    if not node:
        return False
    if builder.check_deadline_or_schedule(discovery_deadline(builder.view)):
        override_epoch = group.seen.override_epochs[node]
        cause = msg("placement.override_adopted", t"{node} was already running the group")
        builder.set_group_assignment(name, group.assignment.adopt_override(node, override_epoch, cause))
        builder.add_group_event(
            name,
            "OathAdopted",
            node=node,
            cause=msg("placement.override_uncontested", "no other node is running the group"),
        )
    return True


def is_peer_unheard(builder: DecisionBuilder) -> bool:
    """Return whether the new leader of a pair still awaits a guard, which may have taken a group over.

    No group can start before the peer's guard has reported. The wait ends when an unheard member counts as lost.
    """
    view = builder.view
    if not view.uses_tokens or view.absent_voter:
        return False
    awaited = (n for n in builder.nodes.values() if n.runs_groups and not builder.get_node_condition(n.name).is_lost)
    # A leader remembers its contacts from earlier terms.
    return any((contact := last_contact(node, view)) is None or contact < view.leader_since for node in awaited)


def blocked_phase_for_holders(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Return the Blocked phase if a possible holder prevents the start, or a new leader cannot rule that out yet."""
    phase, _ = phase_of(builder.groups[name], moved=builder.has_new_epoch(name))
    if phase in (Phase.RUNNING, Phase.DEGRADED):
        return _keep_blocked_during_discovery(builder, name)
    return (
        _block_on_lost_holders(builder, name)
        or _block_on_unreleased_holders(builder, name)
        or _keep_blocked_during_discovery(builder, name)
    )


def _block_on_lost_holders(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Block the group if a lost node held it under a quorum override or, with two nodes, never released it."""
    group = builder.groups[name]
    holder, view = group.assignment.node, builder.view
    unconfirmed = [node for node in group.seen.may_hold if not view.is_excluded(node)] if view.uses_tokens else []
    for nodes, has_override in ((group.seen.unbounded_overrides, True), (unconfirmed if holder else (), False)):
        lost = sorted(
            other
            for other in nodes
            if other != holder and other in builder.nodes and builder.get_node_condition(other).is_lost
        )
        node = lost[0] if lost else ""
        if has_override and node and not builder.nodes[node].record.fence_confirmed:
            return _await_confirmation(
                node,
                msg(
                    "placement.lost_override_holder",
                    t"{node} may still hold the group under a quorum override; start {node}, or make sure that "
                    t"it is powered off and run 'hasys fence-confirm {node}'",
                ),
            )
        if node and not has_override and not _may_guard_be_starting(builder):
            return _await_confirmation(
                node,
                msg(
                    "placement.lost_holder",
                    t"{node} may still hold the group; start {node}, or make sure that it is powered off and "
                    t"run 'hasys fence-confirm {node}'",
                ),
            )
    return None


def _await_confirmation(node: str, text: str) -> PhaseOverride:
    return Phase.BLOCKED, text, Reason(ReasonKind.LOST_NODE_UNCONFIRMED, (node,))


def _may_guard_be_starting(builder: DecisionBuilder) -> bool:
    """Return whether the leader is so new that the node from which a group was taken over may still be booting."""
    view = builder.view
    return view.two_node_takeover and not builder.check_deadline_or_schedule(view.leader_since + GUARD_START_SECONDS)


def block_until_fence_confirmed(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Block the group of a lost node in a two-node cluster until an operator confirms that the node is off.

    The node may still be serving behind a cut cable, and only an operator can rule that out.
    """
    holder = builder.groups[name].assignment.node
    if builder.view.absent_voter:
        return _await_confirmation(
            holder,
            msg(
                "placement.last_node_needs_fence_confirm",
                "{cause}; in the last-node mode, {node} may still be serving; start or reconnect it, or make sure "
                "that it is powered off and run 'hasys fence-confirm {node}'",
                cause=cause,
                node=holder,
            ),
        )
    return _await_confirmation(
        holder,
        msg(
            "placement.two_nodes_need_fence_confirm",
            "{cause}; without a third voter, the group does not move until you run 'hasys fence-confirm {node}'",
            cause=cause,
            node=holder,
        ),
    )


def is_token_stuck(builder: DecisionBuilder, node: str) -> bool:
    """Return whether a reachable node cannot delete its tokens, with which it would start its groups after a reboot."""
    if not builder.view.may_serve_unseen(node) or node not in builder.nodes:
        return False
    return builder.nodes[node].seen.disk_failed and not builder.get_node_condition(node).is_lost


def keep_on_failed_disk(builder: DecisionBuilder, name: str, situation: GroupSituation) -> PhaseOverride:
    """Report a group whose token is stuck. A move would stop what still works, and could not finish."""
    group = builder.groups[name]
    is_serving = situation is GroupSituation.NO_DISK and phase_of(group, moved=False)[0] in (
        Phase.RUNNING,
        Phase.DEGRADED,
    )
    return _report_stuck_token(Phase.DEGRADED if is_serving else Phase.BLOCKED, group.assignment.node)


def _report_stuck_token(phase: Phase, node: str) -> PhaseOverride:
    text = msg(
        "placement.token_on_failed_disk",
        "the disk of {node} is not writable, so in the last-node mode it cannot hand the group over; repair the disk, "
        "or power {node} off and run 'hasys recover'",
        node=node,
    )
    return phase, text, Reason(ReasonKind.HOLDER_DISK_FAILED, (node,))


def _block_on_unreleased_holders(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Block the group while a revoked holder may still use its disks or run its programs.

    Either the node cannot release them, or it became unreachable and nothing shuts it down. The next node waits for as
    long as that takes.
    """
    group = builder.groups[name]
    assignment = group.assignment
    if not assignment.revoked:
        return None
    next_step = (
        msg("placement.will_start_on", t"the group starts on {assignment.node}")
        if assignment.node
        else msg("placement.can_be_moved", "the group can be moved")
    )
    for node in (
        builder.nodes[holder]
        for holder, _ in assignment.previous_holders
        if holder != assignment.node and holder in group.seen.may_hold and holder in builder.nodes
    ):
        if builder.get_node_condition(node.name).is_lost:
            if (
                node.record.stays_up
                and not node.record.watchdog
                and not node.record.fence_confirmed
                and node.fencing is None
            ):
                return _await_confirmation(
                    node.name,
                    msg(
                        "placement.lost_without_last_resort",
                        "{node} is lost and may still be using the group's disks, because nothing stops it "
                        "(lastResort: none); make sure that {node} is powered off and run 'hasys fence-confirm "
                        "{node}'",
                        node=node.name,
                    ),
                )
            resource = find_hazardous_resource(group, node)
            if resource is not None and not node.record.fence_confirmed and node.fencing is None:
                return _await_confirmation(
                    node.name,
                    msg(
                        "placement.lost_with_hazard",
                        "{node} is lost and could still write through {resource}; make sure that {node} is powered "
                        "off, not paused, and run 'hasys fence-confirm {node}'",
                        node=node.name,
                        resource=resource.name,
                    ),
                )
            fence_error = node.fencing.record.failed if node.fencing is not None else ""
            if fence_error and not node.record.fence_confirmed:
                return _await_confirmation(
                    node.name,
                    msg(
                        "placement.lost_and_fence_failed",
                        "{node} is lost and may still be running the group, and fencing failed: {error}; make "
                        "sure that {node} is powered off and run 'hasys fence-confirm {node}'",
                        node=node.name,
                        error=fence_error,
                    ),
                )
            continue
        if is_token_stuck(builder, node.name):
            return _report_stuck_token(Phase.BLOCKED, node.name)
        if name in node.seen.in_use and builder.check_deadline_or_schedule(_release_deadline(builder, group)):
            detail = concat(": ", node.seen.message) if node.seen.message else ""
            text = msg(
                "placement.not_released",
                "{node} has not released the group's resources{detail}; {next_step} once {node} releases "
                "them or is rebooted",
                node=node.name,
                detail=detail,
                next_step=next_step,
            )
            return Phase.BLOCKED, text, Reason(ReasonKind.NOT_RELEASED, (node.name,))
    return None


def _release_deadline(builder: DecisionBuilder, group: Group) -> float:
    """Return the time by which a node should have released the group, allowing for a graceful stop first."""
    if group.phase is Phase.BLOCKED:
        return builder.now
    if group.phase is Phase.FAILING_OVER:
        # A failover can interrupt another one, and the phase is then older than the revocation.
        moved_at = builder.now if builder.has_new_epoch(group.name) else builder.wait_start_time(group.seen.epoch_since)
        return max(builder.wait_start_time(group.seen.phase_since), moved_at) + RELEASE_GRACE_SECONDS
    return builder.stall_start_time(group.seen.epoch_since, group) + group.stop_timeout + RELEASE_GRACE_SECONDS


def _keep_blocked_during_discovery(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Keep a group Blocked until a new leader has heard from its holder or declared it lost.

    Until then, the holder's last reports cannot be trusted.
    """
    group = builder.groups[name]
    holder = group.assignment.node
    is_unseen = holder in builder.nodes and builder.get_node_condition(holder) is NOT_SEEN_YET
    return (
        (group.phase, group.record.reason, group.record.typed_reason)
        if group.phase is Phase.BLOCKED and is_unseen and not builder.has_new_epoch(name)
        else None
    )
