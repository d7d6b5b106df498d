"""Start a simulated Raft cluster and find its leader, for the scenario tests."""

from hasys.model.timing import Timing
from hasys.store.raft.core import RaftCore
from tests.sim.raft_world import TIMING, World

SLACK_SECONDS = 0.03
"""The time that a few messages and disk jobs take."""


def start_cluster(count: int = 3, seed: int = 1, timing: Timing = TIMING) -> World:
    """Return a cluster that has elected a leader and applied a first write on every member."""
    world = World(count, seed, timing)
    world.start_all()
    world.settle()
    return world


def leader_of(world: World) -> str:
    leader = world.leader()
    assert leader is not None
    return leader


def core_of(world: World, name: str) -> RaftCore:
    core = world.machines[name].core
    assert core is not None
    return core


def wait_for_new_leader(world: World, old: str, limit: float) -> float:
    """Run until another member leads with a committed entry, and return the elapsed time."""
    return world.run_until(lambda: world.leader() not in (None, old), limit)
