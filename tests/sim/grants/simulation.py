"""Run one history: create the machines, inject faults drawn from the seed, stop the faults, and check the final
state.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from hasys.lease.arbiter_locks import ArbiterLocks
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_state import HolderState
from hasys.lease.wire import Grant, KeepAlive, decode, encode
from hasys.model.timing import PROFILES, Timing
from tests.sim.grants.consensus import DurableState, Log, Store, StoreEnvironment
from tests.sim.grants.guard import Guard, GuardEnvironment, RunDir, TokenDisk
from tests.sim.grants.kernel import FilterModel, Kernel
from tests.sim.grants.state import Assign, ClusterState, Command, LowerTtlMax, RevokePrevious, SetTiming
from tests.sim.grants.world import Clock, NetworkConditions, Violation, World

CLUSTER = "sim"
KEY = bytes(32)
TIMINGS: Mapping[str, Timing] = {
    "default": replace(PROFILES["default"], ttl=1.0, heartbeat=0.09, keepalive=0.14, leader_fallback=0.35,
                       election_min=0.37, election_max=0.49).check(),
    "slow": replace(PROFILES["default"], ttl=1.6, heartbeat=0.14, keepalive=0.21, leader_fallback=0.5,
                    election_min=0.55, election_max=0.8).check(),
}  # fmt: skip


@dataclass(frozen=True)
class FaultProfile:
    """The faults that a history draws from, their maximum number, and how often its processes freeze.

    Each entry of ``kinds`` is the name of a method of the simulation.
    """

    kinds: tuple[str, ...]
    max_faults: int = 7
    freeze_probabilities: tuple[float, ...] = (0.0, 0.0, 0.002, 0.01)
    """The candidate probabilities of a freeze at each interruptible step of a guard. A history draws one of them."""
    longest_freeze: float = 2.0
    """The longest freeze, in TTLs."""


FAULT_PROFILES: Mapping[str, FaultProfile] = {
    "everything": FaultProfile((
        "restart_store", "reboot", "restart_guard", "freeze", "cut", "cut", "degrade_network", "force_election",
        "force_election", "move", "move", "change_timing",
    )),
    "elections": FaultProfile(("force_election", "force_election", "cut", "cut", "move", "reboot"), 12, (0.0,)),
    "forgetting": FaultProfile(
        ("restart_store", "restart_store", "force_election", "cut", "freeze", "reboot"), 14, (0.0,)
    ),
    "moves": FaultProfile(("move", "move", "move", "force_election", "degrade_network", "restart_guard", "cut"), 14),
    "freezes": FaultProfile(("freeze", "move", "restart_guard"), 4, (0.003, 0.01), 1.2),
    "timings": FaultProfile(("change_timing", "force_election", "cut", "move", "reboot"), 10, (0.0,)),
    "weather": FaultProfile(("degrade_network", "degrade_network", "cut", "move", "force_election"), 10),
}  # fmt: skip
FAULT_PHASE_TTLS, RECOVERY_TTLS = 4.0, 4.2
"""The durations of the phases with and without faults, in TTLs of the initial timing profile."""


@dataclass
class Components:
    """The classes under test, which a mutation can replace."""

    grantor: Callable[..., Grantor] = Grantor
    holder: Callable[..., LeaseHolder] = LeaseHolder
    locks: Callable[..., ArbiterLocks] = ArbiterLocks
    address_filter: Callable[[Kernel], FilterModel] = FilterModel
    store: type[Store] = Store


@dataclass
class Machine:
    """A simulated node or witness."""

    name: str
    clock: Clock
    disk: DurableState
    store: Store | None = None
    kernel: Kernel | None = None
    run_dir: RunDir | None = None
    guard: Guard | None = None
    boot_count: int = 0


class LeaseSimulation(StoreEnvironment):
    """One random history of the lease protocol, determined by its seed."""

    token_disk: TokenDisk | None = None
    """The token disk of the guard that is being started, if the policy uses ownership tokens."""
    guard_class: type[Guard] = Guard
    policy = ""
    recovery_ttls = RECOVERY_TTLS
    """The number of TTLs after the last fault within which every group must be served."""

    def __init__(
        self, seed: int, components: Components | None = None, profile: str = "", *, trace: bool = False
    ) -> None:
        self.components = components or Components()
        self.fault_profile = FAULT_PROFILES[profile or [*FAULT_PROFILES][seed % len(FAULT_PROFILES)]]
        self.world = world = World(seed)
        world.tracing = trace
        self.configure()
        self.ttl = self.timing.ttl
        self.log: Log = ()
        self.assigned_nodes: dict[tuple[str, int], str] = {}
        self.initial = self.final = self.initial_state()
        self.stores: dict[str, Store] = {}
        self.retimed = False
        self.machines = {
            n: Machine(n, self.make_clock(), DurableState()) for n in dict.fromkeys(self.voters + self.nodes)
        }
        for name, machine in self.machines.items():
            if name in self.voters:
                self.start_store(name)
            if name in self.nodes:
                machine.kernel = Kernel(world, name, machine.clock)
                self.start_guard(name, wiped=True)

    def configure(self) -> None:
        """Choose the parameters that the seed determines before the first event."""
        rng = self.world.rng
        self.timing = TIMINGS[rng.choice(("default", "default", "slow"))]
        self.nodes: tuple[str, ...] = ("n1", "n2") if rng.random() < 0.6 else ("n1", "n2", "n3")
        self.voters: tuple[str, ...] = (*self.nodes, "w")[:3]
        self.groups: tuple[str, ...] = ("web", "db")[: rng.choice((1, 1, 2))]
        self.lag_probability = rng.choice((0.0, 0.0, 0.2))
        self.freeze_probability = rng.choice(self.fault_profile.freeze_probabilities)

    def initial_state(self) -> ClusterState:
        return ClusterState(timing=self.timing, ttl_max=self.ttl)

    def make_clock(self) -> Clock:
        return self.world.drifting_clock()

    def stop_seconds(self) -> float:
        """Return the duration of a graceful stop, on the node's clock."""
        return self.world.rng.uniform(0.0, 2.0 if self.world.rng.random() < 0.3 else 0.2)

    # ------------------------------------------------------------------ Processes

    def start_store(self, name: str) -> None:
        machine = self.machines[name]
        machine.store = self.stores[name] = self.components.store(self.world, name, machine.clock, machine.disk, self)

    def start_guard(self, name: str, *, wiped: bool) -> None:
        machine = self.machines[name]
        assert machine.kernel is not None
        if wiped or machine.run_dir is None:
            machine.kernel.power_off()
            machine.run_dir = RunDir()
        machine.boot_count += 1
        setup = GuardEnvironment(
            self.voters,
            lambda store, message: self.send_keepalive(name, store, message),
            lambda: self.read_state(name),
            self.make_holder,
            self.components.address_filter,
            lambda g, e: self.assigned_nodes.get((g, e)),
            self.stop_seconds,
            self.freeze_probability,
            self.fault_profile.longest_freeze * self.ttl,
            self.token_disk,
        )
        machine.guard = self.guard_class(
            self.world, name, machine.kernel, machine.run_dir, f"{name}-{machine.boot_count}", setup
        )

    def make_holder(self, node: str, boot: str, restored: HolderState, remaining: dict[str, float]) -> LeaseHolder:
        nonces = self.world.rng
        return self.components.holder(
            CLUSTER, node, self.voters, self.timing, boot, lambda: nonces.getrandbits(64), restored, remaining
        )

    def make_grantor(self, leader: str) -> Grantor:
        return self.components.grantor(CLUSTER, leader, self.nodes, self.timing, policy=self.policy)

    # ------------------------------------------------------------------ Messages

    def send_keepalive(self, node: str, store: str, message: KeepAlive) -> None:
        sent = self.round_trip(message)
        self.world.send(node, store, lambda: self.stores[store].execute(lambda: self.stores[store].on_keepalive(sent)))

    def round_trip[MessageT: (KeepAlive, Grant)](self, message: MessageT) -> MessageT:
        """Return ``message``, encoded and decoded in every fifth history so that the wire format's rounding applies."""
        if self.world.seed % 5:
            return message
        decoded = decode(encode(message, KEY), CLUSTER, lambda node: KEY)
        assert isinstance(decoded, type(message))
        return decoded

    def deliver(self, leader: str, grant: Grant) -> None:
        sent = self.round_trip(grant)

        def arrive() -> None:
            guard = self.machines[grant.node].guard
            if guard is not None:
                guard.execute(lambda: guard.receive_grant(sent))

        self.world.send(leader, grant.node, arrive)

    def read_state(self, node: str) -> ClusterState | None:
        """Return the agent's view: the state of a random reachable store, which may be stale."""
        reachable = [s for s in self.stores.values() if s.alive and (s.name, node) not in self.world.cuts]
        return self.world.rng.choice(reachable).state if reachable else None

    def on_applied(self, log: Log) -> None:
        """Check the model's own state machine safety for an applied prefix, and record the node of each epoch."""
        shorter = min(len(log), len(self.log))
        if log[:shorter] != self.log[:shorter]:
            raise Violation("the model's Raft is broken: two different prefixes were applied")
        for _, command in log[len(self.log) :]:
            if command is not None:
                self.final = self.final.after(command)
                for group, assignment in self.final.groups.items():
                    self.assigned_nodes.setdefault((group, assignment.epoch), assignment.node)
        if len(log) > len(self.log):
            self.log = log

    # ------------------------------------------------------------------ The leader's controller

    def run_controller(self, store: Store) -> None:
        if store.leadership_proof() is None:
            return
        for group in self.groups:
            command = self.next_command(store, group)
            if command is not None:
                store.propose(command)
                return
        state = store.state
        if (
            state.timing is not None
            and state.ttl_max > state.timing.ttl
            and store.grantor.is_timing_settled(store.time())
        ):
            store.propose(LowerTtlMax(state.timing))

    def next_command(self, store: Store, group: str) -> Command | None:
        """Return the command that the controller proposes for ``group``, or ``None``."""
        now = store.time()
        facts = store.grantor.facts(now)
        healthy = [
            n for n in self.nodes if facts[n].confirming and facts[n].since_contact < store.timing.suspicion_timeout
        ]
        assignment = store.state.groups.get(group)
        if assignment is None:
            return Assign(group, 0, self.world.rng.choice(healthy), True) if healthy else None
        overriding = [
            n
            for n in self.nodes
            if facts[n].adopted_overrides.get(group, -1) >= (assignment.epoch if n == assignment.node else 0)
        ]
        if overriding:
            return Assign(
                group, assignment.epoch, overriding[0], True, above=facts[overriding[0]].adopted_overrides[group]
            )
        lost = facts[assignment.node].since_contact > store.timing.suspicion_timeout
        if lost or facts[assignment.node].released.get(group, -1) >= assignment.epoch:
            others = [n for n in healthy if n != assignment.node] or healthy
            return Assign(group, assignment.epoch, self.world.rng.choice(others), True) if others else None
        if not assignment.revoked and assignment.previous_node:
            previous = facts[assignment.previous_node]
            if previous.since_contact > store.timing.suspicion_timeout or self.world.rng.random() < 0.02:
                return RevokePrevious(group, assignment.epoch)
        return None

    # ------------------------------------------------------------------ Faults

    def inject_fault(self) -> None:
        """Inject one random fault now."""
        rng = self.world.rng
        name = rng.choice([*self.machines])
        getattr(self, rng.choice(self.fault_profile.kinds))(name)

    def restart_store(self, name: str) -> None:
        store = self.machines[name].store
        if store is not None and store.alive:
            self.world.log(f"FAULT store {name} restarts")
            store.stop()
            self.world.at(self.world.now + self.world.rng.uniform(0.0, 0.6), lambda: self.start_store(name))

    def restart_guard(self, name: str) -> None:
        guard = self.machines[name].guard
        if guard is not None and guard.alive:
            self.world.log(f"FAULT guard {name} restarts")
            guard.stop()
            self.world.at(
                self.world.now + self.world.rng.uniform(0.0, 0.5), lambda: self.start_guard(name, wiped=False)
            )

    def reboot(self, name: str) -> None:
        machine = self.machines[name]
        if (machine.store is not None and not machine.store.alive) or (
            machine.guard is not None and not machine.guard.alive
        ):
            return
        self.world.log(f"FAULT {name} loses power")
        downtime = self.world.rng.uniform(0.3, 2.5) * self.ttl
        if machine.store is not None:
            machine.store.stop()
            self.world.at(self.world.now + downtime, lambda: self.start_store(name))
        if machine.guard is not None and machine.kernel is not None:
            machine.guard.stop()
            machine.kernel.power_off()
            self.world.at(self.world.now + downtime, lambda: self.start_guard(name, wiped=True))

    def freeze(self, name: str) -> None:
        machine, rng = self.machines[name], self.world.rng
        seconds = rng.uniform(0.05, 2.5) * self.ttl
        which = rng.choice(("store", "guard", "both"))
        self.world.log(f"FAULT {name} {which} frozen for {seconds:.3f}")
        if machine.store is not None and which != "guard":
            machine.store.freeze(seconds)
        if machine.guard is not None and which != "store":
            machine.guard.freeze(seconds)

    def cut(self, name: str) -> None:
        """Temporarily cut the node off from one peer or from all, in one direction or both."""
        rng, cuts = self.world.rng, self.world.cuts
        others = [n for n in self.machines if n != name]
        if rng.random() < 0.6:
            others = [rng.choice(others)]
        directions = rng.choice(((0,), (1,), (0, 1)))
        pairs = {(name, o) for o in others if 0 in directions} | {(o, name) for o in others if 1 in directions}
        self.world.log(f"FAULT cut {sorted(pairs)}")
        cuts |= pairs
        self.world.at(self.world.now + rng.uniform(0.2, 3.0) * self.ttl, lambda: cuts.difference_update(pairs))

    def degrade_network(self, name: str) -> None:
        """Make the network lose, duplicate and delay datagrams for a while."""
        rng, world = self.world.rng, self.world
        world.network = NetworkConditions(
            rng.choice((0.0, 0.1, 0.5)), rng.choice((0.0, 0.3)), rng.choice((0.0, 0.1, 0.5)), rng.uniform(0.1, 2.5)
        )  # fmt: skip
        world.log(f"FAULT {world.network}")

        def restore() -> None:
            world.network = NetworkConditions()

        world.at(world.now + rng.uniform(0.3, 2.0) * self.ttl, restore)

    def force_election(self, name: str) -> None:
        store = self.stores[self.world.rng.choice(self.voters)]
        if store.leading is None:
            store.execute(lambda: store.campaign() if store.alive else None)

    def leaders(self) -> list[Store]:
        """Return all stores that believe that they are the leader."""
        return [s for s in self.stores.values() if s.alive and s.leading is not None]

    @property
    def movable_groups(self) -> tuple[str, ...]:
        return self.groups

    def move(self, name: str) -> None:
        """Start a switchover, possibly before the previous one has finished."""
        rng = self.world.rng
        group = rng.choice(self.movable_groups)
        for store in self.leaders():
            assignment = store.state.groups.get(group)
            if assignment is not None:
                target = rng.choice([n for n in self.nodes if n != assignment.node])
                revoke = rng.random() < 0.2
                store.execute(partial(store.propose, Assign(group, assignment.epoch, target, revoke)))

    def change_timing(self, name: str) -> None:
        """Switch to a random timing profile, at most once per history."""
        timing = TIMINGS[self.world.rng.choice([*TIMINGS])]
        for store in self.leaders():
            if store.timing != timing and not self.retimed:
                self.retimed = True
                store.execute(partial(store.propose, SetTiming(timing)))

    # ------------------------------------------------------------------ Running

    def run(self) -> None:
        """Run the history. Raise :class:`Violation` if an invariant is violated."""
        world, rng = self.world, self.world.rng
        warmup = rng.uniform(1.2, 2.2) * self.ttl
        end = warmup + FAULT_PHASE_TTLS * self.ttl
        for _ in range(rng.randint(1, self.fault_profile.max_faults)):
            world.at(warmup + rng.uniform(0.0, FAULT_PHASE_TTLS * 0.8) * self.ttl, self.inject_fault)
        world.run(end)
        self.heal()
        world.run(
            end + self.recovery_ttls * max(t.ttl for t in (self.timing, *(TIMINGS.values() if self.retimed else ())))
        )
        self.check_settled()

    def heal(self) -> None:
        """Stop all faults except clock drift. Processes that are down restart on their own."""
        world = self.world
        world.log("HEALED")
        world.network = NetworkConditions()
        world.cuts.clear()
        self.freeze_probability = 0.0
        for machine in self.machines.values():
            if machine.guard is not None:
                machine.guard.setup.freeze_probability = 0.0
            for process in (machine.store, machine.guard):
                if process is not None:
                    process.frozen_until = min(process.frozen_until, world.now)
                    process.thaw()

    def check_settled(self) -> None:
        """Check liveness: each group is active on the node that the committed state assigns it to."""
        for group in self.groups:
            holder = self.world.active_node(group)
            assignment = self.final.groups.get(group)
            if holder is None or assignment is None or holder != assignment.node:
                raise Violation(
                    f"L1: {group} speaks on {holder}, assigned {assignment}, "
                    f"{self.recovery_ttls} TTL after the last fault"
                )


def run_simulation(seed: int, components: Components | None = None, profile: str = "") -> LeaseSimulation:
    """Run one seed. The seed selects the fault profile unless ``profile`` names one."""
    simulation = LeaseSimulation(seed, components, profile)
    simulation.run()
    return simulation
