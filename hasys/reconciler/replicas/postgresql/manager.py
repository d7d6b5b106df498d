"""Manage the PostgreSQL replicas on this node.

A replica follows the primary whenever its group is active on another node. A group's resources run under its lease, but
a standby serves no clients and therefore runs outside the lease. When the group moves here, the resource's driver takes
over the running replica and promotes it.
"""

import hmac
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.abc import TaskGroup

from hasys.api.schema.adoption_records import adoption_phase
from hasys.api.schema.kinds import Ref
from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.config.state.quarantine import Quarantine
from hasys.lease.wire import parse_secret
from hasys.model import cluster_level
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import Change, DatabaseHistory, ReplicaRecord
from hasys.model.errors import HasysError, Refused
from hasys.model.major_version_change import VersionChangeRequest
from hasys.model.placement_records import NodeState
from hasys.model.replica_rebuild import no_other_primary_message, with_rebuild_advice
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import StoreClient, set_reported_prose
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.replicas.interfaces import ReplicaManager
from hasys.reconciler.replicas.postgresql.major_upgrade import MajorUpgradeSteps
from hasys.reconciler.replicas.postgresql.patroni_checks import PatroniChecksSupervisor
from hasys.reconciler.replicas.replica_record import ReplicaRecordClient
from hasys.reconciler.replicas.sites import find_async_nodes
from hasys.reconciler.replicas.two_node_record_keeper import TwoNodeContext
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import AGENT_DIR, HUNG_AFTER_SECONDS, REPLICAS_DIR, Cgroup
from hasys.resources.application.output_files import REPLICA_GROUP_PREFIX, OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.driver import PermanentError, ResourceInstance
from hasys.resources.postgresql.configuration import actions, repair
from hasys.resources.postgresql.interfaces import Peer, ReplicaState, ReplicaStatus
from hasys.resources.postgresql.local_instance_discovery import SettingsError, find_cluster
from hasys.resources.postgresql.replica import PostgresReplica
from hasys.resources.postgresql.settings import address_for_hba
from hasys.util.files import read_regular
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

STOP_RETRY_SECONDS = 1.0
"""The delay before another attempt to stop a replica."""
BROKEN_RETRY_SECONDS = 30.0
"""The delay before a broken replica is tried again, in case an administrator has repaired it."""


ReplicaFactory = Callable[
    [str, ServicePaths, Callable[[], None], Callable[[str, str], None], Callable[[], pb.PostgreSQLSpec]],
    Awaitable[PostgresReplica],
]
"""Creates the replica of a PostgreSQL cluster (such as ``15/main``) with the given service paths.

The remaining arguments are a callback for status changes, a callback that receives the reason and cause of an event,
and a function that returns the latest spec.
"""


def make_replica_factory(secret: Path, quarantine: Quarantine) -> ReplicaFactory:
    """Return a replica factory that derives passwords from the cluster's lease secret in the file ``secret``."""

    async def open_replica(
        cluster: str,
        paths: ServicePaths,
        on_change: Callable[[], None],
        on_event: Callable[[str, str], None],
        get_spec: Callable[[], pb.PostgreSQLSpec],
    ) -> PostgresReplica:
        pg_cluster = await DiskThreadPool().run(find_cluster, cluster)
        group = paths.instance.group.removeprefix(REPLICA_GROUP_PREFIX)
        password = await to_thread.run_sync(derive_replication_password, secret, group, paths.instance.name)
        return PostgresReplica(
            pg_cluster, paths, paths.instance.node, password, on_change, on_event, get_spec, quarantine=quarantine
        )

    return open_replica


@dataclass(frozen=True, slots=True)
class PostgresContext:
    """The parts of the agent on which this node's PostgreSQL replicas depend."""

    node: str
    cache: ObjectCache
    store: StoreClient
    reporter: Reporter
    tasks: TaskGroup
    base_cgroup: Cgroup
    """The root of this node's cgroups."""
    records: RuntimeRecords
    outputs: OutputFiles
    open_replica: ReplicaFactory
    """The result of :func:`make_replica_factory`, or a fake in tests."""
    two_nodes: TwoNodeContext | None = None
    """Used while the cluster has a two-node policy."""
    guard_socket: Path = Path()


