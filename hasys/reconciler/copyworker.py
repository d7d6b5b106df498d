"""The worker of one group's replicated directories, as the agent has it.

A worker receives while its group is elsewhere and writes while it is here; the files are its business alone
(:mod:`hasys.directories`). Here it is started, told who the others are, and asked to write or to end; what it asks the
store for is passed on.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.directories import removal, talk
from hasys.directories.client import Talk, WorkerGone, connect
from hasys.directories.holding import let_go
from hasys.directories.talk import Role, Settings, State
from hasys.fuse import mount
from hasys.model.copyset import CopySet
from hasys.model.errors import HasysError, Refused
from hasys.postgresql.port import Standing
from hasys.reconciler import copytalk
from hasys.reconciler.copyaround import Around
from hasys.reconciler.copyasking import Asking
from hasys.reconciler.copybegin import NAME, begin
from hasys.reconciler.copycompare import Comparison
from hasys.reconciler.copystill import Stillness
from hasys.reconciler.parts import ref_of
from hasys.reconciler.pulse import QUIET, Pulse
from hasys.resources import served
from hasys.resources.cgroup import COPIES, Cgroup
from hasys.resources.port import Temporary
from hasys.store.records import copyset_of
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

AGAIN = 1.0
"""Seconds until a worker that ended is started again, or files that somebody has open are looked at again."""
PATIENCE = 3.0
"""Seconds until who still uses a directory that is to go is killed."""
LEFT = 1.0
"""Seconds after which a killed worker that still waits for its disk is left behind."""
ENDS = 60.0
"""Seconds for a worker to bring the other copies up to date after the unmount."""
_REPORTED = frozenset({"FilesSetAside", "CopyOutdated", "ReplicaModified"})
"""The events of a worker that become events of the cluster."""


class Kept:
    """The worker of one group."""

    def __init__(self, around: Around, group: str) -> None:
        self.group = group
        self.state: State | None = None
        """As the worker last said; None: it does not run."""
        self.trouble = ""
        """Why none runs."""
        self._around = around
        self._talk: Talk | None = None
        self._said: Settings | None = None
        self._epoch = 0
        """Under which it is to write; 0: it is not."""
        self._ordered = False
        self._renews = False
        """The worker ends so that the next one takes other directories."""
        self._over = ""
        """Why it writes no more."""
        self._pulse = Pulse()
        self._users: set[str] = set()
        self._paths: set[str] = set()
        """Where it may have mounted something: also directories that were deleted since."""
        self._recorded: set[str] = set()
        self._news = anyio.Event()
        self._scope: anyio.CancelScope | None = None
        self._idle = anyio.Event()
        self._idle.set()
        self._told: tuple[float, pb.CopyStatus | None] = (0.0, None)
        self._files = False
        self._owners: Mapping[str, str] = {}
        self._looked: tuple[str, int] = "", 0
        """For which state of the copy these two hold."""
        self._comparison = Comparison(())
        self._stillness = Stillness()
        self._asking = Asking(around, group, self.directories, self._writes_no_more)

    @property
    def fit(self) -> bool:
        """The copy was in step when it was last heard of."""
        return self._asking.fit

    @property
    def cgroup(self) -> Path:
        return self._around.base.path / COPIES / self.group / NAME

    # ------------------------------------------------------------ what is wanted
    def directories(self) -> list[pb.ReplicatedDirectory]:
        """Of the group, by name."""
        found = self._around.cache.resources(self.group)
        wanted = [found[name] for name in sorted(found)]
        return [r for r in wanted if isinstance(r, pb.ReplicatedDirectory) and not r.metadata.HasField("deleting")]

    def _writes_no_more(self, state: State | None) -> bool:
        receives = state is not None and state.role == Role.RECEIVING
        return not self._epoch and (receives or not Cgroup(self.cgroup).alive())

    def follow(self) -> None:
        """Have a worker, and tell it what has changed."""
        self._asking.look(self.state)
        if self._idle.is_set():
            self._idle, self._scope = anyio.Event(), anyio.CancelScope()
            self._around.tasks.start_soon(self._attend, self._scope, self._idle)
        elif self._talk is not None and self._settings() != self._said:
            self._around.tasks.start_soon(self._tell_settings)

    async def leave(self) -> None:
        """Nobody starts it anew; it goes on as it is."""
        if self._scope is not None:
            self._scope.cancel()
        await self._idle.wait()

    async def end(self) -> None:
        """This node keeps no copy any more; its files stay."""
        state = self.state
        await self.leave()
        await self._kill()
        self._asking.look(state)
        await self._let_go()

    async def _let_go(self) -> None:
        here = self._around.here
        await to_thread.run_sync(let_go, here.data_dir, here.run_dir, self.group, sorted(self._paths))
        await to_thread.run_sync(served.uncover, sorted(self._paths))

    # ------------------------------------------------------------ writing
    async def serve(self, name: str, epoch: int, show: Callable[[State | None, str], None]) -> str:
        """Write under this epoch, for the resource of that name. Returns why that is over; ``show`` hears news."""
        if epoch != self._epoch:
            self._epoch, self._ordered, self._over = epoch, False, ""
        self._users.add(name)
        self.follow()
        while not self._over:
            news = self._news
            await self._order()
            show(self.state, self.trouble or self._asking.waits or copytalk.not_yet(self.state, self._said))
            with anyio.move_on_after(QUIET):
                await news.wait()
                continue
            await self._feel()
        await to_thread.run_sync(served.cut, sorted(self._paths))  # who waits there could not be stopped
        over, self._epoch = self._over, 0
        return over

    async def _feel(self) -> None:
        """A worker that hangs is given up if another copy can be served."""
        talking, state = self._talk, self.state
        if talking is not None and self._said is not None and state is not None and state.role == Role.WRITING:
            why = await self._pulse.ask(talking, self._said)
            if why and state.copies is not None and len(state.copies.members) > 1:
                self._over = why

    async def compare(self) -> tuple[bool, str]:
        """All copies that are in step, byte by byte. Are they the same, and what was found?"""
        talking, state = self._talk, self.state
        if talking is None or state is None or state.role != Role.WRITING or state.copies is None:
            raise Refused(f"the directories of {self.group} are not written on {self._around.here.node}")
        others = set(state.copies.members) - {self._around.here.node}
        if not others:
            raise Refused("there is no other copy that is in step: hasys directory status says why")
        comparison = self._comparison = Comparison(others)
        await talking.say(talk.Compare())
        while not comparison.over:
            news = self._news
            await news.wait()
            if self._talk is not talking:
                raise Refused("the group has moved meanwhile")
        return comparison.result()

    def still(self) -> AbstractAsyncContextManager[float]:
        """See :meth:`Stillness.of`. Raises ``Refused`` where the copy is not one that follows and is whole."""
        state, talking, node = self.state, self._talk, self._around.here.node
        group = self._around.cache.groups.get(self.group)
        if talking is None or state is None or state.notes is None or state.role != Role.RECEIVING:
            raise Refused(f"{node} has no copy of the directories of {self.group} that follows another one")
        in_step = group is not None and node in group.status.directories.members
        if state.notes.joining or not (in_step or state.notes.until):
            raise Refused(f"the copy on {node} lacks something: 'hasys directory status' says what it waits for")
        age = 0.0 if in_step else max(0.0, time.time() - state.notes.until / 1e9)
        return self._stillness.of(talking, age)

    @staticmethod
    def serves(path: str) -> bool:
        """See :class:`hasys.resources.replicated_directory.Kept`."""
        return path in mount.mounted(path)

    def standing(self) -> Standing:
        """In the words of a copied database, which monitors know."""
        group = self._around.cache.groups.get(self.group)
        members = group.status.directories.members if group is not None else {}
        return copytalk.standing(self.state, self.trouble, members, self._around.here.node)

    async def _order(self) -> None:
        """Tell the worker to write, once."""
        state, talking = self.state, self._talk
        if not self._epoch or self._ordered or state is None or talking is None:
            return
        if state.role == Role.RECEIVING and state.directories not in ((), self._settings().directories):
            self._renews = True  # the next worker takes those of the manifest
            await self._end_worker(talking)
        elif state.role == Role.RECEIVING:
            group = self._around.cache.groups.get(self.group)
            known = copyset_of(group.status.directories) if group is not None else CopySet()
            around, won = self._around, self._around.won(self.group)
            sworn, lost = around.sworn(self.group) and not won, copytalk.lost(around.cache, around.here.node)
            order = talk.Write(known, self._epoch, sworn, lost, around.here.keeps, won)
            if order.is_refused(around.here.node, state.notes):
                self._over = state.trouble or "the replica on this node was modified outside hasys"
                self._changed()
                return
            self._ordered = True
            try:
                await talking.say(order)
            except WorkerGone:
                self._ordered = False
        elif state.role != Role.IDLE:
            self._ordered = True  # an earlier agent did
        elif state.trouble and any(map(self.serves, self._paths)):
            # A worker died while no agent was there, and programs hold its mount until the group restarts.
            self._over = state.trouble
            self._changed()

    async def _end_worker(self, talking: Talk) -> None:
        to = copytalk.goes_to(self._around.here.node, self._around.cache, self.group)
        with suppress(WorkerGone):
            await talking.say(talk.End(to))

    async def close(self, name: str, *, force: bool) -> None:
        """The resource needs its directory no more; with the last one the worker ends. Raises ``Temporary`` naming who
        still uses it."""
        self._users.discard(name)
        if self._users and not force:
            return
        if not force and not self._over:
            self.follow()  # an agent that is new has not spoken with the worker yet
            with anyio.move_on_after(AGAIN):
                while self._talk is None and Cgroup(self.cgroup).alive():
                    await self._news.wait()
            await self._end_in_order()
        await self.leave()
        await self._kill()
        self._epoch = 0
        if not self.directories():
            await self._let_go()

    async def _end_in_order(self) -> None:
        begun, paths = anyio.current_time(), sorted(self._paths)
        while self._talk is not None and anyio.current_time() < begun + ENDS:
            if self._scope is not None and self.state is not None and self.state.role != Role.ENDING:
                await self._end_worker(self._talk)
            with anyio.move_on_after(0.2):
                await self._news.wait()
            if self.state is not None and self.state.role != Role.ENDING and self.state.trouble:
                late = anyio.current_time() > begun + PATIENCE
                users = await to_thread.run_sync(served.users_of, paths, late)
                if anyio.current_time() > begun + 2 * PATIENCE:
                    if users:
                        raise Temporary(f"in use by {users}")
                    break  # the kernel itself holds it, as for clients of its NFS server: it is aborted

    async def _kill(self) -> None:
        """The connection is aborted first: who waits for an answer could not be killed."""
        self._paths.update(one.spec.path for one in self.directories())
        await to_thread.run_sync(served.abort, sorted(self._paths))
        await Cgroup(self.cgroup).empty(hanging=LEFT)

    # ------------------------------------------------------------ the worker
    async def _attend(self, scope: anyio.CancelScope, ended: anyio.Event) -> None:
        try:
            with scope:
                while self.directories():
                    try:
                        await self._run()
                    except HasysError as e:
                        if not (isinstance(e, WorkerGone) and self._was_told_to_end()):
                            self.trouble = str(e)
                    except Exception as e:  # the other groups of this node go on
                        log.exception("%s: the worker of its directories", self.group)
                        self.trouble = f"internal error: {type(e).__name__}: {e}"
                    self._gone()
                    await anyio.sleep(0 if self._renews else AGAIN)
                    self._renews = False
        finally:
            self._talk = self.state = None
            self._changed()
            ended.set()

    def _was_told_to_end(self) -> bool:
        return self._renews or (self.state is not None and self.state.role == Role.ENDING)

    async def _run(self) -> None:
        """Until it ends."""
        if not Cgroup(self.cgroup).alive():
            paths = {one.spec.path: tuple(one.spec.exclude) for one in self.directories()}
            await begin(self._around, self.group, Cgroup(self.cgroup), paths)
        talking = connect(self._around.here.run_dir, self.group)
        async with talking as self._talk:
            await self._tell_settings()
            async for message in self._talk.heard():
                await self._hear(message)

    def _settings(self) -> Settings:
        return copytalk.settings(self._around.here, self._around.cache, self.group, self.directories())

    async def _tell_settings(self) -> None:
        settings, talking = self._settings(), self._talk
        if talking is None or not settings.directories:
            return
        self._said = settings
        self._paths.update(one.path for one in settings.directories)
        with suppress(WorkerGone):
            await talking.say(settings)
        if self._paths != self._recorded:
            self._recorded = set(self._paths)
            with suppress(OSError):  # Only a removal of hasys needs the record.
                await to_thread.run_sync(removal.record_paths, self._around.here.run_dir, self.group, self._recorded)

    def _gone(self) -> None:
        if self._epoch and self._ordered and not self._over:
            self._over = self.trouble or "the worker of the directories has ended"
        self._talk, self.state, self._said = None, None, None
        self._changed()

    # ------------------------------------------------------------ what it says
    async def _hear(self, message: talk.ToAgent) -> None:
        self._pulse.heard()
        match message:
            case talk.State():
                self.state, self.trouble = message, message.trouble
                await self._uncover(message)
                await self._look_there(message)
                self._asking.look(message)
                await self._order()
                self._changed()
            case talk.Ask():
                self._around.tasks.start_soon(self._ask, message)
            case talk.Event():
                if not self._stillness.hear(message):
                    log.info("%s: %s: %s", self.group, message.kind, message.text)
                self._comparison.hear(message.text)
                self._changed()
                if message.kind in _REPORTED and (directories := self.directories()):
                    self._around.reporter.event(message.kind, ref_of(directories[0]), 0, message.text)
                if message.kind == "DirectoriesEnded":
                    self.trouble = message.text
                    if self._epoch and self._ordered:  # a thread that waits for the disk may keep its process
                        self._over = message.text
                        self._changed()

    async def _uncover(self, state: State) -> None:
        """What belonged to the copy before, and does no more."""
        gone = self._paths - {one.path for one in state.directories} if state.role == Role.RECEIVING else set()
        gone -= {one.spec.path for one in self.directories()}
        if gone and state.directories:
            self._paths -= gone
            await to_thread.run_sync(served.uncover, sorted(gone))

    async def _look_there(self, state: State) -> None:
        """When the copy is another one: is there anything, and whose is it?"""
        known = state.role, state.notes.copies.generation if state.notes is not None else 0
        if state.role != Role.IDLE and known != self._looked:
            self._looked, paths = known, [one.spec.path for one in self.directories()]
            excluded = {one.spec.path: tuple(one.spec.exclude) for one in self.directories()}
            self._files = await to_thread.run_sync(served.has_files, excluded)
            self._owners = await to_thread.run_sync(served.owners, paths)

    async def _ask(self, question: talk.Ask) -> None:
        answer = await self._asking.answer(question, self.state, self._epoch)
        talking = self._talk
        if talking is not None:
            with suppress(WorkerGone):
                await talking.say(answer)

    def _changed(self) -> None:
        news, self._news = self._news, anyio.Event()
        news.set()
        if (self.state is None or not self.state.life) and not self.trouble:
            return  # the next worker comes: the copy is as it was
        status = copytalk.status(self.state, self.trouble, self._files, self._owners, time.time())
        at, last = self._told
        now = anyio.current_time()
        if last is not None and (
            status == last or (now < at + copytalk.FIGURES and copytalk.same_but_figures(status, last))
        ):
            return
        self._told = now, status
        held = {one.name for one in self.state.directories} if self.state is not None else set()
        for directory in self.directories():
            if held and directory.metadata.name not in held:
                continue  # it is taken when the group starts again
            own = pb.CopyStatus()
            own.CopyFrom(status)
            self._around.reporter.copy(ref_of(directory), own)
