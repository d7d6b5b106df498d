"""How a copy follows the primary, wherever that moves: it streams, and is rewound or made anew when it cannot."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from subprocess import SubprocessError
from typing import NoReturn

import anyio

from hasys.postgresql import archive, disk, places, preservation, remaking, source, typos, unlogged
from hasys.postgresql.decisions import Way, follows, log_is_gone, may_touch, way
from hasys.postgresql.disk import Note, Remark
from hasys.postgresql.divergence import Keep
from hasys.postgresql.here import Here
from hasys.postgresql.locales import unknown
from hasys.postgresql.overridden import come_last, is_overridden
from hasys.postgresql.port import Book, Peer, State
from hasys.postgresql.room import wanting
from hasys.postgresql.server import servers_in
from hasys.postgresql.source import NoAnswer, Source
from hasys.postgresql.sql import Unanswered
from hasys.postgresql.upkeep import refresh_standby
from hasys.resources.port import Permanent, Temporary
from hasys.resources.service import StartFailed

LOOK = 0.2
"""Seconds between two looks."""
RECHECK = 1.0
"""Seconds until the primary is asked why a standby does not stream, and until a failed step is retried."""
TRIES = 3
"""Starts that fail in a row before it counts as broken."""
STOP = 60.0
"""Seconds that a server gets to end."""
UPDATE = 30.0
"""Seconds that an update of the package may take."""
MISSING_WAL = 3.0
"""Seconds for which a recovery waits for one WAL segment before the primary is asked whether it still has it."""
_WAITS_FOR = re.compile(r"waiting for [0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})")
_DIGITS = re.compile(r"[0-9A-F/]+")
_STANDBY = """
select pg_is_in_recovery() as recovers,
  coalesce((pg_last_wal_receive_lsn() - '0/0')::bigint, 0) as received,
  coalesce((pg_last_wal_replay_lsn() - '0/0')::bigint, 0) as replayed,
  coalesce(extract(epoch from now() - pg_last_xact_replay_timestamp()), 0)::float8 as age,
  greatest((select timeline_id from pg_control_checkpoint()),
           (select min_recovery_end_timeline from pg_control_recovery())) as settled,
  pg_is_wal_replay_paused() as paused,
  r.pid as receiver, coalesce(r.received_tli, 0) as line, coalesce((r.latest_end_lsn - '0/0')::bigint, 0) as there
