"""Test what an unmet placement precondition (a closed gate) prevents and what it does not (A15)."""

from dataclasses import replace

from hasys.model.cluster_view import Candidate, ClusterView, Group
from hasys.model.placement_records import Assignment, GroupRecord
from hasys.model.timing import PROFILES
from hasys.placement import node_selection
from hasys.placement.group_redundancy_check import explain_not_redundant
from tests.support.placement import builders
from tests.support.placement.builders import with_changes

NOW = 100.0
WEB = Group(
    "web",
    (Candidate("n1", 100), Candidate("n2", 50)),
    unmet_preconditions={"n2": "precondition replica: 3"},
    record=GroupRecord(Assignment("n1", 3)),
)


def make_view(group: Group) -> ClusterView:
    nodes = [builders.make_node(n, NOW) for n in ("n1", "n2")]
    view = ClusterView(PROFILES["default"], leader_since=0.0, silent_since=0.0, now=NOW, groups={group.name: group})
    return replace(view, nodes={n.name: n for n in nodes})


def test_node_with_unmet_precondition_is_ineligible_and_group_not_redundant() -> None:
    view = make_view(WEB)
    assert node_selection.eligible_nodes(WEB, view) == ["n1"]
    assert node_selection.describe_ineligible_nodes(WEB, view, without=["n1"]) == "n2: precondition replica: 3"
    assert explain_not_redundant(WEB, view)


def test_group_that_never_ran_ignores_unmet_preconditions() -> None:
    new = with_changes(
        WEB,
        assignment=Assignment(),
        unmet_preconditions={"n1": "precondition replica: 0", "n2": "precondition replica: 0"},
    )
    assert node_selection.eligible_nodes(new, make_view(new)) == ["n1", "n2"]


def test_stopped_group_remembers_last_node_until_placed_elsewhere() -> None:
    stopped = WEB.assignment.move_to("", "it was shut down", revoke=False).without_released_holders(frozenset())
    assert (stopped.node, stopped.current_or_last_node) == ("", "n1")
    again = stopped.move_to("", "deleted", revoke=True)
    assert again.current_or_last_node == "n1"
    group = with_changes(
        WEB,
        assignment=stopped,
        unmet_preconditions={"n1": "precondition replica: idle", "n2": "precondition replica: 3"},
    )
    assert node_selection.eligible_nodes(group, make_view(group)) == ["n1"]
    assert stopped.move_to("n2", "forced", revoke=True).current_or_last_node == "n2"
