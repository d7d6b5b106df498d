"""One node's copy of a database: what the agent calls."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from subprocess import SubprocessError

import anyio
from anyio import to_thread

from hasys.model.errors import HasysError
from hasys.postgresql import disk, places, remaking, unlogged
from hasys.postgresql.backup import BaseBackup
from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.disk import MarkerKind
from hasys.postgresql.following import StandbyRole
from hasys.postgresql.here import ReplicaContext
from hasys.postgresql.leading import PrimaryRole
from hasys.postgresql.port import Peer, ReplicaRecordStore, ReplicaState, ReplicaStatus
from hasys.postgresql.safekeeping import QuarantineWriter
from hasys.postgresql.server import PostgresServer
from hasys.postgresql.settings import ROLE, ManagedConfig
from hasys.postgresql.sql import QueryFailed, Session
from hasys.postgresql.writes import WriteProbe
from hasys.quarantine import Quarantine
from hasys.resources.port import PermanentError, TemporaryError
from hasys.resources.service import ServiceExit, ServicePaths, StartFailed

REPLICA_GROUP_PREFIX = ".copies."
"""Prefixes the group name in the home of a replica, so that a cleanup of the group leaves its records alone."""
STOP_TIMEOUT_SECONDS = 60.0
"""Seconds that a stop in order may take before the rest is killed."""
EXIT_TIMEOUT_SECONDS = 1.0
"""Seconds in which a server that does not answer is seen to have ended."""


class PostgresReplica:
    """One per node and database, for as long as the agent lives; it adopts a server that runs from before this agent.

    The caller runs at most one of :meth:`follow`, :meth:`lead` and :meth:`stop` at a time. A cancelled one leaves the
    server running.
    """

    def __init__(
        self,
        cluster: PostgresCluster,
        paths: ServicePaths,
        node: str,
        password: str,
        on_change: Callable[[], None],
        record_event: Callable[[str, str], None] = lambda reason, cause: None,
        clients: Callable[[], Sequence[str]] = tuple,
        *,
        quarantine: Quarantine,
    ) -> None:
        """``on_change``: :attr:`status` is different. ``record_event``: an event happened: its reason, and the cause in one line
        (PartnerJoined, PartnerDropped, CommitUnconfirmed, CommitsDropped, ForeignStart). ``clients``: the networks
        whose clients are let in by a password."""
        run_dir = paths.records.directory.parent  # only root may look into that
        runtime_file = (
            run_dir.with_name(f"{run_dir.name}-postgresql") / f"{paths.instance.group}-{paths.instance.name}.conf"
        )
        settings = ManagedConfig(cluster, runtime_file, clients)

        def on_foreign_start(cause: str) -> None:
            if settings.persistent_file.exists():  # else hasys has this cluster for the first time: of course it ran
                record_event("ForeignStart", cause)

        server, write_probe = PostgresServer(cluster, paths, settings.main_file, on_foreign_start), WriteProbe(cluster)
        quarantine_writer = QuarantineWriter(
            quarantine, cluster, paths.instance.group.removeprefix(REPLICA_GROUP_PREFIX), paths.instance.name
        )
        self._context = ReplicaContext(
            cluster, node, password, server, settings, write_probe, quarantine_writer, on_change, record_event
        )

    @property
    def status(self) -> ReplicaStatus:
        return self._context.status

    @property
    def is_disk_hung(self) -> bool:
        """Is it a primary whose disk does not write any more? It goes on when that does."""
        return bool(self._context.write_probe.error)

    @property
    def backup(self) -> BaseBackup:
        """By which its files can be copied while it follows."""
        return BaseBackup(self._context.cluster, lambda: self.status)

    async def run_standby(self, store: ReplicaRecordStore, get_primary: Callable[[], Peer | None]) -> None:
        """Be a standby of the record's primary, wherever it moves, until cancelled: start, rewind or copy as needed.
        ``get_primary``: the node that the record names, None while it is this one or nobody. Does not return; what fails is
        shown in :attr:`status` and tried again. Raises ``PermanentError`` when that cannot help: then it is ``Broken``."""
        try:
            await StandbyRole(self._context, store, get_primary).run()
        except PermanentError as e:
            self._context.set_state(ReplicaState.BROKEN, str(e))
            raise

    async def run_primary(
        self,
        store: ReplicaRecordStore,
        wait_for_permit: Callable[[], Awaitable[None]],
        peers: Callable[[], Sequence[Peer]],
        allow_alone: bool,
    ) -> ServiceExit:
        """Become the primary and stay it until cancelled; ``status`` says Primary once commits are confirmed.

        Returns how the server ended, if it did by itself: calling again is the restart in place. Raises ``PermanentError``
        when that cannot help, ``Refused`` when the store says that this copy may not, ``TemporaryError`` else, as for a disk
        that is full: it would end again and again.
        ``wait_for_permit`` is awaited before the promotion. ``allow_alone``: false: commits wait rather than be on one copy
        alone."""
        context = self._context
        try:
            await PrimaryRole(context, store, wait_for_permit).run(peers, allow_alone)
        except StartFailed as e:
            result = ServiceExit(str(e), e.code)
        except QueryFailed as e:
            result = await self._diagnose_failure(e)
        except (OSError, SubprocessError) as e:
            context.set_state(ReplicaState.CRASHED, str(e))
            raise TemporaryError(f"{context.cluster.data}: {e}") from None
        except HasysError as e:
            context.set_state(ReplicaState.BROKEN if isinstance(e, PermanentError) else context.status.state, str(e))
            raise
        context.set_state(ReplicaState.CRASHED, result.cause)
        with anyio.move_on_after(EXIT_TIMEOUT_SECONDS):
            if full_dir := await to_thread.run_sync(
                places.find_full_directory, context.cluster, abandon_on_cancel=True
            ):
                raise TemporaryError(f"{result.cause}: the disk with {full_dir} is full")
        return result

    async def _diagnose_failure(self, error: QueryFailed) -> ServiceExit:
        """Why the server did not answer. One that lives on is of no use."""
        with anyio.move_on_after(EXIT_TIMEOUT_SECONDS):
            return await self._context.server.wait_for_exit()
        await self._context.server.kill()
        return ServiceExit(str(error))

    async def stop(self, *, force: bool) -> None:
        """In order, or at once: nothing of it runs any more. Raises ``TemporaryError`` naming what does."""
        server = self._context.server
        if force or self.is_disk_hung or not server.is_running():
            await server.kill(allow_hung=True)
        else:
            await server.stop(STOP_TIMEOUT_SECONDS)
        self._context.write_probe.reset()
        self._context.set_state(ReplicaState.STOPPED)

    async def unmanage(self, *, was_primary: bool) -> None:
        """After :meth:`stop`: the distribution starts it again. Only the last ``was_primary`` can be written to then; any
        other copy stays a standby, which somebody may promote."""
        context = self._context
        await context.cluster.threads.run(remaking.restore_local_files, context.cluster)
        await context.cluster.threads.run(unlogged.restore_init_forks, context.cluster)
        is_restore = await context.cluster.threads.run((context.cluster.data / "recovery.signal").exists)
        if was_primary and not is_restore:  # opening a restored backup would end its recovery before the target
            await context.cluster.threads.run(disk.remove_signal_files, context.cluster)
            await context.server.run_single_user(f"drop role {ROLE};")  # nobody needs a superuser whom nobody knows
        await context.cluster.threads.run(context.settings.uninstall)  # last: from then on it may be started
        await context.cluster.threads.run(disk.set_marker, context.cluster, MarkerKind.NONE)

    async def checkpoint(self) -> None:
        """Write the dirty buffers of a primary that still serves, which shortens its stop. May overlap :meth:`run_primary`."""
        if self.status.state is not ReplicaState.PRIMARY or self.is_disk_hung:
            return
        session = Session(self._context.cluster)
        try:
            await session.query("checkpoint", timeout=STOP_TIMEOUT_SECONDS)
        except QueryFailed:
            return  # the shutdown checkpoint does the work
        finally:
            session.close()
