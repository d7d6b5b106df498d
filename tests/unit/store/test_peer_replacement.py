"""Test the state and the logs with which a two-node cluster continues after it has replaced a lost node."""

from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import NodeConfig
from hasys.config.replacement_request import Replacement
from hasys.conversion.records import group_record
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.in_sync_set import Begin, Report, apply_change, apply_change_without_store
from hasys.model.placement_records import Assignment, GroupRecord
from hasys.model.two_node_replica_record import LocalRecord, does_copy_prevail
from hasys.store import peer_replacement
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, load_journal
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.store.backups import config
from tests.support.store.lost_peer import ON_N2, ONLY_ON_N2, STOPPED, build_machine

__all__ = ["config"]


def rewrite(config: NodeConfig, record: GroupRecord, first_copy: str = "") -> tuple[GroupRecord, pb.PostgreSQL]:
    state = peer_replacement.build_state(build_machine(record, first_copy), config, Replacement(config.member("n2"), 1))
    by_kind = {obj.WhichOneof("kind"): obj for obj in state.objects}
    return group_record(by_kind["group"].group.status), by_kind["postgresql"].postgresql


@pytest.mark.parametrize("before", [ON_N2, ONLY_ON_N2, replace(ON_N2, assignment=STOPPED)])
def test_only_the_survivor_can_be_the_source_of_data(config: NodeConfig, before: GroupRecord) -> None:
    record, database = rewrite(config, before)
    assert record.assignment.current_or_last_node == "n1"
    assert not record.assignment.previous_holders
    assert record.assignment.stopped == before.assignment.stopped
    replicas = record.copies["db"]
    assert (replicas.can_serve("n1"), replicas.can_serve("n2"), replicas.owner) == (True, False, "n1")
    assert list(record.directories.members) == ["n1"]
    assert apply_change(record.directories, Begin("a", "y"), "n1", 5, record.directories.generation).writer == "n1"
    assert not database.status.copies


def test_changes_that_the_survivor_made_alone_are_still_accepted(config: NodeConfig) -> None:
    alone = apply_change_without_store(ON_N2.directories, Begin("a", "y", on_oath=True), "n1", 5)
    promoted = ReplicaRecord("7", "n1", 5, line=104, number=104, generation=12, owner="n1")
    local = LocalRecord(promoted, is_pending=True, is_forced=True)
    record, _ = rewrite(config, ON_N2)
    assert apply_change(record.directories, Report(alone, ON_N2.directories.begun), "n1", 5, 0, "n1").line == "y"
    assert does_copy_prevail(local, record.copies["db"], "n1", is_serving=True)


@pytest.mark.parametrize(("at_risk", "number"), [((), 3), (("web",), 103)])
def test_timelines_are_skipped_only_if_the_lost_node_may_have_used_them(
    config: NodeConfig, at_risk: tuple[str, ...], number: int
) -> None:
    state = peer_replacement.build_state(build_machine(ON_N2), config, Replacement(config.member("n2"), 1, at_risk))
    assert [obj.group.status.copies["db"].number for obj in state.objects if obj.HasField("group")] == [number]


def test_group_of_the_survivor_keeps_its_epoch_and_one_that_was_leaving_is_carried_over(config: NodeConfig) -> None:
    assert rewrite(config, GroupRecord(Assignment("n1", 4)))[0].assignment == Assignment("n1", 4)
    leaving = rewrite(config, GroupRecord(Assignment("n2", 5, "n1", 4)))[0].assignment
    assert (leaving.node, leaving.epoch, leaving.carried) == ("n1", 6, 4)


@pytest.mark.parametrize(("was_drained", "count"), [(False, 1), (True, 0)])
def test_new_machine_is_drained_before_it_joins(config: NodeConfig, was_drained: bool, count: int) -> None:
    machine = build_machine(ON_N2)
    state = store_pb2.Snapshot.FromString(machine.snapshot())
    state.objects.add(cluster={"metadata": {"name": config.cluster}})
    state.objects.add(node={"metadata": {"name": "n2"}, "spec": {"drained": was_drained}})
    for address in ("192.0.2.51", "192.0.2.15"):  # The first one was mistyped.
        machine.restore(state.index, state.SerializeToString())
        request = Replacement(replace(config.member("n2"), addresses=(address,)), 1)
        state = peer_replacement.build_state(machine, config, request)
    assert any(obj.node.spec.drained for obj in state.objects)
    remedies = [record.remedy for obj in state.objects for record in obj.cluster.status.unfinished_commands]
    assert remedies == ["hasys node replace n2 n2 --address 192.0.2.15"] * count


def test_empty_machine_is_never_the_first_copy(config: NodeConfig) -> None:
    assert rewrite(config, GroupRecord(), first_copy="n2")[1].spec.first_copy == "n1"
    assert rewrite(config, ON_N2, first_copy="n2")[1].spec.first_copy == "n2", "the field has no effect any more"


@pytest.mark.parametrize(
    ("record", "first_copy", "serving", "is_at_risk"),
    [
        (ON_N2, "", (), True),
        (ON_N2, "", ("web",), False),
        (replace(ON_N2, assignment=STOPPED), "", (), False),
        (replace(ON_N2, assignment=replace(STOPPED, previous_node="n2")), "", (), True),
        (replace(ONLY_ON_N2, assignment=STOPPED), "", (), True),
        (GroupRecord(Assignment("n2", 4)), "", (), False),
        (GroupRecord(), "n2", (), True),
    ],
)
def test_data_is_at_risk_unless_the_survivor_provably_has_it(
    record: GroupRecord, first_copy: str, serving: tuple[str, ...], is_at_risk: bool
) -> None:
    at_risk = peer_replacement.find_groups_at_risk(build_machine(record, first_copy), "n1", "n2", serving)
    assert list(at_risk) == ["web"] * is_at_risk


def test_only_the_first_journal_of_the_new_machine_votes_without_admission(config: NodeConfig, tmp_path: Path) -> None:
    (tmp_path / peer_replacement.FIRST_VOTE_FILE).touch()
    directory = LogDirectory(config.data_dir)
    peer_replacement.prepare_log(config, directory)
    journal = load_journal(directory)
    assert journal is not None
    assert (journal.voting, journal.term) == (True, 1)
    for name in (JOURNAL_FILE, MARKERS_FILE):
        (directory.path / name).unlink()
    peer_replacement.prepare_log(config, directory)
    assert load_journal(directory) is None
    directory.close()
