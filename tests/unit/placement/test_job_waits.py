"""Test that a planned move waits for running scheduled jobs, and that nothing else does."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Operation, OperationType
from hasys.model.placement_records import Assignment, OperationState, Phase
from hasys.model.scheduled_jobs import DEFAULT_WAIT_SECONDS
from hasys.placement.what_if import predict_operation
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.placement.decisions import DecisionSummary, decide
from tests.support.store.two_sites import NOW, TwoSites

SWITCHOVER = Operation("op", OperationType.SWITCHOVER, group="db", since=NOW, job_wait=900)
DRAIN = Operation("op", OperationType.DRAIN, node="n1", since=NOW, job_wait=900)
each_move = pytest.mark.parametrize("move", [SWITCHOVER, DRAIN], ids=["switchover", "drain"])


class Cluster(TwoSites):
    def report(self, *jobs: str, are_endless: bool = False) -> None:
        obj = pb.Object(scheduled_jobs={"metadata": {"name": "jobs", "group": "db"}})
        self.must_put(obj)
        obj.scheduled_jobs.status.CopyFrom(pb.ResourceStatus(node="n1", epoch=3, state="Running", running_jobs=jobs))
        obj.scheduled_jobs.status.jobs_endless = are_endless
        assert self.apply(Mutation(put_status=obj)).done

    def decide(self, *operations: Operation, at: float = NOW) -> DecisionSummary:
        decision = decide(self.view(*operations, at=at), at)
        self.write(decision.groups.get("db", self.record))
        return decision

    def begin_wait(self, move: Operation) -> Operation:
        record = self.decide(move).operations["op"]
        assert (record.state, self.record.assignment.node) == (OperationState.PENDING, "n1")
        assert "dump.timer" in record.message
        return replace(move, record=record)


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster("n1", "n2", "dr1")
    cluster.report("dump.timer")
    return cluster


@each_move
def test_move_begins_when_the_job_ends(cluster: Cluster, move: Operation) -> None:
    waiting = cluster.begin_wait(move)
    cluster.report()
    assert cluster.decide(waiting).operations["op"].is_running
    assert cluster.record.assignment.node == "n2"


@each_move
def test_endless_job_delays_only_a_move_with_a_longer_wait(cluster: Cluster, move: Operation) -> None:
    cluster.report("dump.timer", are_endless=True)
    cluster.begin_wait(move)
    assert cluster.decide(replace(move, job_wait=int(DEFAULT_WAIT_SECONDS))).operations["op"].is_running


@each_move
def test_wait_is_limited_even_under_a_new_leader(cluster: Cluster, move: Operation) -> None:
    waiting = replace(cluster.begin_wait(move), since=NOW + 800)
    assert not cluster.decide(waiting, at=NOW + 899).operations
    assert cluster.decide(waiting, at=NOW + 901).operations["op"].is_running


def test_wait_does_not_make_a_scheduled_move_overdue(cluster: Cluster) -> None:
    waiting = cluster.begin_wait(replace(SWITCHOVER, at=int(cluster.view().wall_time)))
    assert cluster.decide(waiting, at=NOW + 901).operations["op"].is_running


@each_move
def test_forecast_and_move_without_a_limit_do_not_wait(cluster: Cluster, move: Operation) -> None:
    assert predict_operation(move, cluster.view())[0].is_running
    assert cluster.decide(replace(move, job_wait=0)).operations["op"].is_running


@each_move
def test_wait_ends_when_the_group_is_no_longer_healthy(cluster: Cluster, move: Operation) -> None:
    waiting = cluster.begin_wait(move)
    cluster.change(phase=Phase.DEGRADED)
    assert cluster.decide(waiting).operations["op"].is_running


def test_waiting_switchover_does_not_reverse_another_move(cluster: Cluster) -> None:
    waiting = cluster.begin_wait(SWITCHOVER)
    cluster.change(assignment=Assignment("n2", 4))
    assert cluster.decide(waiting).operations["op"].epoch == 4
    assert cluster.decide(replace(waiting, node="dr1")).operations["op"].state is OperationState.FAILED
    assert cluster.record.assignment.node == "n2"


@each_move
def test_withdrawal_wins_even_if_the_job_has_just_ended(cluster: Cluster, move: Operation) -> None:
    waiting = cluster.begin_wait(move)
    cluster.report()
    cancel = Operation("undo", OperationType.CANCEL, group="db", cancels="op")
    undrain = Operation("undo", OperationType.UNDRAIN, node="n1")
    assert cluster.decide(waiting, cancel if move.group else undrain).operations["op"].state is OperationState.FAILED
    assert cluster.record.assignment.node == "n1"


def test_remote_replica_is_synchronized_after_one_wait(cluster: Cluster) -> None:
    cluster.add_database("n2", n2="InStep", dr1="Following")
    waiting = cluster.begin_wait(replace(SWITCHOVER, node="dr1"))
    assert not cluster.record.destination
    waiting = replace(waiting, since=NOW + 901)
    cluster.change(phase=Phase.RUNNING)
    waited = replace(waiting, record=cluster.decide(waiting, at=NOW + 901).operations["op"])
    assert (cluster.record.destination, waited.record.job_wait_until) == ("dr1", 0)
    cluster.change(phase=Phase.RUNNING)
    assert not cluster.decide(waited, at=NOW + 902).operations


def test_leader_reports_the_runs_of_a_lost_node_once(cluster: Cluster) -> None:
    cluster.lost.add("n1")
    events = [event for _ in range(2) for event in cluster.decide().events if event.reason == "JobInterrupted"]
    assert [(event.node, "'hasys retry db dump.timer'" in event.cause) for event in events] == [("n1", True)]
