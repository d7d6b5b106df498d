"""The named faults of the comparison with a control. Each hits a member and its twin in the same way."""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from itertools import cycle, islice
from random import Random

from hasys.lab.machine import Machine
from tests.e2e.randomized.lifecycle import fileserver, steps
from tests.e2e.randomized.lifecycle.availability import Damage, ListedCase, other_node
from tests.e2e.randomized.lifecycle.steps import BOOT_SECONDS
from tests.e2e.randomized.lifecycle.topologies import ARBITER, EPISODE_TOPOLOGIES, ROUTER, Topology
from tests.e2e.randomized.lifecycle.world import World
from tests.support.lab.faults import certificates, clocks, disks, memory, network, processes
from tests.support.lab.faults.disks import DATA, SYSTEM
from tests.support.lab.volatile_machine import VolatileMachine

TARGETS = ACTIVE, STANDBY, TIEBREAKER, REMOTE = "active", "standby", "tiebreaker", "dr"
_NODES = ACTIVE, STANDBY, REMOTE
_HOUR, _YEAR = 3600, 365 * 86400
_SWITCH_BOOT_SECONDS = 60.0
_ALONE_SECONDS = 20.0
"""Long enough for the Active to drop a lost replica and to acknowledge writes alone."""
_AFTER_SNAPSHOT_SECONDS = 5.0
_DEVICE_FAULTS = {ROUTER: ("away", "packet-loss", "rate-limit"), ARBITER: ("away",), "": ()}
"""The faults of a tiebreaker that is not a member."""

