"""Interrupt full resyncs, and check that they repeat little, preserve none of their own files and end identical."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from stat import S_IFREG
from unittest.mock import Mock

import pytest

from hasys.directories.protocol import resync_journal
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.resync_journal import ResyncJournal
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from tests.sim.directories.faults import depends_on
from tests.sim.directories.filesystem import BLOCK_BYTES, FakeObjectStore, Inode
from tests.sim.directories.history import Violation
from tests.sim.directories.scripted import ROOT, ScriptedWorld
from tests.sim.directories.sites import TwoSiteWorld
from tests.sim.directories.world import World
from tests.sim.seeds import seed_range

FILE_BYTES = 800


@pytest.fixture(autouse=True)
def _frequent_saves(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resync_journal, "PINGS_PER_SAVE", 1)


def _run_until_sent(world: ScriptedWorld, size: int) -> None:
    disk, deadline = world.nodes["n2"].disk, world.clock.now + 120
    while sum(len(disk.tree.inodes[number].blocks) for number in disk.tree.reachable()) * BLOCK_BYTES < size:
        assert world.clock.step() < deadline


def _sync_most(count: int = 2) -> ScriptedWorld:
    """Return a world in which n2, which had a file of its own, has received ``a`` and most of ``b``."""
    world = ScriptedWorld(count)
    node = world.nodes["n2"]
    node.crash()
    for name in "ab":
        world.create(name)
        world.write(name, name * FILE_BYTES)
    world.run(5)
    node.forget_history(is_blank=True)
    number = node.disk.tree.last_number + 1
    node.disk.apply("make", number, Inode(b"", S_IFREG | 0o644, size=4, blocks={0: b"mine"}))
    node.disk.apply("names", 0, [(0, b"own", number)])
    node.disk.write_back(node.disk.sequence)
    primary = world.app().primary
    primary.configure(list(world.nodes), replace(primary.limits, max_rate=100))
    node.boot()
    _run_until_sent(world, FILE_BYTES * 7 // 4)
    return world


def _finish(world: ScriptedWorld) -> bool:
    for node in world.nodes.values():
        node.boot()
    world.history.acked.clear()  # The caller compares the replicas.
    world.history.synced.clear()
    world.wait_until_in_sync(120)
    return world.compare_replicas()


@pytest.mark.parametrize("victims", [["n2"], ["n1"], ["n1", "n2"]])
@pytest.mark.parametrize("count", [2, 3])
def test_power_loss_repeats_little_and_preserves_only_foreign_files(
    victims: list[str], count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, digest, compared = _sync_most(count), FakeObjectStore.digest, set[tuple[ObjectId, int]]()

    def record(objects: FakeObjectStore, id: ObjectId, offset: int, size: int) -> bytes:
        compared.add((id, offset))
        return digest(objects, id, offset, size)

    monkeypatch.setattr(FakeObjectStore, "digest", record)
    for name in victims:
        world.nodes[name].crash()
    assert _finish(world)
    assert {id for id, _ in compared} == {world.object_id("b")}
    assert min(offset for _, offset in compared) > FILE_BYTES / 2
    assert world.backup_text("n2") == "mine"


def _survives_write_during_interruption() -> bool:
    world = _sync_most()
    world.nodes["n2"].crash()
    world.write("a", "new!", 40)
    world.run(20)
    return _finish(world)


def test_finished_file_that_changes_during_the_interruption_is_compared(monkeypatch: pytest.MonkeyPatch) -> None:
    assert _survives_write_during_interruption()
    monkeypatch.setattr(ResyncJournal, "on_records", lambda *_: None)
    assert not _survives_write_during_interruption()


def test_subtree_record_of_the_primary_voids_all_marks() -> None:
    world = _sync_most()
    world.nodes["n2"].crash()
    disk = world.nodes["n1"].disk
    disk.apply("write", disk.tree.inodes[0].names[b"a"], 1, b"edit")
    world.app().primary.replica.log.add([IntentRecord(ROOT, extent_count=ALL_EXTENTS)], lambda: None)
    assert _finish(world)


def _survives_recreation(monkeypatch: pytest.MonkeyPatch) -> bool:
    """Let the resync create a finished file again with the same inode number, and interrupt it once more."""
    monkeypatch.setattr(FakeObjectStore, "inode_number", lambda *_: 7)
    world = _sync_most()
    node = world.nodes["n2"]
    node.crash()
    node.disk.apply("names", 0, [(0, name, None) for name in (b"a", b"b")])
    node.boot()
    _run_until_sent(world, FILE_BYTES // 2)
    node.crash()
    return _finish(world)


def test_file_that_is_created_again_loses_its_mark(monkeypatch: pytest.MonkeyPatch) -> None:
    assert _survives_recreation(monkeypatch)
    monkeypatch.setattr(ResyncJournal, "records_before_put", lambda *_: ())
    assert not _survives_recreation(monkeypatch)


def _disturb(world: World) -> None:
    """Keep resyncs slow and full, and interrupt them."""
    world.clock.at(world.clock.now + world.rng.uniform(0.5, 3), partial(_disturb, world))
    primaries = [node.primary for node in world.nodes.values() if node.primary is not None]
    for primary in primaries:
        primary.configure(list(world.nodes), replace(primary.limits, max_rate=60 if world.faults_enabled else 0))
    node = world.nodes[world.remote_names[0] if world.remote_names else "n2"]
    if not world.faults_enabled or node.primary is not None:
        return
    is_needed = node.name in world.store.copy_set.members or any(depends_on(p, node.name) for p in primaries)
    if node.up:
        node.crash()
    if not is_needed:
        if not node.metadata_dir.current.metadata.joining:
            world.on_disk_rollback(node)
            node.forget_history(is_blank=world.rng.random() < 0.5)
        node.boot()


def _run_history(seed: int, write_back: bool) -> None:
    world = TwoSiteWorld(seed // 2) if seed % 2 else World(seed // 2)
    world.write_back = write_back
    world.run(25)
    _disturb(world)
    world.run(40)
    world.settle()


@pytest.mark.parametrize("write_back", [False, True])
def test_replicas_converge_in_random_histories(write_back: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resync_journal, "RemainingExtents", skips := Mock(wraps=resync_journal.RemainingExtents))
    for seed in seed_range(6):
        try:
            _run_history(seed, write_back)
        except AssertionError as error:
            raise Violation(f"seed {seed}") from error
    assert skips.call_count > 5


def _survives_power_loss(seed: int) -> bool:
    world = _sync_most()
    world.rng.seed(seed)  # It decides which unsynced writes are lost.
    world.nodes["n2"].crash()
    try:
        return _finish(world)
    except Violation:
        return False


def test_marks_never_precede_their_data(monkeypatch: pytest.MonkeyPatch) -> None:
    assert all(map(_survives_power_loss, range(4)))
    sync = FakeObjectStore.sync

    def skip_for_journal(objects: FakeObjectStore, on_done: Callable[[str], None]) -> None:
        owner = getattr(getattr(on_done, "func", None), "__self__", None)
        return on_done("") if isinstance(owner, ResyncJournal) else sync(objects, on_done)

    monkeypatch.setattr(FakeObjectStore, "sync", skip_for_journal)
    assert not all(map(_survives_power_loss, range(4)))
