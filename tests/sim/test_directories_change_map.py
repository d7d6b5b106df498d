"""Test that a resync examines only what has changed, and everything that its primary cannot vouch for."""

from collections.abc import Callable
from contextlib import nullcontext
from unittest.mock import Mock, patch

import pytest

from hasys.directories.protocol import change_map, messages
from hasys.directories.protocol.change_map import ChangeMap, KnownChanges
from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.changes import Attributes, AttributesChanged, Written
from hasys.directories.protocol.connected_replica_state import Peer
from hasys.directories.protocol.environment_interfaces import Checkpoint
from hasys.directories.protocol.messages import CompareBlock, CompareParts, Listing, PartialListing, ToReceiver
from hasys.directories.protocol.name_snapshots import NameSnapshots
from hasys.directories.protocol.receiver_session import ReceiverSession
from hasys.directories.protocol.resync_queue import ResyncPlan
from hasys.directories.protocol.resync_sender import ResyncSender
from hasys.directories.protocol.storage_interfaces import TouchedRange
from tests.sim.directories.filesystem import BLOCK_BYTES
from tests.sim.directories.history import Violation
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import run_simulation


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[ToReceiver]:
    """The messages that primaries send to a single receiver, which include all those of a resync."""
    recorded, original = list[ToReceiver](), ChangeStream.send_to_receiver

    def send(stream: ChangeStream, peer: Peer, message: ToReceiver) -> None:
        recorded.append(message)
        original(stream, peer, message)

    monkeypatch.setattr(ChangeStream, "send_to_receiver", send)
    return recorded


def _filled_world(count: int = 2) -> ScriptedWorld:
    world = ScriptedWorld(count)
    world.create("d", directory=True)
    for name in "abcdefgh":
        world.create(f"d/{name}")
    world.write("d/a", "x" * 16 * BLOCK_BYTES)
    world.run(3)
    return world


def _rejoin(world: ScriptedWorld, name: str) -> bool:
    """Boot a node, and return whether its resync makes all replicas identical."""
    world.nodes[name].boot()
    try:
        world.wait_until_in_sync()
    except Violation:
        return False
    return world.compare_replicas()


def _listed_names(sent: list[ToReceiver]) -> list[bytes]:
    listings = [message for message in sent if isinstance(message, Listing | PartialListing)]
    return [name for listing in listings for name, _, _ in listing.entries]


@pytest.mark.parametrize("lost", ["n1", "n2"])
@pytest.mark.parametrize("merged_per_tick", [1, 1000])
def test_only_changed_pages_and_names_are_examined(
    sent: list[ToReceiver], monkeypatch: pytest.MonkeyPatch, lost: str, merged_per_tick: int
) -> None:
    monkeypatch.setattr(change_map, "MERGED_ENTRIES_PER_TICK", merged_per_tick)
    world = _filled_world(3)
    if lost == "n2":
        world.chmod("d/b", 0o600)  # The Standby's own log has the directory too.
    world.nodes[lost].crash()
    world.run(3)
    world.write("d/a", "new", 5 * BLOCK_BYTES)
    world.chmod("d/b", 0o640)
    world.run(8)  # The changes are in several segments, which get merged.
    world.rename("d/c", "d/z")
    world.run(8)
    world.remove("d/d")
    sent.clear()
    assert _rejoin(world, lost)
    assert sorted(_listed_names(sent)) == [b"a", b"a", b"b", b"b", b"z", b"z"]
    assert [m.ranges for m in sent if isinstance(m, CompareParts)] == [((5 * BLOCK_BYTES, 6 * BLOCK_BYTES),)]
    assert [len(m.data) for m in sent if isinstance(m, Written)] == [BLOCK_BYTES]
    assert not any(isinstance(message, CompareBlock) for message in sent)


def test_large_segments_are_merged_in_steps_that_hide_no_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_map, "MERGED_ENTRIES_PER_TICK", 5)
    monkeypatch.setattr(change_map, "MAX_MAP_ENTRIES", 1000)
    file, checkpoints = b"\1" * 16, [Checkpoint(bytes([number]), b"\xff" * 16) for number in range(4)]
    changes = ChangeMap(Mock(location=lambda _: None))
    for number, checkpoint in enumerate(checkpoints):
        changes.open(checkpoint)
        for extent in range(20 * number, 20 * number + 20):
            changes.record_write(file, extent * change_map.EXTENT_BYTES, 1)
    counts = []
    for _ in range(12):
        changes.prune(checkpoints[::3])
        counts.append(len(changes.segments_from(1)))
        assert KnownChanges(changes, checkpoints[0], 1).narrow(file, [(0, 80)]) == ([], dict.fromkeys(range(80), 1))
    assert (counts[0], counts[-1]) == (4, 2)


