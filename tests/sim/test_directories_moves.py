"""Move an outdated object at each step of a resync, and check that the resync still finds it."""

import pytest

from hasys.directories.protocol.connected_replica_state import PeerState
from tests.sim.directories.scripted import ScriptedWorld

MOVES = {
    "link and unlink": ["link a/f b/f", "remove a/f"],
    "link and replace": ["link a/f b/f", "rename a/g a/f"],
    "two links": ["link a/f b/f", "link a/f c/f", "remove c/f", "remove a/f"],
    "directory": ["rename a/d b/d"],
    "directory with work inside": ["rename a/e b/e"],
    "twice": ["rename a/f b/f", "rename b/f c/f"],
    "and then its new directory": ["rename a/f b/f", "rename b c/b"],
}


@pytest.mark.parametrize("steps", [0, 8, 16, 24, 32])
@pytest.mark.parametrize("name", MOVES)
def test_object_that_moves_during_a_resync_is_brought_up_to_date(name: str, steps: int) -> None:
    world = ScriptedWorld()
    for path in ("a", "b", "c", "a/d", "a/e"):
        world.create(path, directory=True)
    for path in ("a/f", "a/g", "a/e/f"):
        world.create(path)
    world.run(5)
    world.nodes["n2"].crash()
    for path in ("a/f", "a/e/f"):
        world.write(path, "new!")
    for path in ("a/d", "a/e"):
        world.chmod(path, 0o700)
    primary, deadline = world.app().primary, world.clock.now + 30
    run_step, primary.run_background_step = primary.run_background_step, lambda: False
    world.nodes["n2"].boot()
    while "n2" not in primary.peers or primary.peers["n2"].state != PeerState.RESYNCING:
        assert world.clock.step() < deadline
    for _ in range(steps):
        run_step()
        world.run(0.05)
    for operation, *paths in map(str.split, MOVES[name]):
        assert getattr(world, operation)(*paths)
    primary.run_background_step = run_step
    world.wait_until_in_sync()
    assert world.compare_replicas()
