"""Test that a stop ends soon after a network outage, whichever of its messages the outage has destroyed."""

from functools import partial

import pytest

from hasys.directories.protocol.primary import Primary
from tests.sim.directories.filesystem import cells
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.scripted_sites import ScriptedTwoSiteWorld
from tests.sim.directories.sites import REMOTE_NODE
from tests.support.messages import has_message

RESUME_SECONDS = 5.0
"""Enough to reconnect, to repeat a request to the store, and to flush once more."""
OUTAGE_STARTS = pytest.mark.parametrize("delay", [0.0, 0.1, 0.7])
"""The outage begins before the replica gets the checkpoint, during both flushes, or after the primary's flush."""


def _serve(world: ScriptedWorld, *, is_idle: bool) -> Primary:
    world.move_group("n1")
    world.run(3)
    world.placement_enabled = False
    world.write("f", "acknowledged")
    world.run(3 if is_idle else 0.01)
    world.nodes["n1"].disk.sync_seconds, world.nodes["n2"].disk.sync_seconds = 0.5, 1.0
    return world.app().primary


def _create_world(count: int = 2) -> ScriptedWorld:
    world = ScriptedWorld(count)
    world.create("f")
    return world


def _disconnect_primary(world: ScriptedWorld, seconds: float, *, may_continue: bool) -> None:
    """Cut n1 off for ``seconds``. Unless it ``may_continue`` alone, it cannot change the in-sync set meanwhile."""
    world.partitions.update(frozenset(("n1", name)) for name in world.nodes)
    world.store.alone, world.store.token_holder = True, "n1" if may_continue else "nobody"
    for endpoint in world.endpoints:
        endpoint.open, on_disconnected = False, partial(endpoint.on_disconnected, endpoint)
        endpoint.process.later(0.2, on_disconnected)
    world.clock.at(world.clock.now + seconds, world.partitions.clear)
    world.clock.at(world.clock.now + seconds + 1, partial(setattr, world.store, "alone", False))


@OUTAGE_STARTS
@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize(
    ("count", "seconds", "may_continue"), [(2, 0.3, True), (2, 12, True), (2, 12, False), (3, 0.3, False)]
)
def test_stop_ends_soon_after_the_replica_is_back(
    count: int, seconds: float, may_continue: bool, is_idle: bool, delay: float
) -> None:
    world = _create_world(count)
    primary, on_disk = _serve(world, is_idle=is_idle), []

    def on_stopped() -> None:
        on_disk.extend(cells(world.nodes[name].disk.durable) for name in primary.in_sync_set.record.members)

    primary.stop(on_stopped)
    world.clock.at(world.clock.now + delay, partial(_disconnect_primary, world, seconds, may_continue=may_continue))
    world.run(delay + seconds + RESUME_SECONDS)
    assert on_disk, "\n".join(world.log[-10:])
    assert all(state == cells(world.nodes["n1"].disk.tree) for state in on_disk)


@pytest.mark.parametrize("outage", [0.3, 1.0])
@OUTAGE_STARTS
def test_stop_repeats_a_checkpoint_that_a_replica_has_missed(delay: float, outage: float) -> None:
    """The replica is back before the store could drop it, and is identical, so that no resync sends a checkpoint."""
    world = _create_world()
    primary, stops = _serve(world, is_idle=True), []
    world.nodes["n1"].disk.sync_seconds = 0.01
    primary.stop(lambda: stops.append(set(primary.in_sync_set.record.members)))
    world.clock.at(world.clock.now + delay, partial(_disconnect_primary, world, outage, may_continue=False))
    world.run(delay + outage + RESUME_SECONDS)
    assert len(stops) == 1


@OUTAGE_STARTS
def test_flush_before_a_stop_ends_soon_after_the_replica_is_back(delay: float) -> None:
    world = _create_world()
    primary, flushes = _serve(world, is_idle=False), []
    world.nodes["n1"].disk.sync_seconds = 3.0
    primary.prepare_stop(lambda: flushes.append(world.clock.now))
    world.clock.at(world.clock.now + delay, partial(_disconnect_primary, world, 0.5, may_continue=False))
    world.run(delay + 2 * RESUME_SECONDS)
    assert len(flushes) == 1


@OUTAGE_STARTS
@pytest.mark.parametrize("seconds", [0.3, 12])
def test_move_to_another_site_ends_soon_after_the_replicas_are_back(seconds: float, delay: float) -> None:
    world = ScriptedTwoSiteWorld()
    primary, stops = _serve(world, is_idle=True), []
    primary.stop(lambda: stops.append(world.clock.now), REMOTE_NODE)
    world.clock.at(world.clock.now + delay, partial(_disconnect_primary, world, seconds, may_continue=False))
    world.run(delay + seconds + 2 * RESUME_SECONDS)
    assert stops, "\n".join(world.log[-10:])


def test_stop_names_what_it_waits_for() -> None:
    world = _create_world()
    primary = _serve(world, is_idle=True)
    assert not primary.describe_stop_wait()
    primary.stop(lambda: None)
    assert has_message(primary.describe_stop_wait(), "directory_stop.local_disk")
    world.run(0.7)
    assert has_message(primary.describe_stop_wait(), "directory_stop.replica_disk", names="n2")
    _disconnect_primary(world, 12, may_continue=False)
    world.run(5)
    assert has_message(primary.describe_stop_wait(), "directory_stop.replica_missing", names="n2")
    world.run(8 + RESUME_SECONDS)
    assert not primary.describe_stop_wait()