def _unsent_changes_of_a_former_primary() -> bool:
    world = _filled_world(3)
    world.placement_enabled = False
    for endpoint in world.endpoints:
        endpoint.open = False
    id = world.object_id("d/a")
    world.app()._submit([TouchedRange(id, 0, BLOCK_BYTES)], Written(id, 0, b"lost", 7), id)
    world.run(0.1)
    assert world.read_text("d/a", "n1").startswith("lost")
    world.nodes["n1"].disk.write_back(world.nodes["n1"].disk.sequence)
    world.nodes["n1"].crash()
    world.placement_enabled = True
    world.run(3)
    world.write("d/a", "new", BLOCK_BYTES)  # Both logs now have the same record.
    return _rejoin(world, "n1")


def _changes_of_an_earlier_primary() -> bool:
    world = _filled_world(3)
    world.nodes["n3"].crash()
    world.write("d/a", "old")
    world.chmod("d/b", 0o600)
    world.nodes["n1"].start_worker()
    world.move_group("n2")
    world.run(3)
    world.write("d/a", "new", BLOCK_BYTES)
    world.chmod("d/c", 0o600)
    return _rejoin(world, "n3")


@pytest.mark.parametrize("history", [_unsent_changes_of_a_former_primary, _changes_of_an_earlier_primary])
def test_records_of_other_primaries_apply_in_full(history: Callable[[], bool]) -> None:
    assert history()
    with patch.object(ChangeMap, "changes_since", lambda self, common, *_: change_map.KnownChanges(self, common, 0)):
        assert not history()


def test_fingerprints_find_the_entries_that_an_earlier_primary_has_changed(sent: list[ToReceiver]) -> None:
    world = _filled_world()
    world.nodes["n2"].crash()
    world.chmod("d/b", 0o600)
    world.rename("d/c", "d/f")
    world.remove("d/h")
    world.move_group("n1")
    sent.clear()
    assert _rejoin(world, "n2")
    assert set(_listed_names(sent)) == {b"b", b"f"}


def _interrupt_resync_after(world: ScriptedWorld, sent: list[ToReceiver], kind: type) -> None:
    node = world.nodes["n2"]
    world.nodes["n1"].disk.read_seconds = 0.3
    sent.clear()
    node.boot()
    for _ in range(400):
        if not any(isinstance(message, kind) for message in sent):
            world.run(0.05)
    world.run(0.1)
    assert node.metadata_dir.current.metadata.joining
    node.disk.write_back(node.disk.sequence)
    node.crash()
    world.run(3)
    sent.clear()


def test_interrupted_resync_resumes_with_the_changed_pages(sent: list[ToReceiver]) -> None:
    world = _filled_world()
    world.nodes["n2"].crash()
    world.write("d/a", "new")
    world.remove("d/b")
    _interrupt_resync_after(world, sent, messages.PutObject)
    assert _rejoin(world, "n2")
    assert not any(isinstance(message, CompareBlock | Listing) for message in sent)


@pytest.mark.parametrize("restarts_primary", [False, True])
def test_file_that_an_interrupted_resync_has_recreated_is_completed(
    sent: list[ToReceiver], restarts_primary: bool
) -> None:
    """The replica loses sight of the file with its directory, and gets an empty one that has records for one page."""
    world = _filled_world()
    world.nodes["n2"].crash()
    world.write("d/a", "new")
    world.rename("d/a", "a")
    for name in "bcdefgh":
        world.remove(f"d/{name}")
    world.remove("d")
    _interrupt_resync_after(world, sent, messages.PutObject)
    if restarts_primary:
        world.move_group("n1")
    assert _rejoin(world, "n2")


def test_truncated_and_extended_file_loses_its_old_data() -> None:
    world = _filled_world()
    world.nodes["n2"].crash()
    id = world.object_id("d/a")
    for size in (BLOCK_BYTES, 16 * BLOCK_BYTES):
        world.submit(
            [TouchedRange(id, BLOCK_BYTES, 15 * BLOCK_BYTES)], AttributesChanged(id, Attributes(size=size)), id
        )
    assert _rejoin(world, "n2")


@pytest.mark.parametrize("limit", range(9))
def test_changes_that_do_not_fit_into_the_map_are_resynced(monkeypatch: pytest.MonkeyPatch, limit: int) -> None:
    monkeypatch.setattr(change_map, "MAX_MAP_ENTRIES", limit)
    world = _filled_world()
    world.nodes["n2"].crash()
    for number, name in enumerate("bcde"):
        world.write("d/a", "new", 4 * number * BLOCK_BYTES)
        world.chmod(f"d/{name}", 0o600)
        world.run(2 * (number % 2))
    assert _rejoin(world, "n2")


