"""A resync keeps every version of a file unless the write-intent log explains why it differs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from stat import S_IFREG

import pytest

from hasys.replication import disputes, ids
from hasys.replication.changes import ASIDE, ROOT, Renamed
from hasys.replication.look import Look
from hasys.replication.messages import Join
from hasys.replication.mixture import KEPT
from hasys.replication.outside import Done, Record
from hasys.replication.session import Session
from tests.sim.directories.files import Inode
from tests.sim.directories.stage import Stage
from tests.sim.directories.world import World, play
from tests.sim.histories import many

SMALL, LARGE = "the same", "the same text in many blocks"


def _cluster(text: str = SMALL, count: int = 2) -> Stage:
    """Return in-sync replicas of the files ``d/f`` and ``busy``, after a checkpoint."""
    stage = Stage(count)
    stage.make("d", directory=True)
    for path, content in (("d/f", text), ("busy", "old!")):
        stage.make(path)
        stage.write(path, content)
    stage.run(5)
    return stage


def _inode(stage: Stage, node: str, path: str) -> int:
    tree, number = stage.nodes[node].disk.tree, 0
    for name in path.split("/"):
        number = tree.inodes[number].names[name.encode()]
    return number


def _settle_disk(stage: Stage, node: str) -> None:
    """Make a change behind the worker's back durable, and withdraw the promises that it breaks."""
    disk = stage.nodes[node].disk
    disk.write_back(disk.number)
    stage.history.acked.clear()
    stage.history.synced.clear()


def _corrupt(stage: Stage, node: str, path: str = "d/f") -> None:
    stage.nodes[node].disk.do("write", _inode(stage, node, path), 1, b"rot!")
    _settle_disk(stage, node)


def _plant(stage: Stage, node: str, name: bytes, text: bytes) -> None:
    """Create a file in ``d`` as a program does that bypasses replication."""
    disk = stage.nodes[node].disk
    number = disk.tree.last + 1
    disk.do("make", number, Inode(b"", S_IFREG | 0o644, size=len(text), blocks={0: text}))
    disk.do("names", 0, [(_inode(stage, node, "d"), name, number)])
    _settle_disk(stage, node)


def _compare_until_found(stage: Stage) -> None:
    """Start a comparison, and stop the clock when the writer has seen the first difference."""
    writer = stage.app().writer
    writer.look()
    look = writer.peers["n2"].join
    assert isinstance(look, Look)
    deadline = stage.clock.now + 5
    while not look.found:
        assert stage.clock.step() < deadline


def _recover(stage: Stage) -> None:
    stage.run(5)
    stage.until_all_are_in()
    assert stage.same()


@pytest.mark.parametrize("text", [SMALL, LARGE])
def test_repair_keeps_the_differing_version_and_nothing_else(text: str) -> None:
    stage = _cluster(text)
    _corrupt(stage, "n2")
    _compare_until_found(stage)
    stage.cut.add(frozenset(("n1", "n2")))
    stage.run(3)
    assert stage.write("busy", "new!")
    stage.cut.clear()
    _recover(stage)
    assert stage.text("d/f", "n2") == text
    assert stage.kept("n2") == f"the rot!{text[8:]}"


def test_repair_keeps_a_file_that_only_the_replica_has() -> None:
    stage = _cluster()
    _plant(stage, "n2", b"extra", b"mine")
    _compare_until_found(stage)
    _recover(stage)
    assert stage.kept("n2") == "mine"


def test_repair_keeps_the_version_of_a_file_with_several_names() -> None:
    stage = _cluster()
    stage.link("d/f", "other")
    stage.run(5)
    _corrupt(stage, "n2")
    _compare_until_found(stage)
    _recover(stage)
    assert stage.kept("n2") == "the rot!"


