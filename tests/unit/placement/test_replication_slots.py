"""Test that a planned move keeps the logical replication slots of a database, and that they never delay a failover."""

from dataclasses import replace

import pytest

from hasys.api.schema.prose_fields import set_prose
from hasys.conversion.placement_input import _database_replicas
from hasys.model.cluster_view import (
    Candidate,
    ClusterView,
    DatabaseReplica,
    Group,
    Operation,
    OperationType,
    PlacementRules,
    Resource,
)
from hasys.model.database_replica_record import SLOT_NOT_COPIED, ReplicaRecord
from hasys.model.placement_records import Assignment, GroupRecord, Phase, ResourceState
from hasys.placement import agent_loss, node_selection, what_if
from hasys.placement.decide import evaluate_placement
from hasys.placement.operations import SLOT_WAIT_SECONDS
from hasys.store.sites.switchover import list_blockers
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message
from tests.support.placement.builders import with_changes
from tests.support.placement.decisions import decide
from tests.support.placement.views import NOW, make_node, make_view

CAUSE = "wal_level is too low"
BROKEN, COPIED = {"feed": CAUSE}, {"feed": ""}
SWITCHOVER = Operation("op", OperationType.SWITCHOVER, "db", since=NOW)
DRAIN = Operation("op", OperationType.DRAIN, "", "n1", since=NOW)


def make_cluster(problems: dict[str, str], *operations: Operation, **holder: object) -> ClusterView:
    group = Group(
        "db",
        (Candidate("n1", 1), Candidate("n2", 2)),
        resources=(Resource("PostgreSQL", "pg", "n1", 3, ResourceState.RUNNING),),
        record=GroupRecord(Assignment("n1", 3), Phase.RUNNING),
    )
    replicas = {
        "n1": DatabaseReplica("Primary", logical_slots=("feed",)),
        "n2": DatabaseReplica("InStep", slot_problems=problems),
    }
    record = ReplicaRecord("7001", "n1", 3, "n2")
    group = with_changes(group, may_hold=frozenset({"n1"}), copies={"pg": record}, replicas={"pg": replicas})
    nodes = with_changes(make_node("n1"), **holder), make_node("n2")
    return make_view(*nodes, groups={"db": group}, operations=operations)


def decide_node(view: ClusterView) -> str:
    return evaluate_placement(view).groups["db"].assignment.node


@pytest.mark.parametrize("operation", [SWITCHOVER, DRAIN])
def test_planned_move_needs_a_copy_of_each_logical_slot(operation: Operation) -> None:
    assert decide_node(make_cluster(BROKEN, operation)) == "n1"
    assert decide_node(make_cluster(COPIED | {"physical": CAUSE}, operation)) == "n2"


def test_refusal_names_the_slot_and_the_cause() -> None:
    view = make_cluster(BROKEN, SWITCHOVER)
    for message in (
        decide(view, NOW).operations["op"].message,
        what_if.predict_operation(SWITCHOVER, make_cluster(BROKEN))[0].message,
        node_selection.describe_ineligible_nodes(view.groups["db"], view, without=["n1"]),
    ):
        assert has_message(message, "placement.slots_would_be_lost", names="feed", cause=CAUSE)


@pytest.mark.parametrize("operation", [SWITCHOVER, DRAIN])
def test_move_waits_for_a_new_copy_for_a_limited_time(operation: Operation) -> None:
    problems: dict[str, str] = {}
    assert not decide(make_cluster(problems, operation), NOW).operations
    assert what_if.predict_operation(operation, make_cluster(problems))[1]["db"].node == "n2"
    late = make_cluster(problems, replace(operation, since=NOW - SLOT_WAIT_SECONDS - 1))
    assert decide(late, NOW).operations
    assert decide_node(late) == "n1"


def test_reports_tell_usable_logical_slots_and_lasting_problems_from_the_rest() -> None:
    database = pb.PostgreSQL()
    primary, standby = (database.status.copies[node].postgresql.slots for node in ("n1", "n2"))
    primary.add(name="feed", type="logical")
    primary.add(name="invalid", type="logical", problem="invalidated")
    primary.add(name="barman", type="physical")
    for name, problem in (("feed", CAUSE), ("new", SLOT_NOT_COPIED), ("barman", "")):
        set_prose(standby.add(name=name), problem=problem)
    replicas = _database_replicas(database)
    assert replicas["n1"].logical_slots == ("feed",)
    assert replicas["n2"].slot_problems == {"feed": CAUSE, "barman": ""}


