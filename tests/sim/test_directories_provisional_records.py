"""Test that scattered writes need few syncs of the write-intent log, and that a resync still finds all of them."""

from collections.abc import Iterable
from functools import partial

import pytest

from hasys.directories.protocol import intent_announcer, intent_cache, provisional_records, receiver_session
from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.intent_announcer import IntentAnnouncer
from hasys.directories.protocol.provisional_records import DeferredRecords, is_provisional, make_provisional, resolve
from hasys.directories.protocol.storage_interfaces import TouchedRange
from tests.sim.directories import sites
from tests.sim.directories.application import Application
from tests.sim.directories.filesystem import BLOCK_BYTES
from tests.sim.directories.history import Violation
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import SIZES, World, run_simulation
from tests.sim.seeds import seed_range

EXTENT_BYTES = SIZES["EXTENT_BYTES"]
REGION = range(40)
WARM_UP, ANNOUNCED, IN_FLIGHT = (2, 4, 6), (10, 12, 14, 16), 20
"""The extents that the scripted histories write."""

both_modes = pytest.mark.parametrize("write_back", [False, True])


@pytest.fixture(autouse=True)
def small_regions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(intent_announcer, "REGION_EXTENTS", len(REGION))
    monkeypatch.setattr(intent_announcer, "BUSY_REGION_MISSES", len(WARM_UP))


def _start_write(application: Application, id: bytes, extent: int) -> None:
    offset, value = extent * EXTENT_BYTES + BLOCK_BYTES, application._next_unique()
    change = Written(id, offset, value.to_bytes(BLOCK_BYTES, "big"), value)
    application._submit([TouchedRange(id, offset, BLOCK_BYTES)], change, id)


def _write(world: ScriptedWorld, extents: Iterable[int]) -> None:
    for extent in extents:
        _start_write(world.app(), world.object_id("f"), extent)
        world.run(0.1)
        assert not world.app().pending


def _world(extents: Iterable[int] = WARM_UP + ANNOUNCED, write_back: bool = False, count: int = 2) -> ScriptedWorld:
    """Return replicas of a file with two regions, in which these extents were written after the last checkpoint."""
    world = ScriptedWorld(count)
    world.create("f")
    _write(world, [2 * len(REGION) - 1])
    world.run(2)
    world.app().write_back = write_back
    _write(world, extents)
    return world


def _log(world: World, node: str) -> list[IntentRecord]:
    return [record for segment in world.nodes[node].metadata_dir.current.segments for record in segment.records]


def _extents_to_compare(world: World) -> set[int]:
    records = resolve({node: _log(world, node) for node in world.nodes})
    return {record.first_extent + i for record in records for i in range(record.extent_count)}


def _crash_at_worst(world: World, name: str) -> None:
    """Cut the power when all file data is on the disk, and no unsynced record is."""
    node = world.nodes[name]
    node.disk.write_back(node.disk.sequence)
    node.metadata_dir.pending.clear()
    node.crash()


def _converges(world: ScriptedWorld) -> bool:
    for node in world.nodes.values():
        node.boot()
    world.wait_until_in_sync()
    return world.compare_replicas()


@both_modes
def test_writes_to_a_busy_region_append_to_no_log(write_back: bool) -> None:
    world = _world(WARM_UP, write_back)
    appends = [node.metadata_dir.sequence for node in world.nodes.values()]
    _write(world, ANNOUNCED)
    assert [node.metadata_dir.sequence for node in world.nodes.values()] == appends
    assert world.compare_replicas()


def test_rare_writes_get_no_provisional_record() -> None:
    world = _world(())
    world.nodes["n1"].disk.sync_seconds = 1.0  # No checkpoint empties the log before it is examined.
    for extent in WARM_UP + ANNOUNCED:
        _write(world, [extent])
        assert _extents_to_compare(world) == {extent}
        world.run(intent_announcer.MISS_HALF_LIFE_SECONDS + 1)


def test_idle_checkpoint_leaves_no_record() -> None:
    world = _world()
    world.run(2)
    assert _log(world, "n1") == _log(world, "n2") == []


@both_modes
@pytest.mark.parametrize("victim", ["n1", "n2"])
def test_survivor_limits_the_resync_to_the_written_extents(victim: str, write_back: bool) -> None:
    world = _world(write_back=write_back)
    _crash_at_worst(world, victim)
    for endpoint in world.endpoints:
        endpoint.fail_after(0)
    world.run(0.3)
    assert _extents_to_compare(world) == {*WARM_UP, *ANNOUNCED}
    assert _converges(world)


@both_modes
def test_only_the_busy_region_is_compared_after_both_nodes_crash(write_back: bool) -> None:
    world = _world(write_back=write_back)
    _crash_at_worst(world, "n1")
    world.nodes["n2"].disk.journal.clear()
    world.nodes["n2"].crash()
    assert not world.compare_replicas()
    assert _extents_to_compare(world) == set(REGION)
    assert _converges(world)


@pytest.mark.parametrize("by_link", [False, True])
def test_resync_finds_a_file_that_moved_after_its_provisional_record(by_link: bool) -> None:
    world = _world(())
    assert world.create("d", directory=True)
    world.run(2)
    _write(world, WARM_UP)
    assert world.link("f", "d/g") and world.remove("f") if by_link else world.rename("f", "d/g")
    standby = world.nodes["n2"]
    standby.disk.write_back(standby.disk.sequence)
    appends = standby.metadata_dir.sequence
    assert world.write("d/g", "moved", IN_FLIGHT * EXTENT_BYTES + BLOCK_BYTES)
    assert standby.metadata_dir.sequence == appends, "the write was not announced"
    standby.disk.journal.clear()
    standby.crash()
    assert not world.compare_replicas()
    assert _converges(world)


