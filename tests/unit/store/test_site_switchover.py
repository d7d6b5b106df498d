"""Test that a site switchover ends the cluster generation permanently, and only when no node holds a group."""

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group
from hasys.model.placement_records import Assignment, GroupRecord, Phase
from hasys.model.timing import PROFILES
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.sites.switchover import build_end_of_generation_entry, list_blockers
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.placement.builders import make_node
from tests.support.store.builders import CommandLog, group

pytestmark = proves("A25")
NOW = 100.0


@pytest.fixture
def log() -> CommandLog:
    store = CommandLog()
    store.must_put(pb.Object(cluster=pb.Cluster(metadata=pb.Metadata(name="demo"))), group())
    return store


def test_final_entry_is_refused_while_a_node_may_hold_a_group(log: CommandLog) -> None:
    for assignment in ({"node": "n1", "epoch": 1}, {"epoch": 2, "previous_node": "n1", "previous_epoch": 1}):
        log.assign(**assignment)
        outcome = log.apply(*build_end_of_generation_entry(log.machine, "dr1", "kim"))
        assert (outcome.code, outcome.message, log.machine.next_generation_starter) == (
            "Conflict",
            english("transaction.group_still_held", node="n1", group="web"),
            "",
        )


def test_no_writes_or_grants_after_final_entry(log: CommandLog) -> None:
    cache = AssignmentCache(log.machine)
    assert set(cache().groups) == {"web"}
    assert log.apply(*build_end_of_generation_entry(log.machine, "dr1", "kim")).done
    assert log.machine.next_generation_starter == "dr1"
    assert cache().groups == {}
    assert has_message(log.put(group("other")).message, "transaction.site_switchover", node="dr1")


def view(**record: object) -> ClusterView:
    web = Group("web", (Candidate("n1"), Candidate("dr1")), record=GroupRecord(**record))  # type: ignore[arg-type]
    nodes = {"n1": make_node("n1", NOW), "dr1": make_node("dr1", 50.0, site="busan")}
    return ClusterView(PROFILES["default"], 0.0, 0.0, NOW, nodes=nodes, groups={"web": web})


def test_blockers_list_groups_that_cannot_move_or_have_not_stopped() -> None:
    running = {"assignment": Assignment("n1", 3), "phase": Phase.RUNNING}
    assert list(list_blockers("busan", view(**running), groups_run=True)) == [
        "web: dr1: " + english("placement.node_state", state="Lost", reason=english("node_condition.no_keep_alive"))
    ]
    assert list(list_blockers("busan", view(**running), groups_run=False)) == [
        english("site_blocker.not_stopped", group="web", node="n1")
    ]
    assert list(list_blockers("busan", view(assignment=Assignment(epoch=4, stopped=True)), groups_run=False)) == []