Injector = Callable[[World, Sequence[str]], AbstractContextManager[object]]


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault that stays for a block. An interruption, such as a stun, is over when the block begins."""

    inject: Injector
    damage: Damage = Damage.NONE
    targets: tuple[str, ...] = TARGETS
    listed_case: ListedCase | None = None
    """The exception to the rule that the fault is by its definition."""
    excluded_cases: frozenset[ListedCase] = frozenset()
    """The exceptions whose reason does not hold for this fault, although its damage fits them."""
    keeps_processes: bool = False
    """Whether the services must have the same process IDs afterward."""
    is_gradual: bool = False
    """Whether the effect may appear only after a minute."""
    needs_failover: bool = False
    """Whether it stops the service on a single server too, but hasys must notice that and use the other node."""
    prepare: Callable[[World, Sequence[str]], None] | None = None
    """What precedes the fault and is not compared with the control. It needs an intact cluster."""


@dataclass(frozen=True, slots=True)
class Injection:
    """A fault and the roles that it hits at one instant, written as ``away:standby+tiebreaker``."""

    name: str
    targets: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.name}:{'+'.join(self.targets)}"

    @property
    def fault(self) -> Fault:
        return FAULTS[self.name]

    def is_possible(self, topology: Topology) -> bool:
        if TIEBREAKER in self.targets and self.name not in _DEVICE_FAULTS.get(topology.tiebreaker, FAULTS):
            return False
        return (
            (REMOTE not in self.targets or topology.has_dr_site)
            and (self.name != "rate-limit" or topology.tiebreaker == ROUTER)
            and (self.name != "memory-pressure" or memory.CONTROLLER.is_dir())
        )


def parse_episode(text: str) -> list[Injection]:
    """Parse successive faults, such as ``away:standby,reboot``. Raises ``ValueError``."""
    episode = []
    for name, _, roles in (part.partition(":") for part in text.split(",")):
        if name not in FAULTS:
            raise ValueError(f"unknown fault {name!r}")
        allowed = FAULTS[name].targets
        episode.append(Injection(name, tuple(roles.split("+")) if roles else allowed[:1]))
        if not set(episode[-1].targets) <= set(allowed):
            raise ValueError(f"the targets of {name} are: {', '.join(allowed)}")
    return episode


def draw_episodes(topology: Topology, seed: int) -> Iterator[list[Injection]]:
    """Yield episodes without end. Each round has every fault once, alone or after a member has gone for good.

    The topologies begin at different places of the same round, so that a short run of each covers the most faults.
    """
    names, rng = Random(seed).sample(sorted(FAULTS), len(FAULTS)), Random(f"{seed} {topology.name}")
    place = EPISODE_TOPOLOGIES.index(topology.name) if topology.name in EPISODE_TOPOLOGIES else 0
    losses = _possible("away", topology)
    for name in islice(cycle(names), place * len(names) // len(EPISODE_TOPOLOGIES), None):
        if not (choices := _possible(name, topology)):
            continue
        (injection,) = rng.choices(choices, [4 if choice.targets == (ACTIVE,) else 1 for choice in choices])
        earlier = [loss for loss in losses if _can_follow(loss, injection)]
        yield [rng.choice(earlier), injection] if earlier and rng.random() < 0.25 else [injection]
        if rng.random() < 0.15:  # Two lost members are no fault of their own, but most listed cases need them.
            first, second = rng.sample(losses, 2)
            is_successive = _can_follow(first, second) and rng.random() < 0.6
            yield [first, second] if is_successive else [Injection("away", first.targets + second.targets)]


def _possible(name: str, topology: Topology) -> list[Injection]:
    injections = (Injection(name, (target,)) for target in FAULTS[name].targets)
    return [injection for injection in injections if injection.is_possible(topology)]


def _can_follow(loss: Injection, second: Injection) -> bool:
    gone = (STANDBY,) if loss.targets == (ACTIVE,) else loss.targets
    # If hasys cannot run on the last node, only 'recover --standalone' helps, which needs systemd.
    needs_systemd = gone == (STANDBY,) and second.targets == (ACTIVE,) and second.fault.damage is Damage.HASYS
    needs_systemd &= second.name != "failing-agent"  # The running services do not depend on it.
    return second.targets != gone and not (second.fault.listed_case or second.fault.prepare or needs_systemd)


def _machines(world: World, names: Sequence[str]) -> list[Machine]:
    """Return those of the named machines and their twins that are on."""
    machines = [world.lab.machines[name] for name in names if name != ARBITER]
    machines += [world.controls[name].machine for name in names if name in world.controls]
    return [machine for machine in machines if machine.on]


def _each(fault: Callable[..., AbstractContextManager[object]], *arguments: object, with_lab: bool = False) -> Injector:
    @contextmanager
    def inject(world: World, names: Sequence[str]) -> Iterator[None]:
        with ExitStack() as stack:
            for machine in _machines(world, names):
                stack.enter_context(fault(*([world.lab] if with_lab else []), machine, *arguments))
            yield

    return inject


def _hung_if_present(machine: Machine, role: str) -> AbstractContextManager[None]:
    return processes.hung(machine, role) if machine.processes(role) else nullcontext()


@contextmanager
def away(world: World, names: Sequence[str]) -> Iterator[None]:
    with ExitStack() as stack:
        if world.router and ROUTER in names:
            stack.callback(world.router.restore)
        if world.arbiter and ARBITER in names:
            world.arbiter.disconnect("n1", "n2")
            stack.callback(world.arbiter.reconnect)
        with processes.away(world.lab, *_machines(world, names)):
            yield


def _reboot(world: World, names: Sequence[str]) -> AbstractContextManager[None]:
    with away(world, names):
        time.sleep(BOOT_SECONDS)
    return nullcontext()


@contextmanager
def _lone_boot(world: World, names: Sequence[str]) -> Iterator[None]:
    """Cut the power of all members, and return it only to the named one."""
    returning = _machines(world, names)
    with away(world, world.cluster.members):
        time.sleep(BOOT_SECONDS)
        for machine in returning:
            world.lab.power_on(machine.name)
        yield


@contextmanager
def _outdated_replica(world: World, names: Sequence[str]) -> Iterator[None]:
    """Let the Active write alone, and lose it before the Standby returns."""
    with ExitStack() as stack:
        with away(world, names):
            time.sleep(_ALONE_SECONDS)
            stack.enter_context(away(world, [other_node(names[0])]))
        yield


def _volatile_machine(world: World, name: str) -> VolatileMachine:
    machine = world.cluster.machine(name)
    assert isinstance(machine, VolatileMachine)
    return machine


def _take_snapshot(world: World, names: Sequence[str], *, moves: bool) -> None:
    """Snapshot the disks of a node, move the groups there and back if ``moves``, and let the clients write."""
    actives = {workload.name: world.active(workload.name) for workload in world.workloads}
    with processes.stunned(*_machines(world, names)):
        _volatile_machine(world, names[0]).take_snapshot()
    world.unreportable.update(actives)  # As after any stun, the manager cannot see writes that were only delayed.
    for group, active in actives.items():
        # The pause may have caused a failover, and the roles must stay as they are named.
        for node in (other_node(active), active) if moves else (active,):
            steps.restore(world, Random(0))
            if world.active(group) != node:
                world.command(node, "switchover", group, "--to", node, "--timeout", "90s")
    steps.restore(world, Random(0))
    time.sleep(_AFTER_SNAPSHOT_SECONDS)


def _revert(world: World, names: Sequence[str], *, in_blackout: bool) -> AbstractContextManager[None]:
    """Boot a node from its snapshot. The other server has every acknowledged write. The twin only reboots."""
    others = [name for name in world.powered() if in_blackout and name not in names]
    with away(world, [*others, *names]):
        _volatile_machine(world, names[0]).revert()
        time.sleep(BOOT_SECONDS)
    return nullcontext()


def _revert_fault(*, moves: bool = False, in_blackout: bool = False) -> Fault:
    prepare = partial(_take_snapshot, moves=moves)
    return Fault(partial(_revert, in_blackout=in_blackout), targets=(ACTIVE, STANDBY), prepare=prepare)


def _stun(seconds: float, world: World, names: Sequence[str]) -> AbstractContextManager[None]:
    with processes.stunned(*_machines(world, names)):
        time.sleep(seconds)
    return nullcontext()


def _switch_reboot(world: World, names: Sequence[str]) -> AbstractContextManager[None]:
    with network.switch_off(world.lab):
        time.sleep(_SWITCH_BOOT_SECONDS)
    return nullcontext()


@contextmanager
def _rate_limit(world: World, names: Sequence[str]) -> Iterator[None]:
    """Let the router drop every twentieth echo of each node. Unlike random loss, this leaves no long complete run."""
    assert world.router
    addresses = (world.cluster.machine(node).address() for node in world.cluster.nodes)
    world.router.filter(" ".join(f"ip saddr {a} ip daddr {a} numgen inc mod 20 0 drop;" for a in addresses))
    yield
    world.router.restore()


@contextmanager
def _expired_certificate(world: World, names: Sequence[str]) -> Iterator[None]:
    with ExitStack() as stack:
        for name in names:
            stack.enter_context(certificates.expired(world.cluster, name))
        _reboot(world, names)  # An established connection outlives its certificate.
        yield
    _reboot(world, names)


_PROCESSES = {
    "store": ("store", Damage.VOTE, TARGETS),
    "guard": ("guard", Damage.HASYS, _NODES),
    "agent": ("agent", Damage.HASYS, _NODES),
    "worker": ("hasys.directories", Damage.HASYS, _NODES),
    "postgres": ("postgres", Damage.NONE, _NODES),
    "fileserver": (fileserver.__file__, Damage.NONE, (ACTIVE,)),
}
"""For each process: its role for ``Machine.kill``, the damage if it can never start, and where it runs."""

FAULTS: dict[str, Fault] = {
    "away": Fault(away, Damage.SERVER),
    "reboot": Fault(_reboot),
    "blackout": Fault(lambda world, _: _reboot(world, world.cluster.members), targets=(ACTIVE,)),
    "lone-boot": Fault(_lone_boot, targets=(ACTIVE, STANDBY), listed_case=ListedCase.ONE_SERVER),
    "outdated-replica": Fault(_outdated_replica, targets=(STANDBY,), listed_case=ListedCase.OUTDATED),
    "revert": _revert_fault(),
    "revert-in-blackout": _revert_fault(in_blackout=True),
    "revert-past-switchover": _revert_fault(moves=True),
    "failing-disks": Fault(_each(disks.failing, SYSTEM, DATA, with_lab=True), Damage.SERVER),
    "failing-system-disk": Fault(_each(disks.failing, SYSTEM, with_lab=True), Damage.HASYS, _NODES),
    "failing-data-disk": Fault(_each(disks.failing, DATA, with_lab=True), Damage.SERVER, _NODES),
    "read-only-system-disk": Fault(_each(disks.read_only, SYSTEM, with_lab=True), Damage.HASYS),
    "read-only-data-disk": Fault(_each(disks.read_only, DATA, with_lab=True), Damage.SERVER, _NODES),
    "hung-disks": Fault(_each(disks.hung, SYSTEM, DATA), Damage.SERVER),
    "slow-disks": Fault(_each(disks.slow, SYSTEM, DATA)),
    "full-system-disk": Fault(_each(disks.full, SYSTEM)),
    "full-data-disk": Fault(_each(disks.full, DATA), targets=_NODES),
    "no-system-inodes": Fault(_each(disks.without_inodes, SYSTEM)),
    "no-data-inodes": Fault(_each(disks.without_inodes, DATA), targets=_NODES),
    "memory-pressure": Fault(_each(memory.pressure)),
    **{f"hung-{n}": Fault(_each(_hung_if_present, role), targets=on) for n, (role, _, on) in _PROCESSES.items()},
    **{f"failing-{n}": Fault(_each(processes.failing, role), harm, on) for n, (role, harm, on) in _PROCESSES.items()},
    "packet-loss": Fault(_each(network.lossy)),
    "small-mtu": Fault(_each(network.small_mtu), Damage.VOTE),
    "small-public-mtu": Fault(_each(partial(network.small_mtu, networks=[0])), targets=_NODES),
    "rate-limit": Fault(_rate_limit, targets=(TIEBREAKER,)),
    "switch-reboot": Fault(_switch_reboot, targets=(ACTIVE,), keeps_processes=True),
    **{f"stun-{seconds}s": Fault(partial(_stun, seconds)) for seconds in (1, 2, 10, 30)},
    "clock-hours-ahead": Fault(_each(clocks.wrong, 9 * _HOUR)),
    "clock-years-ahead": Fault(_each(clocks.wrong, 12 * _YEAR)),
    "clock-years-behind": Fault(_each(clocks.wrong, -8 * _YEAR)),
    "expired-certificate": Fault(_expired_certificate, Damage.VOTE),
}
_GRADUAL = ("slow-", "full-", "no-", "memory-", "hung-", "packet-", "rate-", "small-", "clock-")
_SERVICE_FAILURES = ("hung-postgres", "failing-postgres", "failing-fileserver")
"""A hung file server is missing, because only a monitor could notice it."""
FAULTS |= {
    name: replace(fault, is_gradual=name.startswith(_GRADUAL), needs_failover=name in _SERVICE_FAILURES)
    for name, fault in FAULTS.items()
}
# The store and the guard still answer, so the Standby cannot mistake these faults for a broken link.
FAULTS |= {
    name: replace(FAULTS[name], excluded_cases=frozenset({ListedCase.NO_TIEBREAKER}))
    for name in ("failing-worker", "failing-data-disk", "read-only-data-disk")
}
# A group that cannot move can keep running without its agent.
FAULTS["failing-agent"] = replace(FAULTS["failing-agent"], excluded_cases=frozenset(ListedCase))
