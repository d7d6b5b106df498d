"""A resource status from before a reboot never makes a group look as if it ran."""

from __future__ import annotations

from hasys.model.records import Assignment, GroupRecord, Phase, boot_mark
from hasys.model.timing import PROFILES
from hasys.model.view import Candidate, Group, Node, Resource, ResourceState, View
from tests.unit.placement import build
from tests.unit.placement.decided import decide

NOW = 100.0


def phase_under_a_new_leader(recorded: Phase, holder: Node) -> Phase:
    reported = Resource("Application", "app", "n2", 1, ResourceState.RUNNING, version=1, boot=boot_mark("b"))
    record = GroupRecord(Assignment("n2", 1), recorded)
    group = Group("db", (Candidate("n1"), Candidate("n2")), resources=(reported,), record=record)
    nodes = {"n1": build.node("n1", NOW), "n2": holder}
    view = View(PROFILES["default"], leader_since=NOW, silent_since=NOW, now=NOW, nodes=nodes, groups={"db": group})
    return decide(view, NOW).groups.get("db", record).phase


def test_a_starting_group_stays_so_until_the_new_leader_has_heard_its_node() -> None:
    assert phase_under_a_new_leader(Phase.STARTING, Node("n2")) is Phase.STARTING
    assert phase_under_a_new_leader(Phase.STARTING, build.node("n2", NOW)) is Phase.RUNNING


def test_an_election_does_not_disturb_a_running_group() -> None:
    assert phase_under_a_new_leader(Phase.RUNNING, Node("n2")) is Phase.RUNNING
