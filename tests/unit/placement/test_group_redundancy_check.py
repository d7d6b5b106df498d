"""Test when a node counts as lost (A17), and when a group would not survive the loss of its node (A30)."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Node, Role
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.placement_records import Assignment, GroupRecord, NodeState, Phase
from hasys.model.timing import PROFILES
from hasys.placement.displayed_node_role import role_of
from hasys.placement.group_redundancy_check import (
    STABLE_SECONDS,
    classify_problem,
    explain_not_redundant,
    explain_standby_not_ready,
)
from hasys.placement.what_if import predict_node_loss
from tests.proofs import proves
from tests.support.messages import english
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import DecisionSummary, condition_at, decide

WEB = Group("web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(Assignment("n1", 3)))


def make_view(profile: str, *nodes: Node) -> ClusterView:
    return ClusterView(
        PROFILES[profile], leader_since=0.0, silent_since=0.0, now=100.0, nodes={n.name: n for n in nodes}
    )


@proves("A17")
@pytest.mark.parametrize("profile", PROFILES)
def test_a17_node_is_lost_exactly_after_suspicion_timeout_of_profile(profile: str) -> None:
    suspicion = PROFILES[profile].suspicion_timeout
    view = make_view(profile, make_node("n1", 100.0))
    assert condition_at(view.nodes["n1"], 100.0 + suspicion - 0.001, view).is_ready
    assert condition_at(view.nodes["n1"], 100.0 + suspicion, view).is_lost


def test_a17_profiles_differ_in_how_soon_a_node_is_lost() -> None:
    assert (
        PROFILES["fast"].suspicion_timeout < PROFILES["default"].suspicion_timeout < PROFILES["wan"].suspicion_timeout
    )


@proves("A30")
@pytest.mark.parametrize(
    ("other", "quorum", "survives"),
    [
        (make_node("n2", 100.0), True, True),
        (make_node("n2", 50.0), True, False),
        (make_node("n2", 100.0), False, False),
    ],
)
def test_a30_group_is_redundant_when_another_node_could_take_it_with_quorum(
    other: Node, quorum: bool, survives: bool
) -> None:
    view = make_view("default", make_node("n1", 100.0, needed=not quorum), other)
    assert (explain_not_redundant(WEB, view) == "") is survives


def test_a30_node_whose_agent_has_not_caught_up_gives_no_redundancy() -> None:
    view = make_view("default", make_node("n1", 100.0), with_changes(make_node("n2", 100.0), agent_current=False))
    assert explain_not_redundant(WEB, view) == "n2: " + english("placement.agent_not_current")


@proves("A30")
@pytest.mark.parametrize(
    ("other", "reason"),
    [
        (make_node("n2", 100.0), ""),
        (
            with_changes(make_node("n2", 100.0), message="the arbiter's disk cannot be read"),
            "the arbiter's disk cannot be read",
        ),
        (
            with_changes(make_node("n2", 100.0), agent_alive=False),
            english("placement.node_state", state="NotReady", reason=english("node_condition.no_agent")),
        ),
    ],
)
def test_a30_peer_of_two_nodes_gives_redundancy_only_with_automatic_takeover(other: Node, reason: str) -> None:
    safe = replace(make_view("default", make_node("n1", 100.0, needed=True), other), uses_tokens=True)
    assert explain_not_redundant(WEB, safe)
    view = replace(safe, two_node_takeover=True)
    assert explain_not_redundant(WEB, view) == (f"n2: {reason}" if reason else "")


RUNNING = replace(WEB.record, phase=Phase.RUNNING)


@pytest.mark.parametrize(
    ("reported", "group", "is_waiting"),
    [
        ((), replace(WEB, record=RUNNING), True),
        (("db",), replace(WEB, record=RUNNING), True),
        (("web",), replace(WEB, record=RUNNING), False),
        (None, replace(WEB, record=RUNNING), False),
        ((), replace(WEB, record=RUNNING, manual=True), False),
        ((), replace(WEB, record=replace(RUNNING, paused=True)), False),
        ((), replace(WEB, record=replace(RUNNING, phase=Phase.STOPPED)), False),
    ],
)
def test_peer_of_two_nodes_must_report_that_it_is_ready(reported, group: Group, is_waiting: bool) -> None:
    nodes = make_node("n1", 100.0, takeover_groups=()), make_node("n2", 100.0, takeover_groups=reported)
    view = replace(make_view("default", *nodes), uses_tokens=True, two_node_takeover=True)
    expected = english("placement.standby_not_ready", node="n2") if is_waiting else ""
    assert explain_standby_not_ready(group, view) == expected


@pytest.mark.parametrize(("reported", "successor"), [((), ""), (("web",), "n2"), (None, "n2")])
def test_what_if_predicts_a_takeover_only_by_a_ready_peer(reported, successor: str) -> None:
    nodes = make_node("n1", 100.0, needed=True), make_node("n2", 100.0, needed=True, takeover_groups=reported)
    view = replace(make_view("default", *nodes), uses_tokens=True, two_node_takeover=True)
    prediction = predict_node_loss("n1", replace(view, groups={"web": replace(WEB, record=RUNNING)}))["web"]
    assert prediction.node == successor
    assert prediction.reason == ("" if successor else english("placement.standby_not_ready", node="n2"))


def test_a30_lost_redundancy_is_reported_with_reason_once_stable() -> None:
    just_before, stable_at = SINCE + STABLE_SECONDS - 0.01, SINCE + STABLE_SECONDS
    assert redundancy_messages(decide(serving_view(just_before, without_agent(just_before)), just_before)) == []
    assert decide(serving_view(just_before, without_agent(just_before)), just_before).next_check == pytest.approx(
        stable_at
    )
    decision = decide(serving_view(stable_at, without_agent(stable_at)), stable_at)
    reason = "n2: " + english("placement.node_state", state="NotReady", reason=english("node_condition.no_agent"))
    assert redundancy_messages(decision) == [english("event.RedundancyLost", group="web", node="n1", cause=reason)]
    assert decision.groups["web"].alone == reason


@pytest.mark.parametrize(
    ("is_needed", "is_connected", "expected"),
    [
        (True, True, Reason(ReasonKind.NEEDED_FOR_MAJORITY, ("n1",))),
        (True, False, Reason(ReasonKind.VOTERS_UNREACHABLE, ("w",))),
        (False, True, NO_REASON),
    ],
)
def test_dependence_on_the_majority_has_a_typed_reason(is_needed: bool, is_connected: bool, expected: Reason) -> None:
    witness = with_changes(Node("w", Role.WITNESS), connected=is_connected)
    view = serving_view(SINCE, with_changes(healthy_node("n2", SINCE), connected=True), witness, needed=is_needed)
    view = replace(view, now=SINCE)
    problem = explain_not_redundant(view.groups["web"], view)
    assert classify_problem(problem, view.groups["web"], view) == expected


def test_a30_brief_store_outage_is_not_reported() -> None:
    just_before, stable_at = SINCE + STABLE_SECONDS - 0.01, SINCE + STABLE_SECONDS
    witness = with_changes(Node("w", Role.WITNESS), connected=False, connected_since=SINCE, state=NodeState.LOST)
    assert (
        redundancy_messages(
            decide(serving_view(just_before, healthy_node("n2", just_before), witness, needed=True), just_before)
        )
        == []
    )
    reason = (
        english("placement.quorum_depends_on_node", node="n1")
        + ": "
        + english("placement.voters_unreachable", names="w")
    )
    assert redundancy_messages(
        decide(serving_view(stable_at, healthy_node("n2", stable_at), witness, needed=True), stable_at)
    ) == [english("event.RedundancyLost", group="web", node="n1", cause=reason)]


def test_a30_flapping_observer_does_not_delay_alert_for_unrelated_group() -> None:
    stable_at = SINCE + STABLE_SECONDS
    flapping = with_changes(
        Node("o", Role.OBSERVER), state=NodeState.LOST, state_since=stable_at - 0.5, connected_since=stable_at
    )
    assert redundancy_messages(decide(serving_view(stable_at, without_agent(stable_at), flapping), stable_at)) != []


@pytest.mark.parametrize(
    "change",
    [
        {"uses_tokens": True},
        {"groups": {"web": with_changes(WEB, phase=Phase.FAILING_OVER)}},
        {"groups": {"web": with_changes(WEB, candidates=WEB.candidates[:1], phase=Phase.RUNNING)}},
        {"groups": {"web": with_changes(WEB, phase=Phase.RUNNING, alone="told")}},
    ],
    ids=["two nodes alone", "does not serve", "never had another node", "told"],
)
def test_a30_no_alert_when_no_redundancy_was_lost_or_already_reported(change: dict[str, object]) -> None:
    view = serving_view(200.0, without_agent(200.0))
    assert redundancy_messages(decide(view, 200.0)) != []
    assert redundancy_messages(decide(replace(view, **change), 200.0)) == []  # type: ignore[arg-type]


SINCE = 97.0


def healthy_node(name: str, seen_at: float) -> Node:
    return with_changes(make_node(name, seen_at), state=NodeState.READY)


def without_agent(seen_at: float) -> Node:
    return with_changes(make_node("n2", seen_at), agent_alive=False, state=NodeState.NOT_READY, state_since=SINCE)


def serving_view(now: float, *others: Node, needed: bool = False) -> ClusterView:
    """Return a view in which ``web`` has long been running on n1. ``needed`` is whether the quorum depends on n1."""
    view = make_view("default", with_changes(healthy_node("n1", now), needed=needed), *others)
    return replace(view, groups={"web": with_changes(WEB, phase=Phase.RUNNING)})


def redundancy_messages(decision: DecisionSummary) -> list[str]:
    return [e.message for e in decision.events if e.reason.startswith("Redundancy")]


def node_failing_preflight(name: str, seen_at: float) -> Node:
    return with_changes(
        healthy_node(name, seen_at), preflight_errors={"web": "app: nginx.service is not-found on this node"}
    )


@proves("A30")
def test_a30_node_failing_preflight_gives_no_redundancy_and_is_reported() -> None:
    view = serving_view(200.0, node_failing_preflight("n2", 200.0))
    assert role_of("n2", view.groups["web"], view) == "NotReady"
    assert redundancy_messages(decide(view, 200.0)) == [
        english(
            "event.RedundancyLost", group="web", node="n1", cause="n2: app: nginx.service is not-found on this node"
        )
    ]
    assert decide(view, 200.0).groups["web"].assignment == WEB.assignment


def test_a30_last_remaining_node_gets_group_despite_failed_preflight() -> None:
    view = serving_view(200.0, node_failing_preflight("n2", 200.0))
    lost = replace(view, nodes={**view.nodes, "n1": make_node("n1", 100.0)})
    assert decide(lost, 200.0).groups["web"].assignment.node == "n2"


def test_a30_new_leader_reports_redundancy_only_after_peer_preflight_report() -> None:
    reported = serving_view(200.0, healthy_node("n2", 200.0))
    groups = {"web": with_changes(reported.groups["web"], alone="n2: app: it is not installed")}
    reported = replace(reported, groups=groups)
    unreported = replace(
        reported, nodes={**reported.nodes, "n2": with_changes(reported.nodes["n2"], preflight_reported=False)}
    )
    assert redundancy_messages(decide(unreported, 200.0)) == []
    assert redundancy_messages(decide(reported, 200.0)) == [english("event.RedundancyBack", group="web", node="n1")]


@pytest.mark.parametrize(("changes", "target"), [({"drained": True}, "n1"), ({"shutdown_boot_id": "b"}, "n2")])
def test_a30_drain_avoids_node_failing_preflight_but_shutdown_tries_it(changes: dict[str, object], target: str) -> None:
    view = serving_view(200.0, node_failing_preflight("n2", 200.0))
    leaving = replace(view, nodes={**view.nodes, "n1": with_changes(view.nodes["n1"], **changes)})
    assert decide(leaving, 200.0).groups.get("web", WEB.record).assignment.node == target


def test_a30_failover_prefers_node_that_passes_preflight() -> None:
    view = serving_view(200.0, node_failing_preflight("n2", 200.0), healthy_node("n3", 200.0))
    web = replace(view.groups["web"], candidates=(*WEB.candidates, Candidate("n3", 1)))
    lost = replace(view, nodes={**view.nodes, "n1": make_node("n1", 100.0)}, groups={"web": web})
    assert decide(lost, 200.0).groups["web"].assignment.node == "n3"


@pytest.mark.parametrize(
    ("claimant", "expected"), [("n2", Reason(ReasonKind.TAKEOVER_UNRECORDED, ("n2",))), ("n1", NO_REASON)]
)
def test_takeover_that_the_assignment_lacks_has_a_typed_reason(claimant: str, expected: Reason) -> None:
    view = serving_view(SINCE, healthy_node("n2", SINCE))
    group = with_changes(view.groups["web"], override_epochs={claimant: 4})
    assert classify_problem(explain_not_redundant(group, view), group, view) == expected
