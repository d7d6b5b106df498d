"""Change ``synchronous_standby_names`` on a running primary, and verify that each change has taken effect.

The value that PostgreSQL shows is not sufficient proof. Commits wait only once the checkpointer, which may be busy for
minutes, has processed the change. A standby counts only once its WAL sender has processed it. Each change is therefore
verified before the next one, by observing that a commit waits or returns unacknowledged.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass

import anyio

from hasys.model.database_replica_record import StandbySet
from hasys.resources.postgresql.config_maintenance import (
    bypass_config_errors,
    is_overridden,
    restore_managed_precedence,
)
from hasys.resources.postgresql.replication_decisions import StandbyInfo, have_senders_reloaded
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.settings import BLOCK_COMMITS, ManagedConfig
from hasys.resources.postgresql.sql_session import QueryFailed

POLL_SECONDS = 0.01
"""The interval between checks."""
RELOAD_SECONDS = 0.1
"""The time that a server needs to reload its configuration."""
_PROBE_COMMIT = "select (pg_logical_emit_message(true, 'hasys', '') - '0/0')::bigint"
_IS_WAITING_QUERY = "select count(*) > 0 from pg_stat_activity where pid = $1 and wait_event = 'SyncRep'"
_SNAPSHOT_QUERY = """
select current_setting('synchronous_standby_names') as names,
  current_setting('fsync') = 'on' and current_setting('full_page_writes') = 'on' as safe,
  (pg_current_wal_flush_lsn() - '0/0')::bigint as durable,
  array(select pid::text from pg_stat_activity where wait_event = 'SyncRep') as waiting,
  (select greatest(0, extract(epoch from now() - min(query_start)))::float8 from pg_stat_activity
   where wait_event = 'SyncRep') as waiting_age,
  array(select application_name from pg_stat_activity where usename = 'hasys') as asking,
  (select last_failed_time > coalesce(last_archived_time, '-infinity') from pg_stat_archiver) as keeps
"""
# A standby that has diverged reports a position on its old timeline. Only WAL that this server has sent counts.
_STANDBYS_QUERY = """
select application_name as name, state = 'streaming' as streams, sync_priority as priority,
  least(coalesce(flush_lsn - '0/0', 0), coalesce(sent_lsn - '0/0', 0))::bigint as flushed
from pg_stat_replication
"""


@dataclass(frozen=True, slots=True)
class PrimarySnapshot:
    """The replication state of the primary at one moment."""

    standby_names: str
    is_overridden: bool
    """Whether the setting comes from a source other than hasys, even if its value is the same."""
    is_crash_safe: bool
    """Whether the server's writes survive a power loss."""
    flush_lsn: int
    """The position up to which the WAL is on disk. It may lie within a record."""
    waiting: frozenset[int]
    """The PIDs of the backends whose commits wait for a synchronous standby."""
    session_names: tuple[str, ...]
    """The application names of the sessions that are logged in as the hasys role."""
    standbys: tuple[StandbyInfo, ...]
    is_archive_failing: bool
    """Whether the last attempt to archive a segment failed, so that WAL accumulates here."""
    oldest_waiting_statement_seconds: float = 0.0
    """The age of the oldest statement whose commit waits for a synchronous standby."""

    def get_standby_flush_lsn(self, node: str) -> int:
        """Return the position that the standby on ``node`` has flushed, or 0 if it is not connected."""
        return max((standby.flushed for standby in self.standbys if standby.name == node), default=0)

    def get_acknowledged_lsn(self, standbys: StandbySet) -> int:
        """Return the position that as many of these synchronous standbys have flushed as a commit waits for."""
        return sorted(map(self.get_standby_flush_lsn, standbys.names))[-standbys.acknowledgements]


def format_standby_names(standbys: StandbySet) -> str:
    """Return the value of ``synchronous_standby_names`` for a set of synchronous standbys."""
    names = ", ".join(f'"{name}"' for name in standbys.names)
    return names if len(standbys.names) == 1 else f"ANY {standbys.acknowledgements} ({names})"


