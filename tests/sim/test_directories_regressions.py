"""Test ordinary histories in which the first design of replicated directories lost data.

The number in a test's name is the number under which the design flaw was recorded.
"""

from dataclasses import replace
from unittest.mock import patch

import pytest

from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.connected_replica_state import PeerState
from hasys.directories.protocol.pending_writes import MAX_BUSY_DISK_WAIT_SECONDS
from hasys.directories.protocol.storage_interfaces import TouchedRange
from hasys.model.errors import Refused
from hasys.model.in_sync_set import Drop, apply_change, initial_set
from tests.proofs import proves
from tests.sim.directories.connections import Endpoint
from tests.sim.directories.mutations import MUTATIONS
from tests.sim.directories.scripted import ScriptedWorld
from tests.support.messages import has_message, pattern


@proves("D5")
def test_3_absent_replica_receives_all_changes_after_a_long_outage() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.nodes["n2"].crash()
    world.run(3)
    world.write("f", "alone")
    world.run(60)
    world.write("f", "later", 32)
    world.nodes["n2"].boot()
    world.wait_until_in_sync()
    assert world.read_text("f", "n2") == "alone   later"
    assert world.compare_replicas()


def test_5_reduced_set_is_persisted_before_writes_are_confirmed_without_quorum() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.nodes["n2"].crash()
    world.store.alone = True
    world.run(3)
    world.write("f", "alone")
    world.run(3)
    assert world.history.branch.confirmed
    assert world.read_text("f", "n1") == "alone"
    recorded = world.nodes["n1"].metadata_dir.durable.metadata.copies
    assert set(recorded.members) == {"n1"}
    assert set(world.members()) == {"n1", "n2"}
    world.store.alone = False
    world.run(3)
    assert set(world.members()) == {"n1"}  # Reported as soon as the store is back.
    world.nodes["n2"].boot()
    world.wait_until_in_sync()
    assert world.compare_replicas()


def _write_without_quorum(world: ScriptedWorld) -> None:
    """Suspend n2, let n1 write without it, and stop n1's worker before the store learns of that."""
    world.create("f")
    world.nodes["n2"].process.suspended_until = world.clock.now + 20
    world.store.alone = True
    world.run(3)
    assert world.write("f", "alone")
    world.nodes["n1"].start_worker()
    world.store.alone = False


def test_5_replica_dropped_without_quorum_waits_for_peer_before_becoming_primary() -> None:
    world = ScriptedWorld()
    _write_without_quorum(world)
    world.nodes["n1"].process.suspended_until = world.clock.now + 10
    world.nodes["n2"].process.suspended_until = 0
    world.move_group("n2")
    world.run(4)
    assert world.nodes["n2"].application is None
    world.run(12)
    world.wait_until_in_sync()
    assert world.read_text("f", "n2") == "alone"


def test_5_decision_without_quorum_is_reported_before_next_primary_begins() -> None:
    world = ScriptedWorld()
    _write_without_quorum(world)
    world.move_group("n1")
    world.nodes["n1"].start_worker()
    world.nodes["n2"].process.suspended_until = 0
    world.move_group("n2")
    world.wait_until_in_sync()
    assert world.read_text("f", "n2") == "alone"


def test_5_last_primary_restarts_without_quorum_after_reboot() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.flush("f")
    for node in world.nodes.values():
        node.crash()
    world.store.alone = True
    world.nodes["n1"].boot()
    world.run(6)
    assert world.write("f", "alone")
    world.store.alone = False
    world.nodes["n2"].boot()
    world.wait_until_in_sync()
    assert world.read_text("f", "n2") == "alone"


def test_5_confirmed_write_is_lost_when_decision_is_not_reported() -> None:
    with (
        MUTATIONS["two nodes: a standalone decision is reported before the next start"](),
        pytest.raises(AssertionError),
    ):
        test_5_decision_without_quorum_is_reported_before_next_primary_begins()


