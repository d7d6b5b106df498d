"""Simulate groups with a shared disk. A mount outlives its node's lease, and an unmount may hang.

The simulation checks that no disk is in use on two nodes while the guards run (S1b), and that the cluster serves again
once the faults have stopped. The ``Grantor``, the ``LeaseHolder`` and their datagrams are real. The rest models
hasys/guard/core.py and hasys/guard/emergency_reset.py.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.assignments import Assignments
from hasys.lease.holder_actions import Effect, Permit, StaleEpoch
from hasys.lease.wire import Grant, KeepAlive
from tests.sim.grants.guard import Guard
from tests.sim.grants.kernel import Kernel
from tests.sim.grants.simulation import Components, FaultProfile, LeaseSimulation
from tests.sim.grants.state import Assign, ClusterState, Command
from tests.sim.grants.world import Violation, World

UNMOUNT_TIMEOUT_SECONDS = 0.3
"""The value of ``unmountTimeout``."""
MARGIN_SECONDS = 0.6
"""The additional time that other nodes wait, because a guard may be down for half a second."""
UNMOUNT_POLL_SECONDS = 0.05
"""The interval between checks of a disk whose unmount has not finished."""
FOREVER = 1e9

DISK_PROFILES: Mapping[str, FaultProfile] = {
    "isolation": FaultProfile(("isolate",), 2, (0.0,)),
    "lonely": FaultProfile(("isolate", "isolate", "restart_guard", "force_election", "move"), 5, (0.0,)),
    "moves": FaultProfile(
        ("move", "move", "force_election", "degrade_network", "restart_guard", "cut", "isolate"), 10, (0.0,)
    ),
    "everything": FaultProfile(
        ("restart_store", "reboot", "restart_guard", "cut", "force_election", "move"), 10, (0.0,)
    ),
}
"""These profiles never freeze a guard, because S1b holds only while the guards run."""


@dataclass(frozen=True)
class DiskState(ClusterState):
    """A cluster state in which each group has a disk and each assignment lists all of its earlier holders."""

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
    """The shared disks, one per group, and their mounts on all nodes."""

    world: World
    may_hang: bool = True
    """Whether an unmount may hang."""
    mounts: dict[tuple[str, str], float] = field(default_factory=dict)
    """For each pair of group and node, the true time at which its unmount finishes, or ``FOREVER`` if none has
    started.
    """

    def mount(self, group: str, node: str) -> None:
        for g, other in self.mounts:
            if g == group and other != node:
                raise Violation(f"S1b: {node} uses the disk of {group} at {self.world.now:.6f}, and so does {other}")
        self.mounts[group, node] = FOREVER

    def try_unmount(self, group: str, node: str) -> bool:
        """Start the unmount if necessary, and return whether it has finished.

        An unmount may be slow, or may hang until the disk is healthy again.
        """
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
    """A kernel that releases its shared disks when it loses power."""

    shared: SharedDisks

    def power_off(self) -> None:
        super().power_off()
        self.shared.on_power_off(self.node)


class DiskGuard(Guard):
    """A guard that mounts and unmounts shared disks. Set ``simulation`` on the class before creating an instance."""

    simulation: SharedDiskSimulation

    def receive_grant(self, grant: Grant) -> Iterator[None]:
        yield from super().receive_grant(grant)
        self.simulation.lease_ends[self.node] = self.holder.revoked_rights_expire_at("")

    def apply_effects(self, effects: list[Effect]) -> Iterator[None]:
        for effect in effects:
            if isinstance(effect, Permit):
                self.simulation.permitted[self.node][effect.group] = effect.epoch
            yield from super().apply_effects([effect])
            if isinstance(effect, Permit):
                yield from self.mount(effect)

    def mount(self, permit: Permit) -> Iterator[None]:
        """Mount the disk as the agent would, immediately after checking the permit."""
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
            return  # The mount of an older epoch must be released first.
        yield from super().register_plan(group, epoch, version)


class SharedDiskSimulation(LeaseSimulation):
    """One random history of a cluster with shared disks."""

    guard_class = DiskGuard
    recovery_ttls = 14.0
    shared: SharedDisks

    def __init__(
        self, seed: int, components: Components | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        self.permitted: dict[str, dict[str, int]] = {}
        self.lease_ends: dict[str, float] = {}
        super().__init__(seed, components, focus, trace=trace)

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
        return is_mounted and guard.time() >= guard.holder.revoked_rights_expire_at(group) + UNMOUNT_TIMEOUT_SECONDS

    def isolate(self, name: str) -> None:
        """Cut the node off from all others in both directions for a long time."""
        world, others = self.world, [n for n in self.machines if n != name]
        world.log(f"FAULT {name} is alone")
        pairs = {(name, o) for o in others} | {(o, name) for o in others}
        world.cuts |= pairs
        world.at(world.now + world.rng.uniform(1.0, 4.0) * self.ttl, lambda: world.cuts.difference_update(pairs))

    def reset_machine(self, name: str) -> None:
        """Reset the machine as a last resort, without writing anything back."""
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
