"""The copies of databases on this node: each follows the primary until its group comes here, and again after it left.

A group's resources run under its lease. A copy that follows serves nobody, so it runs beside them; when the group
comes, the resource's driver takes it as it runs and opens it for writing.
"""

from __future__ import annotations

import hmac
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Ref
from hasys.lease.wire import parse_secret
from hasys.model.errors import HasysError, Refused
from hasys.postgresql.cluster import find_cluster
from hasys.postgresql.copy import REPLICA_GROUP_PREFIX, PostgresReplica
from hasys.postgresql.port import Peer, ReplicaState, ReplicaStatus
from hasys.postgresql.threads import DiskThreadPool
from hasys.quarantine import Quarantine
from hasys.reconciler.cache import ObjectCache
from hasys.reconciler.cluster import StoreClient
from hasys.reconciler.copytalk import find_async_nodes
from hasys.reconciler.ledger import ReplicaRecordClient
from hasys.reconciler.parts import ref_of
from hasys.reconciler.reporter import Reporter
from hasys.resources.cgroup import AGENT_DIR, HUNG_AFTER_SECONDS, REPLICAS_DIR, Cgroup
from hasys.resources.output import OutputFiles
from hasys.resources.port import PermanentError, ResourceInstance
from hasys.resources.records import RuntimeRecords
from hasys.resources.service import ServicePaths
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

STOP_RETRY_SECONDS = 1.0
"""Seconds until a copy that could not be stopped is stopped again."""
BROKEN_RETRY_SECONDS = 30.0
"""Seconds until a copy that does not go on by itself is looked at again: somebody may have mended it."""


ReplicaFactory = Callable[
    [str, ServicePaths, Callable[[], None], Callable[[str, str], None], Callable[[], Sequence[str]]],
    Awaitable[PostgresReplica],
]
"""Makes the copy of a cluster (``15/main``) in its home; the others are called when its standing differs, with the
reason and the cause of an event, and for the networks of its clients."""


def make_replica_factory(secret: Path, quarantine: Quarantine) -> ReplicaFactory:
    """``secret``: the cluster's lease secret."""

    async def open_replica(
        cluster: str,
        paths: ServicePaths,
        on_change: Callable[[], None],
        on_event: Callable[[str, str], None],
        clients: Callable[[], Sequence[str]],
    ) -> PostgresReplica:
        pg_cluster = await DiskThreadPool().run(find_cluster, cluster)
        group = paths.instance.group.removeprefix(REPLICA_GROUP_PREFIX)
        password = await to_thread.run_sync(derive_password, secret, group, paths.instance.name)
        return PostgresReplica(
            pg_cluster, paths, paths.instance.node, password, on_change, on_event, clients, quarantine=quarantine
        )

    return open_replica


@dataclass(frozen=True, slots=True)
class PostgresContext:
    """What the copies of this node need of the agent."""

    node: str
    cache: ObjectCache
    store: StoreClient
    reporter: Reporter
    tasks: TaskGroup
    base_cgroup: Cgroup
    """The directory of this node's cgroups."""
    records: RuntimeRecords
    outputs: OutputFiles
    open_replica: ReplicaFactory
    """:func:`make_replica_factory`, but for tests."""


def derive_password(secret: Path, group: str, name: str) -> str:
    """By which the copies of a database let each other in: the same on every node that votes, and stored nowhere."""
    try:
        key = parse_secret(secret.read_bytes())
    except OSError as e:
        raise Refused(f"{secret}: {e.strerror}: copies of a database live on nodes that vote") from None
    return hmac.digest(key, f"hasys copies 1\0{group}/{name}".encode(), "sha256").hex()