def _is_logged_despite_a_lost_announcement(write_back: bool) -> bool:
    """Let n2 settle without a record, and crash n1 as soon as it has dropped n2 and performed that write."""
    world = _world(write_back=write_back)
    primary, disk = world.app().primary, world.nodes["n1"].disk
    primary.tick = lambda now: None  # A tick would settle the record first.
    for endpoint in world.endpoints:
        endpoint.fail_after(0)
    _start_write(world.app(), world.object_id("f"), IN_FLIGHT)
    world.partitions.add(frozenset(world.nodes))
    world.run(0.01)
    primary.mark_node_dead("n2")
    sequence, deadline = disk.sequence, world.clock.now + 5
    while disk.sequence == sequence:
        assert world.clock.step() < deadline
    _crash_at_worst(world, "n1")
    return IN_FLIGHT in _extents_to_compare(world)


@both_modes
def test_write_is_logged_if_its_announcement_is_lost(write_back: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    assert _is_logged_despite_a_lost_announcement(write_back)
    monkeypatch.setattr(IntentAnnouncer, "_have_all_received", lambda *_: True)
    assert not _is_logged_despite_a_lost_announcement(write_back)


def test_announcement_to_a_dead_replica_ends_with_its_drop() -> None:
    world = _world()
    world.nodes["n2"].crash()
    assert world.write("f", "late", IN_FLIGHT * EXTENT_BYTES + BLOCK_BYTES)
    assert world.members().keys() == {"n1"}


def test_copy_of_a_settlement_is_void() -> None:
    world = _world()
    world.app().primary._announcer.settle()
    assert max(record.extent_count for record in resolve({"n1": _log(world, "n1")})) == 1
    assert max(record.extent_count for record in resolve({"n2": _log(world, "n1")})) == len(REGION)


def test_replica_that_missed_a_provisional_record_defers_nothing() -> None:
    world = _world(())
    exact = IntentRecord(world.object_id("f"), extent_count=1)
    deferred = DeferredRecords(world.app().primary.replica)
    assert not deferred.defer((make_provisional(exact, b"token"), exact))
    deferred.settle()
    assert not _log(world, "n1")


def test_syncs_resume_if_the_network_is_slower(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(intent_announcer, "ROUND_TRIP_SAMPLES", 1)
    world = _world(WARM_UP)
    for endpoint in world.endpoints:
        endpoint.stalled_until = world.clock.now + 0.02
    _write(world, ANNOUNCED[:2])
    assert ANNOUNCED[1] in {record.first_extent for record in _log(world, "n2")}


def test_log_stops_growing_while_a_third_node_is_away(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(intent_announcer, "MAX_PROVISIONAL_RECORDS", 2)
    world = _world((), count=3)
    world.nodes["n3"].crash()
    assert world.write("f", "drop")
    for _ in range(4):
        world.run(2)
        _write(world, WARM_UP)
    assert sum(map(is_provisional, _log(world, "n1"))) == 2


# ---- Random histories


@pytest.fixture
def announced(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Make most operations scattered writes, and return a list that tells for each miss whether it was announced."""
    act, announce, results = Application.act, IntentAnnouncer.announce, []

    def act_or_scatter(self: Application) -> None:
        tree = self.objects.disk.tree
        files = [tree.inodes[number].id for number in tree.reachable() if tree.inodes[number].size]
        if not files or self.rng.random() < 0.4:
            return act(self)
        return _start_write(self, min(files), self.rng.randrange(20))

    def record_result(*args: object) -> bool:
        results.append(announce(*args))
        return results[-1]

    monkeypatch.setattr(Application, "act", act_or_scatter)
    monkeypatch.setattr(IntentAnnouncer, "announce", record_result)
    monkeypatch.setattr(intent_announcer, "REGION_EXTENTS", 16)
    monkeypatch.setattr(provisional_records, "RECORDS_PER_APPEND", 3)
    return results


def _set_mode(write_back: bool, world: World) -> None:
    world.write_back = write_back


@both_modes
def test_replicas_converge(write_back: bool, announced: list[bool]) -> None:
    for seed in seed_range(6):
        run_simulation(seed, prepare=partial(_set_mode, write_back))
    assert sum(announced) > 30


@both_modes
def test_remote_replica_converges(write_back: bool, announced: list[bool]) -> None:
    for seed in seed_range(3):
        sites.run_simulation(seed, write_back=write_back)
    assert any(announced)


@both_modes
def test_replicas_converge_if_most_ranges_are_long(write_back: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(intent_cache, "LONG_RANGE_EXTENTS", 1)
    monkeypatch.setattr(intent_announcer, "REGION_EXTENTS", 1)
    for seed in seed_range(2):
        run_simulation(seed, prepare=partial(_set_mode, write_back))


def test_receivers_of_an_earlier_release_converge(announced: list[bool], monkeypatch: pytest.MonkeyPatch) -> None:
    class NeverDeferred(DeferredRecords):
        def defer(self, records: object) -> bool:
            return False

    monkeypatch.setattr(receiver_session, "DeferredRecords", NeverDeferred)
    for seed in seed_range(3):
        run_simulation(seed)
    assert any(announced)


@pytest.mark.deep
@pytest.mark.usefixtures("announced")
def test_settlement_without_its_exact_records_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeferredRecords, "_log_exact_records", lambda _: None)
    with pytest.raises(Violation):
        all(map(run_simulation, range(100)))
