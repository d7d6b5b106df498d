"""How a copy becomes the primary: one way for a failover, a restart in place and a cold start.

It runs as a standby that follows nobody until it has everything there is; then it takes a line that nobody ever had,
and confirms nothing before the store knows that it is the only copy that counts.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import anyio

from hasys.model.copies import Begin, Copies, Lead
from hasys.postgresql import adoption, disk, unlogged
from hasys.postgresql.access import get_in, let_in
from hasys.postgresql.asking import answered
from hasys.postgresql.disk import Note, forks
from hasys.postgresql.door import shut
from hasys.postgresql.here import Here
from hasys.postgresql.names import Names
from hasys.postgresql.overridden import come_last
from hasys.postgresql.pairing import Pairing
from hasys.postgresql.port import Book, Peer, State
from hasys.postgresql.room import wanting
from hasys.postgresql.settings import ROLE, verifier
from hasys.postgresql.sql import Unanswered
from hasys.postgresql.torn import is_torn
from hasys.postgresql.typos import pass_typos
from hasys.postgresql.upkeep import maintain_primary
from hasys.resources.port import Permanent, Temporary
from hasys.resources.service import StartFailed

READERS = 0.2
"""Seconds that readers may hold the replay up."""
PROMOTION = 60
"""Seconds that PostgreSQL may take to end its recovery."""
STOP = 60.0
"""Seconds for a server that runs without right."""
_AT_ONCE = {"restore_command": "", "recovery_min_apply_delay": "0"}
"""Settings of a copy that is to have everything soon."""
_LINE = "select ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int"
_REPLAY = """
select (select count(*) from pg_stat_wal_receiver where pid is not null) as receivers,
  coalesce((pg_last_wal_receive_lsn() - '0/0')::bigint, 0) as received,
  coalesce((pg_last_wal_replay_lsn() - '0/0')::bigint, 0) as replayed,
  pg_is_wal_replay_paused() as paused,
  (select wait_event in ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval') from pg_stat_activity
   where backend_type = 'startup') as idle