def test_6_resync_restores_renamed_exchanged_and_linked_files() -> None:
    world = ScriptedWorld()
    for path in ("a", "b"):
        world.create(path, directory=True)
        world.create(f"{path}/x")
        world.write(f"{path}/x", f"in {path}")
    world.create("f")
    world.write("f", "old")
    world.create("one")
    world.nodes["n2"].crash()
    world.run(3)
    world.create("t")
    world.write("t", "new")
    world.rename("t", "f")
    world.rename("a", "x")
    world.rename("b", "a")
    world.rename("x", "b")
    world.link("one", "two")
    world.nodes["n2"].boot()
    world.wait_until_in_sync()
    assert (world.read_text("f", "n2"), world.read_text("a/x", "n2")) == ("new", "in b")
    world.write("one", "both")
    assert world.read_text("two", "n2") == "both"
    assert world.compare_replicas()


@proves("D6")
def test_8_replica_that_rebooted_during_short_outage_is_resynced() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.write("f", "kept?")
    world.nodes["n2"].disk.journal.clear()  # Nothing was written back.
    world.nodes["n2"].crash()
    world.nodes["n2"].boot()
    world.wait_until_in_sync()
    assert world.read_text("f", "n2") == "kept?"


def test_9_empty_mount_point_is_not_treated_as_a_replica() -> None:
    world = ScriptedWorld()
    world.create("f")
    node = world.nodes["n2"]
    node.metadata_dir.current = replace(
        node.metadata_dir.current, metadata=replace(node.metadata_dir.current.metadata, identity=""), segments=[]
    )
    node.start_worker()
    world.run(5)
    primary = world.nodes["n1"].primary
    assert primary is not None
    assert all(peer.state == PeerState.CONNECTED for peer in primary.peers.values())


def test_13_old_primary_cannot_resync_replica_of_newer_primary() -> None:
    world = ScriptedWorld(3)
    world.stops_old_primaries = False
    world.create("f")
    world.nodes["n3"].crash()
    world.run(3)
    world.write("f", "first")
    world.run(3)
    old = world.nodes["n1"]
    world.partitions |= {frozenset(("n1", "n2")), frozenset(("n1", "n3"))}
    for endpoint in world.endpoints:
        endpoint.stalled_until = world.clock.now + 1000
    world.move_group("n2")
    world.nodes["n3"].boot()
    world.run(6)
    world.write("f", "second")
    world.run(3)
    world.partitions.clear()
    assert old.primary is not None
    world.force_connect(old, world.nodes["n3"])
    world.run(1)
    assert world.read_text("f", "n3") == "second"


def test_14_writes_lost_by_rebooted_primary_are_backed_up_on_replica() -> None:
    """The in-sync replica is unreachable when the primary restarts, so its newer data is backed up during the
    resync.
    """
    world = ScriptedWorld()
    world.create("f")
    world.write("f", "base")
    world.run(5)
    world.write("f", "confirmed")
    world.nodes["n2"].process.suspended_until = world.clock.now + 15
    world.nodes["n1"].disk.journal.clear()
    world.nodes["n1"].crash()
    world.nodes["n1"].boot()
    world.run(8)
    assert world.store.node == "n1"
    assert world.read_text("f", "n1") == "base"
    world.write("f", "continues")
    world.run(10)
    world.wait_until_in_sync()
    assert world.compare_replicas()
    assert "confirmed" in world.backup_text("n2")


def test_15_lost_record_is_rebuilt_from_metadata_ignoring_stale_first_replica() -> None:
    world = ScriptedWorld(3)
    world.create("f")
    world.move_group("n2")
    world.nodes["n1"].crash()
    world.nodes["n3"].crash()
    world.run(4)
    world.write("f", "a year")
    world.run(2)
    metadata = {name: node.metadata_dir.current.metadata for name, node in world.nodes.items()}
    assert set(initial_set(metadata, first="n1").members) == {"n2"}


def test_16_partly_resynced_replica_is_marked_inconsistent() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.write("f", "x" * 64)
    world.nodes["n2"].crash()
    world.run(3)
    world.write("f", "y" * 64)
    world.nodes["n2"].boot()
    node = world.nodes["n2"]
    while "yyyy" not in world.read_text("f", "n2"):
        world.clock.step()
    assert node.metadata_dir.durable.metadata.joining
    world.wait_until_in_sync()
    assert not node.metadata_dir.durable.metadata.joining


