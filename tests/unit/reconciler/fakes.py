"""A guard, a store, addresses and drivers that obey at once, and a world made of them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import cast

import anyio
from anyio.abc import TaskGroup
from anyio.lowlevel import checkpoint

from hasys.api.schema import kinds
from hasys.api.schema.kinds import Ref, Resource
from hasys.disks.device import Disk
from hasys.guard.client import GuardGone, ReleaseBlocked, Stale, SwornTo
from hasys.guard.entries import Address, AddressEntry
from hasys.guard.protocol import Plan
from hasys.model.errors import Unavailable
from hasys.model.mounts import Mount
from hasys.postgresql.copy import Copy
from hasys.postgresql.port import Book, Peer, Standing
from hasys.reconciler.cache import Cache
from hasys.reconciler.cluster import Batch, Report
from hasys.reconciler.copies import Around, CopiesHere
from hasys.reconciler.gates import Gates
from hasys.reconciler.group import GroupReconciler
from hasys.reconciler.reporter import Reporter
from hasys.reconciler.runtime import Runtime
from hasys.reconciler.shared import Shared
from hasys.resources.addresses import Held, Link
from hasys.resources.cgroup import Cgroup
from hasys.resources.drbd import Drbd
from hasys.resources.leftovers import Leftovers
from hasys.resources.output import Outputs
from hasys.resources.port import CgroupTrace, Driver, State, Surroundings, Temporary, Trace
from hasys.resources.postgresql import PostgreSQL
from hasys.resources.records import Records
from hasys.resources.service import Ending, Home
from hasys.resources.virtual_ip import VirtualIP
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

NODE = "n1"


class FakeGuard:
    """Permits what ``allowed`` names. ``log`` is everything that anybody did, in order."""

    def __init__(self, log: list[str]) -> None:
        self.session = 1
        self.connected = True
        self.allowed: dict[str, int] = {}
        self.plans: dict[str, Plan] = {}
        self.floors: dict[str, int] = {}
        self.oaths: dict[str, SwornTo] = {}
        self.tokens: set[str] = set()
        self.gated: frozenset[Address] = frozenset()
        self.blocker = ""
        self.log = log

    def permits(self, group: str, epoch: int) -> bool:
        return self.allowed.get(group) == epoch and group in self.plans

    def planned(self, group: str) -> Plan | None:
        return self.plans.get(group)

    def released(self, group: str) -> int:
        return self.floors.get(group, 0)

    def oath(self, group: str) -> SwornTo | None:
        return self.oaths.get(group)

    def may_go_on(self, group: str) -> bool:
        return group in self.tokens

    async def serving(self, group: str, epoch: int, ready: bool) -> None:
        self.log.append(f"serving {group} {epoch} {ready}")

    async def gate(self, addresses: Iterable[Address]) -> None:
        await self._reach()
        self.gated = frozenset(addresses)
        self.log.append(f"gate {' '.join(sorted(a.address for a in self.gated))}".strip())

    async def plan(self, plan: Plan) -> bool:
        await self._reach()
        if plan.epoch <= self.released(plan.group):
            raise Stale("guard: released")
        self.plans[plan.group] = plan
        self.log.append(f"plan {plan.group}@{plan.epoch} v{plan.version}: {' '.join(e.resource for e in plan.entries)}")
        return self.permits(plan.group, plan.epoch)

    async def permit(self, group: str, epoch: int) -> bool:
        await self._reach()
        return self.permits(group, epoch)

    async def release(self, group: str, epoch: int) -> None:
        await self._reach()
        if self.blocker:
            raise ReleaseBlocked(self.blocker)
        self.floors[group] = epoch
        self.plans.pop(group, None)
        self.allowed.pop(group, None)
        self.log.append(f"release {group}@{epoch}")

    async def _reach(self) -> None:
        await checkpoint()
        if not self.connected:
            raise GuardGone("guard: not connected")


class FakeAddresses:
    """The addresses of a machine with one working interface."""

    def __init__(self, log: list[str]) -> None:
        self.revision = 0
        self.links = {"eth0": Link("eth0", 2, b"\x02\0\0\0\0\1", True, True)}
        self.held: set[Held] = set()
        self.log = log
        self.failing = 0
        self._news = anyio.Event()

    def link(self, name: str) -> Link | None:
        return self.links.get(name)

    def holders(self, address: str) -> tuple[Held, ...]:
        return tuple(sorted(h for h in self.held if h.address == address))

    async def add(self, held: Held) -> None:
        await checkpoint()
        if self.failing:
            self.failing -= 1
            raise Temporary(f"cannot add {held.address}")
        self.log.append(f"add {held.address} {held.interface}")
        self.held.add(held)
        self.tell()

    async def remove(self, held: Held, *, hang_up: bool = False) -> None:
        await checkpoint()
        self.log.append(f"remove {held.address} {held.interface}")
        self.held.discard(held)
        self.tell()

    async def changed(self, since: int, address: str | None = None) -> None:
        while self.revision <= since:
            await self._news.wait()

    def tell(self) -> None:
        """The kernel says that something is different."""
        self.revision += 1
        news, self._news = self._news, anyio.Event()
        news.set()


class FakeDrbd(Drbd):
    """Volumes that are Primary here; while one is held open it stays so."""

    def __init__(self) -> None:
        self.primary: set[str] = set()
        self.held = False

    async def stray(self, resource: str, device: str, clear: Callable[[], Awaitable[object]] | None = None) -> str:
        await checkpoint()
        if resource not in self.primary:
            return ""
        if self.held and clear is not None:
            await clear()
        if not self.held:
            self.primary.discard(resource)
        return f"{resource} was Primary" + (" and stays so: held open" if self.held else "")


class FakeMounts:
    """The mount table of a machine; ``users`` keep what they use from being unmounted until they are killed."""

    def __init__(self, log: list[str]) -> None:
        self.mounted: list[Mount] = []
        self.users: dict[str, str] = {}
        self.closed: Callable[[], None] = lambda: None
        """Called when somebody was killed."""
        self.log = log

    def table(self) -> tuple[Mount, ...]:
        return tuple(self.mounted)

    def disk(self, device: str) -> Disk:
        return Disk(device, f"8:{len(device)}", 1)

    async def exceeded(self, device: str) -> bool:
        return False

    async def resized(self, device: str, limit: float) -> int:
        return 0

    async def in_use(self, disk: Disk) -> bool:
        return any(m.device == disk.number for m in self.mounted)

    async def claimed(self, device: str) -> str:
        return "mounted" if await self.in_use(self.disk(device)) else ""

    async def stopped(self, mount: Mount) -> bool:
        return False

    def troubles(self, disk: Disk, point: str) -> Sequence[str]:
        return ()

    def mounted_by_others(self, disk: Disk, point: str) -> Sequence[str]:
        return ()

    def renamed(self, disk: Disk) -> str:
        return ""

    async def unmount(self, disk: Disk, point: str, *, kill: bool, opened: bool = False) -> str:
        await checkpoint()
        if point in self.users and not kill:
            return f"{point} is used by {self.users[point]}"
        if point in self.users:
            self.log.append(f"kill {self.users.pop(point)}")
            self.closed()
        if any(m.point == point for m in self.mounted):
            self.log.append(f"unmount {point}")
        self.mounted = [m for m in self.mounted if m.point != point]
        return ""


class FakeCluster:
    """Takes reports; fails as often as told."""

    def __init__(self) -> None:
        self.reports: list[Report] = []
        self.pause = 0.0
        self.servers: tuple[str, ...] = ()
        self.failing = 0
        self.stored: dict[str, pb.Group] = {}
        self.asked: list[api_pb2.ChangeCopiesRequest] = []
        self.answers: list[pb.Copies] = []

    def set_servers(self, servers: Sequence[str]) -> None:
        self.servers = tuple(servers)

    async def watch(self) -> AsyncIterator[Batch]:
        yield Batch(synced=True)

    async def group(self, name: str) -> pb.Group:
        await checkpoint()
        return self.stored[name]

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest) -> pb.Copies:
        await checkpoint()
        self.asked.append(request)
        return self.answers.pop(0)

    async def report(self, report: Report) -> Sequence[str]:
        await checkpoint()
        if self.failing:
            self.failing -= 1
            raise Unavailable("no leader")
        self.reports.append(report)
        return ()

    def said(self, name: str) -> list[str]:
        """The states that were reported of a resource, in order: ``Running``, ``Failed: why``."""
        found = [s for r in self.reports for ref, s in r.statuses.items() if ref.name == name]
        return [f"{s.state}: {s.message}" if s.message else s.state for s in found]

    def events(self) -> list[str]:
        return [e.reason for r in self.reports for e in r.events]


class FakeDriver(Driver):
    """Takes a second to start and a second to stop; fails as told."""

    kind = "Application"

    def __init__(self, around: Surroundings, world: World) -> None:
        super().__init__(around)
        self.world = world

    @property
    def name(self) -> str:
        return self.around.place.name

    @property
    def stays(self) -> bool:
        return self.name in self.world.stays

    @property
    def flushes(self) -> bool:
        return self.name in self.world.dirty

    async def flush(self) -> None:
        await anyio.sleep(self.world.dirty[self.name])
        self.world.log.append(f"flushed {self.name}")

    def traces(self) -> tuple[Trace, ...]:
        return (CgroupTrace(self.world.places.get(self.name, f"/cg/{self.around.place.group}/{self.name}")),)

    async def adopt(self) -> bool:
        epoch = self.around.place.epoch
        return self.name in self.world.running and self.world.epochs.get(self.name, epoch) == epoch

    def take_over(self, earlier: Driver) -> None:
        super().take_over(earlier)
        self.world.epochs[self.name] = self.around.place.epoch

    async def run(self) -> None:
        if not await self.adopt():
            self.become(State.STARTING)
            if self.name in self.world.moving:
                self.world.places[self.name] = self.world.moving[self.name]
                self.around.changed()
            await self.around.permitted()
            self.world.log.append(f"start {self.name}")
            await anyio.sleep(1)
            if self.name in self.world.broken:
                self.become(State.FAILED, self.world.broken[self.name])
                return
            self.world.running.add(self.name)
            self.world.epochs[self.name] = self.around.place.epoch
        self.become(State.RUNNING, servers=self.world.servers)
        await anyio.sleep_forever()

    async def stop(self, *, force: bool) -> None:
        if self.name in self.world.stays:
            raise Temporary("in.img on this disk is /dev/loop7")
        if self.name in self.world.stubborn and not force:
            raise Temporary("process 7 does not end")
        if self.name in self.world.running and not force:
            await anyio.sleep(1)
        self.world.running.discard(self.name)
        self.world.log.append(f"{'kill' if force else 'stop'} {self.name}")


class FakeCopy:
    """Notes what it is told to do."""

    def __init__(self, name: str, log: list[str]) -> None:
        self.name, self.log = name, log
        self.standing = Standing()
        self.hangs = False
        self.checkpoint_time = 0.0

    async def follow(self, book: Book, primary: Callable[[], Peer | None]) -> None:
        peer = primary()
        self.log.append(f"{self.name} follows {peer.name if peer else 'nobody'}")
        try:
            await anyio.sleep_forever()
        finally:
            self.log.append(f"{self.name} follows no more")

    async def lead(self, book: Book, permitted: Callable[[], Awaitable[None]], *rest: object) -> Ending:
        await permitted()
        self.log.append(f"{self.name} leads")
        await anyio.sleep_forever()
        raise AssertionError("unreachable")

    async def checkpoint(self) -> None:
        await anyio.sleep(self.checkpoint_time)
        if self.checkpoint_time:
            self.log.append(f"{self.name} has written a checkpoint")

    async def stop(self, *, force: bool) -> None:
        await checkpoint()
        self.log.append(f"{'kill' if force else 'stop'} {self.name}")

    async def give_back(self, *, primary: bool) -> None:
        self.log.append(f"{self.name} is the distribution's" + (", writable" if primary else ""))


class World:
    """One node's agent around fakes. Objects are put as the store would; ``log`` tells what was done, in order."""

    def __init__(self, tasks: TaskGroup, directory: Path) -> None:
        self.log: list[str] = []
        self.missing: Exception | None = None
        """Why there is no copy of a database on this node."""
        self.announced: list[str] = []
        self.native: dict[str, tuple[str, float]] = {}
        """Address that the machine has without hasys -> interface, and since when."""
        self.running: set[str] = set()
        self.epochs: dict[str, int] = {}
        """Program -> epoch under which it was started, or taken over."""
        self.places: dict[str, str] = {}
        """Program -> its cgroup, where that is another than expected."""
        self.moving: dict[str, str] = {}
        """The same, found out when it is about to start."""
        self.broken: dict[str, str] = {}
        self.stubborn: set[str] = set()
        self.stays: set[str] = set()
        """What no stop ends: a disk with an image on it that is attached."""
        self.servers: dict[str, str] = {}
        """What its programs say of servers behind them, as a load balancer does."""
        self.dirty: dict[str, float] = {}
        """Name of a disk -> seconds that it takes to write back."""
        self.drivers: dict[str, FakeDriver] = {}
        """The latest driver of each application."""
        self.guard = FakeGuard(self.log)
        self.addresses = FakeAddresses(self.log)
        self.mounts = FakeMounts(self.log)
        self.drbd = FakeDrbd()
        self.cluster = FakeCluster()
        self.cache = Cache()
        self.cache.synced = True
        self.reporter = Reporter(self.cluster, NODE, wall=lambda: 0.0)
        self.runtime = Runtime(self.reconcile, jitter=lambda: 1.0)
        self.version = 0
        base = Cgroup(directory / "cgroup")
        self.records = Records(directory / "r")
        leftovers = Leftovers(self.addresses, base, self.records, Outputs(directory / "o"), self.mounts, self.drbd)
        self.kept = CopiesHere(
            Around(
                NODE, self.cache, self.cluster, self.reporter, tasks, base, self.records,
                Outputs(directory / "o"), self._open,
            )
        )  # fmt: skip
        self.machine = Shared(
            node=NODE,
            cache=self.cache,
            guard=self.guard,
            gates=Gates(self.cache, self.guard, NODE, self.native.get),
            reporter=self.reporter,
            leftovers=leftovers,
            copies=self.kept,
            driver=self.driver,
            tasks=tasks,
            wake=self.runtime.wake,
        )
        self.groups: dict[str, GroupReconciler] = {}
        tasks.start_soon(self.runtime.run)
        tasks.start_soon(self.reporter.run)

    def driver(self, resource: Resource, around: Surroundings) -> Driver:
        if isinstance(resource, pb.VirtualIP):
            conflict = partial(self.machine.gates.conflict, resource)
            return VirtualIP(around, resource.spec, self.addresses, self._announce, conflict=conflict)
        if isinstance(resource, pb.PostgreSQL):
            home = Home(around.place, Cgroup(Path("/cg")), Cgroup(Path("/cg")), self.records, Outputs(Path("/o")))
            return PostgreSQL(around, resource.spec, home, self.kept.of(resource))
        self.drivers[around.place.name] = driver = FakeDriver(around, self)
        return driver

    async def _open(self, cluster: str, home: Home, *told: object) -> Copy:
        if self.missing is not None:
            raise self.missing
        return cast(Copy, FakeCopy(home.place.name, self.log))

    def _announce(self, address: str, link: Link) -> None:
        self.announced.append(address)

    async def reconcile(self, name: str) -> float | None:
        return await self.groups.setdefault(name, GroupReconciler(name, self.machine)).reconcile()

    def put(self, *objects: pb.Group | pb.Monitor | Resource) -> None:
        """Store objects, as one change."""
        self.version += 1
        stored = []
        for message in objects:
            obj = kinds.wrap(message)
            meta = kinds.metadata(obj)
            meta.resource_version = meta.generation = self.version
            stored.append(obj)
        for name in self.cache.take(Batch([(obj, False) for obj in stored])):
            self.runtime.wake(name)

    def drop(self, message: Resource | pb.Group | pb.Monitor) -> None:
        for name in self.cache.take(Batch([(kinds.wrap(message), True)])):
            self.runtime.wake(name)

    def permit(self, group: str, epoch: int) -> None:
        """The guard's grant names the group now."""
        self.guard.allowed = {**self.guard.allowed, group: epoch}
        self.runtime.wake(group)

    @property
    def held(self) -> list[str]:
        return sorted(h.address for h in self.addresses.held)

    def entry(self, name: str) -> list[str]:
        """The addresses that the guard's plan of a group names."""
        return [e.address for e in self.guard.plans[name].entries if isinstance(e, AddressEntry)]

    def take_log(self) -> list[str]:
        log, self.log[:] = list(self.log), []
        return log


