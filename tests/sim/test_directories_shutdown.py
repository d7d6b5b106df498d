"""Test that no write waits for the replica of a node that shuts down."""

from functools import partial

import pytest

from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.departures import MAX_DEPARTURE_SECONDS
from hasys.directories.protocol.storage_interfaces import TouchedRange
from tests.sim.directories.filesystem import BLOCK_BYTES
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import LIMITS, World, run_simulation


@pytest.fixture(params=[False, True], ids=["write-through", "write-back"])
def world(request: pytest.FixtureRequest) -> ScriptedWorld:
    created = ScriptedWorld()
    created.write_back = request.param
    created.create("f")
    created.run(3)
    created.move_group("n1")
    created.run(3)
    return created


def _seconds_for_synced_write(world: ScriptedWorld) -> float:
    began, application = world.clock.now, world.app()
    file = world.object_id("f")
    application._submit([TouchedRange(file, 0, BLOCK_BYTES)], Written(file, 0, b"x" * BLOCK_BYTES, 1), file)
    application._flush(file)
    while application.pending:
        assert world.clock.step() < began + 10
    return world.clock.now - began


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("is_announced", [False, True])
def test_write_waits_only_for_a_node_that_vanishes_unannounced(
    world: ScriptedWorld, is_busy: bool, is_announced: bool
) -> None:
    if is_busy:
        _seconds_for_synced_write(world)
    world.app().primary.set_departing_nodes(["n2"] if is_announced else [])
    world.nodes["n2"].process.suspended_until = world.clock.now + 60
    assert (_seconds_for_synced_write(world) < LIMITS.loss_timeout / 2) == is_announced


def test_replica_of_an_idle_group_stays_in_sync(world: ScriptedWorld) -> None:
    world.app().primary.set_departing_nodes(["n2"])
    world.nodes["n2"].crash()
    world.run(10)
    assert set(world.members()) == {"n1", "n2"}


def test_replica_stays_out_during_the_shutdown_and_returns_if_that_never_ends(world: ScriptedWorld) -> None:
    generation = world.store.copy_set.generation
    for _ in range(2):
        world.app().primary.set_departing_nodes(["n2"])
        _seconds_for_synced_write(world)
        world.run(MAX_DEPARTURE_SECONDS / 2 - 2)
    assert (set(world.members()), world.store.copy_set.generation) == ({"n1"}, generation + 1)
    world.wait_until_in_sync()
    assert world.compare_replicas()


def test_preparing_a_stop_flushes_both_replicas_while_writes_continue(world: ScriptedWorld) -> None:
    began, prepared_after = world.clock.now, []
    world.nodes["n1"].disk.sync_seconds, world.nodes["n2"].disk.sync_seconds = 1.0, 3.0
    file = world.object_id("f")
    for offset in (0, 8 * BLOCK_BYTES):
        world.app()._submit([TouchedRange(file, offset, BLOCK_BYTES)], Written(file, offset, b"x" * BLOCK_BYTES), file)
        if not offset:
            world.app().primary.prepare_stop(lambda: prepared_after.append(world.clock.now - began))
        world.run(0.3)
        assert not world.app().pending
    world.run(10)
    assert len(prepared_after) == 1
    assert prepared_after[0] >= 3


def _announce_shutdowns(write_back: bool, world: World) -> None:
    world.write_back = write_back
    for node in world.nodes.values():
        if node.primary is not None and node.process.alive:
            others = [name for name in world.nodes if name != node.name and world.rng.random() < 0.3]
            node.process.later(0, partial(node.primary.set_departing_nodes, others if world.faults_enabled else []))
    world.clock.at(world.clock.now + world.rng.choice((0.01, 1, 3)), partial(_announce_shutdowns, write_back, world))


@pytest.mark.parametrize("write_back", [False, True])
def test_shutdowns_at_any_time_lose_no_data(write_back: bool) -> None:
    for seed in range(12):
        assert run_simulation(seed, prepare=partial(_announce_shutdowns, write_back)).history.confirmations