def test_failback_waits_for_the_copy() -> None:
    for problems, node in ((BROKEN, "n1"), (COPIED, "n2")):
        view = make_cluster(problems)
        assert decide_node(replace(view, groups={"db": replace(view.groups["db"], failback=0.0)})) == node


def test_anchor_stays_for_the_slots_of_its_follower() -> None:
    view = make_cluster(BROKEN, replace(SWITCHOVER, group="ip"))
    follower = replace(view.groups["db"], rules=PlacementRules("ip"))
    anchor = with_changes(view.groups["db"], name="ip", copies={}, replicas={})
    view = make_view(*view.nodes.values(), groups={"ip": anchor, "db": follower}, operations=view.operations)
    assert has_message(decide(view, NOW).operations["op"].message, "placement.slots_would_be_lost")


@pytest.mark.parametrize("problems", [BROKEN, {}])
def test_slot_delays_neither_a_shutdown_nor_a_failover(problems: dict[str, str]) -> None:
    assert decide_node(make_cluster(problems, replace(DRAIN, reason="shutdown"))) == "n2"
    assert decide_node(make_cluster(problems, replace(SWITCHOVER, type=OperationType.FAILOVER, node="n2"))) == "n2"
    assert decide_node(make_cluster(problems, last_heard=0.0, confirmed=0.0)) == "n2"
    view = make_cluster(problems)
    assert agent_loss.is_replaceable(view.groups["db"], view.nodes["n1"], view)


def test_site_switchover_needs_a_copy_of_each_logical_slot() -> None:
    def find_blockers(problems: dict[str, str]) -> list[str]:
        view = make_cluster(problems)
        nodes = view.nodes | {"n2": replace(view.nodes["n2"], site="busan")}
        return list(list_blockers("busan", replace(view, nodes=nodes), groups_run=True, prepared=True))

    [blocker] = find_blockers(BROKEN)
    assert has_message(blocker, "placement.slots_would_be_lost", names="feed", cause=CAUSE)
    assert not find_blockers(COPIED)


def with_rival(view: ClusterView, node: str, **changes: object) -> ClusterView:
    """Add a group on the node, from which the database must stay apart."""
    db = replace(view.groups["db"], rules=PlacementRules(apart_from=("web",)))
    web = Group(
        "web",
        db.candidates,
        resources=(Resource("Application", "app", node, 3, ResourceState.RUNNING),),
        record=GroupRecord(Assignment(node, 3), Phase.RUNNING),
    )
    groups = {"db": db, "web": with_changes(web, may_hold=frozenset({node}), **changes)}
    return make_view(*view.nodes.values(), groups=groups, operations=view.operations)


def test_switchover_displaces_no_group_that_would_lose_a_slot() -> None:
    operation = replace(SWITCHOVER, group="web")
    refusal = decide(with_rival(make_cluster(BROKEN, operation), "n2"), NOW).operations["op"].message
    assert has_message(refusal, "placement.slots_would_be_lost")
    assert decide_node(with_rival(make_cluster(COPIED, operation), "n2")) == "n2"


def test_new_rule_moves_the_group_once_its_slots_are_copied() -> None:
    group = evaluate_placement(with_rival(make_cluster(BROKEN), "n1")).groups["db"]
    assert (group.assignment.node, group.phase) == ("n1", Phase.DEGRADED)
    assert has_message(group.record.reason, "placement.slots_would_be_lost")
    assert decide_node(with_rival(make_cluster(COPIED), "n1")) == "n2"


def test_slot_does_not_delay_the_failover_of_another_group() -> None:
    failover = {"assignment": Assignment("n1", 4, "n2", 3, revoked=True), "phase": Phase.FAILING_OVER, "resources": ()}
    view = with_rival(make_cluster(BROKEN), "n1", **failover)
    web = with_changes(view.groups["web"], may_hold=frozenset({"n2"}))
    assert decide_node(replace(view, groups=view.groups | {"web": web})) == "n2"


def test_group_stays_on_a_node_that_was_removed_from_it_until_its_slots_are_copied() -> None:
    for problems, node in ((BROKEN, "n1"), (COPIED, "n2")):
        view = make_cluster(problems)
        group = replace(view.groups["db"], candidates=(Candidate("n2", 2),))
        assert decide_node(replace(view, groups={"db": group})) == node
