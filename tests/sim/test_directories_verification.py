"""Simulate verifications that are slow, pause and resume, while files change."""

from functools import partial
from typing import Any

import pytest

from hasys.directories.protocol import verification
from hasys.directories.protocol.messages import VerificationPosition
from hasys.directories.protocol.storage_interfaces import ApplyError
from hasys.directories.protocol.verification_report import MISMATCH_REASON
from hasys.directories.protocol.verification_set import VerificationSet, state_for_replica
from tests.sim.directories.filesystem import BLOCK_BYTES, FakeObjectStore
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import World, run_simulation
from tests.sim.seeds import seed_range
from tests.support.directories.verdicts import SAME_VERDICT
from tests.support.messages import has_message

LARGE_BYTES, RATE = 400, 40


@pytest.fixture(autouse=True)
def _small_sizes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verification, "INODE_COST_BYTES", 1)
    monkeypatch.setattr(verification, "MAX_REMOVED_NAMES", 4)


def _verify_half(count: int = 2) -> tuple[ScriptedWorld, VerificationSet]:
    """Return a world whose regular verification is in the middle of ``d/b``, with small files before and after it."""
    world = ScriptedWorld(count)
    world.create("d", directory=True)
    for name in "abcdefghijkl":
        world.create(f"d/{name}")
    world.write("d/b", "x" * LARGE_BYTES)
    world.run(5)
    verifications = world.app().primary.verifications
    verifications.max_rate = RATE
    verifications.schedule(["n2"])
    world.run(LARGE_BYTES / RATE / 2)
    return world, verifications


def _position(verifications: VerificationSet) -> VerificationPosition:
    (position,) = verifications.state(0).positions.values()
    return position


def _verdicts(world: World) -> list[bool]:
    return [SAME_VERDICT in line for line in world.log if SAME_VERDICT in line or MISMATCH_REASON in line]


def _damage(world: ScriptedWorld, offset: int) -> None:
    id = world.object_id("d/b")
    inode = next(inode for inode in world.nodes["n2"].disk.tree.inodes.values() if inode.id == id)
    inode.blocks[offset // BLOCK_BYTES] = b"rot!"
    world.history.acked.clear()
    world.history.synced.clear()


def _close_window(world: ScriptedWorld, verifications: VerificationSet) -> VerificationPosition:
    verifications.is_window_open = False
    world.run(1)
    return _position(verifications)


def test_verification_keeps_to_its_rate_and_stands_still_outside_its_window() -> None:
    world, verifications = _verify_half()
    position = _close_window(world, verifications)
    assert position.path == (b"d", b"b")
    assert 0.4 * LARGE_BYTES < position.offset == position.bytes_done <= LARGE_BYTES / 2
    world.run(20)
    assert (_position(verifications), world.app().primary.peers["n2"].verifier) == (position, None)


@pytest.mark.parametrize("moves", [False, True])
@pytest.mark.parametrize(("distance", "is_same"), [(-1, True), (0, False)])
def test_verification_resumes_at_exactly_its_position(moves: bool, distance: int, is_same: bool) -> None:
    world, verifications = _verify_half(3)
    position = _close_window(world, verifications)
    if moves:
        world.move_group("n2")
        world.run(15)
        world.wait_until_in_sync()
        world.app().primary.verifications.restore(state_for_replica(verifications.state(0), "n2", "n1"))
    _damage(world, position.offset + distance)
    verifications.is_window_open = True
    world.run(8)
    assert _verdicts(world) == [is_same]


def test_position_advances_once_for_each_listing_of_small_files(monkeypatch: pytest.MonkeyPatch) -> None:
    world, files = ScriptedWorld(2), 24
    for number in range(files):
        world.create(f"{number}")
    world.run(5)
    positions: list[VerificationPosition] = []

    def record(*fields: Any) -> VerificationPosition:
        positions.append(VerificationPosition(*fields))
        return positions[-1]

    monkeypatch.setattr(verification, "VerificationPosition", record)
    world.app().primary.start_verification()
    world.run(5)
    assert _verdicts(world) == [True]
    assert positions[-1].files_done == files
    assert len(positions) <= files // 2


def test_request_starts_at_the_beginning_and_ignores_the_window() -> None:
    world, verifications = _verify_half()
    _damage(world, 0)
    verifications.is_window_open = False
    world.app().primary.start_verification()
    world.run(15)
    assert _verdicts(world) == [False]


def test_mismatch_is_repaired_when_the_window_closes() -> None:
    world, verifications = _verify_half()
    _damage(world, _position(verifications).offset + RATE)
    world.run(2)
    _close_window(world, verifications)
    world.wait_until_in_sync()
    assert _verdicts(world) == [False]
    assert world.compare_replicas()


@pytest.mark.parametrize("names", ["b", "d", "cd", "cdefgh"])
def test_names_that_are_removed_and_created_again_are_no_mismatch(names: str) -> None:
    world, verifications = _verify_half()
    verifications.max_rate = 0.1
    world.write("d/c", "pause here")
    for name in names:
        world.remove(f"d/{name}")
    verifier = world.app().primary.peers["n2"].verifier
    while verifier.position.path < (b"d", b"c"):
        verifier.step()
        world.run(0.01)
    for name in names:
        world.create(f"d/{name}")
    verifications.max_rate = 0
    world.run(5)
    assert _verdicts(world) == [True]


def test_unreadable_file_on_the_primary_is_reported_and_the_replica_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> int:
        raise ApplyError("bad sector")

    world, _ = _verify_half()
    generation = world.store.copy_set.generation
    monkeypatch.setattr(FakeObjectStore, "seek_data", fail)
    world.run(5)
    assert has_message(world.log[-1], "directory_replica.unreadable", path="d/b")
    assert (_verdicts(world), world.store.copy_set.generation) == ([], generation)


@pytest.mark.parametrize("write_back", [False, True])
def test_slow_and_interrupted_verifications_find_no_mismatch_in_random_histories(write_back: bool) -> None:
    def disturb(world: World) -> None:
        world.write_back = write_back
        world.clock.at(world.clock.now + 1, partial(disturb, world))
        for primary in filter(None, (node.primary for node in world.nodes.values())):
            primary.verifications.max_rate = world.rng.choice((10, 50))
            primary.verifications.is_window_open = world.rng.random() < 0.8
            primary.verifications.schedule(primary.peers)

    verdicts = {seed: _verdicts(run_simulation(seed, prepare=disturb)) for seed in seed_range(4)}
    assert [seed for seed in verdicts if not all(verdicts[seed])] == []
    assert sum(map(len, verdicts.values())) > 10
