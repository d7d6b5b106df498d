"""The backup tasks of the primary: watch the archive, and take the backups that are due or requested."""

import math
import time
from collections.abc import Callable, Sequence
from contextlib import closing

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.resources.postgresql.backup import file_server, role_loop, schedule
from hasys.resources.postgresql.backup.archive_monitor import ArchiveMonitor
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest, PgBackRestFailed
from hasys.resources.postgresql.backup.repository import Backup, read_stanza
from hasys.resources.postgresql.backup.standby import STREAMING_STATES
from hasys.resources.postgresql.backup.state import BackupRequest
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.sql_session import Session
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

FIRST_RETRY_SECONDS, MAX_RETRY_SECONDS = 60.0, 3600.0
"""The delay after a failed backup, which doubles with each further failure."""
STANDBY_WAIT_SECONDS = 15.0
"""The time that a backup waits for a standby that streams but does not serve its files yet."""
BACKUP_TIMEOUT_SECONDS = 7 * 24 * 3600.0
"""The timeout for a backup. It is effectively unlimited, because a slow backup is reported as overdue."""
_HOST_INVALID = 72
"""The exit status of ``pgbackrest backup`` on any host but the repository host."""


async def manage_backups(context: ReplicaContext, peers: Callable[[], Sequence[Peer]]) -> None:
    """Run the backup tasks of the primary until cancelled."""

    def create_tasks(spec: pb.PostgreSQLBackup) -> Sequence[role_loop.Task]:
        tool = PgBackRest(context.cluster, spec)
        monitor = ArchiveMonitor(context, tool)
        runner = BackupRunner(context, tool, monitor, peers)
        return monitor.run, runner.run, runner.report_schedule

    context.backups.requests = []
    try:
        # A primary whose commits wait for a standby stays in the state Promoting, and must complete the archive too.
        await role_loop.run_backup_tasks(context, (ReplicaState.PRIMARY, ReplicaState.PROMOTING), create_tasks)
    finally:
        context.backups.fail_requests()
        context.backups.requests = None


async def request_backup(context: ReplicaContext, backup_type: str) -> str:
    """Take a backup after any that is running, and return its label. Raise ``Refused`` on failure.

    The backup continues if the caller is cancelled.
    """
    if context.backups.requests is None or not context.get_spec().HasField("backup"):
        raise Refused(msg("postgresql_backup.not_primary", "this replica is not a primary that takes backups"))
    request = BackupRequest(backup_type)
    context.backups.requests.append(request)
    await request.ended.wait()
    if request.error:
        raise Refused(request.error)
    return request.label