@asynccontextmanager
async def world(directory: Path) -> AsyncIterator[World]:
    async with anyio.create_task_group() as tasks:
        yield World(tasks, directory)
        tasks.cancel_scope.cancel()


def group(node: str = NODE, epoch: int = 1, *, version: int = 1, **assignment: object) -> pb.Group:
    """Group web, assigned as given."""
    a = pb.Assignment(node=node, epoch=epoch, **assignment)  # type: ignore[arg-type]
    return pb.Group(
        metadata=pb.Metadata(name="web"),
        spec=pb.GroupSpec(nodes=[pb.GroupNode(name=NODE), pb.GroupNode(name="n2")]),
        status=pb.GroupStatus(assignment=a, resources_version=version),
    )


def vip(
    name: str = "ip", address: str = "10.0.0.9/24", after: Sequence[str] = (), interface: str = "eth0"
) -> pb.VirtualIP:
    return pb.VirtualIP(
        metadata=pb.Metadata(name=name, group="web"),
        spec=pb.VirtualIPSpec(address=address, interface=pb.Interface(name=interface), after=after),
    )


def app(name: str = "app", after: Sequence[str] = (), command: str = "x", tolerated: bool = False) -> pb.Application:
    return pb.Application(
        metadata=pb.Metadata(name=name, group="web"),
        spec=pb.ApplicationSpec(
            run=pb.Run(command=[command]), after=after, on_start_failure=pb.Continue if tolerated else pb.Stop
        ),
    )


def deleting(resource: Resource) -> Resource:
    resource.metadata.deleting.GetCurrentTime()
    return resource


REF = Ref("VirtualIP", "web", "ip")
