"""Test that a planned move of a database keeps its unlogged tables, and that they never stop a failover."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, DatabaseReplica, Group, Operation, OperationType, Resource
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.placement_records import (
    Assignment,
    GroupFailureRecord,
    GroupRecord,
    OperationRecord,
    OperationState,
    Phase,
    ResourceState,
)
from hasys.placement.decide import evaluate_placement
from hasys.store.sites.switchover import list_blockers
from tests.support.messages import has_message
from tests.support.placement.builders import with_changes
from tests.support.placement.decisions import decide
from tests.support.placement.views import NOW, make_node, make_view

GIB = 1 << 30
SWITCHOVER = Operation("op", OperationType.SWITCHOVER, "db", since=NOW)
DRAIN = Operation("op", OperationType.DRAIN, "", "n1", since=NOW)
PRIMARY, STANDBY = DatabaseReplica("Primary", unlogged_bytes=GIB), DatabaseReplica("InStep", free_bytes=3 * GIB)
NOT_SENT = replace(PRIMARY, state="Stopped", unlogged_missing=frozenset({"n2"}))
NOT_INSTALLED = replace(STANDBY, state="Starting", unlogged_missing=frozenset({"n2"}))
MOVE = Assignment("n2", 4, "n1", 3, operation="op")


def make_cluster(
    *operations: Operation, n1: DatabaseReplica = PRIMARY, n2: DatabaseReplica = STANDBY, holder=None, **changes
) -> ClusterView:
    group = Group(
        "db",
        (Candidate("n1", 1), Candidate("n2", 2)),
        resources=(Resource("PostgreSQL", "pg", "n1", 3, ResourceState.RUNNING),),
        record=GroupRecord(Assignment("n1", 3), Phase.RUNNING, copies={"pg": ReplicaRecord("7001", "n1", 3, "n2")}),
        replicas={"pg": {"n1": n1, "n2": n2}},
    )
    group = with_changes(group, **{"may_hold": frozenset({"n1"}), **changes})
    nodes = with_changes(make_node("n1"), **holder or {}), make_node("n2")
    return make_view(*nodes, groups={"db": group}, operations=operations)


def decide_group(view: ClusterView) -> Group:
    return evaluate_placement(view).groups["db"]


@pytest.mark.parametrize("operation", [SWITCHOVER, DRAIN])
def test_planned_move_needs_space_for_the_tables(operation: Operation) -> None:
    full = replace(STANDBY, free_bytes=GIB)
    assert decide_group(make_cluster(operation, n2=full)).assignment.node == "n1"
    assert decide_group(make_cluster(operation)).assignment.node == "n2"
    assert decide_group(make_cluster(operation, n2=replace(STANDBY, free_bytes=None))).assignment.node == "n2"
    assert decide_group(make_cluster(operation, n1=DatabaseReplica("Primary"), n2=full)).assignment.node == "n2"


def test_lack_of_space_is_explained_and_stops_no_failover() -> None:
    full = replace(STANDBY, free_bytes=GIB)
    assert has_message(
        decide(make_cluster(SWITCHOVER, n2=full), NOW).operations["op"].message, "placement.no_unlogged_space"
    )
    assert decide_group(make_cluster(n2=full, holder={"last_heard": 0.0, "confirmed": 0.0})).assignment.node == "n2"


@pytest.mark.parametrize(
    "failure",
    [{"n1": NOT_SENT}, {"n1": NOT_SENT, "may_hold": frozenset()}, {"n2": NOT_INSTALLED, "may_hold": frozenset({"n2"})}],
)
def test_move_whose_tables_do_not_arrive_is_turned_back_and_fails(failure: dict) -> None:
    running = replace(SWITCHOVER, record=OperationRecord(OperationState.RUNNING, 4))
    group = decide_group(make_cluster(running, assignment=MOVE, phase=Phase.STOPPING, **failure))
    assert group.assignment.node == "n1"
    result = decide(replace(make_cluster(running), groups={"db": group}), NOW).operations["op"]
    assert result.state is OperationState.FAILED
    assert has_message(result.message, "placement.unlogged_not_copied", node="n2")


@pytest.mark.parametrize(
    "fault",
    [
        {"holder": {"shutdown_boot_id": "b"}},
        {"holder": {"disk_failed": True}},
        {"holder": {"last_heard": 0.0, "confirmed": 0.0}},
        {"failures": {"n1": GroupFailureRecord(3, "crashed")}},
        {"copies": {"pg": ReplicaRecord("7001", "n2", 4)}},
    ],
)
def test_group_does_not_return_to_a_node_that_cannot_serve(fault: dict) -> None:
    assert (
        decide_group(make_cluster(n1=NOT_SENT, assignment=MOVE, phase=Phase.STOPPING, **fault)).assignment.node == "n2"
    )


def test_drain_that_was_turned_back_waits_for_a_retry() -> None:
    holder = {"drained": True}
    back = decide_group(make_cluster(n1=NOT_SENT, holder=holder, assignment=MOVE, phase=Phase.STOPPING))
    assert back.assignment.node == "n1"
    state = {"holder": holder, "assignment": Assignment("n1", back.assignment.epoch), "phase": Phase.STARTING}
    assert decide_group(make_cluster(**state, failures=back.record.failures)).assignment.node == "n1"
    assert decide_group(make_cluster(**state)).assignment.node == "n2"


def test_stopped_group_does_not_change_its_site_without_its_tables() -> None:
    stopped = {
        "assignment": Assignment("", 4, last_node="n1", stopped=True),
        "phase": Phase.STOPPED,
        "starts_at": 1 << 40,
    }
    stopped |= {"may_hold": frozenset(), "candidates": (Candidate("n1", 2), Candidate("n2", 1))}
    for report in (NOT_SENT, replace(NOT_SENT, unlogged_missing=frozenset())):
        view = make_cluster(n1=report, **stopped)
        view = replace(view, nodes=view.nodes | {"n2": replace(view.nodes["n2"], site="busan")})
        assert bool(list(list_blockers("busan", view, groups_run=False))) == (report is NOT_SENT)