@pytest.mark.parametrize("replica_records_it", [True, False])
def test_checkpoint_during_a_comparison_does_not_erase_the_difference(
    replica_records_it: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica gets a checkpoint that is newer than the writer's records before the writer disconnects it."""
    if not replica_records_it:  # an earlier release
        monkeypatch.setattr(disputes, "records_for_listing", lambda *_: [])
    stage = _cluster()
    _corrupt(stage, "n2")
    writer = stage.app().writer
    add = writer.copy.lists.add

    def add_slowly(records: Sequence[Record], then: Done) -> None:
        add(records, lambda: stage.clock.at(stage.clock.now + 3, then))

    monkeypatch.setattr(writer.copy.lists, "add", add_slowly)
    _compare_until_found(stage)
    _recover(stage)
    assert stage.text("d/f", "n2") == SMALL


def _pause_comparison(stage: Stage) -> None:
    """Let a comparison find a difference and go on for a long time, as it does in a large directory."""
    _compare_until_found(stage)
    look = stage.app().writer.peers["n2"].join
    assert look is not None
    look.wait = 1000
    assert stage.write("busy", "new!")
    stage.run(5)  # a checkpoint passes


def test_difference_survives_checkpoints_a_rename_and_a_restart_of_both_workers() -> None:
    stage = _cluster()
    _corrupt(stage, "n2")
    _pause_comparison(stage)
    stage.rename("d/f", "moved")
    stage.run(5)
    stage.nodes["n2"].work()
    stage.move("n1")
    _recover(stage)
    assert (stage.text("moved", "n2"), stage.kept("n2")) == (SMALL, "the rot!")


@pytest.mark.parametrize("count", [2, 3])
def test_failover_to_the_differing_replica_keeps_the_other_version(count: int) -> None:
    stage = _cluster(count=count)
    _corrupt(stage, "n2")
    _pause_comparison(stage)
    stage.nodes["n1"].work()
    stage.move("n2")
    _recover(stage)
    assert (stage.text("d/f", "n1"), stage.kept("n1")) == ("the rot!", SMALL)


def test_ordinary_resync_keeps_only_a_file_that_replication_did_not_create() -> None:
    stage = _cluster()
    stage.nodes["n2"].lose()
    _plant(stage, "n2", b"extra", b"mine")
    stage.run(3)
    stage.remove("d/f")
    stage.write("busy", "new!")
    stage.nodes["n2"].boot()
    _recover(stage)
    assert stage.kept("n2") == "mine"


def test_in_sync_replica_keeps_a_file_that_replaced_a_replicated_one() -> None:
    stage = _cluster()
    stage.move("n1")  # the new connection has to locate the file again
    stage.until_all_are_in()
    _plant(stage, "n2", b"f", b"mine")
    disk = stage.nodes["n2"].disk
    disk.do("set", _inode(stage, "n2", "d/f"), {"id": ids.found(bytes(11))})  # the real disk marks what it looks at
    stage.write("d/f", "new!")
    _recover(stage)
    assert stage.kept("n2") == "mine"


def test_random_faults_and_comparisons_keep_nothing_while_the_log_explains_every_difference(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    keeps_everything, retention = set[str](), Session._retention

    def watch(session: Session, join: Join) -> tuple[bool, str]:
        keep, line = retention(session, join)
        if keep:
            keeps_everything.add(session._copy.node)
        return keep, line

    def compare(world: World) -> None:
        world.clock.at(world.clock.now + 3, lambda: compare(world))
        for node in world.nodes.values():
            if node.writer is not None and not node.writer.over and node.process.alive and node.heard():
                node.writer.look()

    monkeypatch.setattr(Session, "_retention", watch)
    comparisons = 0
    for seed in many(6):
        keeps_everything.clear()
        world = play(seed, prepare=compare)
        comparisons += sum("was compared" in line for line in world.log)
        assert not [line for line in world.log if "it differs" in line], seed
        assert {name for name, node in world.nodes.items() if node.disk.tree.inodes[2].names} <= keeps_everything, seed
    assert comparisons > 30


def test_resync_without_a_shared_log_keeps_what_differs() -> None:
    stage = _cluster()
    _corrupt(stage, "n1")
    stage.nodes["n1"].folder.do("clear")
    stage.move("n1")
    _recover(stage)
    assert stage.kept("n2") == SMALL


def test_interrupted_first_sync_does_not_keep_its_own_partial_files() -> None:
    stage = _cluster(LARGE)
    node = stage.nodes["n2"]
    node.lose()
    stage.run(3)
    stage.write("busy", "new!")
    node.disk.do("names", 0, [(0, b"d", None), (0, b"busy", None)])
    node.folder.do("clear")
    node.folder.do("notes", replace(node.folder.now.notes, line=""))
    node.boot()
    deadline = stage.clock.now + 10
    while not stage.text("d/f", "n2"):
        assert stage.clock.step() < deadline
    assert stage.text("d/f", "n2") != LARGE
    node.work()
    _recover(stage)
    assert stage.kept("n2") == ""


def _leave_aside(stage: Stage, name: bytes) -> None:
    """Leave ``d/f`` of n2 where an interrupted resync would."""
    receiver = stage.nodes["n2"].receiver
    assert receiver is not None
    objects, directory = receiver.copy.objects, stage.id("d")
    objects.locate(directory, ROOT, b"d")
    objects.apply(Renamed(directory, b"f", ASIDE, name, stage.id("d/f")))
    _settle_disk(stage, "n2")


def test_file_that_an_interrupted_resync_kept_survives_an_ordinary_resync() -> None:
    stage = _cluster()
    _leave_aside(stage, KEPT + b"1.f")
    stage.nodes["n2"].lose()
    stage.run(3)
    stage.remove("d/f")
    stage.nodes["n2"].boot()
    _recover(stage)
    assert stage.kept("n2") == SMALL


def test_replica_that_is_forced_to_write_keeps_what_its_resync_left_aside() -> None:
    stage = _cluster()
    _leave_aside(stage, b"1.f")
    receiver, reported = stage.nodes["n2"].receiver, list[str]()
    assert receiver is not None
    receiver.kept = reported.extend
    receiver.keep_leftovers()
    assert (stage.kept("n2"), len(reported)) == (SMALL, 1)


def test_repair_on_a_full_disk_reports_the_kept_version_once_and_waits() -> None:
    stage = _cluster()
    node, reported = stage.nodes["n2"], list[str]()
    assert node.receiver is not None
    node.receiver.kept = reported.extend
    _corrupt(stage, "n2")
    node.disk.full = True
    _compare_until_found(stage)
    stage.run(20)
    assert set(stage.members()) == {"n1"}
    assert (stage.kept("n2"), len(reported)) == ("the rot!", 1)
    node.disk.full = False
    _recover(stage)
    assert (stage.kept("n2"), len(reported)) == ("the rot!", 1)