@pytest.mark.parametrize("tracks_changes", [True, False])
def test_name_that_is_created_during_a_slow_listing_survives(
    monkeypatch: pytest.MonkeyPatch, tracks_changes: bool
) -> None:
    monkeypatch.setattr(change_map, "MAX_MAP_ENTRIES", 0)
    world = _filled_world()
    world.nodes["n2"].crash()
    world.remove("d/b")
    world.nodes["n1"].disk.read_seconds = 0.5
    world.nodes["n2"].boot()
    original = NameSnapshots.on_change

    def only_on_the_receiver(snapshots: NameSnapshots, change: messages.Change) -> None:
        if snapshots._objects is not world.app().objects:
            original(snapshots, change)

    with (
        nullcontext() if tracks_changes else patch.object(NameSnapshots, "on_change", only_on_the_receiver),
        nullcontext() if tracks_changes else pytest.raises(Violation),
    ):
        for number in range(40):
            world.create(f"d/new{number}")
            world.run(0.2)
        world.wait_until_in_sync()
        assert world.compare_replicas()


def test_receiver_of_an_earlier_release_gets_only_messages_that_it_knows(
    sent: list[ToReceiver], monkeypatch: pytest.MonkeyPatch
) -> None:
    original = ReceiverSession.send

    def send_without_flags(session: ReceiverSession, message: messages.ToPrimary, number: int = 0) -> None:
        original(session, message, 0 if isinstance(message, messages.HelloReply) else number)

    monkeypatch.setattr(ReceiverSession, "send", send_without_flags)
    for seed in range(3):
        run_simulation(seed, 30)
    assert any(isinstance(message, CompareBlock) for message in sent)
    assert not any(isinstance(message, PartialListing | CompareParts | messages.ReadAheadRequest) for message in sent)


def test_small_directory_with_many_temporary_names_is_listed_instead(sent: list[ToReceiver]) -> None:
    world = _filled_world()
    world.nodes["n2"].crash()
    for number in range(18):
        world.create(f"d/temporary{number}")
        world.remove(f"d/temporary{number}")
    sent.clear()
    assert _rejoin(world, "n2")
    assert not any(isinstance(message, PartialListing) for message in sent)


def test_file_that_is_removed_before_its_turn_causes_no_search(sent: list[ToReceiver]) -> None:
    """The consumer of a queue renames and removes files that the replica has not received yet."""
    world = _filled_world()
    world.nodes["n2"].crash()
    world.create("d/job")
    world.nodes["n1"].disk.read_seconds = 1.0
    sent.clear()
    world.nodes["n2"].boot()
    deadline = world.clock.now + 10
    while not any(isinstance(message, messages.StartResync) for message in sent):
        assert world.clock.step() < deadline
    for endpoint in world.endpoints:
        endpoint.stalled_until = world.clock.now + 1
    world.rename("d/job", "d/taken")
    world.remove("d/taken")
    assert _rejoin(world, "n2")
    assert not any(isinstance(message, Listing) for message in sent)


@pytest.mark.parametrize("is_misled", [False, True])
def test_later_pass_finds_its_work_below_a_directory_that_was_renamed_before_the_resync(
    sent: list[ToReceiver], monkeypatch: pytest.MonkeyPatch, is_misled: bool
) -> None:
    """The change map still has the directory's former name, and only the first pass compares its parent.

    A pass that is led to that name all the same has to search the tree.
    """
    world = _filled_world()
    for path in ("d/old", "d/old/sub"):
        world.create(path, directory=True)
    world.create("d/old/sub/file")
    world.run(8)
    world.nodes["n2"].crash()
    world.write("d/old/sub/file", "away")
    world.rename("d/old", "d/new")
    world.write("d/a", "y" * 16 * BLOCK_BYTES)
    world.nodes["n1"].disk.read_seconds = 1.0
    sent.clear()
    world.nodes["n2"].boot()
    deadline = world.clock.now + 60
    while not any(isinstance(message, messages.PutObject) and message.name == b"file" for message in sent):
        assert world.clock.step() < deadline
    if is_misled:
        select = ResyncPlan.select_names
        monkeypatch.setattr(ResyncPlan, "select_names", lambda plan, id, _: select(plan, id, lambda *_: b"old"))
    with monkeypatch.context() as busy:
        busy.setattr(Peer, "is_resync_backlog_full", lambda _: True)
        assert world.write("d/new/sub/file", "late", 8 * BLOCK_BYTES)
    with patch.object(ResyncSender, "_start_pass", autospec=True, side_effect=ResyncSender._start_pass) as start_pass:
        world.wait_until_in_sync(60)
    assert world.compare_replicas()
    assert any(not_found for _, _, not_found in (call.args for call in start_pass.call_args_list)) == is_misled