class BackupRunner:
    """Takes the backups of a primary, one at a time."""

    def __init__(
        self, context: ReplicaContext, tool: PgBackRest, monitor: ArchiveMonitor, peers: Callable[[], Sequence[Peer]]
    ) -> None:
        self._context, self._tool, self._monitor, self._peers = context, tool, monitor, peers
        self._state = context.backups
        self._retry_at, self._retry_delay = -math.inf, FIRST_RETRY_SECONDS

    async def run(self) -> None:
        """Take the backups that are requested or due, until cancelled."""
        while True:
            await anyio.sleep(role_loop.POLL_SECONDS)
            if self._monitor.obstacle is None:
                continue
            if requests := self._state.requests:
                request = requests[0]
                request.label, request.error = await self._back_up(request.type)
                requests.pop(0).ended.set()
            elif not self._monitor.obstacle and anyio.current_time() >= self._retry_at and self._due_type():
                await self._monitor.check(refresh=True)  # Someone else may have taken a backup.
                if backup_type := self._due_type():
                    await self._back_up(backup_type)

    async def report_schedule(self) -> None:
        """Report when the next backup is due, and whether it is overdue, until cancelled."""
        while True:
            await anyio.sleep(role_loop.POLL_SECONDS)
            backups, report, now = self._monitor.backups, self._state.report, time.time()
            due = schedule.next_backup(self._tool.spec, backups, now)
            report.ClearField("next_due")
            if due is not None and due.time:
                report.next_due.FromSeconds(int(due.time))
            report.overdue = due is not None and schedule.is_overdue(due, backups, now)
            text = msg("postgresql_backup.overdue", "the scheduled backup is overdue") if report.overdue else ""
            if self._state.set_warning("overdue", text) and text:
                self._context.record_event("BackupOverdue", backups[-1].label)
            self._state.set_warning("pages", _page_errors_message(backups[-1]) if _has_page_errors(backups) else "")

    def _due_type(self) -> str:
        """Return the type of the backup that is due now, or ""."""
        due = schedule.next_backup(self._tool.spec, self._monitor.backups, time.time())
        if due is None:
            return ""
        return due.type if due.time <= time.time() else schedule.DIFFERENTIAL if self._monitor.has_gap else ""

    async def _back_up(self, backup_type: str) -> tuple[str, str]:
        """Take a backup and record the outcome. Return its label and an error message, one of which is empty."""
        self._state.report.running = backup_type
        self._state.publish()
        try:
            await self._monitor.check(refresh=bool(self._monitor.obstacle))
            if self._monitor.obstacle:
                raise Refused(self._monitor.obstacle)
            node = await self._run_pgbackrest(backup_type)
            previous = self._monitor.backups[-1:]
            await self._monitor.check(refresh=True)
            if self._monitor.backups[-1:] == previous:
                raise Refused(
                    self._monitor.obstacle
                    or msg("postgresql_backup.not_listed", "the repository does not list the new backup")
                )
        except HasysError as e:
            self._retry_at = anyio.current_time() + self._retry_delay
            self._retry_delay = min(2 * self._retry_delay, MAX_RETRY_SECONDS)
            self._state.set_warning(
                "backup", msg("postgresql_backup.failed", "the last backup failed: {error}", error=e)
            )
            self._context.record_event("BackupFailed", str(e))
            return "", str(e)
        finally:
            self._state.report.running = ""
            self._state.publish()
        backup, self._retry_delay = self._monitor.backups[-1], FIRST_RETRY_SECONDS
        self._state.set_warning("backup", "")
        self._context.record_event(
            "BackupCompleted",
            msg("postgresql_backup.completed", t"{backup.label}, read from {node}"),
        )
        if backup.has_page_errors:
            self._context.record_event("BackupFoundCorruption", backup.label)
        return backup.label, ""

    async def _run_pgbackrest(self, backup_type: str) -> str:
        """Back up a standby, or else the primary. Return the node whose files were read."""
        context, spec, cluster = self._context, self._tool.spec, self._context.cluster
        # A standby that still has the user's archive_mode = always does not make the backup unsafe.
        options = [f"--type={backup_type}", "--start-fast", "--no-archive-mode-check"]
        options += [f"--pg1-socket-path={cluster.socket_dir}", f"--pg1-port={cluster.port}", f"--pg1-user={ROLE}"]
        if spec.keep_full:
            count = schedule.count_to_keep(await read_stanza(self._tool), backup_type, spec.keep_full)
            options += ["--repo1-retention-full-type=count", f"--repo1-retention-full={count}"]
        fallback = ""
        if standby := await self._choose_standby():
            try:
                standby_options = await file_server.standby_options(context, spec, standby[1])
                await self._tool.run("backup", *options, *standby_options, timeout=BACKUP_TIMEOUT_SECONDS)
            except PgBackRestFailed as e:
                fallback = msg(
                    "postgresql_backup.fell_back",
                    "the last backup was read from the primary, because it failed on {node} (TCP port {port}): {error}",
                    node=standby[0],
                    port=standby[1].port,
                    error=e,
                )
            else:
                self._state.set_warning("fallback", "")
                return standby[0]
        self._state.set_warning("fallback", "")
        try:
            await self._tool.run("backup", *options, "--no-backup-standby", timeout=BACKUP_TIMEOUT_SECONDS)
        except PgBackRestFailed as e:
            if e.exit_status != _HOST_INVALID:
                raise
            raise Refused(
                msg(
                    "postgresql_backup.repository_host_only",
                    t"pgBackRest takes backups only on its repository host; schedule them there, and run 'hasys "
                    t"postgresql backup setup {self._context.quarantine_writer.group} --full-every 0s'",
                )
            ) from None
        self._state.set_warning("fallback", fallback)
        return context.node

    async def _choose_standby(self) -> tuple[str, pb.PostgreSQLBackupSource] | None:
        """Return a standby at this site that serves its files, and prefer one that no commit waits for."""
        async for _ in Attempts(STANDBY_WAIT_SECONDS, role_loop.POLL_SECONDS):
            reports, local = self._state.get_reports(), {peer.name for peer in self._peers() if not peer.is_remote}
            streaming = {n: r for n, r in reports.items() if n in local and r.state in STREAMING_STATES}
            connected = await self._connected_standbys()
            serving = [n for n, r in streaming.items() if n in connected and r.postgresql.backup.HasField("source")]
            if serving:
                node = min(serving, key=lambda name: (streaming[name].state == ReplicaState.IN_SYNC, name))
                return node, streaming[node].postgresql.backup.source
            if not connected & local:
                break
        return None

    async def _connected_standbys(self) -> set[str]:
        """Return the standbys that stream now. The last report of a node that is down still says that it does."""
        with closing(Session(self._context.cluster)) as session:
            rows = await session.query("select application_name from pg_stat_replication where state = 'streaming'")
        return {row[0] for row in rows}


def _has_page_errors(backups: Sequence[Backup]) -> bool:
    return bool(backups) and backups[-1].has_page_errors


def _page_errors_message(backup: Backup) -> str:
    return msg(
        "postgresql_backup.page_errors",
        t"backup {backup.label} contains pages with a wrong checksum; 'pgbackrest info --set' lists the files",
    )
