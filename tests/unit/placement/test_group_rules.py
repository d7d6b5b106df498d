"""Test the placement rules with replicas and sites. The scenarios ``rules-*`` cover the other cases."""

from dataclasses import replace

import pytest

from hasys.model.adoption import AdoptionPhase, GroupAdoption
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
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.placement_records import Assignment, GroupFailureRecord, GroupRecord, Phase, ResourceState
from hasys.model.timing import SYNC_TIMEOUT_SECONDS
from hasys.placement import group_rules, what_if
from hasys.placement.decide import evaluate_placement
from hasys.store.sites.switchover import destinations_at, list_blockers
from tests.proofs import proves
from tests.support.placement.builders import with_changes
from tests.support.placement.views import NOW, make_node, make_view

pytestmark = proves("K4")

WITH_IP, APART_FROM_IP = PlacementRules("ip"), PlacementRules(apart_from=("ip",))
SYNCHRONOUS = ReplicaRecord("7001", "n1", 3, "n2")
ASYNCHRONOUS = ReplicaRecord("7001", "n1", 3, standbys=("n3",))


def running(name: str, node: str = "n1", nodes: str = "n1 n2 n3", **changes: object) -> Group:
    group = Group(
        name,
        tuple(Candidate(candidate, 9 - rank) for rank, candidate in enumerate(nodes.split())),
        resources=(Resource("Application", "app", node, 3, ResourceState.RUNNING),),
        record=GroupRecord(Assignment(node, 3), Phase.RUNNING),
    )
    return with_changes(group, may_hold=frozenset({node}), **changes)


def database(record: ReplicaRecord, state: str = "Following", **changes: object) -> Group:
    return running("db", copies={"pg": record}, replicas={"pg": {"n3": DatabaseReplica(state)}}, **changes)


def cluster(*groups: Group, remote: str = "", **changes: object) -> ClusterView:
    nodes = (make_node(name, site="dr" if name in remote else "") for name in ("n1", "n2", "n3"))
    return make_view(*nodes, groups={group.name: group for group in groups}, **changes)


def decided(view: ClusterView) -> dict[str, Group]:
    return evaluate_placement(view).groups


def switchover(node: str) -> Operation:
    return Operation("op", OperationType.SWITCHOVER, "ip", node, since=NOW)


@pytest.mark.parametrize("record", [SYNCHRONOUS, ASYNCHRONOUS])
def test_follower_moves_only_after_its_replica_is_in_sync(record: ReplicaRecord) -> None:
    view = cluster(running("ip"), database(record, rules=WITH_IP))
    assert what_if.predict_operation(switchover("n3"), view)[1]["db"].node == "n3"
    after = decided(replace(view, operations=(switchover("n3"),)))
    assert (after["ip"].assignment.node, after["db"].assignment.node) == ("n3", "n1")
    assert (after["db"].record.destination, after["db"].phase) == ("n3", Phase.DEGRADED)

    in_sync = with_changes(after["db"], copies={"pg": ReplicaRecord("7001", "n1", 3, "n3")})
    assignment = decided(cluster(after["ip"], in_sync))["db"].assignment
    assert (assignment.node, assignment.revoked) == ("n3", False)


@pytest.mark.parametrize("record", [SYNCHRONOUS, ASYNCHRONOUS])
def test_follower_never_moves_to_a_replica_that_cannot_catch_up(record: ReplicaRecord) -> None:
    follower = database(record, "Broken", rules=WITH_IP)
    assert decided(cluster(running("ip"), follower, operations=(switchover("n3"),)))["ip"].assignment.node == "n1"
    assert decided(cluster(running("ip", "n3"), follower))["db"].assignment.node == ""


@pytest.mark.parametrize(("waited", "node"), [(SYNC_TIMEOUT_SECONDS - 1, "n1"), (SYNC_TIMEOUT_SECONDS, "")])
def test_named_group_waits_a_limited_time_for_a_replica_of_the_yielding_group(waited: float, node: str) -> None:
    waiting = running("ip", resources=(Resource("Application", "app"),), phase=Phase.STARTING, epoch_since=NOW - waited)
    after = decided(cluster(waiting, database(ASYNCHRONOUS, nodes="n1 n3", rules=APART_FROM_IP)))
    assert after["db"].assignment.node == node
    assert after["ip"].record.placement_wait


def test_follower_accompanies_a_switchover_to_a_remote_node() -> None:
    view = cluster(running("ip"), running("app", rules=WITH_IP), remote="n3", operations=(switchover("n3"),))
    assert decided(view)["app"].assignment.node == "n3"


def test_follower_of_a_lost_node_does_not_fail_over_to_a_remote_replica() -> None:
    view = cluster(running("ip", "n3"), database(ASYNCHRONOUS, rules=WITH_IP), remote="n3")
    after = decided(view.with_node(make_node("n1", last_heard=None, confirmed=None)))["db"]
    assert (after.assignment.node, after.phase) == ("n1", Phase.BLOCKED)
    assert "hasys switchover db --to n3" in after.record.reason


def test_site_switchover_plans_the_destinations_together() -> None:
    groups = running("ip"), running("app", nodes="n1 n3", rules=WITH_IP)
    apart = running("batch", "n2", nodes="n3 n2", rules=APART_FROM_IP)
    assert destinations_at("dr", cluster(*groups, apart, remote="n2 n3")) == {"ip": "n3", "app": "n3", "batch": "n2"}
    assert list(list_blockers("dr", cluster(*groups, apart, remote="n3"), groups_run=True)) == [
        "batch: n3: batch must run apart from ip, which is assigned to n3"
    ]


def test_retry_with_backoff_displaces_no_other_group() -> None:
    failed = running(
        "ip",
        nodes="n1 n2",
        resources=(Resource("Application", "app", "n1", 3, ResourceState.FAILED),),
        phase=Phase.FAILED,
        failures={node: GroupFailureRecord(3, "exit code 1") for node in ("n1", "n2")},
    )
    assert decided(cluster(failed))["ip"].assignment.node == "n2"
    assignment = decided(cluster(failed, running("batch", "n2", rules=APART_FROM_IP)))["ip"].assignment
    assert (assignment.node, assignment.attempt) == ("n1", 1)


def test_new_rule_moves_a_running_group_unless_it_is_in_maintenance_mode() -> None:
    batch = running("batch", rules=APART_FROM_IP)
    after = decided(cluster(running("ip"), batch))
    assert (after["ip"].phase, after["batch"].assignment.node) == (Phase.RUNNING, "n2")
    held = decided(cluster(running("ip"), with_changes(batch, maintenance="requested by admin")))["batch"]
    assert (held.assignment.node, held.phase) == ("n1", Phase.DEGRADED)


def test_rules_neither_move_nor_delay_a_group_during_its_adoption() -> None:
    adoption = GroupAdoption("pacemaker", AdoptionPhase.TAKING_OVER, "n2")
    after = decided(cluster(running("ip"), running("app", "n2", rules=WITH_IP, adoption=adoption)))["app"]
    assert (after.assignment.node, after.record.placement_wait) == ("n2", "")


def test_failover_bound_includes_the_stop_of_a_displaced_group() -> None:
    view = cluster(running("ip"), running("batch", "n2", rules=APART_FROM_IP, stop_timeout=7.0))
    assert [group_rules.max_displacement_seconds(group, view) for group in view.groups.values()] == [7.0, 0.0]
