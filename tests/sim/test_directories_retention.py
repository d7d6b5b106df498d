"""Test that a resync keeps every version of a file unless the write-intent log explains why it differs."""

from collections.abc import Sequence
from dataclasses import replace
from stat import S_IFREG

import pytest

from hasys.directories.protocol import object_ids, unlogged_changes, verification_mismatches
from hasys.directories.protocol.changes import ROOT, STAGING, Renamed
from hasys.directories.protocol.environment_interfaces import Callback, IntentRecord
from hasys.directories.protocol.messages import StartResync
from hasys.directories.protocol.receiver_session import ReceiverSession
from hasys.directories.protocol.resync_receiver import BACKUP_PREFIX
from hasys.directories.protocol.verification import Verifier
from hasys.directories.protocol.verification_report import MISMATCH_REASON
from tests.sim.directories.filesystem import Inode
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import World, run_simulation
from tests.sim.seeds import seed_range
from tests.support.directories.verdicts import SAME_VERDICT

SMALL_TEXT, LARGE_TEXT = "the same", "the same text in many blocks"


def _cluster(text: str = SMALL_TEXT, count: int = 2) -> ScriptedWorld:
    """Return in-sync replicas of the files ``d/f`` and ``busy``, after a checkpoint."""
    world = ScriptedWorld(count)
    world.create("d", directory=True)
    for path, content in (("d/f", text), ("busy", "old!")):
        world.create(path)
        world.write(path, content)
    world.run(5)
    return world


def _inode(world: ScriptedWorld, node: str, path: str) -> int:
    tree, number = world.nodes[node].disk.tree, 0
    for name in path.split("/"):
        number = tree.inodes[number].names[name.encode()]
    return number


def _settle_disk(world: ScriptedWorld, node: str) -> None:
    """Make a change that bypassed the worker durable, and withdraw the guarantees that it breaks."""
    disk = world.nodes[node].disk
    disk.write_back(disk.sequence)
    world.history.acked.clear()
    world.history.synced.clear()


def _corrupt(world: ScriptedWorld, node: str, path: str = "d/f") -> None:
    world.nodes[node].disk.apply("write", _inode(world, node, path), 1, b"rot!")
    _settle_disk(world, node)


def _plant(world: ScriptedWorld, node: str, name: bytes, text: bytes) -> None:
    """Create a file in ``d`` as a program does that bypasses replication."""
    disk = world.nodes[node].disk
    number = disk.tree.last_number + 1
    disk.apply("make", number, Inode(b"", S_IFREG | 0o644, size=len(text), blocks={0: text}))
    disk.apply("names", 0, [(_inode(world, node, "d"), name, number)])
    _settle_disk(world, node)


def _compare_until_found(world: ScriptedWorld) -> None:
    """Start a comparison, and stop the clock when the primary has seen the first difference."""
    primary = world.app().primary
    primary.start_verification()
    verifier = primary.peers["n2"].verifier
    assert isinstance(verifier, Verifier)
    deadline = world.clock.now + 5
    while not verifier.mismatches:
        assert world.clock.step() < deadline


def _recover(world: ScriptedWorld) -> None:
    world.run(5)
    world.wait_until_in_sync()
    assert world.compare_replicas()


@pytest.mark.parametrize("text", [SMALL_TEXT, LARGE_TEXT])
def test_repair_keeps_the_differing_version_and_nothing_else(text: str) -> None:
    world = _cluster(text)
    _corrupt(world, "n2")
    _compare_until_found(world)
    world.partitions.add(frozenset(("n1", "n2")))
    world.run(3)
    assert world.write("busy", "new!")
    world.partitions.clear()
    _recover(world)
    assert world.read_text("d/f", "n2") == text
    assert world.backup_text("n2") == f"the rot!{text[8:]}"


@pytest.mark.parametrize("text", [SMALL_TEXT, LARGE_TEXT])
def test_corruption_on_the_primary_is_reported_with_its_path_and_the_intact_version_is_kept(text: str) -> None:
    world = _cluster(text)
    _corrupt(world, "n1")
    _compare_until_found(world)
    _recover(world)
    assert any(MISMATCH_REASON in line and "(d/f)" in line for line in world.log)
    assert world.backup_text("n2") == text