class ManagedReplica(ReplicaRecordClient):
    """One copy, the store's record of it, and who has it: the task that lets it follow, or the driver."""

    def __init__(
        self, context: PostgresContext, resource: pb.PostgreSQL, predecessor: ManagedReplica | None = None
    ) -> None:
        """``predecessor``: who had the same data until a moment ago."""
        super().__init__(context.node, context.cache, context.store, ref_of(resource))
        self.uid = resource.metadata.uid
        self.on_change: Callable[[], None] = lambda: None
        """Called when the copy's standing differs; its driver listens."""
        self.spec = resource.spec
        """The newest that this node knows."""
        self._context = context
        self._predecessor = predecessor
        self._released = anyio.Event()
        self._replica: PostgresReplica | None = None
        self._scope = anyio.CancelScope()
        self._idle = anyio.Event()
        self._idle.set()

    @property
    def cgroup(self) -> Path:
        """Of its server, wherever the group is."""
        return self._context.base_cgroup.path / REPLICAS_DIR / self.ref.group / self.ref.name

    # ------------------------------------------------------------ the others
    def peers(self) -> Sequence[Peer]:
        """The other nodes of the group."""
        return [peer for name in self.other_nodes() if (peer := self._peer(name)) is not None]

    def _primary(self) -> Peer | None:
        """Whom to follow; None: nobody led yet, or this very node did."""
        return self._peer(self.record.primary)

    def _peer(self, name: str) -> Peer | None:
        node, local_name = self._context.cache.nodes.get(name), self._context.node
        if node is None or name == local_name:
            return None
        is_remote = name in find_async_nodes(local_name, self._context.cache, self.ref.group)
        group = self._context.cache.groups.get(self.ref.group)
        is_destination = group is not None and group.status.destination == name
        return Peer(name, ",".join(node.spec.addresses), is_remote, is_destination)

    # ------------------------------------------------------------ who has it
    def follow(self) -> None:
        """Let it follow the primary, unless it does."""
        if self._idle.is_set():
            self._idle, self._scope = anyio.Event(), anyio.CancelScope()
            self._context.tasks.start_soon(self._follow, self._scope, self._idle)

    async def _follow(self, scope: anyio.CancelScope, done: anyio.Event) -> None:
        try:
            with scope:
                while True:
                    try:
                        await (await self.get_replica()).run_standby(self.record_store(0), self._primary)
                    except HasysError as e:
                        self._report_status(ReplicaStatus(ReplicaState.BROKEN, str(e)))
                    except Exception as e:  # the other groups of this node go on
                        log.exception("%s of %s: it follows nobody", self.ref, self.ref.group)
                        self._report_status(
                            ReplicaStatus(ReplicaState.BROKEN, f"internal error: {type(e).__name__}: {e}")
                        )
                    await anyio.sleep(BROKEN_RETRY_SECONDS)
        finally:
            done.set()

    async def stop_following(self) -> None:
        """It follows no more, and its server goes on: whoever took it has it until :meth:`follow`."""
        self._scope.cancel()
        await self._idle.wait()

    async def get_replica(self) -> PostgresReplica:
        """Raises ``HasysError`` when there is no such cluster on this node."""
        if self._predecessor is not None:
            await self._predecessor._released.wait()
            self._predecessor = None
        if self._replica is None:
            context, (_, group, name) = self._context, self.ref
            instance = ResourceInstance(
                context.node, f"{REPLICA_GROUP_PREFIX}{group}", name, 0
            )  # no sweep of the group forgets its records
            helpers = Cgroup(context.base_cgroup.path / AGENT_DIR / f"{group}.{name}")
            paths = ServicePaths(instance, Cgroup(self.cgroup), helpers, context.records, context.outputs)
            self._replica = await context.open_replica(
                self.spec.cluster, paths, self._on_change, self._on_event, lambda: self.spec.clients
            )
        return self._replica

    @property
    def status(self) -> ReplicaStatus:
        return ReplicaStatus() if self._replica is None else self._replica.status

    async def stop(self, *, force: bool) -> None:
        """See :meth:`PostgresReplica.stop`."""
        await self.stop_following()
        try:
            replica = await self.get_replica()
        except PermanentError:  # its folders or programs are gone: what an earlier agent left cannot be asked to end
            await Cgroup(self.cgroup).destroy(allow_hung_after=HUNG_AFTER_SECONDS)
        else:
            await replica.stop(force=force)

    async def release(self) -> None:
        """The resource is gone, or this node has left its group: the cluster is the distribution's again."""
        while not self._released.is_set():
            try:
                await self.stop(force=False)
                is_final_primary = self.record.primary == self._context.node and not self._is_still_desired()
                await (await self.get_replica()).unmanage(was_primary=is_final_primary)
            except PermanentError as e:
                log.warning("%s of %s: %s", self.ref, self.ref.group, e)
            except Exception as e:
                log.warning("%s of %s: %s: %s", self.ref, self.ref.group, type(e).__name__, e)
                await anyio.sleep(STOP_RETRY_SECONDS)
                continue
            self._released.set()

    def _is_still_desired(self) -> bool:
        """Is the database still wanted, on other nodes?"""
        resource = self._context.cache.resources(self.ref.group).get(self.ref.name)
        return resource is not None and not resource.metadata.HasField("deleting")

    # ------------------------------------------------------------ what is told
    def _on_change(self) -> None:
        if self._replica is not None:
            self._report_status(self._replica.status)
        self.on_change()

    def _report_status(self, replica_status: ReplicaStatus) -> None:
        status = pb.CopyStatus(state=replica_status.state.value, message=replica_status.message)
        self._context.reporter.set_replica_status(self.ref, status)

    def _on_event(self, reason: str, cause: str) -> None:
        self._context.reporter.record_event(reason, self.ref, self.record.epoch, cause)


