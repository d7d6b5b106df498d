"""Test the Raft core under all faults at once, in virtual time.

Each seed is one history. Every step is checked for one leader per term, matching logs, the same order of applied
commands, and no proof of an earlier leader that is more recent than a later leader assumes. In the end, no acknowledged
write may be lost.
"""

from collections.abc import Callable

import pytest

from hasys.model.timing import PROFILES
from tests.proofs import proves
from tests.sim.raft_world import World
from tests.sim.seeds import seed_range


def stop_or_start(world: World, name: str, power: bool) -> None:
    if world.machines[name].core is None:
        world.start(name)
    else:
        world.crash(name, power=power and world.rng.random() < 0.7)


def blackout(world: World, name: str, power: bool) -> None:
    """Crash all members at once, and restart some of them immediately."""
    for machine in world.machines.values():
        if machine.core is not None:
            world.crash(machine.name, power=power)
    for machine in world.machines.values():
        if world.rng.random() < 0.7:
            world.start(machine.name)


def cut_one_way(world: World, name: str, power: bool) -> None:
    other = world.rng.choice([m for m in world.machines if m != name])
    world.cuts |= {(name, other)} | ({(other, name)} if world.rng.random() < 0.6 else set())


def change_network(world: World, name: str, power: bool) -> None:
    world.loss = world.rng.choice((0.0, 0.0, 0.05, 0.3))
    world.delay = world.rng.choice(((0.0002, 0.003), (0.0002, 0.003), (0.001, 0.06), (0.01, 0.12)))


def change_disk_speed(world: World, name: str, power: bool) -> None:
    delays = ((0.0001, 0.004), (0.005, 0.05), (0.02, 0.2), (0.5, 2.0))
    if world.rng.random() < 0.4:
        for machine in world.machines.values():
            machine.disk_delay = world.rng.choice(delays[:3])
    world.machines[name].disk_delay = world.rng.choice(delays)


def freeze(world: World, name: str, power: bool) -> None:
    world.freeze(name, world.rng.uniform(0.05, 1.5))


def isolate(world: World, name: str, power: bool) -> None:
    world.isolate(name)


def heal(world: World, name: str, power: bool) -> None:
    world.heal()


FAULTS: dict[Callable[[World, str, bool], None], int] = {
    stop_or_start: 30, blackout: 8, cut_one_way: 14, change_network: 12, change_disk_speed: 14, freeze: 10,
    isolate: 10, heal: 25,
}  # fmt: skip


def inject_fault(world: World, *, power: bool) -> None:
    """Inject one fault or repair. The leader is targeted more often than the other members."""
    rng = world.rng
    name = world.leader() if rng.random() < 0.4 else None
    (fault,) = rng.choices(list(FAULTS), list(FAULTS.values()))
    fault(world, name or rng.choice(list(world.machines)), power)
    if all(m.core is None for m in world.machines.values()):
        world.start(rng.choice(list(world.machines)))


def run_history(world: World, seconds: float, *, power: bool) -> None:
    """Start the cluster, and write through all members while injecting one fault after another."""
    world.start_all()
    continue_history(world, seconds, power=power)


def continue_history(world: World, seconds: float, *, power: bool) -> None:
    until = world.now + seconds
    next_fault_at = world.now + 1.0
    while world.now < until:
        world.run(world.rng.expovariate(40))
        for _ in range(world.rng.choice((1, 1, 1, 20))):
            world.write(world.rng.choice(list(world.machines)))
        if world.now >= next_fault_at:
            inject_fault(world, power=power)
            next_fault_at = world.now + world.rng.uniform(0.02, 0.7)


def wipe(world: World) -> None:
    """Replace the disk of one member. This happens at most once per history, so only a minority loses its data."""
    name = world.rng.choice(list(world.machines))
    if world.machines[name].core is not None:
        world.crash(name, power=True, wipe=True)


def seed_block(block: int, seeds: int) -> range:
    """Return the seeds of one test. ``make histories`` runs thirty times as many."""
    count = len(seed_range(seeds))
    return range(block * count, (block + 1) * count)


@proves("S2")
@pytest.mark.slow
@pytest.mark.parametrize("block", range(5))
@pytest.mark.parametrize(("count", "power", "seeds"), [(3, False, 1), (3, True, 2), (5, True, 1)])
def test_no_acknowledged_write_is_lost_and_no_term_has_two_leaders(
    block: int, count: int, power: bool, seeds: int
) -> None:
    acknowledged = 0
    for seed in seed_block(block, seeds):
        world = World(count, seed)
        run_history(world, 12.0, power=power)
        world.settle()
        acknowledged += len(world.acknowledged)
    assert acknowledged > 100


@proves("S2")
@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5])
def test_no_acknowledged_write_is_lost_with_the_profile_fastest(count: int) -> None:
    for seed in seed_range(1):
        world = World(count, 2000 + seed, PROFILES["fastest"])
        run_history(world, 6.0, power=True)
        world.settle()


@pytest.mark.slow
@pytest.mark.parametrize("block", range(5))
def test_wiped_member_loses_no_acknowledged_write_and_eventually_votes_again(block: int) -> None:
    for seed in seed_block(block, 1):
        world = World(3, 1000 + seed)
        run_history(world, 4.0, power=True)
        world.settle()
        wipe(world)
        continue_history(world, 4.0, power=True)
        world.settle()


@pytest.mark.slow
@pytest.mark.parametrize("block", range(5, 10))  # In seed 9, the damaged member overtakes its peer.
def test_one_of_two_voters_regains_its_damaged_log_and_loses_no_acknowledged_write(block: int) -> None:
    for seed in seed_block(block, 1):
        world = World(2, 3000 + seed)
        world.start_all()
        for _ in range(2):
            world.settle()
            world.run(3.0)  # Even a slow disk has now stored that the member votes.
            continue_history(world, 2.0, power=True)
            machine = world.machines[world.rng.choice(list(world.machines))]
            if machine.core is not None:
                world.crash(machine.name, power=True)
            machine.disk.corrupt("journal", 30)
            continue_history(world, 3.0, power=True)
        world.settle()