def test_repair_keeps_a_file_that_only_the_replica_has() -> None:
    world = _cluster()
    _plant(world, "n2", b"extra", b"mine")
    _compare_until_found(world)
    _recover(world)
    assert world.backup_text("n2") == "mine"


def test_repair_keeps_the_version_of_a_file_with_several_names() -> None:
    world = _cluster()
    world.link("d/f", "other")
    world.run(5)
    _corrupt(world, "n2")
    _compare_until_found(world)
    _recover(world)
    assert world.backup_text("n2") == "the rot!"


@pytest.mark.parametrize("replica_records_it", [True, False])
def test_checkpoint_during_a_comparison_does_not_erase_the_difference(
    replica_records_it: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica gets a checkpoint that is newer than the primary's records before the primary disconnects it."""
    if not replica_records_it:  # Behave like an earlier release.
        monkeypatch.setattr(verification_mismatches, "build_listing_mismatch_records", lambda *_: [])
    world = _cluster()
    _corrupt(world, "n2")
    primary = world.app().primary
    add = primary.replica.log.add

    def add_slowly(records: Sequence[IntentRecord], on_done: Callback) -> None:
        add(records, lambda: world.clock.at(world.clock.now + 3, on_done))

    monkeypatch.setattr(primary.replica.log, "add", add_slowly)
    _compare_until_found(world)
    _recover(world)
    assert world.read_text("d/f", "n2") == SMALL_TEXT


def _pause_comparison(world: ScriptedWorld) -> None:
    """Let a comparison find a difference and then continue for a long time, as it does in a large directory."""
    world.create("last")
    world.write("last", LARGE_TEXT * 4)
    world.run(5)
    _compare_until_found(world)
    verifier = world.app().primary.peers["n2"].verifier
    assert verifier is not None
    assert not verifier.is_complete
    verifier.step = lambda: 0
    assert world.write("busy", "new!")
    world.run(5)  # A checkpoint completes meanwhile.


def test_difference_survives_checkpoints_a_rename_and_a_restart_of_both_workers() -> None:
    world = _cluster()
    _corrupt(world, "n2")
    _pause_comparison(world)
    world.rename("d/f", "moved")
    world.run(5)
    world.nodes["n2"].start_worker()
    world.move_group("n1")
    _recover(world)
    assert (world.read_text("moved", "n2"), world.backup_text("n2")) == (SMALL_TEXT, "the rot!")


@pytest.mark.parametrize("count", [2, 3])
def test_failover_to_the_differing_replica_keeps_the_other_version(count: int) -> None:
    world = _cluster(count=count)
    _corrupt(world, "n2")
    _pause_comparison(world)
    world.nodes["n1"].start_worker()
    world.move_group("n2")
    _recover(world)
    assert (world.read_text("d/f", "n1"), world.backup_text("n1")) == ("the rot!", SMALL_TEXT)


@pytest.mark.parametrize("found_by", ["its name", "its directory", "a verification"])
def test_ordinary_resync_keeps_only_a_file_that_replication_did_not_create(found_by: str) -> None:
    world = _cluster()
    world.nodes["n2"].crash()
    _plant(world, "n2", b"extra", b"mine")
    world.run(3)
    world.remove("d/f")
    world.write("busy", "new!")
    if found_by == "its name":
        world.create("d/extra")
    elif found_by == "its directory":
        world.move_group("n1")  # The next primary does not know which names have changed.
    world.nodes["n2"].boot()
    if found_by == "a verification":
        world.wait_until_in_sync()
        world.run(1)
        world.app().primary.start_verification()
    _recover(world)
    assert world.backup_text("n2") == "mine"


def test_in_sync_replica_keeps_a_file_that_replaced_a_replicated_one() -> None:
    world = _cluster()
    world.move_group("n1")  # The new connection has to locate the file again.
    world.wait_until_in_sync()
    _plant(world, "n2", b"f", b"mine")
    disk = world.nodes["n2"].disk
    # The real object store assigns an ID to every file that it examines.
    disk.apply("set", _inode(world, "n2", "d/f"), {"id": object_ids.preexisting_id(bytes(11))})
    world.write("d/f", "new!")
    _recover(world)
    assert world.backup_text("n2") == "mine"


def test_random_faults_back_up_nothing_when_log_explains_every_difference(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    keeps_everything, retention = set[str](), ReceiverSession._decide_if_resync_preserves_all

    def record_retention(session: ReceiverSession, request: StartResync) -> tuple[bool, str]:
        keep, timeline = retention(session, request)
        if keep:
            keeps_everything.add(session._replica.node)
        return keep, timeline

    def compare(world: World) -> None:
        world.clock.at(world.clock.now + 3, lambda: compare(world))
        for node in world.nodes.values():
            if node.primary is not None and not node.primary.stop_reason and node.process.alive and node.is_reachable():
                node.primary.start_verification()

    monkeypatch.setattr(ReceiverSession, "_decide_if_resync_preserves_all", record_retention)
    comparisons = 0
    for seed in seed_range(6):
        keeps_everything.clear()
        world = run_simulation(seed, prepare=compare)
        comparisons += sum(SAME_VERDICT in line for line in world.log)
        assert not [line for line in world.log if MISMATCH_REASON in line], seed
        assert {name for name, node in world.nodes.items() if node.disk.tree.inodes[2].names} <= keeps_everything, seed
    assert comparisons > 30


def test_resync_without_a_shared_log_keeps_what_differs() -> None:
    world = _cluster()
    _corrupt(world, "n1")
    world.nodes["n1"].metadata_dir.apply("clear")
    world.move_group("n1")
    _recover(world)
    assert world.backup_text("n2") == SMALL_TEXT


def test_interrupted_first_sync_does_not_keep_its_own_partial_files() -> None:
    world = _cluster(LARGE_TEXT)
    node = world.nodes["n2"]
    node.crash()
    world.run(3)
    world.write("busy", "new!")
    node.disk.apply("names", 0, [(0, b"d", None), (0, b"busy", None)])
    node.metadata_dir.apply("clear")
    node.metadata_dir.apply("notes", replace(node.metadata_dir.current.metadata, line=""))
    node.boot()
    deadline = world.clock.now + 10
    while not world.read_text("d/f", "n2"):
        assert world.clock.step() < deadline
    assert world.read_text("d/f", "n2") != LARGE_TEXT
    node.start_worker()
    _recover(world)
    assert world.backup_text("n2") == ""


def _return_after_inspection(world: ScriptedWorld, *records: IntentRecord) -> None:
    """Boot n2 with the records of its inspection, and with the metadata of a replica that was modified."""
    node = world.nodes["n2"]
    world.partitions.add(frozenset(("n1", "n2")))
    node.boot()
    assert node.receiver is not None
    store = node.receiver.replica.metadata_store
    node.receiver.replica.log.add((unlogged_changes.NOTICE, *records), lambda: None)
    store.write(replace(store.metadata, line="", former_line=store.metadata.line), lambda: None)
    world.run(2)
    world.partitions.clear()


def _suspect(world: ScriptedWorld, path: str) -> IntentRecord:
    parent, _, name = path.rpartition("/")
    ancestors = (world.object_id(parent),) if parent else ()
    return unlogged_changes.object_record(world.object_id(path), ancestors, name.encode())


@pytest.mark.parametrize("meanwhile", ["nothing", "rename", "remove"])
def test_offline_change_keeps_the_changed_file_but_not_an_outdated_one(meanwhile: str) -> None:
    world = _cluster(LARGE_TEXT)
    record = _suspect(world, "d/f")
    world.nodes["n2"].crash()
    _corrupt(world, "n2")
    assert world.write("busy", "new!")
    if meanwhile == "rename":
        assert world.rename("d/f", "g")
    elif meanwhile == "remove":
        assert world.remove("d/f")
        assert world.remove("d")
    _return_after_inspection(world, record)
    _recover(world)
    assert world.backup_text("n2") == f"the rot!{LARGE_TEXT[8:]}"


@pytest.mark.parametrize("is_equal", [True, False])
def test_copy_without_an_id_is_compared_and_kept_only_if_it_differs(is_equal: bool) -> None:
    world = _cluster(LARGE_TEXT)
    world.nodes["n2"].crash()
    world.nodes["n2"].disk.apply("set", _inode(world, "n2", "d/f"), {"id": b""})
    (_settle_disk if is_equal else _corrupt)(world, "n2")
    _return_after_inspection(world, _suspect(world, "d"))
    _recover(world)
    assert world.backup_text("n2") == ("" if is_equal else f"the rot!{LARGE_TEXT[8:]}")


def test_file_of_an_added_directory_is_compared_whenever_it_is_renamed() -> None:
    for delay in range(40):
        world = _cluster()
        for path in ("d/a", "d/a/b", "d/a/b/c"):
            world.create(path, directory=True)
        world.rename("d/f", "d/a/b/c/f")
        world.run(5)
        world.nodes["n2"].crash()
        _corrupt(world, "n2", "d/a/b/c/f")
        assert world.write("busy", "new!")
        world.resync_interval = 0.05
        _return_after_inspection(world, *unlogged_changes.tree_records(world.object_id("d"), b"d"))
        world.run(0.1 * delay)
        assert world.rename("d/a/b/c/f", "d/f")
        _recover(world)
        assert world.backup_text("n2") == "the rot!"


@pytest.mark.parametrize("write_back", [False, True])
@pytest.mark.parametrize("has_id", [True, False])
def test_offline_change_survives_random_writes_and_power_losses(write_back: bool, has_id: bool) -> None:
    for seed in seed_range(15):
        world = _cluster(LARGE_TEXT)
        world.write_back = write_back
        world.move_group("n1")
        _recover(world)
        node, record = world.nodes["n2"], _suspect(world, "d/f" if has_id else "d")
        node.crash()
        if not has_id:
            node.disk.apply("set", _inode(world, "n2", "d/f"), {"id": b""})
        _corrupt(world, "n2")
        world.rng.seed(seed)
        world.workload_enabled, world.resync_interval = True, 0.05
        _return_after_inspection(world, record)
        for _ in range(3):
            world.run(world.rng.uniform(0, 3))
            node.crash()
            node.boot()
        world.run(5)
        world.workload_enabled = False
        _recover(world)
        assert any(b"rot!" in inode.blocks.values() for inode in _backed_up_inodes(world)), seed


def _backed_up_inodes(world: ScriptedWorld) -> list[Inode]:
    tree = world.nodes["n2"].disk.tree
    return [tree.inodes[number] for number in tree.reachable(2)]


def _leave_in_staging(world: ScriptedWorld, name: bytes) -> None:
    """Leave ``d/f`` of n2 where an interrupted resync would."""
    receiver = world.nodes["n2"].receiver
    assert receiver is not None
    objects, directory = receiver.replica.objects, world.object_id("d")
    objects.locate(directory, ROOT, b"d")
    objects.apply(Renamed(directory, b"f", STAGING, name, world.object_id("d/f")))
    _settle_disk(world, "n2")


def test_file_that_an_interrupted_resync_kept_survives_an_ordinary_resync() -> None:
    world = _cluster()
    _leave_in_staging(world, BACKUP_PREFIX + b"1.f")
    world.nodes["n2"].crash()
    world.run(3)
    world.remove("d/f")
    world.nodes["n2"].boot()
    _recover(world)
    assert world.backup_text("n2") == SMALL_TEXT


def test_replica_forced_to_be_primary_backs_up_its_staged_files() -> None:
    world = _cluster()
    _leave_in_staging(world, b"1.f")
    receiver, reported = world.nodes["n2"].receiver, list[str]()
    assert receiver is not None
    receiver.on_backup = reported.extend
    receiver.back_up_staged_objects()
    assert (world.backup_text("n2"), len(reported)) == (SMALL_TEXT, 1)


def test_repair_on_a_full_disk_reports_the_kept_version_once_and_waits() -> None:
    world = _cluster()
    node, reported = world.nodes["n2"], list[str]()
    assert node.receiver is not None
    node.receiver.on_backup = reported.extend
    _corrupt(world, "n2")
    node.disk.full = True
    _compare_until_found(world)
    world.run(20)
    assert set(world.members()) == {"n1"}
    assert (world.backup_text("n2"), len(reported)) == ("the rot!", 1)
    node.disk.full = False
    _recover(world)
    assert (world.backup_text("n2"), len(reported)) == ("the rot!", 1)
