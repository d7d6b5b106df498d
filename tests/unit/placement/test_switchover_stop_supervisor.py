"""Test a planned move from a node that cannot release a disk."""

from dataclasses import replace

from hasys.model.cluster_view import Candidate, ClusterView, Group, GroupObservation, Operation, OperationType, Resource
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import (
    Assignment,
    GroupFailureRecord,
    GroupRecord,
    NodeState,
    OperationRecord,
    OperationState,
    Phase,
    Reboot,
    ResourceState,
)
from hasys.model.timing import PROFILES
from tests.support.messages import english
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import DecisionSummary, decide, has_reason

NOW = 100.0
RUNNING = OperationRecord(OperationState.RUNNING, epoch=2)
SWITCHOVER = Operation("switchover-1", OperationType.SWITCHOVER, "db", "n2", record=RUNNING, since=30.0)
BUSY = "n1 still uses /dev/sdb: in.img on this disk is /dev/loop7"


def disk_resource(state: ResourceState, message: str, epoch: int = 1) -> Resource:
    return Resource("SharedDisk", "data", "n1", epoch, state, message, is_disk=True)


def app_resource(state: ResourceState, epoch: int = 1) -> Resource:
    return Resource("Application", "app", "n1", epoch, state)


def moving_group(*resources: Resource, operation: str = SWITCHOVER.name) -> Group:
    return Group(
        "db", (Candidate("n1", 100), Candidate("n2", 50)), stop_timeout=60.0, resources=resources,
        record=GroupRecord(Assignment("n2", 2, "n1", 1, operation=operation), Phase.STOPPING),
        seen=GroupObservation(may_hold=frozenset({"n1"}), epoch_since=30.0),
    )  # fmt: skip


def decide_for(group: Group, *operations: Operation, **n1_changes: object) -> DecisionSummary:
    """Return the decision for the group. ``n1_changes`` are the fields in which n1 differs from a healthy node."""
    view = ClusterView(
        PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW,
        nodes={"n1": make_node("n1", NOW, **{"state": NodeState.READY, **n1_changes}), "n2": make_node("n2", NOW)},
        groups={"db": group}, operations=operations,
    )  # fmt: skip
    return decide(view, NOW)


def new_assignment(decision: DecisionSummary) -> Assignment:
    return decision.groups["db"].assignment


def test_switchover_rolls_back_without_restart_when_disk_is_busy() -> None:
    decision = decide_for(
        moving_group(disk_resource(ResourceState.STOPPING, BUSY), app_resource(ResourceState.STOPPED)), SWITCHOVER
    )
    back = new_assignment(decision)
    assert (back.node, back.epoch, back.carried, back.revoked) == ("n1", 3, 1, True)
    assert any(e.reason == "MoveTurnedBack" and BUSY in e.message for e in decision.events)
    result = decision.operations[SWITCHOVER.name]
    assert result.state is OperationState.FAILED
    assert BUSY in result.message


def test_group_is_revoked_when_other_resource_does_not_stop() -> None:
    group = moving_group(disk_resource(ResourceState.RUNNING, ""), app_resource(ResourceState.STOPPING))
    assert new_assignment(decide_for(group, SWITCHOVER)) == group.assignment.revoke_previous_holder()


def test_automatic_move_is_not_rolled_back_to_failed_node() -> None:
    stuck = disk_resource(ResourceState.STOPPING, BUSY)
    failed_over = moving_group(stuck, operation="")
    assert new_assignment(decide_for(failed_over)) == failed_over.assignment.revoke_previous_holder()
    broken = with_changes(moving_group(stuck), failures={"n1": GroupFailureRecord(1, "app is Failed")})
    assert new_assignment(decide_for(broken, SWITCHOVER)) == broken.assignment.revoke_previous_holder()


def test_switchover_that_would_fail_is_refused_before_anything_stops() -> None:
    running = with_changes(
        moving_group(
            replace(disk_resource(ResourceState.RUNNING, ""), move_blocker="in.img on this disk is /dev/loop7")
        ),
        assignment=Assignment("n1", 1),
        phase=Phase.RUNNING,
    )
    decision = decide_for(running, replace(SWITCHOVER, record=OperationRecord()))
    assert decision.groups == {}
    assert decision.operations[SWITCHOVER.name].message == (
        english(
            "placement.switchover_disk_busy",
            group="db",
            node="n1",
            reason="in.img on this disk is /dev/loop7",
            target="n2",
        )
    )


