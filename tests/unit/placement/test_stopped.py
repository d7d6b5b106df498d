"""Test stopping a group by an operator's command: when the stop is refused, and what starts the group again."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Operation, OperationType, Resource
from hasys.model.placement_records import Assignment, GroupRecord, Phase, ResourceState
from hasys.model.timing import PROFILES
from tests.support.messages import english
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import DecisionSummary, decide

NOW = 100.0
DISK = Resource("SharedDisk", "data", "n1", 3, ResourceState.RUNNING, move_blocker="bash (4711) uses it", is_disk=True)
WEB = Group("web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(Assignment("n1", 3), Phase.RUNNING))
STOPPED = GroupRecord(Assignment(epoch=4, cause="stop by kim", stopped=True, last_node="n1"), reason="stop by kim")


def decide_operation(kind: OperationType, group: Group, actor: str = "kim", **spec: object) -> DecisionSummary:
    nodes = {name: make_node(name, NOW) for name in ("n1", "n2")}
    operation = Operation("op", kind, "web", actor=actor, since=NOW, **spec)  # type: ignore[arg-type]
    return decide(
        ClusterView(PROFILES["default"], 0.0, 0.0, NOW, nodes=nodes, groups={"web": group}, operations=(operation,)),
        NOW,
    )


def test_stop_records_actor_and_reason_in_assignment_and_event() -> None:
    decision = decide_operation(OperationType.STOP, WEB, reason="the disk is checked")
    assignment = decision.groups["web"].assignment
    assert (assignment.node, assignment.stopped, assignment.cause) == ("", True, "stop by kim: the disk is checked")
    assert ("GroupUnassigned", "kim") in [(e.reason, e.actor) for e in decision.events]


def test_stop_passes_the_epochs_of_a_survivor_that_has_yielded() -> None:
    nodes = {name: make_node(name, NOW) for name in ("n1", "n2")}
    nodes["n2"] = replace(nodes["n2"], seen=replace(nodes["n2"].seen, released={"web": 1003}))
    stop = Operation("op", OperationType.STOP, "web", actor="kim", since=NOW)
    view = ClusterView(PROFILES["default"], 0.0, 0.0, NOW, nodes=nodes, groups={"web": WEB}, operations=(stop,))
    assignment = decide(view, NOW).groups["web"].assignment
    assert (assignment.epoch, assignment.previous_node, assignment.previous_epoch) == (1003, "n1", 3)


def test_stop_is_refused_with_holder_name_when_disk_is_in_use() -> None:
    decision = decide_operation(OperationType.STOP, with_changes(WEB, resources=(DISK,)))
    assert decision.groups == {}
    message = decision.operations["op"].message
    assert message == english("placement.stop_disk_busy", group="web", node="n1", reason="bash (4711) uses it")


def test_agent_hands_a_stop_over_only_while_its_node_holds_the_group() -> None:
    assert decide_operation(OperationType.STOP, WEB, "agent/n1", node="n1").groups["web"].assignment.stopped
    refusal = decide_operation(OperationType.STOP, WEB, "agent/n2", node="n2").operations["op"].message
    assert refusal == english("placement.stop_outdated", node="n2", group="web")


def test_unassigned_group_can_be_stopped() -> None:
    waiting = with_changes(WEB, record=GroupRecord(Assignment(epoch=2, last_node="n1")))
    assignment = decide_operation(OperationType.STOP, waiting).groups["web"].assignment
    assert (assignment.node, assignment.epoch, assignment.stopped, assignment.current_or_last_node) == (
        "",
        3,
        True,
        "n1",
    )


@pytest.mark.parametrize(("wall", "expected_node"), [(899.0, ""), (900.0, "n1")])
def test_timed_stop_ends_automatically(wall: float, expected_node: str) -> None:
    stopped = with_changes(WEB, record=replace(STOPPED, starts_at=900))
    nodes = {name: make_node(name, NOW) for name in ("n1", "n2")}
    decision = decide(ClusterView(PROFILES["default"], 0.0, 0.0, NOW, wall, nodes=nodes, groups={"web": stopped}), NOW)
    record = decision.groups.get("web", stopped.record)
    assert (record.assignment.node, record.assignment.stopped, record.starts_at) == (
        (expected_node, False, 0) if expected_node else ("", True, 900)
    )


def test_manual_start_cancels_timed_stop() -> None:
    stopped = with_changes(WEB, record=replace(STOPPED, starts_at=900))
    started = decide_operation(OperationType.START, stopped).groups["web"]
    assert (started.assignment.node, started.starts_at) == ("n1", 0)


@pytest.mark.parametrize(("spec", "node"), [({}, "n1"), ({"node": "n2"}, "n2")])
def test_start_assigns_best_node_or_named_node(spec: dict[str, str], node: str) -> None:
    assignment = (
        decide_operation(OperationType.START, with_changes(WEB, record=STOPPED), **spec).groups["web"].assignment
    )
    assert (assignment.node, assignment.epoch, assignment.stopped) == (node, 5, False)


def test_start_without_eligible_node_fails_with_reason_and_stays_stopped() -> None:
    decision = decide_operation(OperationType.START, with_changes(WEB, record=STOPPED, candidates=(Candidate("n9"),)))
    assert decision.operations["op"].message == english(
        "placement.no_node_can_run", group="web", reason="n9: " + english("placement.unknown_node")
    )
    assert "web" not in decision.groups


@pytest.mark.parametrize(
    ("starts_at", "actor", "until", "expected"),
    [(900, "kim", 960, 960), (900, "kim", 800, 900), (900, "lee", 960, 900), (0, "kim", 960, 0), (900, "lee", 0, 0)],
)
def test_only_its_repetition_extends_a_timed_stop(starts_at: int, actor: str, until: int, expected: int) -> None:
    stopped = with_changes(WEB, record=replace(STOPPED, starts_at=starts_at))
    decision = decide_operation(OperationType.STOP, stopped, actor, until=until)
    assert decision.groups.get("web", stopped.record).starts_at == expected


@pytest.mark.parametrize("is_renewal", [False, True])
def test_repeated_timed_stop_waits_for_the_group_unless_it_is_a_renewal(is_renewal: bool) -> None:
    record = decide_operation(OperationType.STOP, WEB, until=900).groups["web"]
    stopping = replace(WEB, record=record, seen=replace(WEB.seen, may_hold=frozenset({"n1"})))
    decision = decide_operation(OperationType.STOP, stopping, until=960, is_renewal=is_renewal)
    assert decision.groups["web"].starts_at == 960
    assert decision.operations["op"].is_running != is_renewal


def test_late_renewal_does_not_stop_a_group_that_has_started() -> None:
    decision = decide_operation(OperationType.STOP, WEB, until=960, is_renewal=True)
    assert not decision.groups.get("web", WEB.record).assignment.stopped
    assert not decision.operations["op"].is_running
