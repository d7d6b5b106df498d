"""Histories with an operator's oath: the majority dies, the operator swears on what is left, the others return.

While the oath is true (whoever could form a majority is off, or heard by the sworn node) two nodes never speak,
whatever freezes, restarts and gets lost. Once a leader has answered, the oath is over and every fault may come.
"""

from __future__ import annotations

from functools import partial

from hasys.lease.wire import Grant
from tests.sim.grants.history import TIMINGS, LeaseSimulation
from tests.sim.grants.world import NetworkConditions, Violation


class OverrideSimulation(LeaseSimulation):
    """One seed. ``is_justified``: the oath is; else the others are only cut off, and serve."""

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
        """The oath let the address speak."""

    def run(self) -> None:
        world, rng = self.world, self.world.rng
        world.run(rng.uniform(1.5, 2.5) * self.ttl)
        if self.is_justified:
            cut_first = {(a, b) for o in self.others for a, b in ((o, self.survivor), (self.survivor, o))}
            if rng.random() < 0.5:  # the others went on without it for a while: it knows less than they decided
                world.cuts |= cut_first
                world.run(world.now + rng.uniform(1.0, 2.5) * self.ttl)
            self.fail_others()
            world.cuts -= cut_first
        else:
            world.cuts |= {(a, b) for other in self.others for a, b in ((other, self.survivor), (self.survivor, other))}
        world.run(world.now + rng.choice((0.0, 0.0, rng.uniform(0.0, 2.0))) * self.ttl)
        for _ in range(2):  # refused while the last lease runs; the operator types it again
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
        """Their power, or their stores alone: then a guard among them keeps what it holds until its lease ends."""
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
                "web", max(assignment.epoch if assignment else 0, guard.run_dir.min_epochs.get("web", 0)) + 1
            )
        )

    def disturb_survivor(self) -> None:
        """Faults of the sworn node around the return of the others, and a network that loses (in time: true oaths)."""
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
        """Right after the first answer of a leader the sworn node may be cut off: from then on grants alone count."""
        super().deliver(leader, grant)
        rng, world = self.world.rng, self.world
        if grant.continued and not self.cut_again:
            self.cut_again = True
            if rng.random() < 0.4:
                pairs = {(a, b) for o in self.others for a, b in ((o, self.survivor), (self.survivor, o))}
                world.at(world.now + rng.uniform(0.005, 0.6) * self.ttl, lambda: world.cuts.update(pairs))
                world.at(world.now + 2.5 * self.ttl, lambda: world.cuts.difference_update(pairs))

    def elect(self, name: str) -> None:
        """Chance, not a time-out, begins an election."""
        store = self.stores[name]
        if store.alive and store.leading is None:
            store.execute(lambda: store.campaign() if store.alive else None)

    def record_activity(self) -> None:
        run_dir = self.machines[self.survivor].run_dir
        assert run_dir is not None
        if run_dir.overrides and self.world.active_node("web") == self.survivor:
            self.was_active = True

    def check_override_ended(self) -> None:
        """A leader that is heard has the last word: no oath renews itself beside it."""
        guard = self.machines[self.survivor].guard
        if guard is None or not guard.alive or self.world.now < guard.frozen_until or self.world.network.loss:
            return
        lease, _, _ = guard.holder.lease_status(guard.time())
        if lease and any(override.self_renewing for override in guard.holder.overrides().values()):
            raise Violation(f"an oath of {self.survivor} renews itself while a leader grants")


class UnjustifiedOverrideSimulation(OverrideSimulation):
    """The others serve; the sworn node is merely cut off from them."""

    is_justified = False


class CleanReturnSimulation(OverrideSimulation):
    """The others come back, or the witness alone does; nothing fails but that datagrams are doubled, late, and out of
    order. What serves on the operator's word goes on."""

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
            group: run_dir.min_epochs[group]
            for group, epoch in override_epochs.items()
            if run_dir.min_epochs.get(group, -1) >= epoch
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
        """No cut."""
        LeaseSimulation.deliver(self, leader, grant)