class PostgresReplicaManager:
    """All of this node."""

    def __init__(self, context: PostgresContext) -> None:
        self._context = context
        self._replicas: dict[Ref, ManagedReplica] = {}

    def restore(self, previous: ObjectCache) -> set[str]:
        """What an earlier agent kept, by the last known objects: it may have to end. Returns the groups to look at."""
        groups = set()
        for name, group in previous.groups.items():
            if all(node.name != self._context.node for node in group.spec.nodes):
                continue
            for resource in previous.resources(name).values():
                if isinstance(resource, pb.PostgreSQL) and (ref := ref_of(resource)) not in self._replicas:
                    self._replicas[ref] = replica = ManagedReplica(self._context, resource)
                    replica.restore(group)
                    groups.add(name)
        return groups

    def status_of(self, group: str, name: str) -> ReplicaStatus | None:
        """How the copy of a resource is; None: this node has none."""
        replica = self._replicas.get(Ref("PostgreSQL", group, name))
        return None if replica is None else replica.status

    def replica_for(self, resource: pb.PostgreSQL) -> ManagedReplica:
        """The copy of a resource."""
        ref = ref_of(resource)
        replica = self._replicas.get(ref)
        if replica is None or replica.uid != resource.metadata.uid:
            if replica is not None:
                self._context.tasks.start_soon(replica.release)
            replica = self._replicas[ref] = ManagedReplica(self._context, resource, replica)
        replica.spec = resource.spec
        return replica

    def reconcile_standby(self, group: str) -> None:
        """The group is not served here: its copies follow, and those that nobody wants any more end."""
        stored = self._context.cache.groups.get(group)
        is_candidate = stored is not None and any(node.name == self._context.node for node in stored.spec.nodes)
        is_deleted = stored is not None and stored.metadata.HasField("deleting")
        if (
            stored is not None
            and is_candidate
            and is_deleted
            and stored.status.assignment.node not in ("", self._context.node)
        ):
            return  # The primary needs its standby until the applications have stopped.
        desired = [
            resource
            for resource in self._context.cache.resources(group).values()
            if is_candidate and isinstance(resource, pb.PostgreSQL) and not resource.metadata.HasField("deleting")
        ]
        for resource in desired:
            self.replica_for(resource).follow()
        self._release_others(group, set(map(ref_of, desired)))

    def reconcile_active(self, group: str) -> None:
        """The group is served here: end the copies whose resource is gone."""
        resources = self._context.cache.resources(group).values()
        self._release_others(group, set(map(ref_of, resources)))

    def _release_others(self, group: str, desired: set[Ref]) -> None:
        for ref in self._replicas.keys() - desired:
            if ref.group == group:
                self._context.tasks.start_soon(self._replicas.pop(ref).release)

    async def suspend(self, group: str) -> None:
        """What is left of the group here is about to be killed: nobody starts it anew meanwhile."""
        for ref, replica in list(self._replicas.items()):
            if ref.group == group:
                await replica.stop_following()
