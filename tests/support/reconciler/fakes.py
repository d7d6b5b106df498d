"""Fakes of the guard, store, kernel and drivers, and a harness that runs an agent's reconcilers on them."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock

import anyio
from anyio.abc import TaskGroup
from anyio.lowlevel import checkpoint

from hasys.api.schema import kinds
from hasys.api.schema.kinds import Ref, Resource
from hasys.guard.client import GuardUnavailable, OverrideStarted, ReleaseBlocked, StaleEpoch
from hasys.guard.fence_plan_entries import Address, AddressEntry
from hasys.guard.protocol import Plan
from hasys.linux.disks.device import Disk
from hasys.model.errors import Unavailable
from hasys.model.mount_table import Mount
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.reconciler.groups.node_context import NodeContext
from hasys.reconciler.groups.reconciler import GroupReconciler
from hasys.reconciler.guard.address_filter_registration import AddressRegistrar
from hasys.reconciler.replicas.postgresql.manager import PostgresContext, PostgresReplicaManager
from hasys.reconciler.work_queue import WorkQueue
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServiceExit, ServicePaths
from hasys.resources.driver import CgroupTarget, Driver, DriverContext, FenceTarget, State, TemporaryError
from hasys.resources.orphan_cleanup import OrphanCleaner
from hasys.resources.postgresql.backup.state import BackupState
from hasys.resources.postgresql.driver import PostgreSQLDriver
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaStatus
from hasys.resources.postgresql.replica import PostgresReplica
from hasys.resources.postgresql.replica_details import ReplicaDetails
from hasys.resources.virtual_ip.addresses import AssignedAddress, Link
from hasys.resources.virtual_ip.driver import VirtualIPDriver
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.mounts import UnmountResult
from hasys.resources.volume.path_watch import PathWatch
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

NODE = "n1"


class FakeGuard:
    """A guard that permits the epochs in ``allowed`` and appends its actions to the shared ``log``."""

    def __init__(self, log: list[str]) -> None:
        self.session, self.boot_id = 1, ""
        self.is_connected = True
        self.allowed: dict[str, int] = {}
        self.plans: dict[str, Plan] = {}
        self.released_epochs: dict[str, int] = {}
        self.overrides: dict[str, OverrideStarted] = {}
        self.tokens: set[str] = set()
        self.filtered: frozenset[Address] = frozenset()
        self.release_blocker = ""
        self.log = log

    def is_frozen(self, group: str) -> bool:
        return False

    def is_permitted(self, group: str, epoch: int) -> bool:
        return self.allowed.get(group) == epoch and group in self.plans

    def plan_of(self, group: str) -> Plan | None:
        return self.plans.get(group)

    def forget_fenced_plan(self, group: str) -> None:
        if group in self.plans and self.plans[group].epoch <= self.released_epoch(group):
            del self.plans[group]

    def released_epoch(self, group: str) -> int:
        return self.released_epochs.get(group, 0)

    def override_of(self, group: str) -> OverrideStarted | None:
        return self.overrides.get(group)

    def has_token(self, group: str) -> bool:
        return group in self.tokens

    async def set_serving(self, group: str, epoch: int, ready: bool) -> None:
        self.log.append(f"serving {group} {epoch} {ready}")

    async def filter_addresses(self, addresses: Iterable[Address]) -> None:
        await self._require_connection()
        self.filtered = frozenset(addresses)
        self.log.append(f"gate {' '.join(sorted(a.address for a in self.filtered))}".strip())

    async def send_plan(self, plan: Plan) -> bool:
        await self._require_connection()
        if plan.epoch <= self.released_epoch(plan.group):
            raise StaleEpoch("guard: released")
        self.plans[plan.group] = plan
        self.log.append(f"plan {plan.group}@{plan.epoch} v{plan.version}: {' '.join(e.resource for e in plan.entries)}")
        return self.is_permitted(plan.group, plan.epoch)

    async def request_permit(self, group: str, epoch: int) -> bool:
        await self._require_connection()
        return self.is_permitted(group, epoch)

    async def release(self, group: str, epoch: int) -> None:
        await self._require_connection()
        if self.release_blocker:
            raise ReleaseBlocked(self.release_blocker)
        self.released_epochs[group] = epoch
        self.plans.pop(group, None)
        self.allowed.pop(group, None)
        self.log.append(f"release {group}@{epoch}")

    async def _require_connection(self) -> None:
        await checkpoint()
        if not self.is_connected:
            raise GuardUnavailable("guard: not connected")


class FakeAddresses:
    """The address table of a node with one working interface. The next ``failures_left`` additions fail."""

    def __init__(self, log: list[str]) -> None:
        self.revision = 0
        self.links = {"eth0": Link("eth0", 2, b"\x02\0\0\0\0\1", True, True)}
        self.assigned: set[AssignedAddress] = set()
        self.log = log
        self.failures_left = 0
        self._changed = anyio.Event()

    def link(self, name: str) -> Link | None:
        return self.links.get(name)

    def assignments(self, address: str) -> tuple[AssignedAddress, ...]:
        return tuple(sorted(h for h in self.assigned if h.address == address))

    async def add(self, assigned: AssignedAddress) -> None:
        await checkpoint()
        if self.failures_left:
            self.failures_left -= 1
            raise TemporaryError(f"cannot add {assigned.address}")
        self.log.append(f"add {assigned.address} {assigned.interface}")
        self.assigned.add(assigned)
        self.notify_change()

    async def remove(self, assigned: AssignedAddress, *, reset_connections: bool = False) -> None:
        await checkpoint()
        self.log.append(f"remove {assigned.address} {assigned.interface}")
        self.assigned.discard(assigned)
        self.notify_change()

    async def wait_for_change(self, since: int, address: str | None = None) -> None:
        while self.revision <= since:
            await self._changed.wait()

    def notify_change(self) -> None:
        """Wake the waiters, as a change notification from the kernel does."""
        self.revision += 1
        changed, self._changed = self._changed, anyio.Event()
        changed.set()


class FakeDrbd(DrbdAdmin):
    """DRBD resources that are Primary on this node.

    While ``held`` is set, a process holds them open and demotion fails.
    """

    def __init__(self) -> None:
        self.primary: set[str] = set()
        self.held = False

    async def demote_stray(
        self, resource: str, device: str, kill_holders: Callable[[], Awaitable[object]] | None = None
    ) -> str:
        await checkpoint()
        if resource not in self.primary:
            return ""
        if self.held and kill_holders is not None:
            await kill_holders()
        if not self.held:
            self.primary.discard(resource)
        return f"{resource} was Primary" + (" and stays so: held open" if self.held else "")


class PathlessWatch(PathWatch):
    """The watch of a fake disk, whose number may belong to a real disk of this machine."""

    async def check(self, number: str) -> None:
        return


class FakeMounts:
    """The mount table of a node. A process in ``holders`` blocks the unmount of its mount point until it is killed."""

    def __init__(self, log: list[str]) -> None:
        self.mounted: list[Mount] = []
        self.holders: dict[str, str] = {}
        self.on_kill: Callable[[], None] = lambda: None
        """Called after a holder process was killed."""
        self.path_watches: dict[str, PathWatch] = {}
        self.log = log

    def table(self) -> tuple[Mount, ...]:
        return tuple(self.mounted)

    def disk(self, device: str) -> Disk:
        return Disk(device, f"8:{len(device)}", 1)

    def path_watch(self, device: str) -> PathWatch:
        return self.path_watches.setdefault(device, PathlessWatch(device, AsyncMock()))

    async def is_fs_larger_than_disk(self, device: str) -> bool:
        return False

    async def rescan_size(self, device: str, timeout: float) -> int:
        return 0

    async def is_in_use(self, disk: Disk) -> bool:
        return any(m.device == disk.number for m in self.mounted)

    async def describe_claim(self, device: str) -> str:
        return "mounted" if await self.is_in_use(self.disk(device)) else ""

    async def has_failed(self, mount: Mount) -> bool:
        return False

    def unmount_blockers(self, disk: Disk, point: str) -> Sequence[str]:
        return ()

    def mounted_by_others(self, disk: Disk, point: str) -> Sequence[str]:
        return ()

    def rename_warning(self, disk: Disk) -> str:
        return ""

    async def unmount(self, disk: Disk, point: str, *, kill: bool, include_device: bool = False) -> UnmountResult:
        await checkpoint()
        if point in self.holders and not kill:
            return UnmountResult(f"{point} is used by {self.holders[point]}", has_processes=True)
        if point in self.holders:
            self.log.append(f"kill {self.holders.pop(point)}")
            self.on_kill()
        if any(m.point == point for m in self.mounted):
            self.log.append(f"unmount {point}")
        self.mounted = [m for m in self.mounted if m.point != point]
        return UnmountResult()


class FakeStoreClient:
    """A store client that records reports, after failing the next ``failures_left`` of them."""

    def __init__(self) -> None:
        self.reports: list[AgentReport] = []
        self.metrics_interval = 0.0
        self.servers: tuple[str, ...] = ()
        self.failures_left = 0
        self.stored: dict[str, pb.Group] = {}
        self.change_requests: list[api_pb2.ChangeCopiesRequest] = []
        self.change_responses: list[pb.Copies] = []

    def set_servers(self, servers: Sequence[str]) -> None:
        self.servers = tuple(servers)

    async def watch(self) -> AsyncIterator[WatchBatch]:
        yield WatchBatch(synced=True)

    async def get_group(self, name: str) -> pb.Group:
        await checkpoint()
        return self.stored[name]

    async def change_copies(self, request: api_pb2.ChangeCopiesRequest) -> pb.Copies:
        await checkpoint()
        self.change_requests.append(request)
        return self.change_responses.pop(0)

    async def report(self, report: AgentReport) -> Sequence[str]:
        await checkpoint()
        if self.failures_left:
            self.failures_left -= 1
            raise Unavailable("no leader")
        self.reports.append(report)
        return ()

    def reported_states(self, name: str) -> list[str]:
        """Return the states that were reported for a resource, in order, as ``Running`` or ``Failed: message``."""
        statuses = [s for r in self.reports for ref, s in r.statuses.items() if ref.name == name]
        return [f"{s.state}: {s.message}" if s.message else s.state for s in statuses]

    def events(self) -> list[str]:
        return [e.reason for r in self.reports for e in r.events]


class FakeDriver(Driver):
    """A driver that takes one second to start and one to stop, and fails as the harness specifies."""

    kind = "Application"

    def __init__(self, context: DriverContext, harness: AgentHarness) -> None:
        super().__init__(context)
        self.harness = harness

    @property
    def name(self) -> str:
        return self.context.instance.name

    @property
    def can_keep_running(self) -> bool:
        return self.name in self.harness.unstoppable

    @property
    def supports_flush(self) -> bool:
        return self.name in self.harness.flush_seconds

    async def flush(self) -> None:
        await anyio.sleep(self.harness.flush_seconds[self.name])
        self.harness.log.append(f"flushed {self.name}")

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return (CgroupTarget(self.harness.cgroups.get(self.name, f"/cg/{self.context.instance.group}/{self.name}")),)

    async def adopt(self) -> bool:
        epoch = self.context.instance.epoch
        return self.name in self.harness.running and self.harness.epochs.get(self.name, epoch) == epoch

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        self.harness.epochs[self.name] = self.context.instance.epoch

    async def run(self) -> None:
        if not await self.adopt():
            self.set_state(State.STARTING)
            if self.name in self.harness.start_cgroups:
                self.harness.cgroups[self.name] = self.harness.start_cgroups[self.name]
                self.context.on_change()
            await self.context.wait_for_permit()
            self.harness.log.append(f"start {self.name}")
            await anyio.sleep(1)
            if self.name in self.harness.start_errors:
                self.set_state(State.FAILED, self.harness.start_errors[self.name])
                return
            self.harness.running.add(self.name)
            self.harness.epochs[self.name] = self.context.instance.epoch
        self.set_state(State.RUNNING, servers=self.harness.servers)
        await anyio.sleep_forever()

    async def stop(self, *, force: bool) -> None:
        if self.name in self.harness.unstoppable:
            raise TemporaryError("in.img on this disk is /dev/loop7")
        if self.name in self.harness.needs_kill and not force:
            raise TemporaryError("process 7 does not end")
        if self.name in self.harness.running and not force:
            await anyio.sleep(1)
        self.harness.running.discard(self.name)
        self.harness.log.append(f"{'kill' if force else 'stop'} {self.name}")


class FakeReplica:
    """A PostgreSQL replica that only logs its actions."""

    def __init__(self, name: str, log: list[str]) -> None:
        self.name, self.log = name, log
        self.status = ReplicaStatus()
        self.details = ReplicaDetails()
        self.backups = BackupState(self.details)
        self.context = SimpleNamespace()
        self.is_disk_hung = False
        self.checkpoint_time = 0.0

    async def send_unlogged_tables(self, peers: Sequence[Peer], on_progress: Callable[[str], None]) -> list[str]:
        await checkpoint()
        return []

    async def follow_version_change(self, change: object) -> None:
        await anyio.lowlevel.checkpoint()

    async def run_standby(self, store: ReplicaRecordStore, get_primary: Callable[[], Peer | None]) -> None:
        peer = get_primary()
        self.log.append(f"{self.name} follows {peer.name if peer else 'nobody'}")
        try:
            await anyio.sleep_forever()
        finally:
            self.log.append(f"{self.name} follows no more")

    async def run_primary(
        self, store: ReplicaRecordStore, wait_for_permit: Callable[[], Awaitable[None]], *rest: object
    ) -> ServiceExit:
        await wait_for_permit()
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

    async def unmanage(self, *, was_primary: bool) -> None:
        self.log.append(f"{self.name} is the distribution's" + (", writable" if was_primary else ""))


class AgentHarness:
    """The reconcilers of one node's agent, running on fakes.

    ``put`` delivers objects as the store would. ``log`` lists the resulting actions in order.
    """

    def __init__(self, tasks: TaskGroup, directory: Path) -> None:
        self.log: list[str] = []
        self.open_error: Exception | None = None
        """If set, opening a database replica on this node raises this error."""
        self.announced: list[str] = []
        self.native_addresses: dict[str, tuple[str, float]] = {}
        """The interface and the time of assignment of each address that the node has independently of hasys."""
        self.running: set[str] = set()
        self.epochs: dict[str, int] = {}
        """The epoch in which each application was started or taken over."""
        self.cgroups: dict[str, str] = {}
        """The cgroup of each application that does not run in its default cgroup."""
        self.start_cgroups: dict[str, str] = {}
        """Like ``cgroups``, but the driver discovers the cgroup only when it is about to start."""
        self.start_errors: dict[str, str] = {}
        self.needs_kill: set[str] = set()
        self.unstoppable: set[str] = set()
        """The resources that no stop can end, like a disk that holds an attached image file."""
        self.servers: dict[str, str] = {}
        """The backend states that the applications report, as a load balancer does."""
        self.flush_seconds: dict[str, float] = {}
        """The seconds that each named disk takes to flush."""
        self.drivers: dict[str, FakeDriver] = {}
        """The most recent driver of each application."""
        self.guard = FakeGuard(self.log)
        self.addresses = FakeAddresses(self.log)
        self.mounts = FakeMounts(self.log)
        self.drbd = FakeDrbd()
        self.store = FakeStoreClient()
        self.cache = ObjectCache()
        self.cache.synced = True
        self.reporter = Reporter(self.store, NODE, wall_clock=lambda: 0.0)
        self.queue = WorkQueue(self.reconcile, jitter=lambda: 1.0)
        self.version = 0
        base = Cgroup(directory / "cgroup")
        self.records = RuntimeRecords(directory / "r")
        cleaner = OrphanCleaner(
            self.addresses, base, self.records, OutputFiles(directory / "o"), self.mounts, self.drbd
        )
        self.replicas = PostgresReplicaManager(
            PostgresContext(
                NODE, self.cache, self.store, self.reporter, tasks, base, self.records,
                OutputFiles(directory / "o"), self._open_replica,
            )
        )  # fmt: skip
        self.context = NodeContext(
            node=NODE,
            cache=self.cache,
            guard=self.guard,
            registrar=AddressRegistrar(self.cache, self.guard, NODE, self.native_addresses.get),
            reporter=self.reporter,
            cleaner=cleaner,
            replicas=self.replicas,
            create_driver=self.create_driver,
            tasks=tasks,
            wake=self.queue.wake,
        )
        self.groups: dict[str, GroupReconciler] = {}
        tasks.start_soon(self.queue.run)
        tasks.start_soon(self.reporter.run)

    def create_driver(self, resource: Resource, context: DriverContext) -> Driver:
        if isinstance(resource, pb.VirtualIP):
            conflict = partial(self.context.registrar.find_local_address_conflict, resource)
            return VirtualIPDriver(context, resource.spec, self.addresses, self._announce, conflict=conflict)
        if isinstance(resource, pb.PostgreSQL):
            paths = ServicePaths(
                context.instance, Cgroup(Path("/cg")), Cgroup(Path("/cg")), self.records, OutputFiles(Path("/o"))
            )
            return PostgreSQLDriver(context, resource.spec, paths, self.replicas.get_or_create_replica(resource))
        self.drivers[context.instance.name] = driver = FakeDriver(context, self)
        return driver

    async def _open_replica(self, cluster: str, paths: ServicePaths, *args: object) -> PostgresReplica:
        if self.open_error is not None:
            raise self.open_error
        return cast(PostgresReplica, FakeReplica(paths.instance.name, self.log))

    def _announce(self, address: str, link: Link) -> None:
        self.announced.append(address)

    async def reconcile(self, name: str) -> float | None:
        return await self.groups.setdefault(name, GroupReconciler(name, self.context)).reconcile()

    def put(self, *objects: pb.Group | pb.Monitor | Resource) -> None:
        """Deliver the objects to the agent as one change in the store."""
        self.version += 1
        stored = []
        for message in objects:
            obj = kinds.wrap(message)
            meta = kinds.metadata(obj)
            meta.resource_version = meta.generation = self.version
            stored.append(obj)
        for name in self.cache.apply(WatchBatch([(obj, False) for obj in stored])):
            self.queue.wake(name)

    def delete(self, message: Resource | pb.Group | pb.Monitor) -> None:
        """Deliver the removal of an object from the store."""
        for name in self.cache.apply(WatchBatch([(kinds.wrap(message), True)])):
            self.queue.wake(name)

    def permit(self, group: str, epoch: int) -> None:
        """Make the guard permit ``epoch`` of the group, and wake the group's reconciler."""
        self.guard.allowed = {**self.guard.allowed, group: epoch}
        self.queue.wake(group)

    @property
    def assigned_addresses(self) -> list[str]:
        return sorted(h.address for h in self.addresses.assigned)

    def planned_addresses(self, name: str) -> list[str]:
        """Return the addresses in the guard's plan for a group."""
        return [e.address for e in self.guard.plans[name].entries if isinstance(e, AddressEntry)]

    def take_log(self) -> list[str]:
        """Return the logged actions and clear the log."""
        log, self.log[:] = list(self.log), []
        return log


@asynccontextmanager
async def running_agent(directory: Path) -> AsyncIterator[AgentHarness]:
    async with anyio.create_task_group() as tasks:
        yield AgentHarness(tasks, directory)
        tasks.cancel_scope.cancel()


def group(node: str = NODE, epoch: int = 1, *, version: int = 1, **assignment: object) -> pb.Group:
    """Return the group ``web`` with the given assignment."""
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
    """Mark the resource as being deleted, and return it."""
    resource.metadata.deleting.GetCurrentTime()
    return resource


VIP_REF = Ref("VirtualIP", "web", "ip")
