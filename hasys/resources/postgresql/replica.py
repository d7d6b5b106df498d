"""The interface through which the agent controls this node's replica of a database."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

import anyio

from hasys.config.state.quarantine import Quarantine
from hasys.model.coded_messages import concat, msg
from hasys.model.database_replica_record import DatabaseHistory, MajorVersionChange
from hasys.model.errors import HasysError
from hasys.resources.application.output_files import REPLICA_GROUP_PREFIX
from hasys.resources.application.service_interface import ServiceExit, ServicePaths, StartFailed
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import (
    control_data,
    data_directories,
    debian_units,
    rewind_and_clone,
    unlogged_table_preservation,
    unlogged_table_transfer,
)
from hasys.resources.postgresql.backup.own_command import withhold_own_command
from hasys.resources.postgresql.backup.primary import manage_backups
from hasys.resources.postgresql.backup.standby import support_backups
from hasys.resources.postgresql.backup.state import BackupState
from hasys.resources.postgresql.configuration.monitor import monitor_configuration
from hasys.resources.postgresql.configuration.repair import explain_invalid_settings
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from hasys.resources.postgresql.full_wal_disk import free_wal_space
from hasys.resources.postgresql.handover.detach import detach
from hasys.resources.postgresql.handover.primary import PrimaryHandover
from hasys.resources.postgresql.handover.standby import StandbyHandover
from hasys.resources.postgresql.handover.state import remove_handover
from hasys.resources.postgresql.hung_disk_probe import WriteProbe
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState, ReplicaStatus
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, SettingsError
from hasys.resources.postgresql.promotion import PrimaryRole
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.rebuild import rebuild_replica
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.replica_details import ReplicaDetails
from hasys.resources.postgresql.replication_metrics import report_replication_metrics
from hasys.resources.postgresql.required_settings import required_by_spec
from hasys.resources.postgresql.restore.drill_restore import DrillRestorer
from hasys.resources.postgresql.restore.restorer import Restorer
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import ROLE, ManagedConfig
from hasys.resources.postgresql.side_tasks import run_with_side_tasks
from hasys.resources.postgresql.slots.files import remove_managed_slots
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.resources.postgresql.standby import StandbyRole
from hasys.resources.postgresql.standby_backup_session import BaseBackup
from hasys.resources.postgresql.upgrade import old_instance
from hasys.util.async_commands import run_abandonable
from hasys.util.files import path_exists
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

STOP_TIMEOUT_SECONDS = 60.0
"""The time that a graceful stop may take before the remaining processes are killed."""
EXIT_TIMEOUT_SECONDS = 1.0
"""The time to wait for an unresponsive server to exit by itself."""


class PostgresReplica:
    """This node's replica of one database.

    The object lives as long as the agent, and adopts a server that an earlier agent started. The caller runs at most
    one of :meth:`run_standby`, :meth:`run_primary`, :meth:`rebuild` and :meth:`stop` at a time. Cancelling one of them
    leaves the server running.
    """

    def __init__(
        self,
        cluster: PostgresCluster,
        paths: ServicePaths,
        node: str,
        password: str,
        on_change: Callable[[], None],
        record_event: Callable[[str, str], None] = lambda reason, cause: None,
        get_spec: Callable[[], pb.PostgreSQLSpec] = pb.PostgreSQLSpec,
        *,
        quarantine: Quarantine,
    ) -> None:
        """Create the replica.

        ``on_change`` is called when :attr:`status` changes. ``record_event`` receives the reason and the one-line cause
        of an event (PartnerJoined, PartnerDropped, CommitUnconfirmed, CommitsDropped, ForeignStart). ``get_spec``
        returns the latest spec of the resource.
        """
        self.get_peers: Callable[[], Sequence[Peer]] = tuple
        """Return the other nodes of the group. The owner of the replica sets this function."""
        run_dir = paths.records.directory.parent  # Only root can access this directory.
        runtime_file = (
            run_dir.with_name(f"{run_dir.name}-postgresql") / f"{paths.instance.group}-{paths.instance.name}.conf"
        )
        self.get_pooler_networks: Callable[[], Sequence[str]] = tuple
        """Returns the addresses from which poolers connect. They are admitted like the networks of clients."""
        self.get_virtual_ips: Callable[[], Sequence[str]] = tuple
        """See :attr:`ReplicaContext.get_virtual_ips`."""
        settings = ManagedConfig(
            cluster,
            runtime_file,
            lambda: (*get_spec().clients, *self.get_pooler_networks()),
            required=lambda: required_by_spec(get_spec(), cluster),
            prepare_archive_command=self._prepare_archive_command,
            withholds_own_command=lambda: withhold_own_command(self._context),
            node=node,
            peer_hosts=lambda: [peer.host for peer in self.get_peers()],
        )

        def on_foreign_start(cause: str) -> None:
            if path_exists(settings.persistent_file):  # A running server is expected when hasys first adopts it.
                record_event("ForeignStart", cause)

        server, write_probe = PostgresServer(cluster, paths, settings.main_file, on_foreign_start), WriteProbe(cluster)
        server.is_production, server.has_managed_backups = True, lambda: get_spec().HasField("backup")
        quarantine_writer = QuarantineWriter(
            quarantine, cluster, paths.instance.group.removeprefix(REPLICA_GROUP_PREFIX), paths.instance.name
        )
        self._context = ReplicaContext(
            cluster, node, password, server, settings, write_probe, quarantine_writer, on_change, record_event, get_spec
        )
        self._context.get_virtual_ips = lambda: self.get_virtual_ips()  # It is set later.
        self.has_failed_on_full_disk = False
        """Whether the last run as the primary ended because a disk was full."""
        self.restorer, self.drill_restorer = Restorer(self._context), DrillRestorer(self._context)

    def _prepare_archive_command(self) -> str:
        spec, ownership = self._context.get_spec().backup, self._context.stanza_ownership
        return ownership.prepare_archive_command(spec)

    @property
    def context(self) -> ReplicaContext:
        """The components of the replica, for requests that act on it while a role runs."""
        return self._context

    @property
    def status(self) -> ReplicaStatus:
        return self._context.status

    @property
    def details(self) -> ReplicaDetails:
        """The details that the node reports together with the status."""
        return self._context.details

    @property
    def backups(self) -> BackupState:
        return self._context.backups

    @property
    def is_disk_hung(self) -> bool:
        """Whether this is a primary whose disk no longer completes writes. It resumes when the disk does."""
        return bool(self._context.write_probe.error)

    @property
    def base_backup(self) -> BaseBackup:
        """The interface for copying the replica's files while it is a standby."""
        return BaseBackup(self._context.cluster, lambda: self.status)

    async def run_standby(self, store: ReplicaRecordStore, get_primary: Callable[[], Peer | None]) -> None:
        """Run as a standby of the recorded primary until cancelled, starting, rewinding or cloning as needed.

        ``get_primary`` returns the node that the replica record names, or None if that is this node or no node.
        Failures are shown in :attr:`status` and retried. If a retry cannot help, set the state to ``Broken`` and raise
        ``PermanentError``.
        """
        side_tasks = [
            partial(support_backups, self._context, store),
            partial(report_replication_metrics, self._context),
            partial(monitor_configuration, self._context, get_primary),
            partial(unlogged_table_transfer.remove_outdated_files, self._context),
            partial(unlogged_table_transfer.report_sizes, self._context, is_primary=False),
            partial(self.restorer.discard_unused_data, store),
            partial(self.drill_restorer.remove_leftovers),
        ]

        async def run_role() -> None:
            await run_with_side_tasks(StandbyRole(self._context, store, get_primary).run, side_tasks)

        try:
            await self.restorer.finish_installation()
            await StandbyHandover(self._context, get_primary).run(partial(self._context.restarter.run, run_role))
        except PermanentError as e:
            self._context.set_state(ReplicaState.BROKEN, str(e), has_invalid_settings=isinstance(e, SettingsError))
            raise

    async def follow_version_change(self, change: MajorVersionChange | None) -> None:
        """Complete or undo this node's part of a major upgrade. Call this before any role. Raises ``HasysError``."""
        try:
            await old_instance.follow_version_change(self._context, change)
        except OSError as e:
            raise TemporaryError(concat(self._context.cluster.data, ": ", e)) from None

    async def read_history(self) -> DatabaseHistory:
        """Return what the files say about this replica's past. Raises ``HasysError``."""
        try:
            return await self._context.cluster.threads.run(control_data.read_history, self._context.cluster)
        except OSError as e:
            raise TemporaryError(concat(self._context.cluster.data, ": ", e)) from None

    async def rebuild(self, store: ReplicaRecordStore, primary: Peer) -> None:
        """Quarantine this replica's data and clone ``primary``. See :func:`.rebuild.rebuild_replica`."""
        await self.restorer.finish_installation()
        await rebuild_replica(self._context, store, primary)

    async def run_primary(
        self,
        store: ReplicaRecordStore,
        wait_for_permit: Callable[[], Awaitable[None]],
        peers: Callable[[], Sequence[Peer]],
        allow_alone: bool,
        may_kill: Callable[[], bool] = lambda: True,
        is_adopting: Callable[[], bool] = lambda: False,
    ) -> ServiceExit:
        """Become the primary and run until cancelled. :attr:`status` shows Primary once commits are acknowledged.

        If the server exits by itself, return how it exited. Calling the method again restarts it in place. Raise
        ``PermanentError`` if a restart cannot help, and ``Refused`` if the store does not allow this replica to be the
        primary. Raise ``TemporaryError`` for other failures, such as a full disk, on which the server would crash
        repeatedly.

        ``wait_for_permit`` is awaited before the promotion. If ``allow_alone`` is false, commits wait for a synchronous
        standby instead of being acknowledged by a single replica. A server that stops responding is killed only once
        ``may_kill`` returns True. While ``is_adopting`` returns True, a primary must be running already.
        """
        context, self.has_failed_on_full_disk = self._context, False
        unlogged_table_transfer.report_missing(context, [])
        side_tasks = [
            partial(unlogged_table_transfer.report_sizes, context, is_primary=True),
            partial(manage_backups, context, peers),
            partial(report_replication_metrics, context, peers),
            partial(monitor_configuration, context),
            partial(self.restorer.discard_unused_data, store),
            partial(self.drill_restorer.remove_leftovers),
        ]

        async def run_role() -> None:
            role = PrimaryRole(context, store, wait_for_permit)
            await run_with_side_tasks(partial(role.run, peers, allow_alone), side_tasks)

        if (store.record.primary, store.record.epoch) != (context.node, store.epoch):
            context.set_state(ReplicaState.STARTING)  # Reset the state of an earlier epoch, before anything waits.
        try:
            await self.restorer.install_if_committed(store, wait_for_permit)
            handover = PrimaryHandover(context, store, peers, allow_alone, is_adopting)
            await handover.run(partial(context.restarter.run, run_role), wait_for_permit)
        except StartFailed as e:
            await context.config_sharing.record_failed_start()
            result = ServiceExit(await explain_invalid_settings(context) or str(e), e.code)
        except QueryFailed as e:
            result = await self._diagnose_and_kill_server(e, may_kill)
        except OSError as e:
            context.set_state(ReplicaState.CRASHED, str(e))
            await self._check_disk_space(str(e))
            raise TemporaryError(concat(context.cluster.data, ": ", e)) from None
        except HasysError as e:
            context.set_state(ReplicaState.BROKEN if isinstance(e, PermanentError) else context.status.state, str(e))
            raise
        context.set_state(ReplicaState.CRASHED, result.cause)
        await self._check_disk_space(result.cause)
        return result

    async def _check_disk_space(self, cause: str) -> None:
        """Raise ``TemporaryError`` if the disk of a server that has failed with ``cause`` is full."""
        context = self._context
        obstacle, context.wal_obstacle = context.wal_obstacle, ""
        with anyio.move_on_after(EXIT_TIMEOUT_SECONDS), suppress(OSError):
            if full_dir := await run_abandonable(data_directories.find_full_directory, context.cluster):
                message = msg(
                    "postgresql.disk_full", "{cause}; the disk that holds {path} is full", cause=cause, path=full_dir
                )
                self.has_failed_on_full_disk = True
                raise TemporaryError(concat(message, "; ", obstacle) if obstacle else message)

    async def try_to_free_disk(self) -> bool:
        """Free the WAL disk of a primary that has failed, and return whether all of its disks have space."""
        context = self._context
        try:
            if not context.server.is_running():
                await context.server.ensure_stopped()
                await free_wal_space(context, reports_progress=False)
            return not await context.cluster.threads.run(data_directories.find_full_directory, context.cluster)
        except OSError, HasysError:  # The next regular retry reports the error.
            return False

    async def _diagnose_and_kill_server(self, error: QueryFailed, may_kill: Callable[[], bool]) -> ServiceExit:
        """Return why the server did not answer. If it is still running it is useless, so kill it."""
        while True:
            with anyio.move_on_after(EXIT_TIMEOUT_SECONDS):
                return await self._context.server.wait_for_exit()
            if may_kill():
                break
            # An administrator may be shutting it down, and the last checkpoint can take minutes.
            self._context.set_state(ReplicaState.STARTING, str(error))
        await self._context.server.kill()
        return ServiceExit(str(error))

    async def stop(self, *, force: bool) -> None:
        """Stop the server gracefully, or at once if ``force`` is true. Raise ``TemporaryError`` naming what remains."""
        server = self._context.server
        if force or self.is_disk_hung or not server.is_running():
            await server.kill(allow_hung=True)
        else:
            await self._context.config_sharing.publish_before_stop()
            await server.stop(STOP_TIMEOUT_SECONDS)
            # A cold backup should be able to start. If the disk fails, the lock protects until the next start.
            with suppress(OSError), anyio.move_on_after(EXIT_TIMEOUT_SECONDS):
                await server.cluster.threads.run(control_data.replace_start_lock, server.cluster)
        self._context.write_probe.reset()
        self._context.set_state(ReplicaState.STOPPED)

    async def send_unlogged_tables(self, peers: Sequence[Peer], on_progress: Callable[[str], None]) -> list[str]:
        """Give the unlogged tables of this stopped primary to the replicas on ``peers``, and return the failures."""
        return await unlogged_table_transfer.send(self._context, peers, on_progress)

    async def unmanage(self, *, was_primary: bool) -> None:
        """Return the stopped cluster to the distribution's control. Call :meth:`stop` first.

        Only the last primary (``was_primary``) becomes writable. Any other replica remains a standby, which an
        administrator may promote. Raise ``TemporaryError`` while a process of the server remains.
        """
        context = self._context
        await context.server.kill()  # Unlike stop(), this does not tolerate processes that hang in the kernel.
        await context.cluster.threads.run(control_data.replace_start_lock, context.cluster)
        await self.restorer.unmanage()
        await context.cluster.threads.run(rewind_and_clone.restore_local_files, context.cluster)
        await context.cluster.threads.run(unlogged_table_preservation.restore_init_forks, context.cluster)
        await context.cluster.threads.run(partial(remove_managed_slots, context.cluster, is_primary=was_primary))
        is_restore = await context.cluster.threads.run((context.cluster.data / "recovery.signal").exists)
        if was_primary and not is_restore:  # Opening a restore would end its recovery early.
            await context.cluster.threads.run(control_data.remove_signal_files, context.cluster)
            # Do not leave an unknown superuser. A failure must not keep the data from its owner.
            if error := await context.server.run_single_user(f"drop role {ROLE};"):
                log.warning("cannot drop role %s in %s; drop it manually: %s", ROLE, context.cluster.name, error)
        await context.config_sharing.remove_state()
        await context.cluster.threads.run(debian_units.restore, context.cluster)
        await context.cluster.threads.run(context.settings.uninstall)  # Last, because it allows starts again.
        await context.cluster.threads.run(control_data.set_marker, context.cluster, ReplicaMarkerKind.NONE)
        await context.cluster.threads.run(remove_handover, context.cluster.data)

    async def detach(self) -> bool:
        """Leave the running server to Patroni. No role may be running. Raise ``TemporaryError`` on failure.

        Return False if hasys created this replica after the adoption, so that Patroni does not know it.
        """
        try:
            return await detach(self._context)
        except OSError as e:
            raise TemporaryError(concat(self._context.cluster.data, ": ", e)) from None

    async def checkpoint(self) -> None:
        """Write the dirty buffers of a serving primary, which shortens its stop. May overlap :meth:`run_primary`."""
        if self.status.state is not ReplicaState.PRIMARY or self.is_disk_hung:
            return
        session = Session(self._context.cluster)
        try:
            await session.query("checkpoint", timeout=STOP_TIMEOUT_SECONDS)
        except QueryFailed:
            return  # The shutdown checkpoint does the work instead.
        finally:
            session.close()
