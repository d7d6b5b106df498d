"""Test that scheduled operations start and end on time, across leader changes and clock adjustments."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Operation, OperationType
from hasys.model.placement_records import Assignment, GroupRecord, NodeState, OperationRecord, OperationState, Phase
from hasys.model.timing import PROFILES
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import DecisionSummary, decide

pytestmark = proves("A10", "A13")

TWO_AM = 1_798_164_000
"""The scheduled time: 2026-12-25 02:00 UTC."""
NOW = 100.0
WEB = Group("web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(Assignment("n1", 3), Phase.RUNNING))
MOVE = Operation("move-1", OperationType.SWITCHOVER, "web", actor="kim", since=NOW, at=TWO_AM)


def decide_at(wall: float, *operations: Operation, group: Group = WEB, now: float = NOW) -> DecisionSummary:
    """Return a leader's decision at the wall-clock time ``wall``. ``now`` may be the clock of any member."""
    nodes = {name: make_node(name, now, state=NodeState.READY) for name in ("n1", "n2")}
    groups = {group.name: group} if group.name else {}
    return decide(
        ClusterView(
            PROFILES["default"], now - 50, now - 50, now, wall, nodes=nodes, groups=groups, operations=operations
        ),
        now,
    )


def test_scheduled_move_waits_and_sets_next_check() -> None:
    decision = decide_at(TWO_AM - 0.5, MOVE)
    assert (decision.operations, decision.groups, decision.next_check) == ({}, {}, NOW + 0.5)


@pytest.mark.parametrize("late", [0.0, 599.0])
@pytest.mark.parametrize("now", [NOW, 7_000_000.0], ids=["one leader", "another one"])
def test_scheduled_move_starts_when_due(late: float, now: float) -> None:
    decision = decide_at(TWO_AM + late, replace(MOVE, since=now), now=now)
    assert decision.operations["move-1"].state is OperationState.RUNNING
    assert decision.groups["web"].assignment.node == "n2"


def test_scheduled_move_fails_with_reason_when_hours_late() -> None:
    """This happens when there was no leader in the meantime or the clock was changed."""
    decision = decide_at(TWO_AM + 7200, MOVE)
    assert decision.groups == {}
    assert decision.operations["move-1"].state is OperationState.FAILED
    assert has_message(decision.operations["move-1"].message, "placement.schedule_missed", minutes=120)
    assert [event.reason for event in decision.events] == ["OperationFailed"]


def test_scheduled_move_fails_when_user_has_lost_permission() -> None:
    decision = decide_at(TWO_AM, replace(MOVE, denied="kim may not move groups"))
    assert decision.groups == {}
    assert decision.operations["move-1"].state is OperationState.FAILED
    assert decision.operations["move-1"].message == "kim may not move groups"


def test_scheduled_move_waits_again_when_clock_is_set_back() -> None:
    """An earlier pass may have found the operation due. That makes no difference, because nothing records it."""
    assert decide_at(TWO_AM - 3600, MOVE).steps == []


def test_scheduled_move_of_deleted_group_fails_immediately() -> None:
    """The operation must not wait for another group of the same name."""
    decision = decide_at(TWO_AM - 3600, MOVE, group=replace(WEB, name=""))
    assert decision.operations["move-1"].message == english("placement.group_not_found", group="web")


CANCEL = Operation("cancel-1", OperationType.CANCEL, "web", actor="lee", since=NOW, cancels="move-1")


def test_pending_operation_can_be_canceled() -> None:
    operations = decide_at(TWO_AM - 1, MOVE, CANCEL).operations
    assert (operations["move-1"].state, operations["move-1"].message) == (
        OperationState.FAILED,
        english("placement.cancelled_by", actor="lee"),
    )
    assert operations["cancel-1"].state is OperationState.SUCCEEDED


def test_canceled_operation_gives_the_reason() -> None:
    operations = decide_at(TWO_AM - 1, MOVE, replace(CANCEL, reason="postponed")).operations
    assert operations["move-1"].message == english("placement.cancelled_by", actor="lee") + ": postponed"


def test_started_operation_cannot_be_canceled() -> None:
    """This holds both in the pass that starts the operation and in later passes."""
    decision = decide_at(TWO_AM, MOVE, CANCEL)
    assert decision.operations["move-1"].state is OperationState.RUNNING
    assert decision.operations["cancel-1"].message == english("placement.cancel_already_started", operation="move-1")
    running = replace(MOVE, record=OperationRecord(OperationState.RUNNING, 3))
    assert decide_at(TWO_AM + 60, running, CANCEL).operations["cancel-1"].message == english(
        "placement.cancel_already_started", operation="move-1"
    )
    assert decide_at(TWO_AM + 60, CANCEL).operations["cancel-1"].message == english(
        "placement.cancel_already_finished", operation="move-1"
    )


def test_timed_pause_ends_on_time_with_event() -> None:
    paused = with_changes(WEB, paused=True, paused_until=TWO_AM)
    assert decide_at(TWO_AM - 0.5, group=paused).next_check == NOW + 0.5
    assert decide_at(TWO_AM - 30, group=paused).groups == {}
    decision = decide_at(TWO_AM + 9999, group=paused)
    record = decision.groups["web"]
    assert (record.paused, record.paused_until) == (False, 0)
    assert [(event.reason, event.cause) for event in decision.events] == [
        ("GroupResumed", english("placement.pause_expired"))
    ]


def test_pause_without_end_time_lasts() -> None:
    assert decide_at(TWO_AM, group=with_changes(WEB, paused=True)).groups == {}


def test_latest_pause_or_resume_command_wins() -> None:
    paused = with_changes(WEB, paused=True, paused_until=TWO_AM)
    pause = Operation("pause-1", OperationType.PAUSE, "web", actor="kim", since=NOW)
    assert decide_at(TWO_AM - 30, pause, group=paused).groups["web"].paused_until == 0
    longer = decide_at(TWO_AM - 30, replace(pause, until=TWO_AM + 60), group=paused)
    assert longer.groups["web"].paused_until == TWO_AM + 60
    assert longer.events[0].cause == "until 2026-12-25 02:01:00 UTC"
    resumed = decide_at(TWO_AM - 30, replace(pause, type=OperationType.RESUME), group=paused).groups["web"]
    assert (resumed.paused, resumed.paused_until) == (False, 0)
