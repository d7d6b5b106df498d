"""Who else may hold a group: a node on an operator's oath, a lost one, one that does not let go. The next one waits."""

from __future__ import annotations

from hasys.model.records import Phase
from hasys.model.view import Group
from hasys.placement.conditions import NOT_SEEN_YET, discovery_deadline
from hasys.placement.draft import DecisionBuilder
from hasys.placement.phase import PhaseOverride, phase_of

RELEASE_GRACE_SECONDS = 2.0
"""Seconds that a node may take to give a group up before status says what keeps it."""


def adopt_override(builder: DecisionBuilder, name: str) -> bool:
    """Held by an operator's oath from a time without a majority (docs/decisions/0005): whoever serves goes on, once
    everybody who may be heard was heard."""
    group = builder.groups[name]
    node = group.override_holder
    if not node:
        return False
    if builder.check_deadline(discovery_deadline(builder.view)):
        override_epoch = group.seen.claims[node]
        cause = f"{node} held it as epoch {override_epoch} while there was no majority"
        builder.assign(name, group.assignment.adopt_override(node, override_epoch, cause))
        builder.add_group_event(name, "OathAdopted", node=node, cause="nobody else runs it")
    return True


def check_blocked(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Somebody who may hold the group keeps its node from starting it, or a new leader does not know yet."""
    phase, _ = phase_of(builder.groups[name], moved=builder.has_moved(name))
    if phase in (Phase.RUNNING, Phase.DEGRADED):
        return _keep_blocked(builder, name)
    return _check_lost_holders(builder, name) or _check_unreleased(builder, name) or _keep_blocked(builder, name)


def _check_lost_holders(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """A silent node held it on an operator's word, or, of two nodes, did not say that it has nothing of it."""
    group = builder.groups[name]
    holder, unconfirmed = group.assignment.node, group.seen.may_hold if builder.view.by_tokens else frozenset[str]()
    for nodes, has_override in ((group.seen.oaths, True), (unconfirmed if holder else (), False)):
        lost = sorted(
            other for other in nodes if other != holder and other in builder.nodes and builder.condition(other).is_lost
        )
        node = lost[0] if lost else ""
        if has_override and node and not builder.nodes[node].record.fence_confirmed:
            return Phase.BLOCKED, (
                f"{node} may still hold it on its operator's word: switch {node} on,"
                f" or off for sure and hasys fence-confirm {node}"
            )
        if node and not has_override:
            return Phase.BLOCKED, (
                f"{node} may still hold it: switch {node} on, or off for sure and hasys fence-confirm {node}"
            )
    return None


def require_fence_confirm(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Two nodes: a lost node may serve behind a cut cable. Only its operator can know that it does not."""
    holder = builder.groups[name].assignment.node
    return Phase.BLOCKED, f"{cause}; without a third voter nothing is moved from it before hasys fence-confirm {holder}"


def _check_unreleased(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """A node that must not have it any more cannot let go of a disk or a program, or fell silent with one and stays up:
    the next one waits, however long that takes."""
    group = builder.groups[name]
    assignment = group.assignment
    if not assignment.revoked:
        return None
    next_step = f"{assignment.node} starts it" if assignment.node else "it can be moved"
    for node in (
        builder.nodes[holder]
        for holder, _ in assignment.previous_holders
        if holder != assignment.node and holder in group.seen.may_hold and holder in builder.nodes
    ):
        if builder.condition(node.name).is_lost:
            if (
                node.record.stays_up
                and not node.record.watchdog
                and not node.record.fence_confirmed
                and node.fencing is None
            ):
                return Phase.BLOCKED, (
                    f"{node.name} is lost and may still use its disks, for nothing ends it (lastResort: none): "
                    f"switch {node.name} off for sure and hasys fence-confirm {node.name}"
                )
            fence_error = node.fencing.record.failed if node.fencing is not None else ""
            if fence_error and not node.record.fence_confirmed:
                return Phase.BLOCKED, (
                    f"{node.name} is lost and may still run it, and was not switched off: {fence_error}; "
                    f"switch {node.name} off for sure and hasys fence-confirm {node.name}"
                )
            continue
        if name in node.seen.in_use and builder.check_deadline(_release_deadline(builder, group)):
            detail = f": {node.seen.message}" if node.seen.message else ""
            return Phase.BLOCKED, (
                f"{node.name} still uses what belongs to it{detail}; "
                f"{next_step} as soon as {node.name} lets go, or restart {node.name}"
            )
    return None


def _release_deadline(builder: DecisionBuilder, group: Group) -> float:
    """When a node that gives the group up has had its time; a stop in order comes first."""
    if group.phase is Phase.BLOCKED:
        return builder.now
    if group.phase is Phase.FAILING_OVER:
        return builder.wait_start(group.seen.phase_since) + RELEASE_GRACE_SECONDS
    return builder.wait_start(group.seen.epoch_since) + group.stop_timeout + RELEASE_GRACE_SECONDS


def _keep_blocked(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """A new leader has to hear the holder, or to call it lost: until then its last reports are not said to be true."""
    group = builder.groups[name]
    holder = group.assignment.node
    is_unseen = holder in builder.nodes and builder.condition(holder) is NOT_SEEN_YET
    return (
        (group.phase, group.record.reason)
        if group.phase is Phase.BLOCKED and is_unseen and not builder.has_moved(name)
        else None
    )
