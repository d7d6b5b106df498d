"""Test which instance of a promotable OCF resource may be promoted."""

from dataclasses import replace

import pytest

from hasys.api.schema.promotion import promotion_record_of
from hasys.model.cluster_view import Group, Operation, OperationType
from hasys.model.placement_records import Assignment, GroupFailureRecord, GroupRecord, Phase
from hasys.model.promotion_record import PromotionRecord, identify_move
from hasys.placement import node_selection, promotable_eligibility
from hasys.placement.decide import evaluate_placement
from hasys.placement.decision import StandbyDrop
from hasys.placement.replicated_data.promotable import Promotable
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import has_message
from tests.support.placement.builders import with_changes
from tests.support.placement.decisions import decide
from tests.support.placement.directories import NOW, decide_for, make_group, make_view

pytestmark = proves("K4")

N1, N2, BOTH = frozenset({"n1"}), frozenset({"n2"}), frozenset({"n1", "n2"})
SERVING = PromotionRecord(2, "n1", promoted=True, current=BOTH, scores={"n1": 10, "n2": 5}, uses_scores=True)
ELECTING = PromotionRecord(2, "n1", current=frozenset({"n2", "n3"}), restarted=N1, uses_scores=True, elects=True)


def group_with(record: PromotionRecord, holder: str = "n1") -> Group:
    stored = GroupRecord(Assignment(holder, 1), Phase.RUNNING if holder else Phase.STOPPED)
    return make_group(reports={}, has_directories=False, record=stored, promotions={"db": record})


@pytest.mark.parametrize(
    ("record", "eligible"),
    [
        pytest.param(SERVING, BOTH, id="both current"),
        pytest.param(replace(SERVING, current=N1), N1, id="standby dropped"),
        pytest.param(replace(SERVING, current=N1, restarted=N2), N1, id="standby restarted"),
        pytest.param(replace(SERVING, current=N2, restarted=N1), N2, id="primary restarted"),
        pytest.param(replace(SERVING, current=frozenset(), restarted=BOTH), N1, id="blackout"),
        pytest.param(replace(SERVING, current=frozenset(), restarted=N2), set(), id="primary's machine replaced"),
        pytest.param(replace(SERVING, scores={"n2": -1}), N1, id="negative score"),
        pytest.param(replace(SERVING, scores={"n1": 10}), N1, id="score withdrawn"),
        pytest.param(replace(SERVING, scores={"n1": 10}, elects=True), BOTH, id="agent elects later"),
        pytest.param(replace(SERVING, scores={}, uses_scores=False), BOTH, id="agent has no scores"),
        pytest.param(replace(SERVING, current=N2, restarted=N1, scores={"n2": -1}), N1, id="only a vetoed standby"),
        pytest.param(replace(SERVING, chosen="n2"), N2, id="agent chose"),
    ],
)
def test_only_instances_with_the_latest_data_are_eligible(record: PromotionRecord, eligible: set[str]) -> None:
    group = group_with(record)
    assert set(node_selection.eligible_nodes(group, make_view(group))) == eligible


def test_first_start_does_not_fall_to_another_node() -> None:
    decision = decide_for(group_with(PromotionRecord(), holder=""), unreachable="n1").groups["shop"]
    assert decision.assignment.node == ""
    assert has_message(decision.reason, "promotable.first_start", node="n1")


def test_stopped_group_starts_on_its_last_primary() -> None:
    group = group_with(replace(SERVING, primary="n2", promoted=False), holder="")
    assert node_selection.select_node(group, make_view(group)) == "n2"


def test_lost_primary_is_not_replaced_by_an_outdated_instance_unless_the_loss_is_accepted() -> None:
    group = group_with(replace(SERVING, current=N1))
    assert decide_for(group, unreachable="n1").groups["shop"].phase is Phase.BLOCKED
    failover = Operation("op", OperationType.FAILOVER, group="shop", node="n2")
    assert decide_for(group, failover, unreachable="n1").groups["shop"].assignment.node == "n1"
    forced = decide_for(group, replace(failover, accept_loss=True), unreachable="n1").groups["shop"]
    assert (forced.assignment.node, forced.loss_accepted_epoch) == ("n2", forced.assignment.epoch)


