"""Groups with a shared disk: what the kernel of a node has in use outlives its lease, and an unmount may hang.

The checks: no disk is in use on two nodes (S1b, while guards run), and a healed cluster serves. Real are the Granter,
the Keeper and their datagrams; the rest follows hasys/guard/core.py and lastresort.py.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.assignments import Assignments
from hasys.lease.effects import Effect, Permit, StaleEpoch
from hasys.lease.wire import Grant, KeepAlive
from tests.sim.grants.guard import Guard
from tests.sim.grants.history import Components, FaultProfile, LeaseSimulation
from tests.sim.grants.kernel import Kernel
from tests.sim.grants.state import Assign, ClusterState, Command
from tests.sim.grants.world import Violation, World

UNMOUNT_TIMEOUT_SECONDS = 0.3
"""Seconds: ``unmountTimeout``."""
MARGIN_SECONDS = 0.6
"""Seconds that others wait longer: a guard may be away for half a second."""
UNMOUNT_POLL_SECONDS = 0.05
"""Seconds between looks at a disk that does not go."""
FOREVER = 1e9

DISK_PROFILES: Mapping[str, FaultProfile] = {
    "isolation": FaultProfile(("isolate",), 2, (0.0,)),
    "lonely": FaultProfile(("isolate", "isolate", "restart_guard", "force_election", "move"), 5, (0.0,)),
    "moves": FaultProfile(
        ("move", "move", "force_election", "bad_weather", "restart_guard", "cut", "isolate"), 10, (0.0,)
    ),
    "everything": FaultProfile(
        ("restart_store", "reboot", "restart_guard", "cut", "force_election", "move"), 10, (0.0,)
    ),
}
"""Without frozen guards: S1b holds while they run."""


@dataclass(frozen=True)
class DiskState(ClusterState):
    """Each group has a disk, and the record names all who had it."""

    def __post_init__(self) -> None:
        overrun = self.ttl_max + UNMOUNT_TIMEOUT_SECONDS + MARGIN_SECONDS
        groups = {g: replace(a, overrun=overrun) for g, a in self.groups.items()}
        object.__setattr__(self, "groups", groups)
        object.__setattr__(self, "assignments", Assignments(groups))

    def after(self, command: Command) -> ClusterState:
        state = super().after(command)
        if isinstance(command, Assign) and state is not self and command.group in self.groups:
            old, new = self.groups[command.group], state.groups[command.group]
            earlier = tuple((n, e) for n, e in old.previous_holders if n not in (new.node, new.previous_node))
            return replace(state, groups={**state.groups, command.group: replace(new, earlier=earlier)})
        return state


@dataclass
class SharedDisks:
    """The disks, one for each group, and what every kernel does with them."""

    world: World
    may_hang: bool = True
    """An unmount may hang."""
    mounts: dict[tuple[str, str], float] = field(default_factory=dict)
    """(group, node) -> true time when an unmount that has begun is done; FOREVER: none has."""

    def mount(self, group: str, node: str) -> None:
        for g, other in self.mounts:
            if g == group and other != node:
                raise Violation(f"S1b: {node} uses the disk of {group} at {self.world.now:.6f}, and so does {other}")
        self.mounts[group, node] = FOREVER

    def try_unmount(self, group: str, node: str) -> bool:
        """Ask for it; it may take long, or hang until the disk is well again."""
        end = self.mounts.get((group, node))
        if end is None:
            return True
        if end == FOREVER:
            rng = self.world.rng
            duration = rng.choice((0.0, 0.02, rng.uniform(0.0, 4.0), FOREVER / 2)) if self.may_hang else 0.01
            end = self.mounts[group, node] = self.world.now + duration
            self.world.log(f"{node} unmounts {group}: {duration:.3f} s")
        if end > self.world.now:
            return False
        del self.mounts[group, node]
        return True

    def on_power_off(self, node: str) -> None:
        for group, other in [*self.mounts]:
            if other == node:
                del self.mounts[group, other]

    def heal(self) -> None:
        self.may_hang = False
        self.mounts = {key: end if end == FOREVER else self.world.now for key, end in self.mounts.items()}


class DiskKernel(Kernel):
    shared: SharedDisks

    def power_off(self) -> None:
        super().power_off()
        self.shared.on_power_off(self.node)


class DiskGuard(Guard):
    """``simulation`` is set before it is made."""

    simulation: SharedDiskSimulation

    def receive_grant(self, grant: Grant) -> Iterator[None]:
        yield from super().receive_grant(grant)
        self.simulation.lease_ends[self.node] = self.holder.last_right_end("")

    def apply_effects(self, effects: list[Effect]) -> Iterator[None]:
        for effect in effects:
            if isinstance(effect, Permit):
                self.simulation.permitted[self.node][effect.group] = effect.epoch
            yield from super().apply_effects([effect])
            if isinstance(effect, Permit):
                yield from self.mount(effect)

    def mount(self, permit: Permit) -> Iterator[None]:
        """The agent, right after it asked."""
        try:
            state = self.holder.permit_state(permit.group, permit.epoch, self.time())
        except StaleEpoch:
            return
        if state == "permitted":
            yield
            self.world.log(f"{self.node} mounts {permit.group}")
            self.simulation.shared.mount(permit.group, self.node)

    def release(self, group: str, epoch: int) -> Iterator[None]:
        self.kernel.delete(group)
        if self.simulation.is_unmount_overdue(self, group):
            self.simulation.reset_machine(self.node)
            return
        if not self.simulation.shared.try_unmount(group, self.node):
            self.world.at(
                self.world.now + UNMOUNT_POLL_SECONDS, lambda: self.execute(lambda: self.release(group, epoch))
            )
            return
        self.simulation.permitted[self.node].pop(group, None)
        yield from super().release(group, epoch)

    def register_plan(self, group: str, epoch: int, version: int) -> Iterator[None]:
        plan = self.run_dir.plans.get(group)
        if plan is not None and plan.epoch < epoch and not self.simulation.shared.try_unmount(group, self.node):
            return  # what an older epoch left goes first
        yield from super().register_plan(group, epoch, version)


class SharedDiskSimulation(LeaseSimulation):
    """See the module."""

    guard_class = DiskGuard
    recovery_ttls = 14.0
    shared: SharedDisks

    def __init__(self, seed: int, parts: Components | None = None, focus: str = "", *, trace: bool = False) -> None:
        self.permitted: dict[str, dict[str, int]] = {}
        self.lease_ends: dict[str, float] = {}
        super().__init__(seed, parts, focus, trace=trace)

    def configure(self) -> None:
        self.fault_profile = [*DISK_PROFILES.values()][self.world.seed % len(DISK_PROFILES)]
        super().configure()
        self.shared = SharedDisks(self.world)

    def initial_state(self) -> ClusterState:
        return DiskState(timing=self.timing, ttl_max=self.ttl)

    def start_guard(self, name: str, *, wiped: bool) -> None:
        machine = self.machines[name]
        if not isinstance(machine.kernel, DiskKernel):
            machine.kernel = DiskKernel(self.world, name, machine.clock)
            machine.kernel.shared = self.shared
        if wiped:
            self.permitted[name] = {}
            self.lease_ends.pop(name, None)
        DiskGuard.simulation = self
        super().start_guard(name, wiped=wiped)
        assert machine.guard is not None
        machine.guard.holder.previous_lease_end = self.lease_ends.get(name, machine.guard.time())

    def send_keepalive(self, node: str, store: str, message: KeepAlive) -> None:
        guard = self.machines[node].guard
        fencing = guard.holder.epochs.fencing if guard is not None else {}
        lingering = tuple((g, e, g in fencing) for g, e in self.permitted[node].items())
        super().send_keepalive(node, store, replace(message, lingering=lingering))

    def is_unmount_overdue(self, guard: DiskGuard, group: str) -> bool:
        is_mounted = (group, guard.node) in self.shared.mounts
        return is_mounted and guard.time() >= guard.holder.last_right_end(group) + UNMOUNT_TIMEOUT_SECONDS

    def isolate(self, name: str) -> None:
        """Off from everybody, both ways, for long."""
        world, others = self.world, [n for n in self.machines if n != name]
        world.log(f"FAULT {name} is alone")
        pairs = {(name, o) for o in others} | {(o, name) for o in others}
        world.cuts |= pairs
        world.at(world.now + world.rng.uniform(1.0, 4.0) * self.ttl, lambda: world.cuts.difference_update(pairs))

    def reset_machine(self, name: str) -> None:
        """The last resort: nothing of it is written back."""
        self.world.log(f"{name} ENDS ITSELF")
        machine = self.machines[name]
        downtime = self.world.rng.uniform(0.3, 2.5) * self.ttl
        if machine.store is not None and machine.store.alive:
            machine.store.stop()
            self.world.at(self.world.now + downtime, lambda: self.start_store(name))
        assert machine.guard is not None
        assert machine.kernel is not None
        machine.guard.stop()
        machine.kernel.power_off()
        self.world.at(self.world.now + downtime, lambda: self.start_guard(name, wiped=True))

    def heal(self) -> None:
        super().heal()
        self.shared.heal()
