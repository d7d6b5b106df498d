"""One node's copy of a database: what the agent calls."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from subprocess import SubprocessError

import anyio
from anyio import to_thread

from hasys.model.errors import HasysError
from hasys.postgresql import disk, places, remaking, unlogged
from hasys.postgresql.backup import Backup
from hasys.postgresql.cluster import Cluster
from hasys.postgresql.disk import Note
from hasys.postgresql.following import Following
from hasys.postgresql.here import Here
from hasys.postgresql.leading import Leading
from hasys.postgresql.port import Book, Peer, Standing, State
from hasys.postgresql.safekeeping import Safekeeper
from hasys.postgresql.server import Server
from hasys.postgresql.settings import ROLE, Settings
from hasys.postgresql.sql import Session, Unanswered
from hasys.postgresql.writes import Writes
from hasys.quarantine import Quarantine
from hasys.resources.port import Permanent, Temporary
from hasys.resources.service import Ending, Home, StartFailed

HIDDEN = ".copies."
"""Prefixes the group name in the home of a replica, so that a cleanup of the group leaves its records alone."""
STOP = 60.0
"""Seconds that a stop in order may take before the rest is killed."""
DYING = 1.0
"""Seconds in which a server that does not answer is seen to have ended."""


class Copy:
    """One per node and database, for as long as the agent lives; it adopts a server that runs from before this agent.

    The caller runs at most one of :meth:`follow`, :meth:`lead` and :meth:`stop` at a time. A cancelled one leaves the
    server running.
    """

    def __init__(
        self,
        cluster: Cluster,
        home: Home,
        node: str,
        password: str,
        told: Callable[[], None],
        record: Callable[[str, str], None] = lambda reason, cause: None,
        clients: Callable[[], Sequence[str]] = tuple,
        *,
        quarantine: Quarantine,
    ) -> None:
        """``told``: :attr:`standing` is different. ``record``: an event happened: its reason, and the cause in one line
        (PartnerJoined, PartnerDropped, CommitUnconfirmed, CommitsDropped, ForeignStart). ``clients``: the networks
        whose clients are let in by a password."""
        run = home.records.directory.parent  # only root may look into that
        now = run.with_name(f"{run.name}-postgresql") / f"{home.place.group}-{home.place.name}.conf"
        settings = Settings(cluster, now, clients)

        def foreign(cause: str) -> None:
            if settings.lasting.exists():  # else hasys has this cluster for the first time: of course it ran
                record("ForeignStart", cause)

        server, writes = Server(cluster, home, settings.first, foreign), Writes(cluster)
        safekeeper = Safekeeper(quarantine, cluster, home.place.group.removeprefix(HIDDEN), home.place.name)
        self._here = Here(cluster, node, password, server, settings, writes, safekeeper, told, record)

    @property
    def standing(self) -> Standing:
        return self._here.standing

    @property
    def hangs(self) -> bool:
        """Is it a primary whose disk does not write any more? It goes on when that does."""
        return bool(self._here.writes.trouble)

    @property
    def backup(self) -> Backup:
        """By which its files can be copied while it follows."""
        return Backup(self._here.cluster, lambda: self.standing)

    async def follow(self, book: Book, primary: Callable[[], Peer | None]) -> None:
        """Be a standby of the record's primary, wherever it moves, until cancelled: start, rewind or copy as needed.
        ``primary``: the node that the record names, None while it is this one or nobody. Does not return; what fails is
        shown in :attr:`standing` and tried again. Raises ``Permanent`` when that cannot help: then it is ``Broken``."""
        try:
            await Following(self._here, book, primary).run()
        except Permanent as e:
            self._here.become(State.BROKEN, str(e))
            raise

    async def lead(
        self,
        book: Book,
        permitted: Callable[[], Awaitable[None]],
        peers: Callable[[], Sequence[Peer]],
        alone_goes_on: bool,
    ) -> Ending:
        """Become the primary and stay it until cancelled; ``standing`` says Primary once commits are confirmed.

        Returns how the server ended, if it did by itself: calling again is the restart in place. Raises ``Permanent``
        when that cannot help, ``Refused`` when the store says that this copy may not, ``Temporary`` else, as for a disk
        that is full: it would end again and again.
        ``permitted`` is awaited before the promotion. ``alone_goes_on``: false: commits wait rather than be on one copy
        alone."""
        here = self._here
        try:
            await Leading(here, book, permitted).run(peers, alone_goes_on)
        except StartFailed as e:
            ending = Ending(str(e), e.code)
        except Unanswered as e:
            ending = await self._ending(e)
        except (OSError, SubprocessError) as e:
            here.become(State.CRASHED, str(e))
            raise Temporary(f"{here.cluster.data}: {e}") from None
        except HasysError as e:
            here.become(State.BROKEN if isinstance(e, Permanent) else here.standing.state, str(e))
            raise
        here.become(State.CRASHED, ending.cause)
        with anyio.move_on_after(DYING):
            if full := await to_thread.run_sync(places.full, here.cluster, abandon_on_cancel=True):
                raise Temporary(f"{ending.cause}: the disk with {full} is full")
        return ending

    async def _ending(self, trouble: Unanswered) -> Ending:
        """Why the server did not answer. One that lives on is of no use."""
        with anyio.move_on_after(DYING):
            return await self._here.server.ended()
        await self._here.server.kill()
        return Ending(str(trouble))

    async def stop(self, *, force: bool) -> None:
        """In order, or at once: nothing of it runs any more. Raises ``Temporary`` naming what does."""
        server = self._here.server
        if force or self.hangs or not server.runs():
            await server.kill(but_hanging=True)
        else:
            await server.stop(STOP)
        self._here.writes.forget()
        self._here.become(State.STOPPED)

    async def give_back(self, *, primary: bool) -> None:
        """After :meth:`stop`: the distribution starts it again. Only the last ``primary`` can be written to then; any
        other copy stays a standby, which somebody may promote."""
        here = self._here
        await here.cluster.threads.run(remaking.restore_own_files, here.cluster)
        await here.cluster.threads.run(unlogged.reveal, here.cluster)
        is_restore = await here.cluster.threads.run((here.cluster.data / "recovery.signal").exists)
        if primary and not is_restore:  # opening a restored backup would end its recovery before the target
            await here.cluster.threads.run(disk.may_open, here.cluster)
            await here.server.alone(f"drop role {ROLE};")  # nobody needs a superuser whom nobody knows
        await here.cluster.threads.run(here.settings.leave)  # last: from then on it may be started
        await here.cluster.threads.run(disk.mark, here.cluster, Note.NONE)

    async def checkpoint(self) -> None:
        """Write the dirty buffers of a primary that still serves, which shortens its stop. May overlap :meth:`lead`."""
        if self.standing.state is not State.PRIMARY or self.hangs:
            return
        session = Session(self._here.cluster)
        try:
            await session.ask("checkpoint", within=STOP)
        except Unanswered:
            return  # the shutdown checkpoint does the work
        finally:
            session.close()