@pytest.mark.parametrize(("current", "is_offered"), [(N2, True), (BOTH, False), (frozenset(), False)])
def test_manual_only_node_is_offered_if_only_it_has_the_latest_data(current: frozenset[str], is_offered: bool) -> None:
    group = group_with(replace(SERVING, current=current, restarted=BOTH - current))
    first, second = group.candidates
    group = replace(group, candidates=(first, replace(second, takeover=False)))
    offer = node_selection.offer_manual_successor(group, make_view(group))
    assert has_message(offer, "placement.manual_only", node="n2") == is_offered


def test_manual_only_node_is_not_offered_while_a_retry_can_reach_another_successor() -> None:
    group = group_with(PromotionRecord(2, "n3", current=BOTH, restarted=frozenset({"n3"})), holder="n3")
    first, second = group.candidates
    group = replace(group, candidates=(first, replace(second, takeover=False)))
    assert node_selection.offer_manual_successor(group, make_view(group)) == ""


def test_status_names_the_nodes_that_can_be_promoted_and_the_reason_of_the_others() -> None:
    def describe(record: PromotionRecord) -> str:
        group = group_with(record)
        return promotable_eligibility.describe("db", group, make_view(group))

    assert has_message(describe(SERVING), "promotable.can_be_promoted", names="n2")
    assert has_message(describe(replace(SERVING, current=N1)), "promotable.not_following")
    assert describe(replace(SERVING, faults={"n2": "disk full"})) == "n2: disk full"


@pytest.mark.parametrize(
    ("scores", "ballots", "choice"),
    [
        ({}, {}, ""),
        ({"n2": 100}, {}, "n2"),
        ({"n3": 100}, {"n2": "behind", "n3": "ahead"}, "n3"),
        ({"n3": 100}, {"n2": "same", "n3": "same"}, "n2"),
        ({"n3": 100}, {"n2": "", "n3": ""}, "n3"),
        ({"n2": -1, "n3": 100}, {"n2": "same", "n3": "same"}, "n3"),
        ({"n1": 100}, {}, ""),
    ],
)
def test_election_keeps_the_assigned_node_only_if_the_agent_ranks_it_first_or_equal(
    scores: dict[str, int], ballots: dict[str, str], choice: str
) -> None:
    assert replace(ELECTING, scores=scores, ballots=ballots).find_choice("n2") == choice


@pytest.mark.parametrize(("restarted", "choice"), [({"n2"}, "n2"), ({"n2", "n3"}, ""), ({"n3"}, "")])
def test_only_instance_of_a_new_generation_needs_no_election(restarted: set[str], choice: str) -> None:
    """After a start without a primary, MariaDB's agent would wait for the instances that were ruled out."""
    record = replace(ELECTING, primary="", current=frozenset(), restarted=frozenset(restarted), scores={})
    assert (record.find_choice("n2"), record.needs_election("n2")) == (choice, not choice)


def test_restored_backup_makes_no_instance_eligible() -> None:
    status = pb.ResourceStatus()
    status.promotion.CopyFrom(pb.Promotion(term=2, primary="n1", promoted=True, epoch=1))
    status.promotion.instances["n1"].data = pb.PromotableInstance.Current
    Promotable(group_with(SERVING), "db").reset_status(status, "")
    assert has_message(promotion_record_of(status).find_obstacle("n1"), "promotable.primary_unknown")


@pytest.mark.parametrize(("current", "is_blocked"), [(N1, True), (BOTH, False)])
def test_status_names_the_way_out_if_only_a_lost_node_has_the_data(current: frozenset[str], is_blocked: bool) -> None:
    group = group_with(replace(SERVING, current=current), holder="")
    text = promotable_eligibility.describe("db", group, make_view(group, unreachable="n1"))
    assert has_message(text, "promotable.waiting_for_successor", names="n1", group="shop", node="n2") == is_blocked


def place(group: Group, wall_time: float = 0.0, **holder_changes: object) -> Group:
    view, holder = make_view(group), group.assignment.node
    nodes = {**view.nodes, holder: with_changes(view.nodes[holder], **holder_changes)}
    return evaluate_placement(replace(view, nodes=nodes, wall_time=wall_time)).groups["shop"]


