"""Simulate two voters and a shared disk under the ``arbiter`` policy (docs/development/architecture/pairs.md).

In addition to the two-node faults, the disk can be slow, be unreachable from one node or both, or finish a round long
after it began. A write takes effect at some instant between its start and its end. If its node loses power, it may not
take effect at all.

S1a must hold at every step, and every group must be served once the faults have stopped.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from hasys.lease.arbiter_locks import ArbiterLocks
from hasys.lease.disk_lock import ClaimBlock, DiskRound
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import SplitBrainDetected
from hasys.lease.holder_state import HolderState, QuorumOverride
from hasys.lease.wire import KeepAlive
from hasys.model.errors import Refused
from hasys.model.farm_names import farm_of, is_instance
from tests.sim.grants import rights
from tests.sim.grants.consensus import Store
from tests.sim.grants.guard import Guard
from tests.sim.grants.simulation import Components, FaultProfile
from tests.sim.grants.state import Assign, Command
from tests.sim.grants.tokens import TwoNodeSimulation
from tests.sim.grants.world import Violation

FAULT_PHASE_TTLS, RECOVERY_TTLS = 9.0, 6.0
"""The durations of the phases with and without faults, in TTLs."""
ARBITER_PROFILES: Mapping[str, FaultProfile] = {
    "everything": FaultProfile((
        "restart_store", "reboot", "reboot", "restart_guard", "freeze", "cut", "link", "link", "degrade_network",
        "force_election", "move", "blackout", "disconnect_disk", "slow_disk",
    ), 10),
    "takeovers": FaultProfile(
        ("link", "link", "reboot", "freeze", "disconnect_disk", "slow_disk", "restart_guard"), 9, (0.0, 3e-3)
    ),
    "moves": FaultProfile(("move", "move", "link", "restart_guard", "degrade_network", "slow_disk"), 12),
    "freezes": FaultProfile(("freeze", "freeze", "link", "move", "slow_disk"), 8, (0.003, 0.01), 2.5),
}  # fmt: skip


class FastArbiterHolder(LeaseHolder):
    """A lease holder with a short isolation timeout and short lock lifetimes.

    Safety depends only on how these durations relate to each other, not on their absolute values.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.isolation_timeout = 0.6 * self.ttl
        self.claim_table.lifetime = 0.7 * self.ttl


class AggressiveLocks(ArbiterLocks):
    """Arbiter locks that claim and take over at random, even while a leader and the Active are alive.

    The time of a claim affects availability and data freshness. Mutual exclusion must not depend on it.
    """

    def _can_take_over(self, group: str, now: float) -> bool:
        if group in self.claim_table.claims and group not in self.holder.tokens():
            return self.holder.schedule._nonce() % 50 > 0
        return not self.holder.is_group_held_or_releasing(group) and self.holder.schedule._nonce() % 8 == 0

    def won_groups(self, now: float) -> list[str]:
        locked = [g for g in self.standbys if self.claim_table.valid_until(g) - self.holder.fence_budget > now]
        return [group for group in locked if not self.holder.is_group_held_or_releasing(group)]


class LeaderIgnoringHolder(FastArbiterHolder):
    """A lease holder that takes over even while a leader is answering."""

    def take_over(self, group: str, epoch: int, now: float) -> QuorumOverride:
        saved = self._lease.until, self.answered_at
        self._lease.until = self.answered_at = float("-inf")
        try:
            return super().take_over(group, epoch, now)
        finally:
            self._lease.until, self.answered_at = saved


def aggressive_components(**overrides: Any) -> Components:
    """Return components that claim locks aggressively, with ``overrides`` replacing individual ones."""
    return Components(**{"holder": LeaderIgnoringHolder, "locks": AggressiveLocks, **overrides})


