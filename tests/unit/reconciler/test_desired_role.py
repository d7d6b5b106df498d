"""Tests for deriving a node's desired state from a group's assignment."""

import pytest

from hasys.reconciler.groups.desired_role import DesiredRole, DesiredState, compute_desired_state
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import group


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        (None, DesiredState(DesiredRole.NONE, force=True)),
        (group("", 0), DesiredState(DesiredRole.NONE, resources_version=0, force=True)),
        (group("n1", 3, version=9), DesiredState(DesiredRole.HOLD, 3, 3, 9)),
        (group("n1", 3, version=9, stopped=True), DesiredState(DesiredRole.HOLD, 3, 3, 9, should_run=False)),
        (group("n2", 3), DesiredState(DesiredRole.NONE, assignment_epoch=3, force=True)),
        (
            group("n2", 3, version=9, previous_node="n1", previous_epoch=2),
            DesiredState(DesiredRole.LEAVE, 2, 3, 9, should_run=False),
        ),
        (
            group("n2", 3, version=9, previous_node="n1", previous_epoch=2, revoked=True),
            DesiredState(DesiredRole.LEAVE, 2, 3, 9, should_run=False, force=True),
        ),
        (
            group("", 3, version=9, previous_node="n1", previous_epoch=2),
            DesiredState(DesiredRole.LEAVE, 2, 3, 9, should_run=False),
        ),
        (group("n1", 3, version=9, previous_node="n1", previous_epoch=2), DesiredState(DesiredRole.HOLD, 3, 3, 9)),
    ],
)
def test_desired_state_follows_assignment(stored: pb.Group | None, expected: DesiredState) -> None:
    assert compute_desired_state(stored, "n1") == expected


def test_group_being_deleted_is_held_without_running() -> None:
    stored = group("n1", 3)
    stored.metadata.deleting.GetCurrentTime()
    assert compute_desired_state(stored, "n1") == DesiredState(DesiredRole.HOLD, 3, 3, 1, should_run=False)


def test_farm_is_held_by_its_relay_node_like_any_group() -> None:
    stored = group("n1", 3)
    stored.spec.mode = pb.GroupSpec.Farm
    assert compute_desired_state(stored, "n1").role is DesiredRole.HOLD