def test_node_that_cannot_release_is_rebooted_when_configured() -> None:
    failed_over = moving_group(disk_resource(ResourceState.STOPPING, BUSY))
    failed_over = with_changes(failed_over, reboots=True, assignment=failed_over.assignment.revoke_previous_holder())
    reboot = Reboot("b", "db", 1, "app failed")
    decision = decide_for(failed_over, reboot=reboot, in_use=frozenset({"db"}))
    assert decision.nodes["n1"].reboot == replace(reboot, due=True)
    early = with_changes(failed_over, epoch_since=NOW - 10)
    assert "n1" not in decide_for(early, reboot=reboot, in_use=frozenset({"db"})).nodes


def test_node_that_cannot_release_is_named_as_blocker_after_grace_period() -> None:
    failed_over = moving_group(disk_resource(ResourceState.STOPPING, BUSY), operation="")
    revoked = failed_over.assignment.revoke_previous_holder()
    failed_over = with_changes(failed_over, assignment=revoked, phase=Phase.FAILING_OVER, phase_since=NOW - 1)
    report = {"in_use": frozenset({"db"}), "message": BUSY}
    assert all(record.phase is not Phase.BLOCKED for record in decide_for(failed_over, **report).groups.values())
    late = decide_for(with_changes(failed_over, phase_since=NOW - 3), **report).groups["db"]
    assert has_reason(late, ReasonKind.NOT_RELEASED, "n1")
    assert (late.phase, late.reason) == (
        Phase.BLOCKED,
        english(
            "placement.not_released",
            node="n1",
            detail=f": {BUSY}",
            next_step=english("placement.will_start_on", node="n2"),
        ),
    )


def test_forced_failover_during_a_long_failover_gets_its_own_grace_period() -> None:
    group = with_changes(moving_group(), assignment=Assignment("n1", 2), phase=Phase.FAILING_OVER, phase_since=30.0)
    failover = Operation("failover-1", OperationType.FAILOVER, "db", "n2")
    record = decide_for(group, failover, in_use=frozenset({"db"})).groups["db"]
    assert (record.assignment.node, record.phase) == ("n2", Phase.FAILING_OVER)
    moved = with_changes(replace(group, record=record), epoch_since=NOW - 1)
    assert decide_for(moved, in_use=frozenset({"db"})).groups.get("db", record).phase is Phase.FAILING_OVER


def test_switchover_to_node_failing_preflight_is_refused_before_anything_stops() -> None:
    record = GroupRecord(Assignment("n1", 1), Phase.RUNNING)
    group = Group("db", (Candidate("n1", 100), Candidate("n2", 50)), record=record)
    switchover = Operation("switchover-2", OperationType.SWITCHOVER, "db")
    view = ClusterView(
        PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW,
        nodes={
            "n1": make_node("n1", NOW),
            "n2": make_node("n2", NOW, preflight_errors={"db": "app: it is not installed"}),
        },
        groups={"db": group}, operations=(switchover,),
    )  # fmt: skip
    decision = decide(view, NOW)
    assert "db" not in decision.groups
    assert decision.operations[switchover.name].message == english(
        "placement.preflight_failed", group="db", node="n2", reason="app: it is not installed"
    )


def with_progress(at: float, state: ResourceState = ResourceState.STOPPING) -> Group:
    """Return a group whose stop timeout has passed, and whose counter of progress last rose at this time."""
    before, after = (moving_group(replace(app_resource(state), progress=count)) for count in (1, 2))
    return after.with_change_times(after.with_change_times(before, at, 0), NOW, 0)


def is_fenced(decision: DecisionSummary) -> bool:
    return "db" in decision.groups and new_assignment(decision).revoked


def test_stop_timeout_counts_from_the_last_progress() -> None:
    assert not is_fenced(decide_for(with_progress(NOW - 59), SWITCHOVER))
    assert is_fenced(decide_for(with_progress(NOW - 60), SWITCHOVER))


def test_progress_of_an_unwanted_start_does_not_delay_the_fence() -> None:
    assert is_fenced(decide_for(with_progress(NOW, ResourceState.STARTING), SWITCHOVER))


def test_progress_does_not_delay_the_fence_after_a_fault() -> None:
    group = with_progress(NOW)
    assert is_fenced(decide_for(group, SWITCHOVER, disk_failed=True))
    failures = {"n1": GroupFailureRecord(epoch=1, message="crashed")}
    assert is_fenced(decide_for(replace(group, record=replace(group.record, failures=failures))))


def test_refusal_says_that_the_group_was_moving() -> None:
    stop = Operation("stop", OperationType.STOP, group="db", since=NOW)
    record = decide_for(moving_group(), stop).operations["stop"]
    assert (record.state, record.group_was_moving) == (OperationState.FAILED, True)
