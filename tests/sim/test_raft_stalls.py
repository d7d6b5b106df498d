"""Test that short pauses and a busy disk neither cause an election nor keep one from ending."""

import pytest

from hasys.model.timing import PROFILES, Timing
from tests.sim.raft_cluster import SLACK_SECONDS, core_of, leader_of, start_cluster, wait_for_new_leader

FASTEST = PROFILES["fastest"]
LAN_TIMINGS = pytest.mark.parametrize("timing", [FASTEST, PROFILES["default"]], ids=["fastest", "default"])


@LAN_TIMINGS
@pytest.mark.parametrize("seed", range(3))
def test_pause_of_all_members_causes_no_election(timing: Timing, seed: int) -> None:
    """Virtual machines on one host pause together. The leader resumes last here, which is the worst order."""
    world = start_cluster(seed=seed, timing=timing)
    leader = leader_of(world)
    term = core_of(world, leader).term
    for percent in range(30, 62, 2):
        world.run(timing.ttl * world.rng.uniform(0.5, 1))
        for name in world.machines:
            world.freeze(name, timing.ttl * percent / 100 + (timing.heartbeat / 2 if name == leader else 0))
        world.run(timing.ttl)
        assert (world.leader(), core_of(world, leader).term) == (leader, term), f"after {percent} % of the TTL"


@LAN_TIMINGS
@pytest.mark.parametrize("seed", range(5))
def test_leader_that_fails_during_a_pause_is_replaced_in_one_election(timing: Timing, seed: int) -> None:
    world = start_cluster(seed=seed, timing=timing)
    old = leader_of(world)
    term = core_of(world, old).term
    world.crash(old, power=True)
    for name in world.machines:
        world.freeze(name, timing.ttl)
    world.run(timing.ttl)
    slots = timing.election_max - timing.election_min
    assert wait_for_new_leader(world, old, 2.0) <= timing.heartbeat + slots + SLACK_SECONDS
    assert core_of(world, leader_of(world)).term == term + 1


@LAN_TIMINGS
def test_leader_that_is_isolated_during_a_pause_steps_down(timing: Timing) -> None:
    world = start_cluster(timing=timing)
    old = leader_of(world)
    world.isolate(old)
    world.freeze(old, timing.leader_fallback)
    world.run(timing.leader_fallback + 3.1 * timing.heartbeat)
    assert not core_of(world, old).is_leader


def test_busy_disks_do_not_move_the_leadership() -> None:
    world = start_cluster(timing=FASTEST)
    leader = leader_of(world)
    term = core_of(world, leader).term
    for name, machine in world.machines.items():
        machine.disk_delay = (0.5, 0.9) if name == leader else (0.1, 0.3)
    for _ in range(3):
        world.write(leader)
        world.run(1.5)
    assert (world.leader(), core_of(world, leader).term) == (leader, term)


@LAN_TIMINGS
@pytest.mark.parametrize("count", [2, 3])
@pytest.mark.parametrize("timeouts", [0.3, 0.6, 0.9, 1.5, 5])
def test_slow_disks_delay_an_election_only_by_its_three_writes(timing: Timing, count: int, timeouts: float) -> None:
    """The candidate and then the voter store their votes, which together can take longer than an election timeout."""
    world = start_cluster(count, timing=timing)
    old = leader_of(world)
    term = core_of(world, old).term
    world.delay = (0.001, 0.001)  # Messages keep their order, as on a connection.
    fsync = timeouts * timing.election_min
    for machine in world.machines.values():
        machine.disk_delay = (fsync, fsync)
    if count == 2:  # The other member of a pair needs this vote.
        core_of(world, old).become_follower(term)
    else:
        world.crash(old, power=True)
    world.run_until(lambda: world.leader() is not None, timing.election_max + 3 * fsync + SLACK_SECONDS)
    assert core_of(world, leader_of(world)).term == term + 1


@pytest.mark.parametrize("seed", range(5))
def test_simultaneous_pre_votes_do_not_split_the_vote(seed: int) -> None:
    """The timeout slots of a short lease are so narrow that a late timer falls into the next slot."""
    world = start_cluster(seed=seed, timing=FASTEST)
    old = leader_of(world)
    term = core_of(world, old).term
    world.delay = (0.001, 0.001)
    world.crash(old, power=True)
    survivors = [core_of(world, name) for name in world.machines if name != old]
    world.run_until(lambda: all(core.next_deadline() == core.elections.deadline for core in survivors), 1.0)
    for core in survivors:
        world.freeze(core.name, FASTEST.election_min)
    world.run(FASTEST.election_min)
    assert wait_for_new_leader(world, old, 2.0) <= SLACK_SECONDS
    assert core_of(world, leader_of(world)).term == term + 1


@pytest.mark.parametrize("seed", range(5))
def test_change_to_a_shorter_timing_causes_no_election(seed: int) -> None:
    world = start_cluster(seed=seed, timing=PROFILES["wan"])
    leader = leader_of(world)
    term = core_of(world, leader).term
    world.run(world.rng.uniform(0, 1))
    command = world.write(leader)
    world.run_until(lambda: command in world.acknowledged, 1.0)
    for name in world.machines:
        core_of(world, name).set_timing(FASTEST)
    world.write(leader)
    world.run(2.0)
    assert (world.leader(), core_of(world, leader).term) == (leader, term)