def test_17_full_replica_is_dropped_without_an_application_error() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.nodes["n2"].disk.full = True
    world.partitions.add(frozenset(world.nodes))  # The next connection would clear the reason.
    with patch.object(Endpoint, "fail_after"):  # The end of this one must not overtake the reason either.
        world.create("g")
    assert world.history.branch.confirmed
    assert set(world.members()) == {"n1"}
    assert world.app().primary.replica_drop_reason("n2") == "no space left"
    world.partitions.clear()
    world.nodes["n2"].disk.full = False
    world.wait_until_in_sync(60)
    assert world.compare_replicas()


def test_17_group_fails_over_when_primary_disk_fails() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.write("f", "safe")
    world.nodes["n1"].disk.failing = True
    results: list[str] = []
    world.app().primary.flush(world.object_id("f"), False, results.append)
    world.run(4)
    assert results == []
    assert world.store.node == "n2"
    assert world.read_text("f", "n2") == "safe"


@pytest.mark.parametrize("mode", [0o600, 0o755])
def test_18_resync_restores_changed_permissions(mode: int) -> None:
    world = ScriptedWorld()
    world.create("f")
    world.nodes["n2"].crash()
    world.run(3)
    world.chmod("f", mode)
    world.nodes["n2"].boot()
    world.wait_until_in_sync()
    tree = world.nodes["n2"].disk.tree
    assert tree.inodes[tree.inodes[0].names[b"f"]].mode & 0o777 == mode


def test_22_resync_compares_everything_without_a_common_checkpoint() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.write("f", "here")
    world.run(5)
    node = world.nodes["n2"]
    node.crash()
    node.metadata_dir.current.segments.clear()  # This also happens when the exclusions change.
    node.disk.tree.inodes[node.disk.tree.inodes[0].names[b"f"]].blocks.clear()
    node.boot()
    world.run(1)
    world.write("f", "more", 32)
    world.wait_until_in_sync()
    assert world.read_text("f", "n2") == "heremore"


def test_23_primary_may_drop_replica_after_group_is_reassigned() -> None:
    world = ScriptedWorld(3)
    world.create("f")
    world.placement_enabled = False
    world.store.node, world.store.epoch = "n2", world.store.epoch + 1  # A switchover starts.
    world.nodes["n3"].crash()
    application = world.nodes["n1"].application
    assert application is not None
    before, id = world.history.confirmations, world.object_id("f", world.nodes["n1"])
    application._submit([TouchedRange(id, 0, 4)], Written(id, 0, b"last", 1), id)
    world.run(3)
    assert world.history.confirmations > before
    assert "n3" not in world.members()


def test_28_replica_is_dropped_only_when_a_write_waits_for_it() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.run(5)
    world.nodes["n2"].crash()
    world.run(20)
    assert set(world.members()) == {"n1", "n2"}
    world.write("f", "now")
    world.run(3)
    assert set(world.members()) == {"n1"}


def test_29_replica_with_slow_disk_is_not_treated_as_unreachable() -> None:
    world = ScriptedWorld()
    world.create("f")
    generation = world.store.copy_set.generation
    world.nodes["n2"].disk.sync_seconds = 5.0
    assert world.flush("f") is False
    world.run(6)
    assert world.store.copy_set.generation == generation


@proves("D5")
def test_29_stalled_replica_disk_does_not_pause_application_on_every_resync() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.nodes["n2"].disk.sync_seconds = 1000.0
    assert world.flush("f") is False
    world.run(10)
    assert set(world.members()) == {"n1"}
    start, pauses = world.clock.now, 0
    while world.clock.now < start + 60:
        flush_start, confirmed = world.clock.now, world.history.confirmations
        world.app()._flush(world.object_id("f"))
        while world.history.confirmations == confirmed:
            assert world.clock.now < flush_start + 10
            world.run(0.05)
        pauses += world.clock.now - flush_start > 5
        world.run(0.5)
    assert 1 <= pauses <= 5
    world.nodes["n2"].disk.sync_seconds = 0.0
    world.wait_until_in_sync()


@pytest.mark.parametrize("listed", [True, False])
def test_primary_stops_when_its_own_disk_stalls(listed: bool) -> None:
    world = ScriptedWorld()
    world.create("f")
    if not listed:
        world.run(5)
    primary = world.app().primary
    world.nodes["n1"].disk.sync_seconds = 1000.0
    primary.flush(world.object_id("f"), False, lambda error: None)
    world.run(10)
    assert not primary.stop_reason
    world.run(8)
    assert has_message(primary.stop_reason, "directory_replica.disk_timeout")