class ArbiterThread:
    """The thread of one guard that reads and writes the arbiter disk."""

    def __init__(self, simulation: ArbiterSimulation, guard: Guard) -> None:
        self.simulation, self.guard, self.world = simulation, guard, simulation.world
        self.holder, self.locks = (
            guard.holder,
            simulation.components.locks(guard.holder, up_to_date=guard.run_dir.up_to_date),
        )
        self.schedule_round(0.0)

    def schedule_round(self, pause: float) -> None:
        self.world.at(self.world.now + pause, lambda: self.guard.execute(self.start_round))

    def start_round(self) -> Iterator[None]:
        yield
        self.locks.standbys = self.simulation.standby_groups(self.guard.node)
        block = self.locks.next_claims_to_write(self.guard.time())
        yield
        self.write(block)

    def write(self, block: ClaimBlock | None) -> None:
        """Write ``block`` at a random instant during the I/O, even if the process has died by then.

        A power loss or an unreachable disk can prevent the write.
        """
        now, node = self.world.now, self.guard.node
        end_time = now + (self.simulation.io_seconds(node) if block is not None else 0.0)
        if block is not None:
            kernel, commit_time = self.guard.kernel, self.world.rng.uniform(now, end_time)
            boot = self.simulation.machines[node].boot_count

            def commit() -> None:
                machine = self.simulation.machines[node]
                lost = machine.boot_count != boot and self.world.rng.random() < 0.5
                if (
                    not lost
                    and node not in self.simulation.without_disk
                    and kernel is machine.kernel
                    and not self.is_superseded(block)
                ):
                    self.simulation.blocks[node] = block

            self.world.at(commit_time, commit)
        self.world.at(end_time, partial(self.read, block))

    def is_superseded(self, block: ClaimBlock) -> bool:
        """Return whether a newer block is on the disk.

        A new process starts only after the writes of the old one have ended, so such a write can never take effect.
        """
        stored = self.simulation.blocks.get(block.node)
        return stored is not None and stored.seq >= block.seq

    def read(self, block: ClaimBlock | None) -> None:
        if not self.guard.alive:
            return
        started_at, node = self.guard.time(), self.guard.node
        end_time = self.world.now + self.simulation.io_seconds(node)
        blocks: dict[str, ClaimBlock | None] = {}
        for other in self.simulation.nodes:
            read_time = self.world.rng.uniform(self.world.now, end_time)
            self.world.at(read_time, lambda o=other: blocks.__setitem__(o, self.simulation.blocks.get(o)))  # type: ignore[misc]
        peer = next(n for n in self.simulation.nodes if n != node)
        was_reachable = node not in self.simulation.without_disk

        def on_read() -> None:
            if was_reachable and node not in self.simulation.without_disk:
                disk_round = DiskRound(block, started_at, blocks[node], blocks[peer])
                self.guard.execute(lambda: self.finish_round(disk_round))
            else:
                self.schedule_round(self.holder.claim_table.lifetime / 8)

        self.world.at(end_time + self.simulation.round_delays.pop(node, 0.0), on_read)

    def finish_round(self, disk_round: DiskRound) -> Iterator[None]:
        yield
        effects = self.guard.call_holder(rights.LOCK, lambda: self.locks.on_round(disk_round, self.guard.time()))
        self.simulation.split_brains += [e for e in effects if isinstance(e, SplitBrainDetected)]
        yield from self.guard.apply_effects(effects)
        self.guard.run_dir.up_to_date = self.locks.up_to_date
        instances = self.holder.instances
        owned_instances = [
            g
            for g in self.holder.held_groups()
            if is_instance(g) and self.locks.owns_whole_farm(farm_of(g), self.guard.time())
        ]
        yield from self.guard.apply_effects(
            [share for group in owned_instances for share in instances.open_all_buckets(group)]
        )
        for group in self.locks.won_groups(self.guard.time()):
            state = self.simulation.last_read.get(self.guard.node)
            epochs = [self.guard.run_dir.released_epochs.get(group, 0), state.groups[group].epoch if state else 0]
            plan = self.guard.run_dir.plans.get(group)
            epochs.append(plan.epoch if plan else 0)
            try:
                override = self.holder.take_over(group, max(epochs) + 1, self.guard.time())
            except Refused:
                continue
            yield
            self.guard.run_dir.overrides[group] = override
            self.guard.run_dir.taken_over.add(group)
            self.world.log(f"{self.guard.node} takes {group} over as {override.epoch}")
            self.simulation.takeover_count += 1
        self.schedule_round(self.holder.claim_table.lifetime / 8)