def derive_replication_password(secret: Path, group: str, name: str) -> str:
    """Derive the password with which the replicas of a database authenticate to each other.

    Every voting node derives the same password, so it is never stored.
    """
    try:
        key = parse_secret(read_regular(secret))
    except OSError as e:
        raise Refused(
            msg(
                "agent.database_secret_unreadable",
                "cannot read {path} ({error}); database replicas require a voting node",
                path=secret,
                error=e.strerror,
            )
        ) from None
    return hmac.digest(key, f"hasys copies 1\0{group}/{name}".encode(), "sha256").hex()


def find_database_addresses(resources: Mapping[str, object], database: str, node: str) -> list[str]:
    """Return the virtual IPs among a group's resources that lead to the database, and not to another service."""
    specs = [resource.spec for resource in resources.values() if isinstance(resource, pb.VirtualIP)]
    is_alone = len(resources) == len(specs) + 1
    return sorted(
        strip_prefix_length(spec.address)
        for spec in specs
        if applies_to_node(spec, node) and (is_alone or list(spec.after) == [database])
    )


@dataclass(slots=True)
class _RebuildRequest:
    """The progress of one ``hasys data rebuild``."""

    ended: anyio.Event = field(default_factory=anyio.Event)
    is_cloned: bool = False
    error: str = ""


