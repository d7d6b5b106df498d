"""For whom the commits of a running primary wait: synchronous_standby_names, and whether it acts.

PostgreSQL's own view of the setting is not enough. A commit waits only once the checkpointer, which may be busy for
minutes, has taken the change; and a standby counts only once its sender has. So each change is seen to act before the
next one: a commit waits, or returns though nobody confirmed it.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

import anyio

from hasys.postgresql.decisions import StandbyInfo, have_senders_reloaded
from hasys.postgresql.overridden import is_overridden, restore_precedence
from hasys.postgresql.server import PostgresServer
from hasys.postgresql.settings import BLOCK_COMMITS, ManagedConfig
from hasys.postgresql.sql import QueryFailed
from hasys.postgresql.typos import bypass_config_errors

POLL_SECONDS = 0.01
"""Seconds between two looks."""
RELOAD_SECONDS = 0.1
"""Seconds in which a server reads its settings again."""
_PROBE_COMMIT = "select (pg_logical_emit_message(true, 'hasys', '') - '0/0')::bigint"
_IS_WAITING_QUERY = "select count(*) > 0 from pg_stat_activity where pid = $1 and wait_event = 'SyncRep'"
_SNAPSHOT_QUERY = """
select current_setting('synchronous_standby_names') as names,
  current_setting('fsync') = 'on' and current_setting('full_page_writes') = 'on' as safe,
  (pg_current_wal_flush_lsn() - '0/0')::bigint as durable,
  array(select pid::text from pg_stat_activity where wait_event = 'SyncRep') as waiting,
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
    """The primary at one moment."""

    standby_names: str
    is_overridden: bool
    """Somebody else's setting holds, be it the same."""
    is_crash_safe: bool
    """What it writes survives a power cut."""
    flush_lsn: int
    """Up to where the log is on disk, which may be within a record."""
    waiting: frozenset[int]
    """Processes whose commits wait for a partner."""
    session_names: tuple[str, ...]
    """Names of those who speak to it as hasys."""
    standbys: tuple[StandbyInfo, ...]
    is_archive_failing: bool
    """The archive took the last file of the log not yet, so all of it stays here."""

    def flushed(self, node: str) -> int:
        return max((standby.flushed for standby in self.standbys if standby.name == node), default=0)


class SyncStandbyNames:
    """The setting of one primary. Not concurrent with itself."""

    def __init__(self, server: PostgresServer, settings: ManagedConfig) -> None:
        self._server = server
        self._settings = settings
        self.value = BLOCK_COMMITS
        """As it was set last."""

    async def snapshot(self) -> PrimarySnapshot:
        """Raises ``QueryFailed``. Its arrays are of text: what others are, a new connection must ask first."""
        row = (await self._server.session.query(_SNAPSHOT_QUERY))[0]
        standbys = await self._server.session.query(_STANDBYS_QUERY)
        return PrimarySnapshot(
            standby_names=row["names"],
            is_overridden=await is_overridden(self._server, self._settings, "synchronous_standby_names"),
            is_crash_safe=row["safe"],
            flush_lsn=row["durable"],
            waiting=frozenset(map(int, row["waiting"])),
            session_names=tuple(row["asking"]),
            standbys=tuple(StandbyInfo(**dict(standby.items())) for standby in standbys),
            is_archive_failing=bool(row["keeps"]),
        )

    async def set_value(self, value: str) -> None:
        """Write it, and have it read; when it acts is another question."""
        self._settings.write_primary_settings(value)
        self.value = value
        try:
            await bypass_config_errors(self._server, self._settings)
        finally:  # though nobody can be asked: commits may wait for this
            self._server.reload()

    async def emit_wal_record(self) -> int:
        """A small record in the log: who waits is let go only at the next word of a standby. Returns its end, which is
        on this disk: a position that every copy with all of this can reach."""
        return int(await self._server.session.query_value(_PROBE_COMMIT))

    async def wait_for_flush(self, standby: str) -> int:
        """A position that this standby has on its disk, with everything before it. Returns when it has."""
        position = await self.emit_wal_record()
        while (await self.snapshot()).flushed(standby) < position:
            await self.emit_wal_record()
            await anyio.sleep(POLL_SECONDS)
        return position

    async def disable(self) -> None:
        """Wait for nobody. Returns when a commit did so: minutes, if the checkpointer is busy."""
        await self.set_value("")
        while True:
            snapshot = await self.snapshot()
            if snapshot.is_overridden:  # as long as that holds, commits may wait for somebody who never comes
                await restore_precedence(self._server, self._settings)
                await self.set_value("")
                await anyio.sleep(RELOAD_SECONDS)
            elif have_senders_reloaded(snapshot.standbys, "") and not await self.probe_commit_waits():
                return
            await self.emit_wal_record()
            await anyio.sleep(POLL_SECONDS)

    async def block_commits(self, timeout: float) -> bool:
        """Let every commit wait. Was one seen to do so in time?"""
        await self.set_value(BLOCK_COMMITS)
        with anyio.move_on_after(timeout):
            while not await self.probe_commit_waits():  # noqa: ASYNC110  # the server has no other way to tell
                await anyio.sleep(POLL_SECONDS)
            return True
        return False

    async def require_standby(self, standby: str, timeout: float) -> int | None:
        """Let every commit wait for this standby alone. Returns the position from which on that is so, once the standby
        has everything before it; None: not in time."""
        await self.set_value(f'"{standby}"')
        with anyio.move_on_after(timeout):
            while not have_senders_reloaded((await self.snapshot()).standbys, standby):
                await self.emit_wal_record()
                await anyio.sleep(POLL_SECONDS)
            return await self.wait_for_flush(standby)
        return None

    async def probe_commit_waits(self) -> bool:
        """Send a tiny commit: is it seen waiting, or does it return? Raises ``QueryFailed``."""
        client = self._server.sync_session
        pid = await client.query_value("select pg_backend_pid()")
        finished, is_waiting, error = anyio.Event(), False, None

        async def commit() -> None:
            with suppress(QueryFailed):  # the server ends, as the next question shows
                await client.query(_PROBE_COMMIT, timeout=3600)
            finished.set()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(commit)
            try:
                while not (is_waiting or finished.is_set()):
                    is_waiting = await self._server.session.query_value(_IS_WAITING_QUERY, pid)
                    await anyio.sleep(0.001)  # its disk may hang
                if is_waiting:  # else it waits until a partner comes
                    await self._server.session.query("select pg_cancel_backend($1)", pid)
            except QueryFailed as e:
                error = e
                client.close()
        if error is not None:
            raise error
        return is_waiting
