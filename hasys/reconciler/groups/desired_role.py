"""Derive from a group's assignment what one node should do. The functions here are pure."""

from enum import Enum, auto

from hasys.guard.client import OverrideStarted
from hasys.model.value_class import value_class
from hasys.v1 import objects_pb2 as pb


class DesiredRole(Enum):
    """What this node should do with a group."""

    HOLD = auto()
    """Run the group."""
    LEAVE = auto()
    """Stop the group gracefully and then confirm its release, because it is moving to another node."""
    NONE = auto()
    """Remove everything of the group from this node."""


@value_class
class DesiredState:
    """The desired role of this node for a group, with the details needed to carry it out."""

    role: DesiredRole
    epoch: int = 0
    """The epoch to act under, which is the current epoch for HOLD and the previous one for LEAVE."""
    assignment_epoch: int = 0
    """The epoch of the assignment that was read. This state says nothing about later epochs."""
    resources_version: int = 0
    """The ``GroupStatus.resources_version`` that was read."""
    should_run: bool = True
    """For HOLD, whether the resources should run. If false, the group is stopped but still assigned here."""
    force: bool = False
    """For LEAVE and NONE, whether to kill the resources instead of stopping them gracefully."""
    attempt: int = 0
    retry_step: str = ""
    is_waiting: bool = False
    """For HOLD, whether a group that this one needs is not running yet, or a placement rule delays the start.

    The group must not begin to start then, but a start that is in progress continues.
    """


def compute_desired_state(group: pb.Group | None, node: str, override: OverrideStarted | None = None) -> DesiredState:
    """Return what ``node`` should do with ``group``, which is None if the group does not exist.

    A quorum override takes precedence over the assignment until the leader assigns the group to this node at a later
    epoch, or until the guard ends the override.
    """
    if group is None:
        return DesiredState(DesiredRole.NONE, force=True)
    assignment = group.status.assignment
    version = group.status.resources_version
    if override is not None and not (assignment.node == node and assignment.epoch > override.epoch):
        role = DesiredRole.LEAVE if override.leaving else DesiredRole.HOLD
        return DesiredState(
            role, override.epoch, override.epoch, version, should_run=not override.leaving, attempt=assignment.attempt
        )
    if assignment.node == node:
        should_run = not (assignment.stopped or group.metadata.HasField("deleting"))
        is_waiting = bool(group.status.waits or group.status.placement_wait)
        return DesiredState(
            DesiredRole.HOLD,
            assignment.epoch,
            assignment.epoch,
            version,
            should_run,
            False,
            assignment.attempt,
            assignment.retry_step,
            is_waiting,
        )
    if assignment.previous_node == node and assignment.previous_epoch:
        return DesiredState(
            DesiredRole.LEAVE,
            assignment.previous_epoch,
            assignment.epoch,
            version,
            should_run=False,
            force=assignment.revoked,
        )
    return DesiredState(DesiredRole.NONE, assignment_epoch=assignment.epoch, force=True)
