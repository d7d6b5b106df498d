"""For whom the commits of a running primary wait: synchronous_standby_names, and whether it acts.

PostgreSQL's own view of the setting is not enough. A commit waits only once the checkpointer, which may be busy for
minutes, has taken the change; and a standby counts only once its sender has. So each change is seen to act before the
next one: a commit waits, or returns though nobody confirmed it.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

import anyio

from hasys.postgresql.decisions import Standby, all_read
from hasys.postgresql.overridden import come_last, is_overridden
from hasys.postgresql.server import Server
from hasys.postgresql.settings import CLOSED, Settings
from hasys.postgresql.sql import Unanswered
from hasys.postgresql.typos import pass_typos

LOOK = 0.01
"""Seconds between two looks."""
READ = 0.1
"""Seconds in which a server reads its settings again."""
_COMMIT = "select (pg_logical_emit_message(true, 'hasys', '') - '0/0')::bigint"
_WAITS = "select count(*) > 0 from pg_stat_activity where pid = $1 and wait_event = 'SyncRep'"
_VIEW = """
select current_setting('synchronous_standby_names') as names,
  current_setting('fsync') = 'on' and current_setting('full_page_writes') = 'on' as safe,
  (pg_current_wal_flush_lsn() - '0/0')::bigint as durable,
  array(select pid::text from pg_stat_activity where wait_event = 'SyncRep') as waiting,
  array(select application_name from pg_stat_activity where usename = 'hasys') as asking,
  (select last_failed_time > coalesce(last_archived_time, '-infinity') from pg_stat_archiver) as keeps
"""
# A standby that has diverged reports a position on its old timeline. Only WAL that this server has sent counts.
_STANDBYS = """
select application_name as name, state = 'streaming' as streams, sync_priority as priority,
  least(coalesce(flush_lsn - '0/0', 0), coalesce(sent_lsn - '0/0', 0))::bigint as flushed
from pg_stat_replication
"""


@dataclass(frozen=True, slots=True)
class View:
    """The primary at one moment."""

    names: str
    foreign: bool
    """Somebody else's setting holds, be it the same."""
    safe: bool
    """What it writes survives a power cut."""
    durable: int
    """Up to where the log is on disk, which may be within a record."""
    waiting: frozenset[int]
    """Processes whose commits wait for a partner."""
    asking: tuple[str, ...]
    """Names of those who speak to it as hasys."""
    standbys: tuple[Standby, ...]
    keeps: bool
    """The archive took the last file of the log not yet, so all of it stays here."""

    def flushed(self, node: str) -> int:
        return max((one.flushed for one in self.standbys if one.name == node), default=0)


class Names:
    """The setting of one primary. Not concurrent with itself."""

    def __init__(self, server: Server, settings: Settings) -> None:
        self._server = server
        self._settings = settings
        self.value = CLOSED
        """As it was set last."""

    async def view(self) -> View:
        """Raises ``Unanswered``. Its arrays are of text: what others are, a new connection must ask first."""
        row = (await self._server.session.ask(_VIEW))[0]
        standbys = await self._server.session.ask(_STANDBYS)
        return View(
            names=row["names"],
            foreign=await is_overridden(self._server, self._settings, "synchronous_standby_names"),
            safe=row["safe"],
            durable=row["durable"],
            waiting=frozenset(map(int, row["waiting"])),
            asking=tuple(row["asking"]),
            standbys=tuple(Standby(**dict(one.items())) for one in standbys),
            keeps=bool(row["keeps"]),
        )

    async def put(self, value: str) -> None:
        """Write it, and have it read; when it acts is another question."""
        self._settings.hold_as_primary(value)
        self.value = value
        try:
            await pass_typos(self._server, self._settings)
        finally:  # though nobody can be asked: commits may wait for this
            self._server.tell()

    async def nudge(self) -> int:
        """A small record in the log: who waits is let go only at the next word of a standby. Returns its end, which is
        on this disk: a position that every copy with all of this can reach."""
        return int(await self._server.session.one(_COMMIT))

    async def reached(self, standby: str) -> int:
        """A position that this standby has on its disk, with everything before it. Returns when it has."""
        position = await self.nudge()
        while (await self.view()).flushed(standby) < position:
            await self.nudge()
            await anyio.sleep(LOOK)
        return position

    async def open(self) -> None:
        """Wait for nobody. Returns when a commit did so: minutes, if the checkpointer is busy."""
        await self.put("")
        while True:
            view = await self.view()
            if view.foreign:  # as long as that holds, commits may wait for somebody who never comes
                await come_last(self._server, self._settings)
                await self.put("")
                await anyio.sleep(READ)
            elif all_read(view.standbys, "") and not await self.waits():
                return
            await self.nudge()
            await anyio.sleep(LOOK)

    async def close(self, within: float) -> bool:
        """Let every commit wait. Was one seen to do so in time?"""
        await self.put(CLOSED)
        with anyio.move_on_after(within):
            while not await self.waits():  # noqa: ASYNC110  # the server has no other way to tell
                await anyio.sleep(LOOK)
            return True
        return False

    async def give(self, partner: str, within: float) -> int | None:
        """Let every commit wait for this standby alone. Returns the position from which on that is so, once the standby
        has everything before it; None: not in time."""
        await self.put(f'"{partner}"')
        with anyio.move_on_after(within):
            while not all_read((await self.view()).standbys, partner):
                await self.nudge()
                await anyio.sleep(LOOK)
            return await self.reached(partner)
        return None

    async def waits(self) -> bool:
        """Send a tiny commit: is it seen waiting, or does it return? Raises ``Unanswered``."""
        client = self._server.client
        pid = await client.one("select pg_backend_pid()")
        over, waits, trouble = anyio.Event(), False, None

        async def commit() -> None:
            with suppress(Unanswered):  # the server ends, as the next question shows
                await client.ask(_COMMIT, within=3600)
            over.set()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(commit)
            try:
                while not (waits or over.is_set()):
                    waits = await self._server.session.one(_WAITS, pid)
                    await anyio.sleep(0.001)  # its disk may hang
                if waits:  # else it waits until a partner comes
                    await self._server.session.ask("select pg_cancel_backend($1)", pid)
            except Unanswered as e:
                trouble = e
                client.close()
        if trouble is not None:
            raise trouble
        return waits