class ManagedReplica(ReplicaRecordClient):
    """One PostgreSQL replica together with its replica record.

    At any time the replica is controlled either by a background task that makes it follow the primary, or by the
    resource's driver.
    """

    def __init__(
        self, context: PostgresContext, resource: pb.PostgreSQL, predecessor: ManagedReplica | None = None
    ) -> None:
        """Create the replica. ``predecessor`` managed the same data until now and must release it first."""
        super().__init__(context.node, context.cache, context.store, context.tasks, context.two_nodes, resource)
        self.on_change: Callable[[], None] = lambda: None
        """Called when the status of the replica changes. The driver sets this callback."""
        self.spec = resource.spec
        """The latest spec that this node knows."""
        self._context = context
        self._predecessor = predecessor
        self._released = anyio.Event()
        self._replica: PostgresReplica | None = None
        self._scope = anyio.CancelScope()
        self._idle = anyio.Event()
        self._idle.set()
        self._attempt = anyio.CancelScope()
        """The scope of the follower task's current attempt. Cancelling it starts the next attempt at once."""
        self._rebuild: _RebuildRequest | None = None
        self._history: DatabaseHistory | None = None
        """What the files say about the replica's past. It is read only while the record names no primary."""
        self._last_report = pb.CopyStatus()
        self._is_driven = False
        """Whether a driver has adopted the primary or has begun to run it, and has not stopped it yet."""
        self._adopted_epoch: int | None = None
        """The argument of :meth:`adopt_primary`, until the record has been acquired or the server is stopped."""
        self.update_keeper()
        self._opening = anyio.Lock()
        self._opened_cluster = ""
        """The instance that :meth:`get_replica` last tried to open."""
        self._is_ready = False
        """Whether the open replica has completed this node's part of the last upgrade or rollback."""
        self.major_upgrade = MajorUpgradeSteps(self, context)
        self.patroni_checks = PatroniChecksSupervisor(self, context)

    @property
    def cluster_name(self) -> str:
        """The instance that holds the database. After a major upgrade, the record can be newer than the spec."""
        change = self.record.version_change
        return self.spec.cluster if change is None else change.cluster

    @property
    def cgroup(self) -> Path:
        """The cgroup of the replica's server, which is the same whether or not the group is active here."""
        return self._context.base_cgroup.path / REPLICAS_DIR / self.ref.group / self.ref.name

    @property
    def tasks(self) -> TaskGroup:
        """The task group for work that outlasts the request that starts it."""
        return self._tasks

    async def is_group_stopped(self) -> bool:
        """Ask the store whether an operator has stopped the group, and bring the record up to date."""
        group = await self._context.store.get_group(self.ref.group)
        self.load_from_earlier_group(group)
        if self.keeper is not None:
            await self.keeper.synchronize()
        return group.status.assignment.stopped

    # ------------------------------------------------------------ the record with two nodes
    def on_policy_change(self) -> None:
        if not self._released.is_set():
            self.update_keeper()
        if self.keeper is not None:
            self.keeper.on_policy_change()

    @property
    def is_known_to_store(self) -> bool:
        """Whether the store has every change that this node has made to the record, and a primary here owns it."""
        if self.keeper is None:
            return True
        return self.keeper.is_known_to_store and (not self._is_driven or self.record.owner == self._context.node)

    async def request_change(self, change: Change | VersionChangeRequest, epoch: int) -> ReplicaRecord:
        """Request a change to the record, unless it comes from an instance that no longer holds the database."""
        if not isinstance(change, VersionChangeRequest) and self._opened_cluster not in ("", self.cluster_name):
            raise Refused(
                msg("major_upgrade.instance_changed", "the database now uses {cluster}", cluster=self.cluster_name)
            )
        return await super().request_change(change, epoch)

    def adopt_primary(self, epoch: int) -> None:
        """Leave the server as an earlier driver has run it under ``epoch``. The group has stayed here since then."""
        self._is_driven, self._adopted_epoch = True, epoch

    async def acquire_record(self, epoch: int, on_wait: Callable[[str], None]) -> None:
        """Wait until this node may change the record under ``epoch``. See :meth:`TwoNodeRecordKeeper.acquire`."""
        self._is_driven = True
        if self.keeper is not None:
            was_adopted = self.record.epoch in (epoch, self._adopted_epoch) and Cgroup(self.cgroup).is_populated()
            await self.keeper.acquire(epoch, on_wait, is_running=was_adopted or self._is_promoted())
        self._adopted_epoch = None

    def _is_promoted(self) -> bool:
        return self.status.state in (ReplicaState.PRIMARY, ReplicaState.PROMOTING)

    # ------------------------------------------------------------ peers
    def peers(self) -> Sequence[Peer]:
        """Return the other nodes of the group."""
        return [peer for name in self.other_nodes() if (peer := self._get_peer(name)) is not None]

    def successors(self) -> Sequence[Peer]:
        """Return the nodes on which the database may run next, if this one was its last primary."""
        group = self._context.cache.groups.get(self.ref.group)
        if group is None or self.record.primary != self._context.node or not self._is_desired_on_other_nodes():
            return ()
        peers = [peer for peer in self.peers() if not peer.is_lost]
        return (
            [peer for peer in peers if peer.name == group.status.assignment.node]
            or [peer for peer in peers if peer.is_destination]
            or [peer for peer in peers if peer.name in self.record.standby_set.names]
        )

    def is_status_stored(self) -> bool:
        """Return whether the store has accepted the last report about this replica."""
        return self._context.reporter.get_unsent_replica_status(self.ref) is None

    def _primary_to_follow(self) -> Peer | None:
        """Return the peer to follow, or None if there has been no primary yet or this node was the last one."""
        peer = self._get_peer(self.record.primary)
        return peer and replace(peer, is_lost=False, is_sealed=self.record.sealed)

    @property
    def is_following(self) -> bool:
        """Whether the follower task is running and has a primary to follow."""
        return not self._idle.is_set() and self._primary_to_follow() is not None

    @property
    def upstream(self) -> Peer | None:
        """The primary that this replica follows or would follow."""
        return self._primary_to_follow()

    def _get_peer(self, name: str) -> Peer | None:
        node, local_name = self._context.cache.nodes.get(name), self._context.node
        if node is None or name == local_name:
            return None
        is_remote = name in find_async_nodes(local_name, self._context.cache, self.ref.group)
        group = self._context.cache.groups.get(self.ref.group)
        is_destination = group is not None and group.status.destination == name
        return Peer(
            name, ",".join(node.spec.addresses), is_remote, is_destination, node.status.state == NodeState.LOST.value
        )

    # ------------------------------------------------------------ control
    def start_following(self) -> None:
        """Start following the primary, unless the replica already does or a driver is running it."""
        group = self._context.cache.groups.get(self.ref.group)
        if self._is_driven and group is not None and group.status.assignment.node == self._context.node:
            return  # The primary only waits for a permit, for example after the leader has adopted an override.
        if self._idle.is_set():
            self._idle, self._scope = anyio.Event(), anyio.CancelScope()
            self._context.tasks.start_soon(self._follow_primary, self._scope, self._idle)
        elif self.record.is_undecided and self._history is None and self._rebuild is None:
            self._attempt.cancel()  # The task began with the record from before a restore.
        elif self._opened_cluster not in ("", self.cluster_name):
            self._attempt.cancel()  # The task follows with the instance from before an upgrade or a rollback.

    async def _follow_primary(self, scope: anyio.CancelScope, done: anyio.Event) -> None:
        try:
            with scope:
                while True:
                    with anyio.CancelScope() as self._attempt:
                        await self._try_to_follow()
                        await anyio.sleep(BROKEN_RETRY_SECONDS)
        finally:
            self._history = None
            if self._rebuild is not None:
                self._end_rebuild(msg("replica_rebuild.interrupted", "the group moved to this node or was removed"))
            done.set()

    async def _try_to_follow(self) -> None:
        """Follow the primary until the replica is broken, and report why it is."""
        has_invalid_settings = False
        try:
            if self.record.is_undecided:
                self._history = DatabaseHistory()  # Data that cannot be read is reported as missing.
            replica = await self.get_replica()
            if self._rebuild is not None:
                await self._run_rebuild(replica)
            if self.record.is_undecided:
                self._history = await replica.read_history()
                self._report_status(replica.status)
            await replica.run_standby(self.record_store(0), self._primary_to_follow)
        except HasysError as e:
            error, has_invalid_settings = str(e), isinstance(e, SettingsError)
        except Exception as e:  # Do not affect the other groups on this node.
            log.exception("%s of %s: unexpected error while following the primary", self.ref, self.ref.group)
            error = msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e)
        else:
            return
        self._report_status(ReplicaStatus(ReplicaState.BROKEN, error, has_invalid_settings=has_invalid_settings))
        if self._rebuild is not None:
            self._end_rebuild(error)

    async def repair_settings(self, changes: Mapping[str, str | None], node_only: bool) -> None:
        """Change the settings of a server that may be down, and try a broken standby again. Raises ``HasysError``."""
        try:
            replica = await self.get_replica()
        except PermanentError:
            async with repair.without_settings(self.cluster_name, self._context.node, changes):
                replica = await self.get_replica()
        await actions.repair_settings(replica.context, changes, node_only=node_only)
        if self._last_report.state == ReplicaState.BROKEN.value and self._rebuild is None:
            self._attempt.cancel()

    # ------------------------------------------------------------ rebuild
    async def rebuild(self) -> None:
        """Quarantine the replica's data, clone the primary, and return once the replica streams. Raises ``Refused``.

        The follower task does the work, so that it continues if the caller is cancelled and ends if the group moves
        here.
        """
        if not self.is_following:
            raise Refused(no_other_primary_message(self.ref.group, self._context.node))
        if self._rebuild is None:
            self._rebuild = _RebuildRequest()
            self._attempt.cancel()
        request = self._rebuild
        await request.ended.wait()
        if request.error:
            raise Refused(request.error)

    async def _run_rebuild(self, replica: PostgresReplica) -> None:
        assert self._rebuild is not None
        try:
            if (primary := self._primary_to_follow()) is None:
                raise Refused(no_other_primary_message(self.ref.group, self._context.node))
            await replica.rebuild(self.record_store(0), primary)
        except HasysError as e:
            self._end_rebuild(str(e))
        else:
            self._rebuild.is_cloned = True

    def _end_rebuild(self, error: str) -> None:
        assert self._rebuild is not None
        self._rebuild.error = error
        self._rebuild.ended.set()
        self._rebuild = None

    async def stop_following(self) -> None:
        """Stop the follower task but leave the server running.

        The caller is in control until :meth:`start_following`.
        """
        self._scope.cancel()
        await self._idle.wait()

    async def get_replica(self) -> PostgresReplica:
        """Return the replica, opening it on first use.

        Raises ``HasysError`` if the PostgreSQL cluster does not exist on this node.
        """
        if self._predecessor is not None:
            await self._predecessor._released.wait()
            self._predecessor = None
        async with self._opening:
            cluster, change = self.cluster_name, self.record.version_change
            if self._replica is not None and self._opened_cluster != cluster:
                self._replica.context.server.disconnect()
                self._replica = None
            if self._replica is None:
                self._opened_cluster, self._is_ready = cluster, False
                self._replica = await self._open_replica(cluster)
            if not self._is_ready:
                await self._replica.follow_version_change(change)
                self._is_ready = True
            self.patroni_checks.reconcile()
            return self._replica

    async def _open_replica(self, cluster: str) -> PostgresReplica:
        context, (_, group, name) = self._context, self.ref
        # The prefix protects its records from cleanup.
        instance = ResourceInstance(context.node, f"{REPLICA_GROUP_PREFIX}{group}", name, 0)
        helpers = Cgroup(context.base_cgroup.path / AGENT_DIR / f"{group}.{name}")
        paths = ServicePaths(instance, Cgroup(self.cgroup), helpers, context.records, context.outputs)
        replica = await context.open_replica(cluster, paths, self._on_change, self._on_event, lambda: self.spec)
        replica.get_peers = self.peers
        replica.get_pooler_networks = self._find_pooler_networks
        replica.get_virtual_ips = lambda: find_database_addresses(context.cache.resources(group), name, context.node)
        replica.context.get_peer_report = self._get_peer_report
        replica.context.is_peer_ready = self._is_peer_ready
        replica.details.on_change = lambda: self._report_status(self.status)
        replica.backups.resource_uid = self.uid
        replica.backups.attach(context.node, self._get_reports, self._get_own_address)
        return replica

    def _get_reports(self) -> Mapping[str, pb.CopyStatus]:
        resource = self._context.cache.resources(self.ref.group).get(self.ref.name)
        return resource.status.copies if isinstance(resource, pb.PostgreSQL) else {}

    def _get_peer_report(self, name: str) -> pb.CopyStatus | None:
        cache, two_nodes = self._context.cache, self._context.two_nodes
        peer, has_leader = self._get_peer(name), two_nodes is None or two_nodes.leader_uptime()
        if peer is None or peer.is_lost or not has_leader or cache.level < cluster_level.REPLICA_COMPARISON:
            return None
        return self._get_reports().get(name, pb.CopyStatus())

    def _is_peer_ready(self, name: str) -> bool:
        state = self._context.cache.nodes.get(name, pb.Node()).status.state
        return state in (NodeState.READY, NodeState.DRAINED) and self._get_peer_report(name) is not None

    def _get_own_address(self) -> str:
        return next(iter(self._context.cache.nodes.get(self._context.node, pb.Node()).spec.addresses), "")

    @property
    def open_replica(self) -> PostgresReplica | None:
        """The replica, or None if :meth:`get_replica` has not opened it yet."""
        return self._replica

    def _find_pooler_networks(self) -> Sequence[str]:
        """Return the addresses of the nodes that may run a pooler of this database, in the syntax of pg_hba.conf.

        Threads call this method, so it iterates over copies of the cache's collections.
        """
        cache = self._context.cache
        addresses = {
            address
            for name, group in list(cache.groups.items())
            for resource in list(cache.resources(name).values())
            if isinstance(resource, pb.Pooler)
            and (resource.spec.database_group, resource.spec.database) == (self.ref.group, self.ref.name)
            for node in group.spec.nodes
            for address in cache.nodes.get(node.name, pb.Node()).spec.addresses
        }
        return [address_for_hba(address) for address in sorted(addresses)]

    @property
    def status(self) -> ReplicaStatus:
        return ReplicaStatus() if self._replica is None else self._replica.status

    async def stop(self, *, force: bool) -> None:
        """Take control of the replica and stop its server. See :meth:`PostgresReplica.stop`."""
        self._is_driven, self._adopted_epoch = False, None
        await self.stop_following()
        try:
            replica = await self.get_replica()
        except PermanentError:  # The data or binaries are gone, so leftover processes can only be killed.
            await Cgroup(self.cgroup).destroy(allow_hung_after=HUNG_AFTER_SECONDS)
        else:
            await replica.stop(force=force)

    async def release(self) -> None:
        """Stop the replica and hand the PostgreSQL cluster back to the distribution's own tools.

        Call this when the resource has been deleted or this node has left the group. It retries until it succeeds or
        the error is permanent.
        """
        while not self._released.is_set():
            try:
                await self.patroni_checks.close()
                await self.stop(force=False)
                is_final_primary = self.record.primary == self._context.node and not self._is_desired_on_other_nodes()
                await (await self.get_replica()).unmanage(was_primary=is_final_primary)
            except PermanentError as e:
                log.warning("%s of %s: %s", self.ref, self.ref.group, e)
            except Exception as e:
                log.warning("%s of %s: %s: %s", self.ref, self.ref.group, type(e).__name__, e)
                await anyio.sleep(STOP_RETRY_SECONDS)
                continue
            if self.keeper is not None:
                await self.keeper.close()
            self._released.set()

    async def detach(self) -> None:
        """Leave the running server to Patroni. See :meth:`PostgresReplica.detach`."""
        self._is_driven = False
        await self.stop_following()
        await self.patroni_checks.close()
        with suppress(PermanentError):  # hasys cannot have changed an instance that it cannot open.
            if not await (await self.get_replica()).detach():
                await self.release()
                return
        if self.keeper is not None:
            await self.keeper.close()
        self._released.set()

    def _is_desired_on_other_nodes(self) -> bool:
        """Return whether the database continues to exist on other nodes."""
        resource = self._context.cache.resources(self.ref.group).get(self.ref.name)
        return resource is not None and not resource.metadata.HasField("deleting")

    # ------------------------------------------------------------ reporting
    def _on_change(self) -> None:
        if self._replica is not None:
            self._report_status(self._replica.status)
            is_streaming = self._replica.status.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC)
            if is_streaming and self._rebuild is not None and self._rebuild.is_cloned:
                self._end_rebuild("")
        self.on_change()

    def _report_status(self, replica_status: ReplicaStatus) -> None:
        status = pb.CopyStatus(state=replica_status.state.value)
        message = replica_status.message
        has_broken_data = replica_status.state is ReplicaState.BROKEN and not replica_status.has_invalid_settings
        if has_broken_data and self.is_following:
            message = with_rebuild_advice(message, self.ref.group, self._context.node)
        set_reported_prose(status, message=message)
        if not self.record.is_undecided:
            self._history = None
        elif self._history is not None:
            status.history.CopyFrom(pb.DatabaseHistory(**asdict(self._history)))
        if self._replica is not None:
            status.postgresql.CopyFrom(self._replica.details.merged())
            if self._context.cache.level < cluster_level.REPLICA_COMPARISON:
                status.postgresql.ClearField("wal")
                status.postgresql.ClearField("unlogged")
        previous, self._last_report = self._last_report, status
        since = previous.since if (previous.state, previous.message) == (status.state, status.message) else None
        self._context.reporter.set_replica_status(self.ref, status, since)

    def _on_event(self, reason: str, cause: str) -> None:
        self._context.reporter.record_event(reason, self.ref, self.record.epoch, cause)


