"""Test a node's role in a group, and the explanation of why a node is not a Standby."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, GroupObservation
from hasys.model.placement_records import Assignment, GroupFailureRecord, GroupRecord, Phase
from hasys.model.timing import PROFILES
from hasys.placement.displayed_node_role import ACTIVE, explain_not_standby, is_being_adopted, role_of
from tests.support.messages import english
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.directories import NOW, make_group, make_view

WEB = Group("web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(Assignment("n1", 3), Phase.RUNNING))
NODES = {n: make_node(n, 9.0) for n in ("n1", "n2")}
VIEW = ClusterView(PROFILES["default"], leader_since=0.0, silent_since=0.0, now=9.0, nodes=NODES)


def test_active_and_standby_have_no_obstacle() -> None:
    assert [(role_of(n, WEB, VIEW), explain_not_standby(n, WEB, VIEW)) for n in NODES] == [
        ("Active", ""), ("Standby", ""),
    ]  # fmt: skip


def test_node_with_earlier_failure_reports_cause_and_expiry() -> None:
    failed = with_changes(WEB, failures={"n2": GroupFailureRecord(2, "app failed on n2: exit code 7")})
    assert role_of("n2", failed, VIEW) == "Failed"
    assert explain_not_standby("n2", failed, VIEW) == (
        english("placement.earlier_failure", message="app failed on n2: exit code 7", group="web", minutes=10)
    )


def test_problem_of_node_takes_precedence_over_group_failure() -> None:
    agent_down = replace(VIEW, nodes={**NODES, "n2": with_changes(NODES["n2"], agent_alive=False)})
    failed = with_changes(WEB, failures={"n2": GroupFailureRecord(2, "x")})
    assert explain_not_standby("n2", failed, agent_down) == english(
        "placement.node_state", state="NotReady", reason=english("node_condition.no_agent")
    )


@pytest.mark.parametrize(("overrides", "active"), [({}, "n1"), ({"n2": 2}, "n2")])
def test_survivor_is_the_active_while_the_assigned_node_returns(overrides: dict[str, int], active: str) -> None:
    group = make_group(seen=GroupObservation(override_epochs=overrides))
    group = replace(group, record=replace(group.record, phase=Phase.RUNNING))
    view = make_view(group)
    booting = replace(
        view.nodes["n1"], seen=replace(view.nodes["n1"].seen, last_heard=None, confirmed=None, boot_id="")
    )
    view = replace(view, nodes={**view.nodes, "n1": booting}, leader_since=NOW, silent_since=NOW)
    assert [node for node in ("n1", "n2") if role_of(node, group, view) == ACTIVE] == [active]


@pytest.mark.parametrize(("overrides", "is_running"), [({}, False), ({"n1": 2}, False), ({"n2": 2}, True)])
def test_adoption_is_no_failover(overrides: dict[str, int], is_running: bool) -> None:
    group = make_group(seen=GroupObservation(override_epochs=overrides))
    assignment = group.assignment.adopt_override("n2", 2, "")
    group = replace(group, record=replace(group.record, phase=Phase.FAILING_OVER, assignment=assignment))
    assert is_being_adopted(group) == (role_of("n2", group, make_view(group)) == ACTIVE) == is_running
