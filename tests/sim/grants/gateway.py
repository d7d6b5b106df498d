"""Simulate two voters behind a router under the ``gateway`` policy (docs/development/architecture/pairs.md).

The real lease holder, grantor, pair lease and gateway rights run in virtual time. In addition to the two-node faults,
cables break in one direction or both, frames are lost, the router or the switch reboots, echoes are filtered, and the
records are written slowly or not at all. S1a must hold at every step, no acknowledged write may be lost, and every
group must be served once the faults have stopped.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from hasys.lease.gateway_lease import PairLease
from hasys.lease.gateway_rights import GatewayRights
from hasys.lease.gateway_wire import Echo, GatewayCodec, Heartbeat
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect, SplitBrainDetected
from hasys.lease.sole_owner_records import RecordFile, SoleOwnerRecords
from hasys.model.errors import Refused
from tests.sim.grants import rights
from tests.sim.grants.arbiter import ArbiterSimulation
from tests.sim.grants.gateway_data import ReplicatedCounter
from tests.sim.grants.gateway_network import NODES, RouterNetwork, peer_of
from tests.sim.grants.guard import Guard
from tests.sim.grants.simulation import KEY, Components, FaultProfile
from tests.sim.grants.tokens import TwoNodeSimulation
from tests.sim.grants.world import Violation

FAULT_PHASE_TTLS, LONGEST_FAULT_TTLS, RECOVERY_TTLS = 16.0, 9.0, 7.0
GATEWAY_PROFILES: Mapping[str, FaultProfile] = {
    "everything": FaultProfile((
        "restart_store", "reboot", "reboot", "restart_guard", "freeze", "cut", "link", "degrade_network", "move",
        "force_election", "blackout", "pull_cable", "pull_cable", "lose_frames", "reboot_router", "reboot_switch",
        "filter_echoes", "break_replication", "toggle_direct_link", "change_timing",
    ), 9, (0.0, 0.0, 0.0005)),
    "cables": FaultProfile(
        ("pull_cable", "pull_cable", "lose_frames", "reboot_router", "reboot_switch", "toggle_direct_link"), 6, (0.0,)
    ),
    "power": FaultProfile(("reboot", "reboot", "pull_cable", "restart_guard", "break_replication", "move"), 7, (0.0,)),
    "freezes": FaultProfile(("freeze", "long_freeze", "pull_cable", "degrade_network", "move"), 6, (0.0, 0.001), 2.5),
}  # fmt: skip


class FastGatewayHolder(LeaseHolder):
    """A lease holder that restarts its own groups soon after a boot. Safety never depends on that delay."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.isolation_timeout = 2.0 * self.ttl


@dataclass
class GatewayComponents(Components):
    """The classes under test, which a mutation can replace."""

    holder: Callable[..., LeaseHolder] = FastGatewayHolder
    lease: type[PairLease] = PairLease
    records: type[SoleOwnerRecords] = SoleOwnerRecords
    gateway_rights: type[GatewayRights] = GatewayRights


