"""What an assignment asks of one node. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from hasys.guard.client import OverrideStarted
from hasys.v1 import objects_pb2 as pb


class DesiredRole(Enum):
    """What to do about a group here."""

    HOLD = auto()
    """Run it."""
    LEAVE = auto()
    """It goes elsewhere: stop in order, then confirm the release."""
    NONE = auto()
    """Nothing of it may be here."""


@dataclass(frozen=True, slots=True)
class DesiredState:
    """A duty and its details."""

    role: DesiredRole
    epoch: int = 0
    """The epoch to act under: the present one to hold, the previous one to leave."""
    assignment_epoch: int = 0
    """Epoch of the assignment that was read: anything above is unknown to it."""
    resources_version: int = 0
    """``GroupStatus.resources_version`` that was read."""
    should_run: bool = True
    """HOLD: with its resources running; False: stopped, but still assigned."""
    force: bool = False
    """LEAVE and NONE: at once, without asking first."""
    attempt: int = 0
    retry_step: str = ""
    is_waiting: bool = False
    """HOLD: a group that it needs does not run yet. Begin nothing; what has begun goes on."""


def compute_desired_state(group: pb.Group | None, node: str, override: OverrideStarted | None = None) -> DesiredState:
    """What the stored group asks of ``node``; None: the group does not exist.

    An operator's oath stands above the assignment, until the leader gives the group to this node at a later epoch, or
    the guard ends the oath.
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
        is_waiting = bool(group.status.waits)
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
