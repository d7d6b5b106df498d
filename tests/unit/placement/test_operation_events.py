"""Test the severity and the cause of the events with which operations end."""

from dataclasses import replace

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.conversion.placement_input import operation_of
from hasys.model.cluster_view import Candidate, ClusterView, Group, Operation, OperationType
from hasys.model.placement_records import Assignment, GroupRecord, NodeState, OperationRecord, OperationState, Phase
from hasys.model.timing import PROFILES
from hasys.store.leader.decision_writer import build_event
from hasys.v1 import objects_pb2 as pb
from tests.support.placement.builders import make_node
from tests.support.placement.decisions import decide

NOW, WALL_TIME = 100.0, 1_798_164_000
WEB = Group("web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(Assignment("n1", 3), Phase.RUNNING))
MOVE = Operation("move", OperationType.SWITCHOVER, "web", since=NOW)
RUNNING = OperationRecord(OperationState.RUNNING)


def _events(*operations: Operation) -> dict[str, pb.Event]:
    nodes = {name: make_node(name, NOW, state=NodeState.READY) for name in ("n1", "n2")}
    view = ClusterView(
        PROFILES["default"], 0, 0, NOW, WALL_TIME, nodes=nodes, groups={"web": WEB}, operations=operations
    )
    return {event.reason: build_event(event, Timestamp()) for event in decide(view, NOW).events}


@pytest.mark.parametrize(
    ("operations", "severity"),
    [
        ([Operation("restart", OperationType.RESTART, "web")], "Normal"),
        ([Operation("run", OperationType.RUN, node="n2", record=RUNNING, outcome="exit status 3")], "Normal"),
        ([replace(MOVE, at=WALL_TIME + 60), Operation("stop", OperationType.CANCEL, "web", cancels="move")], "Normal"),
        ([replace(MOVE, at=WALL_TIME, node="n9")], "Warning"),
        ([replace(MOVE, node="n9", reason="command file switchover")], "Warning"),
        ([replace(MOVE, group="deleted", record=RUNNING)], "Warning"),
    ],
    ids=["refused", "exit status", "canceled", "scheduled", "command file", "failed after its start"],
)
def test_failure_that_only_answers_the_caller_is_no_warning(operations: list[Operation], severity: str) -> None:
    assert _events(*operations)["OperationFailed"].type == severity


def test_move_that_a_web_manager_cancels_is_a_visible_warning() -> None:
    spec = pb.OperationSpec(type="Cancel", group="web", cancels="move", internal=True)
    cancel = operation_of(pb.Operation(metadata={"name": "stop"}, spec=spec), NOW)
    event = _events(replace(MOVE, at=WALL_TIME + 60), cancel)["OperationFailed"]
    assert (event.type, event.internal) == ("Warning", False)


def test_pause_records_its_reason_and_its_end() -> None:
    pause = Operation("pause", OperationType.PAUSE, "web", reason="disk swap", until=WALL_TIME + 3600)
    assert _events(pause)["GroupPaused"].cause == "disk swap; until 2026-12-25 03:00:00 UTC"