"""
_END_READERS = (
    "select pg_terminate_backend(pid) from pg_stat_activity where xact_start < now() and pid <> pg_backend_pid()"
)


class Leading:
    """One run of the group on this node."""

    def __init__(self, here: Here, book: Book, permitted: Callable[[], Awaitable[None]]) -> None:
        self._here, self._book, self._permitted = here, book, permitted
        self._names = Names(here.server, here.settings)

    async def run(self, peers: Callable[[], Sequence[Peer]], alone: bool) -> None:
        """Until cancelled. Raises what ended it."""
        here, record = self._here, self._book.record
        if (record.primary, record.epoch) != (here.node, self._book.epoch):
            here.become(State.STARTING)  # whatever it was under an earlier epoch
        hosts = [peer.host for peer in peers()]
        led = await self._leads_already(hosts)
        if not led:
            here.writes.forget()  # of an earlier server
            await self._permitted()
            await self._run_as_standby(hosts)
            await self._replay(hosts)
            await self._promote()
        troubles: list[Exception] = []  # the first is raised as it is, not in a group of one
        async with anyio.create_task_group() as tasks:

            async def leave_when_shut() -> None:
                why = await shut(here.cluster)
                while here.writes.trouble:  # that says more, and may pass
                    why = await shut(here.cluster)
                troubles.append(Unanswered(why))
                tasks.cancel_scope.cancel()

            tasks.start_soon(here.writes.watch, self._tell_trouble)
            tasks.start_soon(leave_when_shut)
            tasks.start_soon(maintain_primary, here)
            try:
                await self._serve(peers, alone, led=led)
            except Exception as e:
                troubles.append(e)
            tasks.cancel_scope.cancel()
        if troubles:
            raise troubles[0]

    async def _serve(self, peers: Callable[[], Sequence[Peer]], alone: bool, *, led: bool) -> None:
        """``led``: it did already, under an earlier agent."""
        pairing = Pairing(self._here, self._book, self._names, peers, alone)
        if led:
            await pairing.resume()
        else:
            if alone:
                await self._names.open()
                self._here.become(State.PRIMARY)
            await let_in(self._here, peers())
            await self._here.cluster.threads.run(disk.keep_left, self._here.cluster)
            await self._checkpoint()
        await pairing.keep()

    def _tell_trouble(self) -> None:
        self._here.become(self._here.standing.state, self._here.writes.trouble)

    async def _leads_already(self, hosts: Sequence[str]) -> bool:
        """Does it run from before this agent, opened under this very epoch?"""
        server, record = self._here.server, self._book.record
        if not server.runs():
            return False
        await server.ready()
        await get_in(self._here, hosts)
        if await server.session.one("select pg_is_in_recovery()"):
            return False
        line = await server.session.one(_LINE)
        if (record.primary, record.epoch, record.line) == (self._here.node, self._book.epoch, line):
            self._here.become(State.PRIMARY, line=line)
            return True
        await server.stop(STOP)
        return False

    async def _run_as_standby(self, hosts: Sequence[str]) -> None:
        """S2: closed, with no source."""
        here, record = self._here, self._book.record
        here.become(State.STARTING)
        known_cramped = here.server.cramped
        if not here.server.runs():
            is_managed = bool(record.system) or await here.cluster.threads.run(here.settings.lasting.exists)
            await here.cluster.threads.run(lambda: adoption.check_can_lead(here.cluster, is_managed=is_managed))
            await here.server.clear()
            await here.cluster.threads.run(here.cluster.renew)
            await here.cluster.threads.run(self._check, record)
            await here.cluster.threads.run(here.settings.last)
            await here.cluster.threads.run(unlogged.protect, here.cluster)
            if not record.primary:
                await self._make_role()
            elif record.primary == here.node:
                await self._shrink()
            await here.cluster.threads.run(disk.stay_standby, here.cluster)
        await here.cluster.threads.run(here.settings.admit, hosts)
        if here.server.runs():
            await here.cluster.threads.run(here.settings.include)
            here.settings.hold(**_AT_ONCE)
            here.server.tell()
        else:
            here.settings.hold(**_AT_ONCE, recovery_target_timeline=await here.cluster.threads.run(self._goal, record))
            await here.server.start()
        try:
            await self._ready(hosts)
        except StartFailed:
            if known_cramped:
                raise
            await here.server.start()
            await self._ready(hosts)

    async def _ready(self, hosts: Sequence[str]) -> None:
        here = self._here
        await here.server.ready(lambda where: here.become(State.STARTING, f"recovers: {where}"))
        await get_in(here, hosts)
        await come_last(here.server, here.settings)
        await pass_typos(here.server, here.settings)

    def _check(self, record: Copies) -> None:
        """May these data be opened? Raises ``Permanent``."""
        cluster = self._here.cluster
        found, note = disk.control(cluster), disk.remark(cluster)
        if found is None:
            raise Permanent(f"{cluster.data} has no data of PostgreSQL: is its disk mounted?")
        if note.note in (Note.COPYING, Note.REWINDING) and record.partner != self._here.node:
            raise Permanent(f"{cluster.data} is half-made ({note.note}): it can only be copied anew")
        if record.system not in ("", found.system):
            raise Permanent(f"{cluster.data} is another cluster ({found.system}) than the group's ({record.system})")
        if record.line not in (0, 1, found.line) and record.line not in disk.lines(cluster):
            raise Permanent(f"{cluster.data} was never on line {record.line}: was this machine set back?")

    def _goal(self, record: Copies) -> str:
        """As a setting. It outlives a crash, and whoever then starts the server by hand shall find its newest line."""
        disk.forget_unused(self._here.cluster)
        target, newest = self._target(record), max(disk.lines(self._here.cluster), default=1)
        return "latest" if target == str(newest) else target

    def _target(self, record: Copies) -> str:
        """The line to go on from: the record's. It is never the one of the control file, which may be older; but it may
        be a later one of this copy, that the store did not hear of: nothing on it was confirmed."""
        found = disk.control(self._here.cluster)
        newest = max(found.line, found.reached_line) if found else 0
        file = disk.lines(self._here.cluster).get(newest)
        unheard = file is not None and record.line in forks(file.read_text("utf-8", "replace"))
        return str((newest if unheard else record.line) or "latest")

    async def _shrink(self) -> None:
        """The user made settings smaller that a standby takes from its primary: this copy was the primary, and says so
        in its log."""
        found = await self._here.cluster.threads.run(disk.control, self._here.cluster)
        if (
            found is not None
            and found.in_order
            and bool(await self._here.cluster.threads.run(wanting, self._here.cluster))
        ):
            await self._here.cluster.threads.run(disk.may_open, self._here.cluster)
            await self._here.server.alone("select 1;")

    async def _make_role(self) -> None:
        """What hasys and the copies speak to the server as. The first time nobody else can make it."""
        here = self._here
        await here.cluster.threads.run(disk.may_open, here.cluster)
        trouble = await here.server.alone(
            f"create role {ROLE};",
            f"alter role {ROLE} login superuser replication password '{verifier(here.password)}';",
        )
        if trouble:
            raise Permanent(f"{here.cluster.data} cannot be opened: {trouble}")

    async def _replay(self, hosts: Sequence[str]) -> None:
        """S3: it has every whole record that it was sent. Readers do not hold that up for long."""
        here, record = self._here, self._book.record
        since = anyio.current_time()
        while True:
            seen = (await here.server.session.ask(_REPLAY))[0]
            rest = max(0, seen["received"] - seen["replayed"])
            waits = not seen["receivers"] and seen["idle"]
            if waits and not rest:
                break
            await get_in(here, hosts)  # what it replayed may have taken our rights
            if waits and await is_torn(here.server.session, seen["replayed"], seen["received"], record.line):
                break
            if seen["paused"]:  # by a user; or its settings are too small, then it ends and starts with larger ones
                await here.server.session.ask("select pg_wal_replay_resume()")
            here.become(State.STARTING, position=seen["received"] or seen["replayed"], rest=rest)
            if anyio.current_time() > since + READERS:
                since = anyio.current_time()
                await here.server.session.ask(_END_READERS)
            await anyio.sleep(0.005)
        if seen["replayed"] < record.floor:
            reached = f"{disk.said(seen['replayed'])}, and {disk.said(record.floor)} was confirmed"
            raise Permanent(f"{here.cluster.data} ends at {reached}: was this machine set back?")

    async def _promote(self) -> None:
        """S4 to S6: a line of its own, then the store's word that no other copy counts."""
        here = self._here
        here.become(State.PROMOTING)
        found = await here.cluster.threads.run(disk.control, here.cluster)
        assert found is not None, "it runs"
        known = await here.cluster.threads.run(disk.lines, here.cluster)
        number = (await answered(self._book, Begin(max(known, default=found.line)))).number
        await here.cluster.threads.run(disk.take_numbers, here.cluster, found.line, number)
        await here.cluster.threads.run(disk.mark, here.cluster, Note.PRIMARY, number)
        await self._permitted()
        await here.server.session.ask("select pg_promote(false)")  # when it waits, it looks ten times a second only
        with anyio.move_on_after(PROMOTION):
            while await here.server.session.one("select pg_is_in_recovery()"):  # noqa: ASYNC110  # it has no event
                await anyio.sleep(0.005)
        await here.cluster.threads.run(disk.stay_standby, here.cluster)
        await unlogged.finish(here.server)
        line = await here.server.session.one(_LINE)
        if line != number:
            raise Temporary(f"PostgreSQL began line {line} instead of {number}")
        floor = await self._names.nudge()
        await answered(self._book, Lead(number, found.system, floor))
        here.become(State.PROMOTING, line=number, position=floor)

    async def _checkpoint(self) -> None:
        """S8: others can compare themselves with this copy only after one; and a join needs an idle checkpointer."""
        with suppress(Unanswered):  # somebody ended it, or the server: what comes next knows
            await self._here.server.session.ask("checkpoint", within=3600)
