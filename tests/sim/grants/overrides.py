"""Simulate a quorum override: the majority fails, the operator overrides quorum on the survivor, and the others return.

An override is justified while every node that could form a majority is powered off or in contact with the overriding
node. In that case two nodes are never active at once, regardless of freezes, restarts and lost datagrams. Once a leader
has answered, the override has ended and any fault may occur.
"""

from functools import partial

from hasys.lease.wire import Grant
from tests.sim.grants.simulation import TIMINGS, LeaseSimulation
from tests.sim.grants.world import NetworkConditions, Violation


class OverrideSimulation(LeaseSimulation):
    """One random history with a quorum override.

    If ``is_justified`` is false, the other nodes are only partitioned away and keep serving.
    """

    is_justified = True

    def configure(self) -> None:
        rng = self.world.rng
        self.timing = TIMINGS["default"]
        self.nodes, self.voters, self.groups = ("n1", "n2"), ("n1", "n2", "w"), ("web",)
        self.lag_probability = 0.0
        self.freeze_probability = 0.0
        self.survivor = rng.choice(("n1", "n2"))
        self.others = [n for n in self.voters if n != self.survivor]
        self.cut_again = False
        self.was_active = False
        """Whether the override has activated the address."""

    def run(self) -> None:
        world, rng = self.world, self.world.rng
        world.run(rng.uniform(1.5, 2.5) * self.ttl)
        if self.is_justified:
            cut_first = {(a, b) for o in self.others for a, b in ((o, self.survivor), (self.survivor, o))}
            if rng.random() < 0.5:  # The others continue without the survivor for a while, so its state is stale.
                world.cuts |= cut_first
                world.run(world.now + rng.uniform(1.0, 2.5) * self.ttl)
            self.fail_others()
            world.cuts -= cut_first
        else:
            world.cuts |= {(a, b) for other in self.others for a, b in ((other, self.survivor), (self.survivor, other))}
        world.run(world.now + rng.choice((0.0, 0.0, rng.uniform(0.0, 2.0))) * self.ttl)
        for _ in range(2):  # The override is refused while the last lease is valid, so the operator retries.
            self.request_override()
            world.run(world.now + rng.uniform(0.5, 1.3) * self.ttl)
        world.run(world.now + rng.uniform(0.0, 2.0) * self.ttl)
        self.record_activity()
        self.disturb_survivor()
        self.restore_others()
        world.run(world.now + 3.0 * self.ttl)
        self.record_activity()
        self.check_override_ended()
        for _ in range(rng.randint(0, 3)):
            getattr(self, rng.choice(("cut", "freeze", "force_election", "reboot", "restart_guard")))(
                rng.choice([*self.machines])
            )
            world.run(world.now + rng.uniform(0.0, 1.0) * self.ttl)
        world.run(world.now + 3.0 * self.ttl)
        self.heal()
        world.run(world.now + 5.0 * self.ttl)
        self.check_settled()

    def fail_others(self) -> None:
        """Power the other machines off, or stop only their stores.

        In the second case, their guards keep their groups until the leases expire.
        """
        power = self.world.rng.random() < 0.6
        for name in self.others:
            machine = self.machines[name]
            if machine.store is not None:
                machine.store.stop()
            if power and machine.guard is not None and machine.kernel is not None:
                machine.guard.stop()
                machine.kernel.power_off()

    def request_override(self) -> None:
        guard, store = self.machines[self.survivor].guard, self.machines[self.survivor].store
        assert guard is not None
        assignment = store.state.groups.get("web") if store else None
        guard.execute(
            lambda: guard.start_override(
                "web", max(assignment.epoch if assignment else 0, guard.run_dir.released_epochs.get("web", 0)) + 1
            )
        )

    def disturb_survivor(self) -> None:
        """Inject faults on the survivor around the time at which the others return, and make the network lossy.

        The network does not delay datagrams, so that a justified override stays justified.
        """
        rng, world = self.world.rng, self.world
        world.network = NetworkConditions(loss=rng.choice((0.0, 0.0, 0.1)), duplicate=0.2)
        machine = self.machines[self.survivor]
        for _ in range(rng.choice((0, 0, 1, 2))):
            when = world.now + rng.uniform(0.0, 2.5) * self.ttl
            kind = rng.choice(("freeze", "freeze", "restart"))
            if kind == "restart":
                world.at(when, partial(self.restart_guard, self.survivor))
            elif machine.guard is not None:
                world.at(when, partial(machine.guard.freeze, rng.uniform(0.1, 2.5) * self.ttl))
        self.freeze_probability = rng.choice((0.0, 0.003))
        if machine.guard is not None:
            machine.guard.setup.freeze_probability = self.freeze_probability

    def restore_others(self) -> None:
        rng, world = self.world.rng, self.world
        if not self.is_justified:
            world.cuts.clear()
            return
        for name in self.others:
            start_time = world.now + rng.uniform(0.0, 1.5) * self.ttl
            world.at(start_time, partial(self.start_store, name))
            guard = self.machines[name].guard
            if guard is not None and not guard.alive:
                world.at(start_time + rng.uniform(0.0, 0.5), partial(self.start_guard, name, wiped=True))
        for _ in range(rng.randint(0, 2)):
            world.at(world.now + rng.uniform(0.3, 2.0) * self.ttl, partial(self.elect, rng.choice(self.voters)))

    def deliver(self, leader: str, grant: Grant) -> None:
        """Deliver the grant, and sometimes cut the survivor off right after a leader's first answer.

        From that answer on, only grants may extend the survivor's lease.
        """
        super().deliver(leader, grant)
        rng, world = self.world.rng, self.world
        if grant.continued and not self.cut_again:
            self.cut_again = True
            if rng.random() < 0.4:
                pairs = {(a, b) for o in self.others for a, b in ((o, self.survivor), (self.survivor, o))}
                world.at(world.now + rng.uniform(0.005, 0.6) * self.ttl, lambda: world.cuts.update(pairs))
                world.at(world.now + 2.5 * self.ttl, lambda: world.cuts.difference_update(pairs))

    def elect(self, name: str) -> None:
        """Start an election at a random time rather than on a timeout."""
        store = self.stores[name]
        if store.alive and store.leading is None:
            store.execute(lambda: store.campaign() if store.alive else None)

    def record_activity(self) -> None:
        run_dir = self.machines[self.survivor].run_dir
        assert run_dir is not None
        if run_dir.overrides and self.world.active_node("web") == self.survivor:
            self.was_active = True

    def check_override_ended(self) -> None:
        """Check that no override renews itself while the guard holds a lease from a leader."""
        guard = self.machines[self.survivor].guard
        if guard is None or not guard.alive or self.world.now < guard.frozen_until or self.world.network.loss:
            return
        lease, _, _ = guard.holder.lease_status(guard.time())
        if lease and any(override.self_renewing for override in guard.holder.overrides().values()):
            raise Violation(f"an override of {self.survivor} renews itself while a leader grants")


