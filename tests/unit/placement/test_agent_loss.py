"""Test which groups a node gives up when its agent is lost."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Resource
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import Assignment, GroupRecord, NodeState, Phase, ResourceState
from hasys.model.timing import PROFILES
from hasys.placement import group_decisions
from hasys.placement.agent_loss import find_groups_replaceable_after_crash, find_replaceable_groups
from hasys.placement.decision_builder import DecisionBuilder
from tests.support.messages import has_message
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import has_reason

NOW = 100.0
WEB = Group("web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(Assignment("n1", 3), Phase.RUNNING))
STOPPING = with_changes(WEB, assignment=WEB.assignment.move_to("", "stop", revoke=False), may_hold=frozenset({"n1"}))
READY, AWAY = make_node("n2", NOW, serving=frozenset({"web@n2"})), make_node("n2", 1.0)


def view_of(standby, *groups, seconds_without_agent=20.0):
    active = make_node("n1", NOW, agent_alive=False, state=NodeState.NOT_READY, state_since=NOW - seconds_without_agent)
    nodes, by_name = {"n1": active, "n2": standby}, {group.name: group for group in groups}
    return ClusterView(PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW, nodes=nodes, groups=by_name)


@pytest.mark.parametrize(
    ("standby", "group", "expected"),
    [
        pytest.param(READY, WEB, ("web",), id="ready standby"),
        pytest.param(AWAY, STOPPING, ("web",), id="stopped by an operator"),
        pytest.param(AWAY, WEB, (), id="standby away"),
        pytest.param(with_changes(READY, agent_alive=False), WEB, (), id="both agents fail"),
        pytest.param(with_changes(READY, preflight_errors={"web": "no program"}), WEB, (), id="program missing"),
        pytest.param(READY, with_changes(WEB, manual=True), (), id="manual"),
        pytest.param(READY, with_changes(WEB, paused=True), (), id="paused"),
    ],
)
def test_group_is_given_up_only_if_it_should_stop_or_would_start_elsewhere(standby, group, expected):
    assert find_replaceable_groups(view_of(standby, group))["n1"] == expected


@pytest.mark.parametrize(
    ("partner", "uses_tokens", "volumes", "expected"),
    [("n2", False, (), ("web",)), ("", False, (), ()), ("n2", True, (), ()), ("n2", False, ("data",), ())],
)
def test_data_must_be_in_sync_and_need_no_handover_by_the_agent(partner, uses_tokens, volumes, expected):
    record = ReplicaRecord(system="1", primary="n1", partner=partner)
    group = with_changes(WEB, copies={"data": record}, volumes=frozenset(volumes))
    assert find_replaceable_groups(replace(view_of(READY, group), uses_tokens=uses_tokens))["n1"] == expected


@pytest.mark.parametrize("standby", [READY, AWAY])
def test_last_serving_instance_of_a_farm_is_kept(standby):
    instances = [
        Group(f"web@{node}", (Candidate(node, 1),), owner="web", record=GroupRecord(Assignment(node, 1), Phase.RUNNING))
        for node in ("n1", "n2")
    ]
    view = view_of(standby, replace(WEB, farm=True), *instances)
    assert ("web@n1" in find_replaceable_groups(view)["n1"]) == (standby is READY)


@pytest.mark.parametrize(
    ("standby", "seconds", "is_degraded"), [(AWAY, 20, True), (AWAY, 5, False), (READY, 20, False)]
)
def test_status_names_the_lost_agent_of_a_group_that_stays(standby, seconds, is_degraded):
    builder = DecisionBuilder(view_of(standby, WEB, seconds_without_agent=seconds))
    group_decisions.reconcile(builder, "web")
    record = builder.groups["web"].record
    assert record.phase is (Phase.DEGRADED if is_degraded else Phase.RUNNING)
    assert has_message(record.reason, "placement.runs_without_agent") == is_degraded
    assert has_reason(record, ReasonKind.UNMONITORED, "n1") == is_degraded


@pytest.mark.parametrize(
    ("partner", "uses_tokens", "expected"), [("n2", False, ("web",)), ("n2", True, ()), ("", False, ())]
)
def test_anchor_stays_with_a_follower_that_cannot_move(partner, uses_tokens, expected):
    record = ReplicaRecord(system="1", primary="n1", partner=partner)
    follower = with_changes(WEB, name="db", copies={"data": record}, rules=replace(WEB.rules, with_group="web"))
    assert find_replaceable_groups(replace(view_of(READY, WEB, follower), uses_tokens=uses_tokens))["n1"] == expected


@pytest.mark.parametrize(
    ("standby", "partner", "volumes", "expected"),
    [(READY, "n2", (), ("web",)), (AWAY, "n2", (), ()), (READY, "", (), ()), (READY, "n2", ("data",), ())],
)
def test_data_under_tokens_is_given_up_after_a_crash_if_the_standby_can_serve(standby, partner, volumes, expected):
    record = ReplicaRecord(system="1", primary="n1", partner=partner, owner="n1")
    view = view_of(standby, with_changes(WEB, copies={"data": record}, volumes=frozenset(volumes)))
    assert find_groups_replaceable_after_crash(replace(view, uses_tokens=True))["n1"] == expected


@pytest.mark.parametrize(("has_data", "seconds", "node"), [(False, 5, "n1"), (False, 20, "n2"), (True, 20, "n1")])
def test_group_of_a_node_that_boots_without_an_agent_moves_or_names_the_cause(has_data, seconds, node):
    before_boot = Resource("Application", "app", "n1", 3, ResourceState.RUNNING, version=1, boot=7)
    copies = {"data": ReplicaRecord(system="1", primary="n1", partner="n2")} if has_data else {}
    view = view_of(READY, with_changes(WEB, resources=(before_boot,), copies=copies), seconds_without_agent=seconds)
    builder = DecisionBuilder(replace(view, uses_tokens=True))
    group_decisions.reconcile(builder, "web")
    record = builder.groups["web"].record
    assert record.assignment.node == node
    assert record.phase not in (Phase.RUNNING, Phase.DEGRADED)
    assert node == "n2" or has_message(record.reason, "placement.awaits_agent") == has_data
    assert has_reason(record, ReasonKind.AWAITS_AGENT, "n1") == (has_data and node != "n2")