@pytest.mark.parametrize("is_drain", [True, False], ids=["drain", "failback"])
@pytest.mark.parametrize(("lag", "holder"), [(1, "n1"), (6, "n2")])
def test_planned_move_needs_a_recent_confirmation(is_drain: bool, lag: float, holder: str) -> None:
    record = replace(SERVING, primary="n2")
    group = replace(group_with(record, holder="n2"), failback=None if is_drain else 0.0)
    waiting = place(group, drained=is_drain).record
    assert (waiting.assignment.node, waiting.destination) == ("n2", "n1")
    record = replace(record, confirmed_move=identify_move(record.term, "n1", waiting.destination_until))
    group = replace(group, record=replace(waiting, phase=Phase.RUNNING), promotions={"db": record})
    assert place(group, lag, drained=is_drain).assignment.node == holder


@pytest.mark.parametrize(("disk_failed", "holder"), [(False, "n1"), (True, "n2")])
def test_lagging_standby_takes_over_from_a_drained_node_only_after_a_fault(disk_failed: bool, holder: str) -> None:
    group = group_with(replace(SERVING, faults={"n2": "lags"}))
    assert place(group, drained=True, disk_failed=disk_failed).assignment.node == holder


@pytest.mark.parametrize(
    ("current", "changes", "is_eligible"),
    [(N1, {}, True), (BOTH, {}, False), (N1, {"agent_alive": False}, False), (N1, {"shutdown_boot_id": "1"}, False)],
)
def test_drained_node_takes_the_group_back_only_if_no_other_has_its_last_writes(
    current: frozenset[str], changes: dict[str, object], is_eligible: bool
) -> None:
    group = group_with(replace(SERVING, promoted=False, current=current), holder="n2")
    group = replace(group, record=replace(group.record, failures={"n2": GroupFailureRecord(1, "lags")}))
    view = make_view(group)
    view = view.with_node(with_changes(view.nodes["n1"], drained=True, **changes))
    assert ("n1" in node_selection.eligible_nodes(group, view)) is is_eligible


def test_drain_of_a_starting_group_needs_a_confirmation_once_its_primary_serves() -> None:
    group = group_with(SERVING)
    waiting = place(replace(group, record=replace(group.record, phase=Phase.STARTING)), drained=True).record
    assert (waiting.assignment.node, waiting.destination) == ("n1", "n2")


@pytest.mark.parametrize(("primary", "may_return"), [("n1", True), ("n2", False)])
def test_drain_is_not_finished_before_another_instance_has_taken_over(primary: str, may_return: bool) -> None:
    group = group_with(replace(SERVING, primary=primary, promoted=False), holder="n2")
    assert promotable_eligibility.may_return_to("n1", group) is may_return


def test_faulty_node_keeps_a_group_that_the_standby_could_not_start() -> None:
    view = make_view(group_with(SERVING))
    nodes = {
        "n1": with_changes(view.nodes["n1"], disk_failed=True),
        "n2": with_changes(view.nodes["n2"], preflight_errors={"shop": "no such program"}),
    }
    assert evaluate_placement(replace(view, nodes=nodes)).groups["shop"].assignment.node == "n1"


@pytest.mark.parametrize(
    ("active", "standby", "is_semisynchronous", "is_dropped"),
    [
        pytest.param({"agent_alive": False}, {"agent_alive": False}, True, True, id="no agent"),
        pytest.param({"agent_alive": False, "drained": True}, {"agent_alive": False}, True, True, id="drained"),
        pytest.param({"agent_alive": False}, {"last_heard": 0.0, "confirmed": 0.0}, True, True, id="Standby lost"),
        pytest.param({"agent_alive": False}, {}, True, False, id="Standby watches"),
        pytest.param({}, {"agent_alive": False}, True, False, id="Active watches"),
        pytest.param({"agent_alive": False, "released": {"shop": 1}}, {"agent_alive": False}, True, False, id="fenced"),
        pytest.param({"agent_alive": False}, {"agent_alive": False}, False, False, id="asynchronous"),
    ],
)
def test_leader_drops_the_standby_while_no_agent_watches_the_acknowledgments(
    active: dict[str, object], standby: dict[str, object], is_semisynchronous: bool, is_dropped: bool
) -> None:
    view = make_view(group_with(replace(SERVING, is_semisynchronous=is_semisynchronous)))
    view = view.with_node(with_changes(view.nodes["n1"], **active)).with_node(with_changes(view.nodes["n2"], **standby))
    decision = decide(view, NOW)
    assert (StandbyDrop("shop", "db", N2) in decision.steps) == is_dropped
    assert any(event.reason == "InstanceDropped" for event in decision.events) == is_dropped