class GatewayProcess:
    """The part of one guard that corresponds to :class:`hasys.guard.gateway.Gateway`."""

    def __init__(self, simulation: GatewaySimulation, guard: Guard) -> None:
        self.simulation, self.guard, self.world, self.holder = simulation, guard, simulation.world, guard.holder
        self.node, components, rng = guard.node, simulation.gateway_components, simulation.world.rng
        self.codec = GatewayCodec("sim", self.node, peer_of(self.node), KEY)
        self.rights = components.gateway_rights(
            self.holder,
            peer_of(self.node),
            components.lease(self.holder.ttl, lambda: rng.getrandbits(64)),
            components.records(simulation.record_files[self.node]),
            guard.time(),
        )
        self.send_at: float | None = None
        guard.execute(self.send)

    def send(self) -> Iterator[None]:
        yield
        network, now = self.simulation.network, self.guard.time()
        self.rights.lease.router = network.router_macs[self.node]
        self.rights.standbys = self.simulation.standby_groups(self.node)
        effects = self.guard.call_holder(rights.LOCK, lambda: self.rights.update(now))
        heartbeat, echo = self.rights.next_datagrams(now)
        self.send_at = None
        yield
        peer = peer_of(self.node)
        if self.world.seed % 5 == 0:
            decoded = self.simulation.processes.get(peer, self).codec
            if decoded is not self.codec:
                assert decoded.decode(self.codec.encode_heartbeat(heartbeat)) == heartbeat
        network.send_heartbeat(self.node, lambda: self.simulation.processes[peer].receive(heartbeat))
        yield
        if echo is not None:
            network.send_echo(self.node, lambda: self.simulation.processes[self.node].receive(echo))
        yield from self.finish_step(effects)

    def receive(self, message: Heartbeat | Echo) -> None:
        if isinstance(message, Echo):
            self.step(lambda now: self.rights.on_echo(message, now))
        elif self.simulation.has_wrong_key:
            self.step(lambda now: self.rights.lease.on_wrong_key(now) or [])
        elif self.rights.lease.is_new(message):
            self.step(lambda now: self.rights.on_heartbeat(message, now))

    def step(self, call: Callable[[float], list[Effect]]) -> None:
        def work() -> Iterator[None]:
            yield
            yield from self.finish_step(self.guard.call_holder(rights.LOCK, lambda: call(self.guard.time())))

        self.guard.execute(work)

    def set_standalone(self, group: str, *, standalone: bool) -> bool:
        """Answer the agent's request, or return False while the guard cannot respond."""
        if self.guard.is_busy or self.world.now < self.guard.frozen_until:
            return False
        return self.rights.set_standalone(group, standalone, self.guard.time())

    def finish_step(self, effects: list[Effect]) -> Iterator[None]:
        self.simulation.split_brains += [e for e in effects if isinstance(e, SplitBrainDetected)]
        yield from self.guard.apply_effects(effects)
        yield from self.take_over_won_groups()
        if (content := self.rights.records.next_write()) is not None:
            self.write_records(content)
        send_at = self.rights.next_send_at
        if self.send_at is None or send_at < self.send_at:
            self.send_at = send_at
            self.world.at(
                self.guard.clock.to_true(send_at) + 1e-6,
                lambda: self.guard.execute(self.send) if self.send_at == send_at else None,
            )

    def take_over_won_groups(self) -> Iterator[None]:
        run_dir = self.guard.run_dir
        for group in self.rights.won_groups(self.guard.time()):
            state, plan = self.simulation.last_read.get(self.node), run_dir.plans.get(group)
            epochs = [run_dir.released_epochs.get(group, 0), state.groups[group].epoch if state else 0]
            try:
                override = self.holder.take_over(group, max(*epochs, plan.epoch if plan else 0) + 1, self.guard.time())
            except Refused:
                continue
            yield
            run_dir.overrides[group] = override
            run_dir.taken_over.add(group)
            self.world.log(f"{self.node} takes {group} over as {override.epoch}")
            self.simulation.takeover_count += 1
            yield from self.guard.register_plan(group, override.epoch, 1)

    def write_records(self, content: RecordFile) -> None:
        """Replace the file at a random instant during the write, which may fail before or after that."""
        simulation, rng = self.simulation, self.world.rng
        seconds = simulation.record_write_seconds(self.node)
        fails = simulation.slow_disks and rng.random() < 0.1

        def replace_file() -> None:
            if self.guard.alive and not (fails and rng.random() < 0.5):
                self.world.log(f"{self.node} disk: records {content}")
                simulation.record_files[self.node] = content

        def on_written(now: float) -> list[Effect]:
            self.rights.records.on_written(succeeded=not fails)
            return self.rights.update(now)

        self.world.at(self.world.now + rng.uniform(0.5, 1.0) * seconds, replace_file)
        self.world.at(self.world.now + seconds, partial(self.step, on_written))


