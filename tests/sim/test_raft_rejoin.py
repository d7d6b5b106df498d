"""Test that a leader that was partitioned away with megabytes of unreplicated entries always rejoins."""

import pytest

from hasys.store.raft.core import RaftCore
from tests.sim.raft_world import World
from tests.sim.seeds import seed_range

ENTRY_BYTES = 64 * 1024
"""The size of one unreplicated entry."""
TAIL_ENTRIES = 48
"""The number of unreplicated entries, 3 MiB in total."""
MAX_REJOIN_SECONDS = 3.0
"""The time from the end of the partition until the old leader has everything that the others wrote on its disk."""


class DivergedWorld(World):
    """Three members, one of which is partitioned away with entries of its own.

    In half of the histories, the others soon compact their logs beyond the point of divergence.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(3, seed)
        self.compacts = self.rng.random() < 0.5

    def make_core(self, machine):  # type: ignore[no-untyped-def]  # The types are those of the base class.
        core = super().make_core(machine)
        if not self.compacts:
            core.compactor.threshold_bytes, core.compactor.threshold_entries = 2**30, 2**30
        return core

    def core(self, name: str) -> RaftCore:
        core = self.machines[name].core
        assert core is not None
        return core

    def diverge(self) -> str:
        """Cut the leader off in one direction or both during a burst of writes, and return its name."""
        old = str(self.leader())
        machine, core = self.machines[old], self.core(old)
        others = [n for n in self.machines if n != old]
        kind = self.rng.choice(("both", "deaf", "mute"))
        for other in others:
            if kind != "mute":
                self.cuts.add((other, old))
            if kind != "deaf":
                self.cuts.add((old, other))
        for number in range(TAIL_ENTRIES):
            core.propose(machine.to_local(self.now), b"tail %d " % number + b"." * ENTRY_BYTES, lambda _: None)
            if number % 8 == 7:
                self._pump(machine)
        self._pump(machine)
        return old


@pytest.mark.parametrize("seed", seed_range(15))
def test_old_leader_with_megabytes_of_diverged_entries_rejoins(seed: int) -> None:
    world = DivergedWorld(5000 + seed)
    world.start_all()
    world.settle()
    old = world.diverge()
    assert world.core(old).journal.last_index >= TAIL_ENTRIES
    world.run_until(lambda: world.leader() not in (None, old), 5.0)
    for _ in range(world.rng.choice((1, 30, 200))):
        new = world.leader()
        if new is not None:
            world.write(new)
        world.run(0.005)
    if world.rng.random() < 0.4:
        world.crash(old, power=world.rng.random() < 0.5)
        world.start(old)
    world.run(world.rng.uniform(0, 2.0))
    world.heal()
    target_index = max(world.acknowledged.values(), default=1)
    elapsed = world.run_until(
        lambda: world.core(old).journal.durable_index >= target_index and world.core(old).applied_index >= target_index,
        20.0,
    )
    assert elapsed < MAX_REJOIN_SECONDS
    world.settle()
    forked = [c for c in world.machines[old].recorder.entries.values() if c.startswith(b"tail")]  # type: ignore[union-attr]
    others = next(m.recorder for n, m in world.machines.items() if n != old)
    assert others is not None
    assert all(c in others.entries.values() for c in forked), "an uncommitted entry was applied"