from (select 1) as one left join pg_stat_wal_receiver r on r.status = 'streaming'
"""


class Following:
    """Of one copy, until cancelled."""

    def __init__(self, here: Here, book: Book, primary: Callable[[], Peer | None]) -> None:
        self._here, self._book, self._primary = here, book, primary
        self._failed = 0
        self._receiver = 0
        self._accepted = 0
        """The WAL receiver for which the primary has confirmed that it has the WAL to continue this standby."""
        self._streamed_at = anyio.current_time()
        self._followed: Peer | None = None
        self._line = 0
        """The newest that it streamed: PostgreSQL writes down later which line it is on."""
        self._behind = False
        """The primary has removed the log that it needs."""
        self._recovery = "", 0.0
        """What the startup process says that it does, and since when."""
        self._paused = False
        self._unanswered = 0
        """Questions in a row to a server that is up."""
        self._typo, self._typo_at = "", 0.0
        """In the user's settings, and when that was looked for last."""
        self._lacks = ""
        """What the primary has beside the data, and this server has not."""
        self._compared: tuple[Peer | None, int] = None, 0
        """The primary, and the stream, at which that was looked for last."""
        self._outdated_at: float | None = None
        """Since when its program is not the one that is installed."""
        self._noted = True
        """There may be a note beside the data."""
        self._made = False
        """It was remade, and did not stream yet: a start that fails for another reason is no reason to do it again."""

    async def run(self) -> NoReturn:
        """Raises ``Permanent`` when it is broken."""
        while True:
            peer = self._primary()
            try:
                if self._here.server.runs() or self._here.server.begun:  # one that died at once says why, too
                    await self._tend(peer)
                elif peer is not None:
                    await self._begin(peer)
                else:
                    self._here.become(State.STOPPED, "no other copy is the primary")
            except NoAnswer as e:
                self._here.become(State.STARTING, str(e))
                await self._here.cluster.threads.run(self._here.cluster.renew)  # the port was changed, on every node
                await self._stop_elsewhere()
            except (OSError, SubprocessError, Temporary) as e:  # its disk is full, or hangs
                self._here.become(State.STARTING, f"{self._here.cluster.data}: {e}")
                await anyio.sleep(RECHECK)
            except Unanswered as e:
                self._here.server.session.close()  # it ends, or is busy: the next look knows
                self._unanswered += 1
                if self._unanswered >= TRIES:
                    self._here.become(State.STARTING, str(e))
                await self._stop_elsewhere()
            except StartFailed as e:
                self._failed, self._made = self._failed + 1, self._made and e.code is not None  # it hangs: copy it
                await self._here.server.kill()
                if self._failed >= TRIES:
                    raise Permanent(str(e)) from None
                self._here.become(State.STARTING, str(e))
            await anyio.sleep(LOOK)

    async def _stop_elsewhere(self) -> None:
        """Its port was changed since its start: nobody finds it there, and it finds nobody."""
        if await self._here.server.elsewhere():
            await self._here.server.stop(STOP)

    async def _begin(self, peer: Peer) -> None:
        """From a server that is down to one that follows."""
        here = self._here
        await here.cluster.threads.run(self._spare_foreign_server, peer)
        await here.server.clear()
        await here.cluster.threads.run(unlogged.reveal, here.cluster)
        await here.cluster.threads.run(remaking.restore_own_files, here.cluster)
        found = await here.cluster.threads.run(disk.control, here.cluster)
        note = await here.cluster.threads.run(disk.remark, here.cluster)
        try:
            there = await source.ask(here.cluster, peer, here.node, here.password)
        except NoAnswer:
            if (
                found is None
                or note.note is not Note.NONE
                or found.was_open
                or found.system != self._book.record.system
                or self._is_new(note)
            ):
                raise
            await self._start(peer)  # a mere standby: it may be needed before the primary is back
            return
        if there.version != here.cluster.version:
            raise Permanent(
                f"PostgreSQL {here.cluster.version} cannot follow {there.version} on {peer.name}: "
                "one major version on all nodes"
            )
        if missing := await here.cluster.threads.run(unknown, there.locales):
            raise Permanent(
                f"the databases on {peer.name} are in {missing}, which this node does not know: make it known "
                "('dpkg-reconfigure locales' on Debian), or nobody could connect here"
            )
        if found is not None and not await here.cluster.threads.run(self._is_of_use, found, note, peer, there):
            found = None
        how = Way.COPY if self._behind else way(found, note, there)
        if self._made:
            await self._resume(peer, there, note)
        elif how is Way.FOLLOW:
            await self._preserve(peer, there, note, rewrites=False)
            await self._resume(peer, there, note)
        elif how is Way.WAIT:
            here.become(State.REWINDING, f"waits for the first checkpoint on {peer.name}")
        elif self._book.record.line != there.line:  # an outdated record proves nothing about this data
            here.become(State.STARTING, f"waits until the store confirms timeline {there.line} of {peer.name}")
        elif await self._left(peer, there):
            await self._remake(peer, there, how, note, self._why(found, note.note))

    async def _resume(self, peer: Peer, there: Source, note: Remark) -> None:
        """Start streaming with the data as it is."""
        cluster = self._here.cluster
        await cluster.threads.run(places.make, cluster, there.spaces)
        if note.note is Note.PRIMARY:
            await cluster.threads.run(disk.drop_slots, cluster)
        await self._start(peer)

    async def _preserve(self, peer: Peer, there: Source, note: Remark, *, rewrites: bool) -> preservation.Verdict:
        """Quarantine what would be lost. Raises ``Permanent`` if there is no space for it."""
        here = self._here
        if note.note is Note.PRIMARY:
            await archive.catch_up(here, there)
        here.become(State.STARTING, f"keeps any data that {peer.name} lacks")
        preserve = partial(preservation.preserve, here.safekeeper, self._book.record, there, peer.name)
        return await here.cluster.threads.run(lambda: preserve(is_new=self._is_new(note), rewrites=rewrites))

    def _is_of_use(self, found: disk.Control, note: Remark, peer: Peer, there: Source) -> bool:
        """Have these data a history in common with the source? Raises ``Permanent`` if somebody may want them."""
        cluster = self._here.cluster
        if self._is_unrelated(found, note, peer, there.system):
            return False
        return (cluster.data / "pg_wal").is_dir() and not preservation.needs_clone(cluster, found, note, there)

    def _spare_foreign_server(self, peer: Peer) -> None:
        """Raise ``Permanent`` before hasys stops a running server whose data it would then refuse to replace."""
        cluster = self._here.cluster
        note = disk.remark(cluster)
        if self._is_new(note) and servers_in(cluster.data) and (found := disk.control(cluster)):
            self._is_unrelated(found, note, peer, self._book.record.system or found.system)

    def _is_unrelated(self, found: disk.Control, note: Remark, peer: Peer, system: str) -> bool:
        """Return whether this data is not a replica of the cluster ``system``. Raise ``Permanent`` if it has tables."""
        cluster = self._here.cluster
        if found.system == system and not (found.was_open and self._is_new(note)):
            return False
        if made := remaking.of_a_user(cluster):
            raise Permanent(
                f"{cluster.data} is no copy of the cluster on {peer.name}, and holds {made}: "
                "move the directory away if nobody needs it"
            )
        return True

    def _is_new(self, note: Remark) -> bool:
        """Did hasys never have these data, or give them back since?"""
        return note.note is Note.NONE and not self._here.settings.lasting.exists()

    def _why(self, found: disk.Control | None, note: Note) -> str:
        if note in (Note.COPYING, Note.REWINDING):
            return "it was half-made"
        if found is None:
            return "it has no data of this cluster"
        if self._behind:
            return "the primary has removed the log that it needs"
        return "it was opened without hasys"

    async def _left(self, peer: Peer, there: Source) -> bool:
        """Files are changed only when no commit waits for this copy and it may not take over."""
        here = self._here
        if may_touch(here.node, self._book.record, there):
            return True
        here.become(State.STARTING, f"waits until {peer.name} does without it")
        await source.ask(here.cluster, peer, here.node, here.password, leaves=True)
        return False

    async def _remake(self, peer: Peer, there: Source, how: Way, note: Remark, why: str) -> None:
        here = self._here
        verdict = await self._preserve(peer, there, note, rewrites=True)
        trouble = await remaking.rewind(here, peer, there) if how is Way.REWIND else why
        remark = await here.cluster.threads.run(disk.remark, here.cluster)
        if trouble and how is Way.REWIND and remark.note is Note.PRIMARY:
            again = await source.ask(here.cluster, peer, here.node, here.password)
            if again.line != there.line:
                return  # the primary had ended: that is no reason to give these data up
        if trouble:
            trouble = await remaking.copy(here, peer, there, trouble)
        if trouble:
            here.become(State.COPYING, f"{trouble}: from the start")
            await anyio.sleep(RECHECK)
            return
        if verdict.keep is Keep.WAL and verdict.commits:
            here.record("CommitsDropped", f"{verdict.commits} that nobody had confirmed; it follows {peer.name}")
        self._behind, self._made = False, True
        await self._start(peer)

    async def _start(self, peer: Peer) -> None:
        here = self._here
        here.become(State.STARTING)
        self._noted, self._recovery = True, ("", 0.0)
        await here.cluster.threads.run(self._prepare)
        self._follow(peer, recovery_target_timeline="latest")
        await here.server.start()
        self._streamed_at = anyio.current_time()

    def _prepare(self) -> None:
        here = self._here
        here.settings.last()
        here.settings.admit(())
        here.settings.start_alone()
        disk.forget_unused(here.cluster)
        disk.stay_standby(here.cluster)

    def _follow(self, peer: Peer | None, **settings: str) -> None:
        """Take this source from now on."""
        here = self._here
        info = here.settings.source(peer.host, here.node, here.password) if peer else ""
        here.settings.hold(primary_conninfo=info, **settings)
        here.server.tell()
        self._followed = peer

    async def _tend(self, peer: Peer | None) -> None:
        """One look at a server that runs."""
        here = self._here
        if peer != self._followed:
            if await here.cluster.threads.run(unlogged.are_hidden, here.cluster):
                await here.server.stop(STOP)  # it was started to be promoted, and must not replay WAL like that
                return
            self._follow(peer)
            self._typo_at = -typos.LOOK  # one may keep the server from reading that
        if not await here.server.ready(self._on_recovery, RECHECK):
            await self._check_start(peer)
            self._streamed_at = anyio.current_time()  # nothing can stream yet
            return
        seen = (await here.server.session.ask(_STANDBY))[0]
        self._unanswered = 0
        if not seen["recovers"]:
            here.become(State.STARTING, "it was a primary: stops")
            await here.server.stop(STOP)
            return
        if seen["paused"] and not self._paused and await here.cluster.threads.run(wanting, here.cluster):
            here.server.cramped = True  # the primary has more room now: it starts with as much
            await here.server.stop(STOP)
            return
        self._paused = seen["paused"]
        now, receiver = anyio.current_time(), seen["receiver"] or 0
        if now >= self._typo_at + typos.LOOK:
            await here.server.introduce()
            if await is_overridden(here.server, here.settings, "primary_conninfo"):
                await come_last(here.server, here.settings)
            self._typo, self._typo_at = await typos.pass_typos(here.server, here.settings), now
            await refresh_standby(here)
        in_step = self._book.record.partner == here.node
        reached = seen["received"] or seen["replayed"]
        if receiver not in (0, self._accepted) and receiver == self._receiver:
            if peer is None or await self._can_stream(peer, seen["line"], seen["replayed"], reached):
                self._accepted = receiver
            else:
                receiver = 0
        self._receiver = seen["receiver"] or 0
        streams = receiver != 0 and receiver == self._accepted
        if streams:
            self._streamed_at, self._failed, self._made = now, 0, False
            self._line = max(self._line, seen["line"])
            await self._is_made()
            await self._compare(peer)
        figures = {
            "position": reached,
            "line": seen["line"] or seen["settled"],
            "rest": max(0, seen["received"] - seen["replayed"]),
            "lag": max(0, seen["there"] - reached),
            "behind": seen["age"] if seen["there"] > seen["replayed"] else 0.0,
        }
        if in_step or streams:
            message = "its replay is paused: select pg_wal_replay_resume()" if self._paused else ""
            message = (message or self._typo or self._lacks) if streams else "the primary does not answer"
            here.become(State.IN_STEP if in_step else State.FOLLOWING, message, **figures)
        if peer is not None and self._is_outdated(now):
            there = await source.ask(here.cluster, peer, here.node, here.password)
            if await self._left(peer, there):
                await here.server.stop(STOP)
        elif not receiver and now > self._streamed_at + RECHECK and peer is not None:  # a new one gets another look
            self._streamed_at = now
            await self._ask_why(peer, max(seen["settled"], self._line), seen["replayed"], reached)

    async def _can_stream(self, peer: Peer, timeline: int, replayed: int, reached: int) -> bool:
        """Return whether a connected WAL receiver will make progress.

        The status "streaming" does not prove that. PostgreSQL shows it before the primary has accepted the request, and
        a standby that has diverged streams the end of its old timeline again and again in the same process.
        """
        here = self._here
        try:
            there = await source.ask(here.cluster, peer, here.node, here.password, reached=reached)
        except NoAnswer:
            return timeline >= self._book.record.line  # the primary may have no connection to spare
        return follows(timeline, replayed, there) and not log_is_gone(reached, there)

    async def _compare(self, peer: Peer | None) -> None:
        """Once for each stream: an update of either side ends it."""
        if peer is None or self._compared == (peer, self._receiver):
            return
        self._compared, here = (peer, self._receiver), self._here
        with suppress(NoAnswer):
            own = await here.server.session.one(source.LIBRARIES)
            self._lacks = await source.lacks(here.cluster, peer, here.password, own)

    async def _check_start(self, peer: Peer | None) -> None:
        """It cannot be read yet: does it wait for something that the primary does not have any more?"""
        here = self._here
        found = await here.cluster.threads.run(disk.control, here.cluster)
        if peer is None or found is None:
            return
        there = await source.ask(here.cluster, peer, here.node, here.password)
        if needed := self._awaited_position(there.segment):
            there = await source.ask(here.cluster, peer, here.node, here.password, reached=needed)
        self._behind = log_is_gone(needed, there)
        is_stuck = self._behind or not follows(found.reached_line or found.line, found.reached, there)
        if is_stuck and await self._left(peer, there):
            self._made = False
            await here.server.stop(STOP)

    def _on_recovery(self, activity: str) -> None:
        if activity != self._recovery[0]:
            self._recovery = activity, anyio.current_time()
        self._here.become(State.STARTING, f"recovers: {activity}")

    def _awaited_position(self, segment_size: int) -> int:
        """Return the start of the WAL segment for which the recovery has been waiting for a while, or 0."""
        activity, since = self._recovery
        found = _WAITS_FOR.search(activity)
        if found is None or anyio.current_time() < since + MISSING_WAL:
            return 0
        return (int(found[1], 16) << 32) + int(found[2], 16) * segment_size

    async def _ask_why(self, peer: Peer, line: int, replayed: int, reached: int) -> None:
        """It does not stream: does it have what the primary does not, or is the log gone?"""
        here = self._here
        try:
            there = await source.ask(here.cluster, peer, here.node, here.password, reached=reached)
        except NoAnswer:
            if self._book.record.partner == here.node:
                return  # it may be needed now
            raise
        self._behind = log_is_gone(reached, there)
        if self._behind or not follows(line, replayed, there):
            if await self._left(peer, there):
                self._made = False
                await here.server.stop(STOP)
            return
        await come_last(here.server, here.settings)  # another tool rewrote the user's file
        if self._book.record.partner != here.node:
            words = await here.server.last_error()
            message = f"does not stream from {peer.name} yet{': ' if words else ''}{words}"
            if _DIGITS.sub("", message) != _DIGITS.sub("", here.standing.message):  # of processes and positions
                here.become(State.STARTING, message)

    def _is_outdated(self, now: float) -> bool:
        """For so long that the update is over."""
        if not self._here.server.outdated():
            self._outdated_at = None
            return False
        self._outdated_at = now if self._outdated_at is None else self._outdated_at
        return now > self._outdated_at + UPDATE

    async def _is_made(self) -> None:
        """It streams: whatever was noted of it is over."""
        cluster = self._here.cluster
        if self._noted and (await cluster.threads.run(disk.remark, cluster)) != Remark():
            await cluster.threads.run(disk.mark, cluster, Note.NONE)
        self._noted = False
