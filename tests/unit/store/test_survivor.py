"""Test the state with which n1 continues as the only voter, and which members then give up their logs."""

from dataclasses import replace
from typing import Any

import pytest

from hasys.config import NodeConfig
from hasys.conversion.records import group_record
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.in_sync_set import Begin, Drop, Report, apply_change, apply_change_without_store
from hasys.model.placement_records import Assignment, GroupRecord
from hasys.model.two_node_replica_record import does_copy_prevail, take_by_override
from hasys.store.log.membership import Membership
from hasys.store.survivor import Prospect, Survivor
from hasys.v1 import store_pb2
from tests.support.store.backups import config
from tests.support.store.lost_peer import ON_N2, ONLY_ON_N2, STOPPED, build_machine

__all__ = ["config"]

WEB = frozenset({"web"})


def build(config: NodeConfig, record: GroupRecord, **facts: Any) -> Survivor:
    machine = build_machine(record)
    state = store_pb2.Snapshot.FromString(machine.snapshot())
    directory = state.objects.add().replicated_directory
    directory.metadata.name, directory.metadata.group = "files", "web"
    directory.status.copies["n2"].state = "Writing"
    machine.restore(state.index, state.SerializeToString())
    survivor = Survivor(config, machine, Membership(config.members), frozenset({"n2"}), {}, frozenset(), frozenset())
    return replace(survivor, **facts)


def rewrite(survivor: Survivor) -> GroupRecord:
    return next(group_record(obj.group.status) for obj in survivor.build_state().objects if obj.HasField("group"))


@pytest.mark.parametrize(
    ("record", "facts", "prospect"),
    [
        (ON_N2, {}, Prospect.UNCERTAIN),
        (ON_N2, {"held": {"web": 5}}, Prospect.UNCERTAIN),
        (ON_N2, {"held": {"web": 5}, "serving": WEB, "outdated": WEB}, Prospect.CONTINUES),
        (ON_N2, {"outdated": WEB}, Prospect.OUTDATED),
        (ONLY_ON_N2, {}, Prospect.UNUSABLE),
        (replace(ON_N2, assignment=STOPPED), {}, Prospect.UNCERTAIN),
    ],
)
def test_survivor_becomes_the_source_unless_it_is_known_to_lack_writes(
    config: NodeConfig, record: GroupRecord, facts: dict[str, Any], prospect: Prospect
) -> None:
    survivor = build(config, record, **facts)
    assert survivor.list_prospects() == {"web": prospect}
    source, after = "n2" if prospect in (Prospect.OUTDATED, Prospect.UNUSABLE) else "n1", rewrite(survivor)
    assert [node for node in ("n1", "n2") if after.copies["db"].can_serve(node)] == [source]
    assert list(after.directories.members) == [source]
    assert after.assignment.stopped == record.assignment.stopped


@pytest.mark.parametrize("record", [ON_N2, ONLY_ON_N2, replace(ON_N2, assignment=STOPPED)])
def test_group_that_ran_without_hasys_continues_from_this_replica(config: NodeConfig, record: GroupRecord) -> None:
    after = rewrite(build(config, record, standalone=WEB))
    assert (after.assignment.node, after.assignment.stopped) == ("n1", False)
    assert after.directories.is_forced_by_user("n1")
    assert [node for node in ("n1", "n2") if after.copies["db"].can_serve(node)] == ["n1"]


def test_running_groups_are_not_restarted(config: NodeConfig) -> None:
    own = GroupRecord(Assignment("n1", 4))
    assert rewrite(build(config, own, held={"web": 4}, serving=WEB)).assignment == own.assignment
    taken_over = rewrite(build(config, ON_N2, held={"web": 5}, serving=WEB))
    assert (taken_over.assignment.node, taken_over.assignment.epoch > 5) == ("n1", True)
    alone = apply_change_without_store(ON_N2.directories, Begin("a", "y", won=True), "n1", 5)
    assert apply_change(taken_over.directories, Report(alone, ON_N2.directories.begun), "n1", 5, 0, "n1").line == "x"


def test_what_the_lost_node_did_alone_never_prevails(config: NodeConfig) -> None:
    after = rewrite(build(config, ON_N2))
    begun = apply_change(after.directories, Begin("a", "new"), "n1", 1005, after.directories.generation)
    assert begun.line == "new"
    assert begun.generation > apply_change_without_store(ON_N2.directories, Drop(("n1",)), "n2", 4).generation
    forced = take_by_override(ON_N2.copies["db"], "n2", is_automatic=False)
    assert not does_copy_prevail(forced, after.copies["db"], "n2", is_serving=False)
    assert after.copies["db"].number > forced.record.number + 1


def test_survivor_takes_the_record_of_a_volume_from_its_owner(config: NodeConfig) -> None:
    owned = ReplicaRecord("uid", "n2", 4, partner="n1", generation=7, owner="n2")
    survivor = build(config, replace(ON_N2, copies={**ON_N2.copies, "data": owned}))
    state = store_pb2.Snapshot.FromString(survivor.machine.snapshot())
    state.objects.add(replicated_volume={"metadata": {"name": "data", "group": "web", "uid": "uid"}})
    survivor.machine.restore(state.index, state.SerializeToString())
    after = rewrite(survivor).copies["data"]
    assert (after.primary, after.partner, after.owner) == ("n1", "", rewrite(survivor).copies["db"].owner)
    assert not does_copy_prevail(take_by_override(owned, "n2", is_automatic=False), after, "n2", is_serving=False)


def test_only_a_voter_makes_a_member_give_up_its_log(config: NodeConfig) -> None:
    others = frozenset({"n2", "w"})
    members = (*config.members, replace(config.me, name="w", role="Witness"))
    membership = Membership.decode(Membership(members, others, 9, 1, 50, others).encode())
    assert (membership.survivor_term_for("n1", "n2"), membership.survivor_term_for("w", "n2")) == (50, 0)
    assert membership.with_learner_promoted("n2").survivor_term_for("n1", "n2") == 0


@pytest.mark.parametrize(("held", "is_kept"), [({"web": 5}, True), ({}, False)])
def test_group_that_continues_keeps_the_time_of_its_start(config: NodeConfig, held: Any, is_kept: bool) -> None:
    state = build(config, ON_N2, held=held, serving=WEB, serving_since={"web": 1_000}).build_state()
    (since,) = (obj.group.status.assignment.since.seconds for obj in state.objects if obj.HasField("group"))
    assert (since == 1_000) == is_kept