class PostgresReplicaManager(ReplicaManager):
    """Manages all PostgreSQL replicas on this node."""

    def __init__(self, context: PostgresContext) -> None:
        self._context = context
        self._replicas: dict[Ref, ManagedReplica] = {}

    def resume_tracking_replicas(self, previous: ObjectCache) -> set[str]:
        """Track the replicas that the previous agent managed, and return the groups to reconcile.

        ``previous`` holds the objects from the disk cache. Some of them may have been deleted since, in which case
        their replicas must be released.
        """
        groups = set()
        for name, group in previous.groups.items():
            if all(node.name != self._context.node for node in group.spec.nodes):
                continue
            phases = map(adoption_phase, (group, self._context.cache.groups.get(name)))
            if any(phase is not None and phase.is_handed_back for phase in phases):
                continue  # A release would act on servers that belong to Patroni again.
            for resource in previous.resources(name).values():
                if isinstance(resource, pb.PostgreSQL) and (ref := ref_of(resource)) not in self._replicas:
                    self._replicas[ref] = replica = ManagedReplica(self._context, resource)
                    replica.load_from_earlier_group(group)
                    groups.add(name)
        return groups

    def status_of(self, group: str, name: str) -> ReplicaStatus | None:
        replica = self._replicas.get(Ref("PostgreSQL", group, name))
        return None if replica is None else replica.status

    def find_replica(self, group: str, name: str) -> ManagedReplica | None:
        """Return the replica of a resource, or None if this node has none."""
        return self._replicas.get(Ref("PostgreSQL", group, name))

    def replicas_of(self, group: str) -> list[ManagedReplica]:
        """Return this node's replicas of the databases of a group."""
        return [replica for ref, replica in sorted(self._replicas.items()) if ref.group == group]

    def is_switching_version(self, group: str) -> bool:
        return any(replica.major_upgrade.is_switching for replica in self.replicas_of(group))

    def get_or_create_replica(self, resource: pb.PostgreSQL) -> ManagedReplica:
        """Return the replica of a resource, creating it if necessary."""
        ref = ref_of(resource)
        replica = self._replicas.get(ref)
        if replica is None or replica.uid != resource.metadata.uid:
            if replica is not None:
                self._context.tasks.start_soon(replica.release)
            replica = self._replicas[ref] = ManagedReplica(self._context, resource, replica)
        replica.spec = resource.spec
        replica.patroni_checks.reconcile()
        return replica

    def can_take_over(self, group: str) -> bool:
        """Return whether this node of a two-node cluster has every commit of the group's databases."""
        replicas = self._desired_replicas(group)
        return all(replica.keeper is None or replica.keeper.can_take_over for replica in replicas)

    def on_policy_change(self) -> None:
        for replica in self._replicas.values():
            replica.on_policy_change()

    def is_known_to_store(self, group: str) -> bool:
        return all(replica.is_known_to_store for replica in self._desired_replicas(group))

    def _desired_replicas(self, group: str) -> list[ManagedReplica]:
        return [
            self.get_or_create_replica(resource)
            for resource in self._context.cache.resources(group).values()
            if isinstance(resource, pb.PostgreSQL) and not resource.metadata.HasField("deleting")
        ]

    def _wake_record_keepers(self, group: str) -> None:
        for replica in self.replicas_of(group) if self._context.two_nodes else ():
            if replica.keeper is not None:
                replica.keeper.wake()

    def reconcile_standby(self, group: str) -> None:
        """Make the replicas of a group that is not active here follow the primary, and release unwanted ones."""
        self._wake_record_keepers(group)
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
            self.get_or_create_replica(resource).start_following()
        self._release_undesired_replicas(group, set(map(ref_of, desired)))

    def reconcile_active(self, group: str) -> None:
        """Release the replicas of an active group whose resource is gone."""
        self._wake_record_keepers(group)
        resources = self._context.cache.resources(group).values()
        self._release_undesired_replicas(group, set(map(ref_of, resources)))

    def _release_undesired_replicas(self, group: str, desired: set[Ref]) -> None:
        """Start releasing every replica of the group that is not in ``desired``."""
        for ref in self._replicas.keys() - desired:
            if ref.group == group:
                self._context.tasks.start_soon(self._replicas.pop(ref).release)

    async def suspend(self, group: str) -> None:
        """Stop the group's follower tasks, so that they do not restart a server that is about to be killed."""
        for ref, replica in list(self._replicas.items()):
            if ref.group == group:
                await replica.stop_following()