class GatewaySimulation(ArbiterSimulation):
    """One random history of two nodes behind a router."""

    fault_profiles = GATEWAY_PROFILES
    policy = "gateway"
    recovery_ttls = RECOVERY_TTLS
    fencing_wait = 0.0
    has_wrong_key = False

    def __init__(
        self, seed: int, components: GatewayComponents | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        self.gateway_components = components or GatewayComponents()
        self.processes: dict[str, GatewayProcess] = {}
        self.record_files = dict.fromkeys(NODES, RecordFile())
        self.counters: dict[str, ReplicatedCounter] = {}
        self.token_groups: dict[str, set[str]] = {node: set() for node in NODES}
        super().__init__(seed, self.gateway_components, focus, trace=trace)
        self.counters = {group: ReplicatedCounter(self, group) for group in self.groups}
        self.write_data()

    def configure(self) -> None:
        super().configure()
        self.network = RouterNetwork(self.world, has_direct_link=self.world.rng.random() < 0.3)

    def start_guard(self, name: str, *, wiped: bool) -> None:
        TwoNodeSimulation.start_guard(self, name, wiped=wiped)
        guard = self.machines[name].guard
        assert guard is not None
        self.processes[name] = GatewayProcess(self, guard)

    @property
    def powered_off(self) -> set[str]:
        """The nodes on which neither the guard nor the store runs."""
        return {n for n in NODES if not self.processes[n].guard.alive and not self.stores[n].alive}

    def record_write_seconds(self, node: str) -> float:
        return self.disk_write_seconds()

    def standby_groups(self, node: str) -> Mapping[str, float]:
        stale = {group for group, counter in self.counters.items() if node in counter.known_stale}
        return dict.fromkeys(sorted(super().standby_groups(node).keys() - stale), self.fencing_wait)

    def check_disks(self) -> None:
        for node, tokens in self.disks.items():
            for group in (self.token_groups[node] - tokens.keys()) & self.counters.keys():
                self.counters[group].on_token_removed(node)
            self.token_groups[node] = set(tokens)

    def write_data(self) -> None:
        for counter in self.counters.values():
            counter.step()
        self.later(self.ttl / 10, self.write_data)

    # ------------------------------------------------------------------ Faults

    def fault_seconds(self) -> float:
        """Return the duration of a fault. Many end at about the moment of a takeover, where the races are."""
        rng = self.world.rng
        return rng.uniform(*rng.choice(((0.3, 4.5), (4.9, 5.6), (5.6, LONGEST_FAULT_TTLS)))) * self.ttl

    def for_a_while(self, text: str, start: Callable[[], object], end: Callable[[], object]) -> None:
        """Inject a network fault that may last long enough for a takeover."""

        def change(step: Callable[[], object], note: str) -> None:
            self.world.log(f"{note} {text}")
            step()
            self.network.apply_to_stores()

        change(start, "FAULT")
        self.later(self.fault_seconds(), partial(change, end, "END OF"))

    def set_loss(self, nodes: tuple[str, ...], probability: float) -> None:
        """Lose the nodes' frames in one direction or both."""
        network = self.network
        directions = self.world.rng.choice((("send_loss",), ("receive_loss",), ("send_loss", "receive_loss")))

        def set_to(value: float) -> None:
            for direction in directions:
                getattr(network, direction).update(dict.fromkeys(nodes, value))

        self.for_a_while(f"{directions} {probability} on {nodes}", partial(set_to, probability), partial(set_to, 0.0))

    def pull_cable(self, name: str) -> None:
        self.set_loss((name,), 1.0)

    def lose_frames(self, name: str) -> None:
        self.set_loss((name,), self.world.rng.uniform(0.1, 0.9))

    def reboot_switch(self, name: str) -> None:
        self.set_loss(NODES, 1.0)

    def reboot_router(self, name: str) -> None:
        set_router = partial(setattr, self.network, "is_router_up")
        self.for_a_while("router down", partial(set_router, False), partial(set_router, True))

    def filter_echoes(self, name: str) -> None:
        nodes = self.network.without_echoes
        self.for_a_while(f"no echoes on {name}", partial(nodes.add, name), partial(nodes.discard, name))

    def toggle_direct_link(self, name: str) -> None:
        self.network.has_direct_link ^= True
        self.network.apply_to_stores()

    def break_replication(self, name: str) -> None:
        set_replicating = partial(setattr, self.counters[self.world.rng.choice(self.groups)], "is_replicating")
        self.for_a_while("no replication", partial(set_replicating, False), partial(set_replicating, True))

    def long_freeze(self, name: str) -> None:
        seconds = self.world.rng.uniform(4.0, LONGEST_FAULT_TTLS) * self.ttl
        self.world.log(f"FAULT {name} frozen for {seconds:.3f}")
        self.stores[name].freeze(seconds)
        self.processes[name].guard.freeze(seconds)

    def reboot(self, name: str) -> None:
        if self.processes[name].guard.alive and self.stores[name].alive:
            self.world.log(f"FAULT {name} loses power")
            self.set_power(name, on=False)
            self.later(self.fault_seconds(), partial(self.set_power, name, on=True))

    def run(self) -> None:
        world, rng = self.world, self.world.rng
        start = rng.uniform(2.0, 3.5) * self.ttl
        for _ in range(rng.randint(1, self.fault_profile.max_faults)):
            world.at(start + rng.uniform(0.0, FAULT_PHASE_TTLS) * self.ttl, self.inject_fault)
        world.run(start + (FAULT_PHASE_TTLS + LONGEST_FAULT_TTLS) * self.ttl)
        self.heal()
        world.run(world.now + RECOVERY_TTLS * (self.final.timing or self.timing).ttl)
        self.check_settled()

    def heal(self) -> None:
        self.slow_disks = False
        self.network.repair()
        super().heal()

    def check_settled(self) -> None:
        """Check that every group is served, that its Standby is armed again, and that no alarm was false."""
        super().check_settled()
        for group in self.groups:
            standby = peer_of(self.final.groups[group].node)
            if group not in self.processes[standby].rights.armed_groups():
                raise Violation(f"L1: {standby} is not armed for {group} after the last fault")
