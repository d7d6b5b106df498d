"""Test how failed monitors affect the placement of a group."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, GroupObservation, Resource
from hasys.model.monitor_failures import MonitorAction, MonitorFailure
from hasys.model.placement_records import Assignment, GroupFailureRecord, GroupRecord, Phase, ResourceState
from hasys.model.timing import PROFILES
from hasys.placement import node_selection
from hasys.placement.group_redundancy_check import explain_not_redundant
from tests.proofs import proves
from tests.support.messages import english
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import DecisionSummary, decide

NOW = 100.0
APP = Resource("Application", "app", "n1", 3, ResourceState.RUNNING)
BUSY = MonitorFailure("busy", "n1", MonitorAction.FAILOVER, "CPU usage is at or above 90 %", epoch=3, since=NOW)
GATEWAY = MonitorFailure("gateway", "n1", MonitorAction.FAILOVER, "no answer", since=NOW - 1, grace_period=8.0)


def make_view(*findings: MonitorFailure, **changes: object) -> ClusterView:
    """Return a view in which ``web`` runs on n1 and n2 could take it over."""
    nodes = [make_node(n, NOW) for n in ("n1", "n2")]
    web = Group(
        "web",
        (Candidate("n1", 100), Candidate("n2", 50)),
        resources=(APP,),
        findings=findings,
        record=GroupRecord(Assignment("n1", 3), Phase.RUNNING),
        seen=GroupObservation(may_hold=frozenset({"n1"})),
    )
    web = with_changes(web, **changes)
    view = ClusterView(PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW, groups={"web": web})
    return replace(view, nodes={n.name: n for n in nodes})


def move_targets(decision: DecisionSummary) -> list[str]:
    """Return the nodes to which the decision moves the group."""
    return [record.assignment.node for record in decision.groups.values() if record.assignment.epoch > 3]


def phases(decision: DecisionSummary) -> list[tuple[Phase, str]]:
    return [(record.phase, record.reason) for record in decision.groups.values()]


def test_failover_monitor_moves_group_gracefully_and_records_node_failure() -> None:
    decision = decide(make_view(BUSY), NOW)
    assignment = decision.groups["web"].assignment
    assert (assignment.node, assignment.revoked) == ("n2", False)
    assert assignment.cause == english("placement.monitor_failed", monitor="busy", message=BUSY.message)
    assert list(decision.groups["web"].failures) == ["n1"]


@pytest.mark.parametrize("finding", [replace(BUSY, epoch=2), replace(BUSY, node="n2"), replace(GATEWAY, node="n2")])
def test_finding_from_other_epoch_or_node_moves_nothing(finding: MonitorFailure) -> None:
    assert move_targets(decide(make_view(finding), NOW)) == []


@proves("L3")
def test_group_stays_degraded_with_reason_after_each_node_was_tried() -> None:
    decision = decide(make_view(BUSY, failures={"n2": GroupFailureRecord(2, "the same")}), NOW)
    assert move_targets(decision) == []
    reason = english(
        "placement.no_better_node", cause=english("placement.monitor_failed", monitor="busy", message=BUSY.message)
    )
    assert phases(decision) == [(Phase.DEGRADED, reason)]


def test_move_waits_for_grace_period_and_is_skipped_when_all_nodes_fail() -> None:
    waiting = decide(make_view(GATEWAY), NOW)
    assert move_targets(waiting) == []
    assert waiting.next_check is not None
    assert NOW < waiting.next_check <= NOW + 7.0
    assert phases(waiting) == [
        (Phase.DEGRADED, english("placement.monitor_failed", monitor="gateway", message="no answer"))
    ]
    late = replace(GATEWAY, since=NOW - 8.0)
    assert move_targets(decide(make_view(late), NOW)) == ["n2"]
    assert move_targets(decide(make_view(late, replace(late, node="n2")), NOW)) == []


@pytest.mark.parametrize(
    ("changes", "hint"),
    [({"manual": True}, english("placement.policy_manual")), ({"paused": True}, english("placement.policy_paused"))],
)
def test_group_stays_with_reason_when_automatic_failover_is_off(changes: dict[str, object], hint: str) -> None:
    decision = decide(make_view(BUSY, **changes), NOW)
    assert move_targets(decision) == []
    ((phase, reason),) = phases(decision)
    assert phase is Phase.DEGRADED
    assert hint in reason


def test_stop_monitor_stops_and_pauses_group() -> None:
    decision = decide(make_view(replace(BUSY, action=MonitorAction.STOP)), NOW)
    assert move_targets(decision) == [""]
    assert decision.groups["web"].paused


def test_stopped_group_names_monitor_that_stopped_it() -> None:
    stopped = make_view(
        assignment=Assignment("", 4, cause="monitor halt: no"), paused=True, may_hold=frozenset(), resources=()
    )
    ((phase, reason),) = phases(decide(stopped, NOW))
    assert phase is Phase.STOPPED
    assert reason.endswith("; " + english("placement.monitor_failed", monitor="halt", message="no"))


def test_alert_monitor_changes_neither_node_nor_phase() -> None:
    decision = decide(make_view(replace(BUSY, action=MonitorAction.ALERT)), NOW)
    assert move_targets(decision) == []
    assert phases(decision) == []


PREFERS = MonitorFailure("near", "n1", MonitorAction.PREFER, "the primary is here", since=NOW - 3)


@pytest.mark.parametrize(
    ("findings", "changes", "targets"),
    [
        ((PREFERS,), {}, ["n2"]),
        ((replace(PREFERS, since=NOW - 2),), {}, []),
        ((PREFERS, replace(PREFERS, node="n2")), {}, []),
        ((PREFERS, replace(GATEWAY, node="n2")), {}, []),
        ((PREFERS,), {"manual": True}, []),
        ((PREFERS,), {"paused": True}, []),
        ((PREFERS,), {"failures": {"n2": GroupFailureRecord(2, "exit code 1")}}, []),
    ],
)
def test_group_moves_to_preferred_node_without_recording_failure(
    findings: tuple[MonitorFailure, ...], changes: dict[str, object], targets: list[str]
) -> None:
    view = make_view(*findings, **changes)
    decision = decide(view, NOW)
    assert move_targets(decision) == targets
    assert all(group.failures == view.groups["web"].record.failures for group in decision.groups.values())


def test_non_preferred_node_still_provides_redundancy() -> None:
    view = make_view(replace(PREFERS, node="n2"))
    assert not explain_not_redundant(view.groups["web"], view)


def test_node_with_failed_monitor_is_chosen_last_and_gives_no_redundancy() -> None:
    finding = replace(GATEWAY, node="n2", grace_period=0.0)
    view = make_view(finding)
    group = view.groups["web"]
    assert node_selection.select_node(group, view, without=["n1"]) == "n2"  # better than no node
    assert explain_not_redundant(group, view)
    assert not explain_not_redundant(make_view().groups["web"], make_view())
    unassigned = make_view(replace(GATEWAY, grace_period=0.0), assignment=Assignment(), may_hold=frozenset())
    assert node_selection.select_node(unassigned.groups["web"], unassigned) == "n2"


def test_failed_resource_takes_precedence_over_monitor() -> None:
    failed = replace(APP, state=ResourceState.FAILED, message="exit status 1")
    decision = decide(make_view(BUSY, resources=(failed,)), NOW)
    assignment = decision.groups["web"].assignment
    assert assignment.cause == english("placement.resource_failed", resource="app", node="n1") + ": exit status 1"


def test_tracking_monitor_leaves_no_failure_that_would_prevent_the_way_back() -> None:
    tracked = replace(GATEWAY, since=NOW - 8.0, is_tracking=True)
    decision = decide(make_view(tracked), NOW)
    assert (move_targets(decision), list(decision.groups["web"].failures)) == (["n2"], [])
    assert list(decide(make_view(tracked, BUSY), NOW).groups["web"].failures) == ["n1"]
