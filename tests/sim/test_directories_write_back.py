"""Simulate write-back mode, in which a change is guaranteed only once a later fsync has returned."""

from dataclasses import replace
from functools import partial

import pytest

from hasys.config import TAKEOVER_POLICIES
from hasys.directories.protocol import pending_writes
from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.storage_interfaces import TouchedRange
from tests.sim.directories import sites
from tests.sim.directories.filesystem import BLOCK_BYTES
from tests.sim.directories.history import Violation
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import World, run_simulation
from tests.sim.seeds import seed_range


def use_write_back(world: World) -> None:
    world.write_back = True


@pytest.mark.parametrize("policy", ["", *TAKEOVER_POLICIES])
def test_changes_before_an_fsync_survive_and_all_replicas_converge(policy: str) -> None:
    run = partial(run_simulation, node_count=2 if policy else 0, prepare=use_write_back, policy=policy)
    assert sum(run(seed).history.confirmations for seed in seed_range(4)) > 100


def test_remote_replica_is_consistent() -> None:
    for seed in seed_range(3):
        sites.run_simulation(seed, write_back=True)


def test_fsync_that_does_not_wait_for_the_replicas_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_writes, "_has_flushed", lambda *_: True)
    with pytest.raises(Violation):  # noqa: PT012
        for seed in range(20):
            run_simulation(seed, prepare=use_write_back)


def write_until_blocked(world: ScriptedWorld, pause: float) -> int:
    """Write one block at a time while the Standby is suspended, and return the number of writes that were answered."""
    app, id = world.app(), world.object_id("f")
    app.write_back = True
    world.nodes["n2"].process.suspended_until = world.clock.now + 100
    for count in range(100):
        app._submit([TouchedRange(id, 0, BLOCK_BYTES)], Written(id, 0, count.to_bytes(BLOCK_BYTES), 1), id)
        if app.pending:
            return count
        if pause:
            world.run(pause)
    raise AssertionError("the backlog has no bound")


@pytest.mark.parametrize(("pause", "expected"), [(0, range(10, 11)), (0.3, range(3, 6))], ids=["bytes", "time"])
def test_backlog_is_bounded_and_a_lost_replica_is_dropped(pause: float, expected: range) -> None:
    world = ScriptedWorld()
    world.create("f")
    world.write("f", "logged")
    assert write_until_blocked(world, pause) in expected
    world.run(5)
    assert (set(world.members()), world.app().pending) == ({"n1"}, 0)


def test_replica_that_lacks_an_answered_change_is_dropped_although_nothing_waits() -> None:
    world = ScriptedWorld()
    world.create("f")
    world.app().write_back = True
    world.nodes["n2"].process.suspended_until = world.clock.now + 100
    world.create("unsynced")
    world.run(5)
    assert world.members().keys() == {"n1"}


def build_tree(world: ScriptedWorld) -> list[str]:
    """Create a tree of 21 directories with a file each, and return its paths in the order of a recursive removal."""
    directories = ["t", *(f"t/{a}" for a in "abcd"), *(f"t/{a}/{b}" for a in "abcd" for b in "abcd")]
    for directory in directories:
        world.create(directory, directory=True)
        world.create(f"{directory}/z")
    world.run(3)  # After a checkpoint, the directories need records.
    world.app().primary.logs_ahead = True
    return sorted((*directories, *(f"{directory}/z" for directory in directories)), key=lambda path: f"{path}/~")


def test_recursive_removal_needs_few_appends_to_the_log() -> None:
    world = ScriptedWorld()
    paths, primary = build_tree(world), world.app().primary
    primary.limits, before = replace(primary.limits, checkpoint_interval=1e9), primary.durable
    for path in paths:
        assert world.remove(path)
    assert primary.durable - before <= 5


def test_recursive_removal_does_not_search_an_uncached_tree() -> None:
    world, reads = ScriptedWorld(), iter(range(1000))
    paths = build_tree(world)
    world.app().primary.lookahead.disk_reads = lambda: next(reads)
    for path in paths:
        assert world.remove(path)
    assert next(reads) == 2, "the counter is read before and after one directory"


@pytest.mark.parametrize("survivor", ["n1", "n2"])
def test_resync_after_an_interrupted_recursive_removal_is_exact(survivor: str) -> None:
    world = ScriptedWorld(3)
    paths = build_tree(world)
    for path in paths[:24]:
        assert world.remove(path)
    victim = world.nodes["n2" if survivor == "n1" else "n1"]
    victim.crash()
    world.run(6)
    for path in paths[24:30]:
        assert world.remove(path)
    victim.boot()
    world.wait_until_in_sync()
    assert world.compare_replicas()