class SyncStandbyNames:
    """The ``synchronous_standby_names`` setting of one primary. Its methods must not be called concurrently."""

    def __init__(self, server: PostgresServer, settings: ManagedConfig) -> None:
        self._server = server
        self._settings = settings
        self.value = BLOCK_COMMITS
        """The value that was set last."""
        self.on_snapshot: Callable[[PrimarySnapshot], None] = lambda snapshot: None
        """Receives every snapshot, including those that are taken while a change is verified."""

    async def query_replication_state(self) -> PrimarySnapshot:
        """Return the current replication state. Raise ``QueryFailed`` on failure.

        The query returns only text arrays, because a new connection would first have to look up any other array type.
        """
        row = (await self._server.session.query(_SNAPSHOT_QUERY))[0]
        standbys = await self._server.session.query(_STANDBYS_QUERY)
        snapshot = PrimarySnapshot(
            standby_names=row["names"],
            is_overridden=await is_overridden(self._server, self._settings, "synchronous_standby_names"),
            is_crash_safe=row["safe"],
            flush_lsn=row["durable"],
            waiting=frozenset(map(int, row["waiting"])),
            session_names=tuple(row["asking"]),
            standbys=tuple(StandbyInfo(**dict(standby.items())) for standby in standbys),
            is_archive_failing=bool(row["keeps"]),
            oldest_waiting_statement_seconds=row["waiting_age"],
        )
        self.on_snapshot(snapshot)
        return snapshot

    async def write_and_signal_reload(self, value: str) -> None:
        """Write the setting and signal a reload, without waiting for the change to take effect."""
        self._settings.write_primary_settings(value)
        self.value = value
        try:
            await bypass_config_errors(self._server, self._settings)
        finally:  # Reload even if the query failed, because commits may be waiting.
            self._server.reload()

    async def emit_wal_record(self) -> int:
        """Commit a small WAL record and return its end position.

        Waiting commits are released only by the next reply from a standby, which this record provokes. The position is
        on the local disk, so every replica that has all of this WAL can reach it.
        """
        return int(await self._server.session.query_value(_PROBE_COMMIT))

    async def wait_for_flush(self, standbys: StandbySet) -> int:
        """Wait until enough of ``standbys`` have flushed all WAL up to a new position, and return that position."""
        position = await self.emit_wal_record()
        while (await self.query_replication_state()).get_acknowledged_lsn(standbys) < position:
            await self.emit_wal_record()
            await anyio.sleep(POLL_SECONDS)
        return position

    async def allow_commits_without_standby(self) -> None:
        """Let commits proceed without a standby, and wait until one does.

        A busy checkpointer can delay this for minutes.
        """
        await self.write_and_signal_reload("")
        while True:
            snapshot = await self.query_replication_state()
            if snapshot.is_overridden:  # Commits may be waiting for a standby that never connects.
                await restore_managed_precedence(self._server, self._settings)
                await self.write_and_signal_reload("")
                await anyio.sleep(RELOAD_SECONDS)
            elif have_senders_reloaded(snapshot.standbys, ()) and not await self.probe_commit_waits():
                return
            await self.emit_wal_record()
            await anyio.sleep(POLL_SECONDS)

    async def block_commits(self, timeout: float) -> bool:
        """Make every commit wait. Return whether a waiting commit was observed within ``timeout`` seconds."""
        await self.write_and_signal_reload(BLOCK_COMMITS)
        with anyio.move_on_after(timeout):
            while not await self.probe_commit_waits():  # noqa: ASYNC110  # The server offers no event.
                await anyio.sleep(POLL_SECONDS)
            return True
        return False

    async def require_standbys(self, standbys: StandbySet, previous: StandbySet, timeout: float) -> int | None:
        """Make every commit wait for ``standbys`` instead of ``previous``.

        Return the position from which that holds, once enough standbys have all WAL before it. Return None on a
        timeout.
        """
        deadline = anyio.current_time() + timeout
        # Each WAL sender combines its own idea of how many standbys are needed with the priorities of the others. If
        # that number may change, no sender may count until all have given up the previous value.
        if max(standbys.acknowledgements, previous.acknowledgements) > 1:
            await self.write_and_signal_reload(BLOCK_COMMITS)
            with anyio.CancelScope(deadline=deadline) as blocking:
                await self._wait_for_senders(())
            if blocking.cancelled_caught:
                return None
        await self.write_and_signal_reload(format_standby_names(standbys))
        with anyio.CancelScope(deadline=deadline):
            await self._wait_for_senders(standbys.names)
            return await self.wait_for_flush(standbys)
        return None

    async def _wait_for_senders(self, names: Collection[str]) -> None:
        while not have_senders_reloaded((await self.query_replication_state()).standbys, names):
            await self.emit_wal_record()
            await anyio.sleep(POLL_SECONDS)

    async def probe_commit_waits(self) -> bool:
        """Send a tiny commit and return whether it waits for a standby. Raise ``QueryFailed`` on failure."""
        client = self._server.sync_session
        pid = await client.query_value("select pg_backend_pid()")
        finished, is_waiting, error = anyio.Event(), False, None

        async def commit() -> None:
            with suppress(QueryFailed):  # The next query shows if the server is exiting.
                await client.query(_PROBE_COMMIT, timeout=3600)
            finished.set()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(commit)
            try:
                while not (is_waiting or finished.is_set()):
                    is_waiting = await self._server.session.query_value(_IS_WAITING_QUERY, pid)
                    await anyio.sleep(0.001)  # The disk may hang.
                if is_waiting:  # It would wait until a standby connects.
                    await self._server.session.query("select pg_cancel_backend($1)", pid)
            except QueryFailed as e:
                error = e
                client.close()
        if error is not None:
            raise error
        return is_waiting
