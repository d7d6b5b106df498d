"""Test that restoring a backup starts a new cluster generation.

Nothing from the old generation may count as newer, and no existing data is overwritten.
"""

import asyncio
import contextlib
import socket
from dataclasses import replace

import pytest

from hasys.config import NodeConfig
from hasys.conversion.records import replica_record_of
from hasys.model.errors import Refused
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.model.timing import PROFILES
from hasys.store.backup_restore import (
    Backup,
    decode_backup,
    encode_backup,
    list_web_managers,
    prepare_restored_state,
    restore,
)
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log_replacement import read_local_log, replace_log
from hasys.store.raft.engine import RaftEngine
from hasys.store.sites.generations import replay_log
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.messages import pattern
from tests.support.store.backups import EPOCH, TERM, config, make_backup

__all__ = ["config"]


def test_restore_drops_managers_because_they_may_have_been_revoked(config: NodeConfig) -> None:
    backup = make_backup(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    state.objects.add().manager.metadata.name = "office"
    backup = replace(backup, data=state.SerializeToString())
    assert list_web_managers(backup) == ("office",)
    assert not [obj for obj in prepare_restored_state(backup, config).objects if obj.HasField("manager")]


def test_restore_drops_unfinished_commands_because_their_remedies_are_outdated(config: NodeConfig) -> None:
    backup = make_backup(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    next(obj for obj in state.objects if obj.HasField("cluster")).cluster.status.unfinished_commands.add(group="db")
    restored = prepare_restored_state(replace(backup, data=state.SerializeToString()), config)
    assert not any(obj.cluster.status.unfinished_commands for obj in restored.objects)


def test_backup_file_round_trips_and_damage_is_detected(config: NodeConfig) -> None:
    backup = make_backup(config)
    raw = encode_backup(backup)
    assert decode_backup(raw) == backup
    for offset in (0, 9, 30, len(raw) // 2, len(raw) - 1):
        with pytest.raises(Refused):
            decode_backup(raw[:offset] + bytes([raw[offset] ^ 1]) + raw[offset + 1 :])
    for length in (0, 10, 50, len(raw) - 1):
        with pytest.raises(Refused):
            decode_backup(raw[:length])


@pytest.mark.anyio
async def test_restored_member_leads_alone_with_higher_term_revision_and_epochs(config: NodeConfig) -> None:
    assert restore(config, make_backup(config)) == ("n2",)
    machine = ClusterStateMachine()
    engine = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir)
    changed = asyncio.Event()
    engine.on_change(changed.set)
    task = asyncio.create_task(engine.run())
    async with asyncio.timeout(10):
        while engine.leadership_proof() is None:
            changed.clear()
            await changed.wait()
    status = engine.status()
    assert (status.voters, engine.learners()) == (("n1",), frozenset({"n2"}))
    assert status.term > TERM + RECOVERY_JUMP
    assert machine.revision >= 11 + RECOVERY_JUMP
    group = machine.group("web")
    assert group is not None
    assert (group.status.assignment.node, group.status.assignment.epoch) == ("", EPOCH + RECOVERY_JUMP)
    database = replica_record_of(group.status.copies["db"])
    assert [database.can_serve(node) for node in ("n1", "n2")] == [False, False], "another may have taken over since"
    assert database.force_primary("n1").can_serve("n1")
    volume = replica_record_of(group.status.copies["data"])
    assert volume.can_serve("n1"), "of a volume DRBD knows which copy is newer"
    assert database.number > 100, "no line of the lost future is given twice"
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


def test_stopped_group_stays_stopped_after_restore(config: NodeConfig) -> None:
    backup = make_backup(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    group = next(obj.group for obj in state.objects if obj.HasField("group"))
    group.status.assignment.CopyFrom(pb.Assignment(epoch=EPOCH, stopped=True, cause="stop by kim", last_node="n2"))
    restored = prepare_restored_state(Backup(backup.header, state.SerializeToString()), config)
    assignment = next(obj.group for obj in restored.objects if obj.HasField("group")).status.assignment
    assert (assignment.node, assignment.stopped, assignment.cause) == ("", True, "stop by kim")


def test_directory_with_existing_log_is_not_overwritten(config: NodeConfig) -> None:
    restore(config, make_backup(config))
    before = {f.name: f.read_bytes() for f in config.data_dir.iterdir()}
    with pytest.raises(Refused, match=pattern("backup_restore.data_dir_not_empty")):
        restore(config, make_backup(config))
    assert {f.name: f.read_bytes() for f in config.data_dir.iterdir()} == before


def test_restore_is_refused_while_another_member_runs(config: NodeConfig) -> None:
    with (
        socket.create_server(("127.0.0.1", config.member("n2").raft_port)),
        pytest.raises(Refused, match=pattern("backup_restore.member_running", names="n2")),
    ):
        restore(config, make_backup(config))
    assert not config.data_dir.exists()


def test_backup_of_another_cluster_is_refused(config: NodeConfig) -> None:
    with pytest.raises(Refused, match=pattern("backup_restore.other_cluster")):
        restore(replace(config, cluster_id="other"), make_backup(config))


def test_restore_is_refused_on_observer(config: NodeConfig) -> None:
    observer = replace(config.me, role="Observer")
    with pytest.raises(Refused, match=pattern("backup_restore.observer")):
        restore(replace(config, members=(observer, config.member("n2"))), make_backup(config))


def unusable_state(defect: str) -> store_pb2.Snapshot:
    """Return a well-formed state that no store can start with, because of the named defect."""
    state = store_pb2.Snapshot(index=5)
    match defect:
        case "index":
            state.index = 2**64 - 1
        case "epoch":
            state.objects.add().group.status.assignment.epoch = 2**64 - 1
        case "role":
            state.objects.add().node.spec.role = 77  # type: ignore[assignment]
            state.objects[0].node.metadata.name = "n2"
        case "kind":
            state.objects.add()
        case "floor":
            state.epoch_floor = 2**63
    return state


@pytest.mark.parametrize("defect", ["index", "epoch", "role", "kind", "floor"])
def test_unusable_backup_with_valid_checksum_is_refused_and_writes_nothing(config: NodeConfig, defect: str) -> None:
    backup = Backup(make_backup(config).header, unusable_state(defect).SerializeToString())
    code = "backup_file.counter_out_of_range" if defect == "floor" else "backup_file.state_unreadable"
    with pytest.raises(Refused, match=pattern(code)):
        restore(config, decode_backup(encode_backup(backup)))
    assert not config.data_dir.exists() or not list(config.data_dir.iterdir())


def test_second_restore_of_one_backup_passes_the_counters_of_the_first(config: NodeConfig) -> None:
    def restore_and_read_counters() -> tuple[int, ...]:
        replace_log(config, make_backup(config))
        machine, journal, members = replay_log(LogDirectory(config.data_dir), config)
        group = machine.group("web")
        assert group is not None
        database = group.status.copies["db"]
        return journal.term, group.status.assignment.epoch, database.generation, members.current.generation

    first, second = restore_and_read_counters(), restore_and_read_counters()
    assert all(later > earlier for earlier, later in zip(first, second, strict=True))
    assert len(list(config.data_dir.glob("journal.before-restore-*"))) == 1


def test_damaged_log_and_ownership_tokens_are_archived(config: NodeConfig) -> None:
    config.data_dir.mkdir()
    (config.data_dir / "journal").write_bytes(b"damaged")
    config.ownership_tokens_path.write_bytes(b"token")
    replace_log(config, make_backup(config))
    assert read_local_log(config).groups == ("web",)
    assert not config.ownership_tokens_path.exists()
    assert {file.read_bytes() for file in config.data_dir.glob("*.before-restore-*")} == {b"damaged", b"token"}


def test_database_that_first_ran_after_the_backup_does_not_start_on_any_replica(config: NodeConfig) -> None:
    backup = make_backup(config)
    state = store_pb2.Snapshot.FromString(backup.data)
    database = state.objects.add().postgresql
    database.metadata.name, database.metadata.group = "new", "web"
    database.status.copies["n2"].history.timeline = 1
    restored = prepare_restored_state(Backup(backup.header, state.SerializeToString()), config)
    group = next(obj.group for obj in restored.objects if obj.HasField("group"))
    assert not replica_record_of(group.status.copies["new"]).can_serve("n2")
    assert not restored.objects[-1].postgresql.status.copies, "the report is as old as the backup"