class ArbiterSimulation(TwoNodeSimulation):
    """One random history of two nodes with an arbiter disk."""

    fault_profiles = ARBITER_PROFILES
    policy = "arbiter"
    thread_class: Callable[[Any, Guard], ArbiterThread] = ArbiterThread

    def __init__(
        self, seed: int, components: Components | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        self.blocks: dict[str, ClaimBlock] = {}
        self.without_disk: set[str] = set()
        """The nodes that cannot reach the disk."""
        self.with_slow_disk: set[str] = set()
        self.round_delays: dict[str, float] = {}
        """For each node, the delay in seconds between the read of its next round and the delivery of the result."""
        self.unheard_guards: set[str] = set()
        """The guards whose keep-alives reach no store."""
        self.takeover_count = 0
        self.split_brains: list[SplitBrainDetected] = []
        super().__init__(seed, components or Components(holder=FastArbiterHolder), focus, trace=trace)

    def make_holder(self, node: str, boot: str, restored: HolderState, remaining: dict[str, float]) -> LeaseHolder:
        rng, run = self.world.rng, self.machines[node].run_dir
        return self.components.holder(
            "sim", node, self.voters, self.timing, boot, lambda: rng.getrandbits(64), restored, remaining,
            tokens={**self.disks[node], **(run.tokens if run else {})},
            taken_over=run.taken_over if run else (), policy=self.policy,
        )  # fmt: skip

    def start_guard(self, name: str, *, wiped: bool) -> None:
        super().start_guard(name, wiped=wiped)
        guard = self.machines[name].guard
        assert guard is not None
        self.thread_class(self, guard)

    def send_keepalive(self, node: str, store: str, message: KeepAlive) -> None:
        if node not in self.unheard_guards:
            super().send_keepalive(node, store, message)

    def check_disks(self) -> None:
        """Accept a token on both disks, because a lock can be taken from a node that is powered off."""

    def standby_groups(self, node: str) -> Mapping[str, float]:
        state = self.read_state(node)
        assignments = state.groups if state else {}
        # The real leader forgets the source of a switchover once it has released the group. This one never does.
        arriving = {g for g, a in assignments.items() if a.previous_node not in ("", node) and not a.revoked}
        return {g: 0.0 for g, assignment in assignments.items() if assignment.node != node or g in arriving}

    def io_seconds(self, node: str) -> float:
        rng = self.world.rng
        return (
            rng.uniform(0.0, 1.5) * self.ttl
            if node in self.with_slow_disk and rng.random() < 0.3
            else rng.uniform(0.0, 0.01)
        )

    def next_command(self, store: Store, group: str) -> Command | None:
        assignment = store.state.groups.get(group)
        if assignment is not None:
            facts = store.grantor.facts(store.time())
            epochs = {
                n: facts[n].adopted_overrides[group]
                for n in self.nodes
                if facts[n].adopted_overrides.get(group, -1) >= 0
            }
            for node, epoch in epochs.items():
                if not (node == assignment.node and assignment.epoch > epoch):
                    return Assign(group, assignment.epoch, node, True, above=epoch)
        return super().next_command(store, group)

    # ------------------------------------------------------------------ Faults

    def disconnect_disk(self, name: str) -> None:
        """Make the disk unreachable from one node or from both."""
        nodes = {name} if self.world.rng.random() < 0.7 else set(self.nodes)
        self.world.log(f"FAULT disk away for {sorted(nodes)}")
        self.without_disk |= nodes
        self.later(self.world.rng.uniform(0.2, 3.0) * self.ttl, lambda: self.without_disk.difference_update(nodes))

    def slow_disk(self, name: str) -> None:
        self.world.log(f"FAULT disk slow for {name}")
        self.with_slow_disk.add(name)
        self.later(self.world.rng.uniform(0.5, 3.0) * self.ttl, lambda: self.with_slow_disk.discard(name))

    def link(self, name: str) -> None:
        """Cut the link, possibly for long enough that a lock is taken over."""
        self.world.log("FAULT link cut")
        self.cut_link()
        self.later(self.world.rng.uniform(0.2, 6.0) * self.ttl, self.world.cuts.clear)

    def reboot(self, name: str) -> None:
        if self.world.rng.random() < 0.5:
            super().reboot(name)
            return
        machine = self.machines[name]
        if machine.store is None or machine.guard is None or not (machine.store.alive and machine.guard.alive):
            return
        self.world.log(f"FAULT {name} is off for long")
        self.set_power(name, on=False)
        self.later(self.world.rng.uniform(3.0, 7.0) * self.ttl, partial(self.set_power, name, on=True))

    def run(self) -> None:
        """Run the history. It lasts longer than the others, because a takeover needs that much time."""
        world, rng = self.world, self.world.rng
        settle = rng.uniform(1.5, 3.0) * self.ttl
        for _ in range(rng.randint(1, self.fault_profile.max_faults)):
            world.at(settle + rng.uniform(0.0, FAULT_PHASE_TTLS) * self.ttl, self.inject_fault)
        world.run(settle + (FAULT_PHASE_TTLS + 7.5) * self.ttl)
        self.heal()
        world.run(world.now + RECOVERY_TTLS * self.ttl)
        self.check_settled()

    def heal(self) -> None:
        self.without_disk.clear()
        self.with_slow_disk.clear()
        super().heal()

    def check_settled(self) -> None:
        super().check_settled()
        self.check_alarms()

    def check_alarms(self) -> None:
        if self.split_brains:
            raise Violation(f"false alarm: {self.split_brains}")


class AggressiveArbiterSimulation(ArbiterSimulation):
    """A history with aggressive claims, in which only S1a is checked."""

    def __init__(
        self, seed: int, components: Components | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        super().__init__(seed, components or aggressive_components(), focus, trace=trace)

    def check_settled(self) -> None:
        """Skip the liveness check, because two nodes that keep taking each other's locks never serve for long."""
        self.check_alarms()
