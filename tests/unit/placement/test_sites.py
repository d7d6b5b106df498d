"""Test that a group moves to another site only on an operator's command (A25)."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Operation, OperationType, Role
from hasys.model.placement_records import Assignment, GroupRecord, Phase
from hasys.model.timing import PROFILES
from hasys.placement import what_if
from hasys.placement.group_redundancy_check import explain_not_redundant
from tests.proofs import proves
from tests.support.messages import english
from tests.support.placement.builders import make_node
from tests.support.placement.decisions import decide

NOW = 100.0
MANUAL_ONLY_REASON = "dr1: " + english("placement.manual_only", group="web", node="dr1")
REMOTE_NODE = make_node("dr1", NOW, site="busan")


def make_view(*candidates: Candidate, lost: str = "n1", **changes: object) -> ClusterView:
    """Return a view in which ``web`` is assigned to n1 and the nodes named in ``lost`` are lost."""
    group = Group("web", candidates, record=GroupRecord(Assignment("n1", 3), phase=Phase.RUNNING))
    nodes = (make_node(name, 50.0 if name in lost else NOW) for name in ("n1", "n2"))
    view = ClusterView(PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW, groups={"web": group})
    return replace(view, nodes={node.name: node for node in (*nodes, REMOTE_NODE)}, **changes)


@proves("A25")
def test_a25_group_waits_for_operator_when_primary_site_is_lost() -> None:
    """The other site is healthy, and its node has the highest priority."""
    candidates = Candidate("dr1", 900), Candidate("n1"), Candidate("n2")
    assert decide(make_view(*candidates), NOW).groups["web"].assignment.node == "n2"
    record = decide(make_view(*candidates, lost="n1 n2"), NOW).groups["web"]
    assert (record.phase, record.assignment.node) == (Phase.BLOCKED, "n1")
    assert MANUAL_ONLY_REASON in record.reason


@proves("A25")
def test_a25_switchover_moves_group_to_remote_site() -> None:
    switchover = Operation("op", OperationType.SWITCHOVER, group="web", node="dr1")
    view = make_view(Candidate("n1"), Candidate("dr1"), operations=(switchover,))
    assert decide(view, NOW).groups["web"].assignment.node == "dr1"


def test_switchover_without_target_never_chooses_remote_site() -> None:
    switchover = Operation("op", OperationType.SWITCHOVER, group="web")
    result = decide(make_view(Candidate("n1"), Candidate("dr1"), operations=(switchover,)), NOW).operations["op"]
    assert result.message == english("placement.no_other_node_can_take", group="web", reason=MANUAL_ONLY_REASON)


@pytest.mark.parametrize(("takeover", "node"), [(True, "dr1"), (False, "n1"), (None, "n1")])
def test_takeover_setting_of_group_overrides_site_default(takeover: bool | None, node: str) -> None:
    candidates = Candidate("n1"), Candidate("dr1", takeover=takeover)
    record = decide(make_view(*candidates), NOW).groups["web"]
    assert record.assignment.node == node


def test_remote_site_provides_no_redundancy() -> None:
    view = make_view(Candidate("n1"), Candidate("dr1"), lost="")
    assert explain_not_redundant(view.groups["web"], view) == MANUAL_ONLY_REASON


def test_loss_of_whole_site_is_predicted() -> None:
    """The primary site has the votes, so the other site needs an operator. Losing the other site moves nothing."""
    candidates = Candidate("dr1"), Candidate("n1"), Candidate("n2")
    view = make_view(*candidates, lost="")
    witness = replace(make_node("w", NOW), role=Role.WITNESS)
    nodes = {**view.nodes, "w": witness, "dr1": replace(REMOTE_NODE, role=Role.OBSERVER, is_learner=True)}
    view = replace(view, nodes=nodes)
    prediction = what_if.predict_site_loss("n2", view)["web"]
    assert (prediction.current_node, prediction.node) == ("n1", "")
    assert prediction.reason == english("placement.prediction_site_recover", node="dr1")
    assert what_if.predict_site_loss("dr1", view) == {}