class UnjustifiedOverrideSimulation(OverrideSimulation):
    """A history in which the others keep serving and the overriding node is only partitioned from them."""

    is_justified = False


class CleanReturnSimulation(OverrideSimulation):
    """A history in which all other machines, or only the witness, return without further faults.

    Datagrams are still duplicated, delayed and reordered. The group that runs under the override must keep running.
    """

    def run(self) -> None:
        world, rng = self.world, self.world.rng
        world.run(rng.uniform(1.5, 2.5) * self.ttl)
        self.fail_others()
        world.run(world.now + 1.3 * self.ttl)
        self.request_override()
        world.run(world.now + 2.0 * self.ttl)
        self.record_activity()
        run_dir = self.machines[self.survivor].run_dir
        assert run_dir is not None
        override_epochs = {group: override.epoch for group, override in run_dir.overrides.items()}
        world.network = NetworkConditions(duplicate=0.5, delay=0.5, max_delay=0.02)
        self.restore_others()
        world.run(world.now + 4.0 * self.ttl)
        given_up = {
            group: run_dir.released_epochs[group]
            for group, epoch in override_epochs.items()
            if run_dir.released_epochs.get(group, -1) >= epoch
        }
        if self.was_active and (given_up or run_dir.overrides):
            raise Violation(
                f"{self.survivor} swore {override_epochs}, gave up {given_up}, and is left with {run_dir.overrides}"
            )

    def restore_others(self) -> None:
        rng, world = self.world.rng, self.world
        for name in self.others if rng.random() < 0.5 else ["w"]:
            start_time = world.now + rng.uniform(0.0, 1.5) * self.ttl
            world.at(start_time, partial(self.start_store, name))
            guard = self.machines[name].guard
            if guard is not None and not guard.alive:
                world.at(start_time + rng.uniform(0.0, 0.5), partial(self.start_guard, name, wiped=True))

    def deliver(self, leader: str, grant: Grant) -> None:
        """Deliver the grant without cutting the survivor off."""
        LeaseSimulation.deliver(self, leader, grant)
