"""Test that a replica whose disk stalls repeatedly leaves the in-sync set, so that it cannot slow the application for
long.
"""

import pytest

from hasys.directories.protocol.connected_replica_state import StallMeter
from hasys.directories.protocol.replica_set import SLOW_DISK_REASON
from tests.sim.directories.scripted import ScriptedWorld


def _commit_for(world: ScriptedWorld, seconds: float, pause: float) -> None:
    """Call fsync in a loop, as a database does."""
    end = world.clock.now + seconds
    while world.clock.now < end and len(world.members()) == 2:
        confirmed = world.history.confirmations
        world.app()._flush(world.object_id("f"))
        while world.history.confirmations == confirmed:
            assert world.clock.step() < end + 10
        if pause:
            world.run(pause)


@pytest.mark.parametrize(
    ("active", "standby", "pause", "is_dropped"),
    [
        pytest.param(0.01, 1.5, 0.0, True, id="the Standby stutters"),
        pytest.param(0.01, 1.5, 2.0, False, id="the application is mostly idle"),
        pytest.param(1.4, 1.5, 0.0, False, id="both disks are slow"),
        pytest.param(0.01, 0.1, 0.0, False, id="the Standby has a steady higher latency"),
    ],
)
def test_replica_is_dropped_only_if_it_stalls_the_application_most_of_the_time(
    active: float, standby: float, pause: float, is_dropped: bool
) -> None:
    world = ScriptedWorld()
    world.create("f")
    world.nodes["n1"].disk.sync_seconds, world.nodes["n2"].disk.sync_seconds = active, standby
    _commit_for(world, 30, pause)
    assert ("n2" not in world.members()) == is_dropped
    assert any(SLOW_DISK_REASON in line for line in world.log) == is_dropped


def test_pause_of_the_primary_is_not_counted_against_the_replica() -> None:
    meter = StallMeter()
    meter.sample_oldest_request(7, 0.25)
    meter.sample_oldest_request(7, 60.0)
    assert meter.seconds < 1