@pytest.mark.parametrize(("busy_seconds", "deadline"), [(60, 75), (1000, MAX_BUSY_DISK_WAIT_SECONDS)])
def test_primary_waits_for_a_long_fsync_while_its_disk_makes_progress(busy_seconds: int, deadline: float) -> None:
    world = ScriptedWorld()
    world.create("f")
    primary = world.app().primary
    world.nodes["n1"].disk.sync_seconds = 1000.0
    primary.flush(world.object_id("f"), False, lambda error: None)
    for elapsed in range(0, int(deadline), 5):
        assert not primary.stop_reason
        if elapsed <= busy_seconds:
            primary.on_disk_progress(world.clock.now)
        world.run(5)
    world.run(2)
    assert has_message(primary.stop_reason, "directory_replica.disk_timeout")


def test_primary_cannot_drop_itself() -> None:
    world = ScriptedWorld()
    with pytest.raises(Refused, match=pattern("in_sync_set.cannot_drop_primary", node="n1")):
        apply_change(world.store.copy_set, Drop(("n1",)), "n1", world.store.epoch, world.store.copy_set.generation)


def test_26_silent_corruption_is_detected_reported_and_repaired() -> None:
    world = ScriptedWorld()
    for path in ("f", "g", "h"):
        world.create(path)
        world.write(path, "the same")
    world.run(5)
    tree = world.nodes["n2"].disk.tree
    names = tree.inodes[0].names
    tree.inodes[names[b"f"]].blocks[1] = b"rot!"
    tree.inodes[names[b"g"]].uid = 7
    world.history.acked.clear()  # The corruption breaks these guarantees, and no node knows yet.
    primary = world.nodes["n1"].primary
    assert primary is not None
    primary.start_verification()
    world.run(2)
    assert any(has_message(line, "directory_replica.mismatches", count=2, en_s="s") for line in world.log)
    world.wait_until_in_sync()
    assert world.compare_replicas()
    world.nodes["n1"].primary.start_verification()  # type: ignore[union-attr]
    world.run(2)
    assert "compared: it is the same" in world.log[-1]


def test_verification_starts_again_after_a_broken_connection() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.run(60)
    primary, generation = world.nodes["n1"].primary, world.store.copy_set.generation
    primary.start_verification()
    link = primary.peers["n2"].link
    link.close("reset")
    primary.on_disconnected("n2", link)
    world.run(5)
    assert world.store.copy_set.generation == generation
    assert sum("compared: it is the same" in line for line in world.log) == 1


def test_verification_covers_a_replica_whose_admission_the_primary_has_not_seen_yet() -> None:
    world = ScriptedWorld()
    world.nodes["n2"].crash()
    world.create("f")
    world.nodes["n2"].boot()
    deadline = world.clock.now + 30
    while "n2" not in world.members():
        assert world.clock.step() < deadline
    primary = world.nodes["n1"].primary
    assert primary.peers["n2"].state == PeerState.READY
    primary.start_verification()
    world.run(5)
    assert sum("compared: it is the same" in line for line in world.log) == 1


def test_11_write_during_checkpoint_is_recorded_in_next_log_segment() -> None:
    assert _content_after_write_during_checkpoint() == "again"
    with MUTATIONS["a new log segment is opened before the sync"]():
        assert _content_after_write_during_checkpoint() == "first"


def _content_after_write_during_checkpoint() -> str:
    """Write during a checkpoint, cut the replica's power, and return the file's contents on it after the resync."""
    world = ScriptedWorld()
    world.create("f")
    world.run(5)
    world.write("f", "first")
    for node in world.nodes.values():
        node.disk.sync_seconds = 1.0
    world.run(0.8)  # The checkpoint has started and is writing back.
    world.write("f", "again")
    world.run(1.3)  # It has finished, and the next one is writing back.
    world.nodes["n2"].disk.journal.clear()
    world.nodes["n2"].crash()
    world.history.acked.clear()  # Without the rule the write is lost, which the caller checks.
    world.nodes["n2"].boot()
    world.wait_until_in_sync()
    return world.read_text("f", "n2")
