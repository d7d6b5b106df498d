"""Test that a resource status from before a reboot never makes a group appear to be running."""

from hasys.model.cluster_view import Candidate, ClusterView, Group, Node, Resource
from hasys.model.placement_records import Assignment, GroupRecord, Phase, ResourceState, boot_hash
from hasys.model.timing import PROFILES
from tests.support.placement import builders
from tests.support.placement.decisions import decide

NOW = 100.0


def phase_under_new_leader(recorded: Phase, holder: Node) -> Phase:
    reported = Resource("Application", "app", "n2", 1, ResourceState.RUNNING, version=1, boot=boot_hash("b"))
    record = GroupRecord(Assignment("n2", 1), recorded)
    group = Group("db", (Candidate("n1"), Candidate("n2")), resources=(reported,), record=record)
    nodes = {"n1": builders.make_node("n1", NOW), "n2": holder}
    view = ClusterView(
        PROFILES["default"], leader_since=NOW, silent_since=NOW, now=NOW, nodes=nodes, groups={"db": group}
    )
    return decide(view, NOW).groups.get("db", record).phase


def test_group_stays_starting_until_new_leader_has_seen_its_node() -> None:
    assert phase_under_new_leader(Phase.STARTING, Node("n2")) is Phase.STARTING
    assert phase_under_new_leader(Phase.STARTING, builders.make_node("n2", NOW)) is Phase.RUNNING


def test_election_does_not_disturb_running_group() -> None:
    assert phase_under_new_leader(Phase.RUNNING, Node("n2")) is Phase.RUNNING
