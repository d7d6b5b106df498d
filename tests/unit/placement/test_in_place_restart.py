"""Test the leader's part in the restart of a group that is not a farm."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Operation, OperationType, Resource
from hasys.model.placement_records import (
    Assignment,
    GroupRecord,
    NodeState,
    OperationRecord,
    OperationState,
    Phase,
    ResourceState,
)
from hasys.model.timing import PROFILES
from tests.support.messages import has_message
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import DecisionSummary, decide

NOW = 100.0
PENDING = Operation("restart", OperationType.RESTART, "web", executor="n1", since=NOW)
RUNNING = replace(PENDING, record=OperationRecord(OperationState.RUNNING, 3))


def decide_with(phase: Phase, state: ResourceState, *operations: Operation, maintenance: str = "") -> DecisionSummary:
    resources = (Resource("Application", "app", "n1", 3, state),)
    record = GroupRecord(Assignment("n1", 3), phase, maintenance=maintenance)
    web = Group("web", (Candidate("n1", 100),), resources=resources, record=record)
    web = with_changes(web, phase_since=NOW - 3)
    nodes = {"n1": make_node("n1", NOW, state=NodeState.READY)}
    view = ClusterView(PROFILES["default"], 0, 0, NOW, 0, nodes=nodes, groups={"web": web}, operations=operations)
    return decide(view, NOW)


def reasons(decision: DecisionSummary) -> set[str]:
    return {event.reason for event in decision.events}


def test_restart_begins_only_on_the_active_and_cannot_be_cancelled() -> None:
    def state_of(*operations: Operation) -> OperationState:
        return decide_with(Phase.RUNNING, ResourceState.RUNNING, *operations).operations[operations[-1].name].state

    assert state_of(PENDING) is OperationState.RUNNING
    assert state_of(replace(PENDING, executor="n2")) is OperationState.FAILED
    assert state_of(RUNNING, replace(PENDING, name="second")) is OperationState.FAILED
    assert state_of(RUNNING, Operation("no", OperationType.CANCEL, "web", cancels="restart")) is OperationState.FAILED


@pytest.mark.parametrize("state", [ResourceState.STOPPING, ResourceState.STOPPED, ResourceState.STARTING])
def test_warning_is_withheld_unless_the_restart_fails(state: ResourceState) -> None:
    assert "GroupDegraded" not in reasons(decide_with(Phase.RUNNING, state, RUNNING))
    assert "GroupDegraded" in reasons(decide_with(Phase.DEGRADED, state, replace(RUNNING, outcome="the agent exited")))


def test_success_waits_for_the_state_of_the_resources() -> None:
    done = replace(RUNNING, outcome="restarted", succeeded=True)
    assert not decide_with(Phase.DEGRADED, ResourceState.STARTING, done).operations
    assert "OperationSucceeded" in reasons(decide_with(Phase.DEGRADED, ResourceState.RUNNING, done))


def test_restart_of_a_failed_group_retries_it() -> None:
    decision = decide_with(Phase.FAILED, ResourceState.FAILED, replace(PENDING, executor=""))
    assert decision.operations["restart"].state is OperationState.RUNNING
    assert "Retrying" in reasons(decision)


@pytest.mark.parametrize("target", [{"group": "web"}, {"node": "n1"}])
def test_maintenance_does_not_begin_while_a_restart_will_still_start_programs(target: dict[str, str]) -> None:
    request = Operation("work", OperationType.START_MAINTENANCE, **target)
    refused = decide_with(Phase.DEGRADED, ResourceState.STOPPING, RUNNING, request).operations["work"]
    assert refused.state is OperationState.FAILED
    assert has_message(refused.message, "maintenance.restart_in_progress", group="web")
    accepted = decide_with(Phase.RUNNING, ResourceState.RUNNING, request).operations["work"]
    assert accepted.state is OperationState.SUCCEEDED


def test_restart_is_refused_in_maintenance() -> None:
    refused = decide_with(Phase.RUNNING, ResourceState.RUNNING, PENDING, maintenance="work").operations["restart"]
    assert refused.state is OperationState.FAILED
    assert has_message(refused.message, "restart.in_maintenance")


@pytest.mark.parametrize(("before", "duration"), [(Phase.STARTING, NOW), (Phase.DEGRADED, 3.0)])
def test_age_of_the_epoch_is_not_the_duration_of_a_restart(before: Phase, duration: float) -> None:
    events = decide_with(before, ResourceState.RUNNING).events
    assert [event.duration for event in events if event.reason == "GroupRunning"] == [duration]
