"""What the worker of replicated directories asks the store, and what this node decides itself while there is none.

Of two nodes without a witness the one that wrote last keeps the set of copies until it gives it back, which it does
when the group goes elsewhere: see :attr:`hasys.model.copyset.CopySet.kept`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.directories import talk
from hasys.directories.holding import known_file
from hasys.directories.talk import Role, State
from hasys.files import private_folder, replace_file
from hasys.model.copyset import LEFT_BEHIND, Begin, Change, CopySet, Drop, GiveBack, Report, Settle, told_apart
from hasys.model.errors import HasysError, Refused
from hasys.reconciler import copytalk
from hasys.reconciler.copyaround import Around
from hasys.reconciler.parts import ref_of
from hasys.store.records import copyset_of, notes_of
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

AGAIN = 0.2
"""Seconds until the store is asked again for what has to wait for the other node."""
SAYS = 3.0
"""Seconds after which the other node has said how its copy is, when both see each other."""


class Asking:
    """Of one group."""

    def __init__(
        self,
        around: Around,
        group: str,
        directories: Callable[[], Sequence[pb.ReplicatedDirectory]],
        idle: Callable[[State | None], bool],
    ) -> None:
        """``idle``: no worker of this node writes, or ever confirms anything again."""
        self.waits = ""
        """Why the worker that is to write does not begin yet."""
        self.fit = False
        """The copy of this node was in step when it was last heard of."""
        self._around = around
        self._group = group
        self._directories = directories
        self._idle = idle
        self._decided = True
        """This node may have decided something that only the notes of its copy know."""
        self._giving = False
        self._first_refusal = -1, 0.0
        """The epoch, and the time at which the store first refused this node's rebooted replica in it."""
        self._left = around.here.takes_over
        """The disk that decides may say that this node goes on without the other copy."""

    @property
    def _gave(self) -> Path:
        """Is there from before the set is given back until this node has begun again with the store."""
        return known_file(self._around.here.data_dir, self._group).with_suffix(".given")

    async def answer(self, question: talk.Ask, state: State | None, epoch: int) -> talk.Answer:
        """By the store, by this node, or by nobody: then it is asked again."""
        around, change = self._around, question.change
        before = state.copies if state is not None else None
        if not await self._may_leave(change, before) or (isinstance(change, Begin) and await self._other_went_on()):
            return talk.Answer(question.number)
        sworn = around.sworn(self._group)
        if sworn or (around.here.keeps and not around.led()):
            if isinstance(change, Begin) and not sworn and self._gave.exists():
                why = "the group was on its way to the other node: it begins when both see each other"
                return talk.Answer(question.number, refused=why)
            self._decided = True
            return talk.Answer(question.number, alone=True)
        began = before.epoch if before is not None and before.writer == around.here.node else 0
        epoch = (
            epoch or began if isinstance(change, Begin) else began or epoch
        )  # a leader may have given it a later one
        request = copytalk.request(question, around.here.node, self._group, epoch)
        try:
            told = await around.cluster.change_copy_set(request, copytalk.ANSWER)
            if around.here.takes_over and isinstance(change, Drop | Report) and not told.refused:
                told = await self._settle(copyset_of(told.copies), epoch)
        except HasysError as e:
            log.info("%s: the set of copies: %s", self._group, e)
            return talk.Answer(question.number)
        answer = talk.Answer(question.number, copyset_of(told.copies), told.refused)
        if isinstance(change, Begin) and await self._must_wait(change, answer, epoch):
            return talk.Answer(question.number)
        if isinstance(change, Begin | Report) and not told.refused:
            self._decided = False
            await to_thread.run_sync(self._forget)
        self._note(before, answer, state)
        return answer

    # ------------------------------------------------------------ each of two nodes may go on without the other
    async def _may_leave(self, change: Change, before: CopySet | None) -> bool:
        """Whoever goes on without the other copy says so on the disk that decides, before anything is confirmed: then
        the other node takes nothing over. Without that disk the store has to tell it."""
        around = self._around
        unsure = isinstance(change, Settle) and before is not None and len(before.members) == 1 and not around.led()
        if not around.here.takes_over or not (isinstance(change, Drop) or unsure):
            return True
        self._left = True
        with anyio.move_on_after(copytalk.ANSWER):
            while True:
                try:
                    if await around.goes_alone(self._group, True):
                        return True
                except Refused as e:
                    log.info("%s: %s", self._group, e)
                    return around.led()
                except HasysError as e:
                    log.info("%s: %s", self._group, e)
                await anyio.sleep(AGAIN / 2)
        return False

    async def _settle(self, copies: CopySet, epoch: int) -> api_pb2.ChangeCopySetResponse:
        """A second write: when it is answered, the other node has the first one, and knows that it was left behind."""
        question = talk.Ask(0, Settle(copies.generation + LEFT_BEHIND), copies.generation)
        request = copytalk.request(question, self._around.here.node, self._group, copies.epoch or epoch)
        return await self._around.cluster.change_copy_set(request, copytalk.ANSWER)

    async def _other_went_on(self) -> bool:
        """It may have written alone and died before it could report: the leader looks at the notes of both first."""
        around, group = self._around, self._around.cache.groups.get(self._group)
        if not around.here.takes_over or not around.led() or group is None or around.sworn(self._group):
            return False
        record = copyset_of(group.status.directories)
        copies = [
            copy for one in self._directories() for node, copy in one.status.copies.items() if node != around.here.node
        ]
        notes = [notes_of(copy.directory.notes) for copy in copies if copy.directory.HasField("notes")]
        if around.led_for() > SAYS and told_apart(record, notes) is record:
            self.waits = ""
            return False
        self.waits = "it begins when it is known whether the other node wrote alone"
        await anyio.sleep(AGAIN)
        return True

    async def _comes_back(self) -> None:
        """The other copy is in step again: it may take over."""
        try:
            await self._around.goes_alone(self._group, False)
        except HasysError as e:
            log.info("%s: %s", self._group, e)
            self._left = True

    async def _must_wait(self, begin: Begin, answer: talk.Answer, epoch: int) -> bool:
        """Return whether a refusal is temporary, because the last writer or the leader has yet to act."""
        copies, waits = answer.copies, False
        if answer.refused and copies is not None:
            is_kept = copies.kept and copies.writer != self._around.here.node
            waits = is_kept or self._awaits_permission(begin, copies, epoch)
        self.waits = answer.refused if waits else ""
        if waits:
            await anyio.sleep(AGAIN)
        return waits

    def _awaits_permission(self, begin: Begin, copies: CopySet, epoch: int) -> bool:
        """After a blackout a group stays on its node, which may be ready before the leader has heard every replica."""
        node = self._around.here.node
        if node not in copies.members or copies.permitted or copies.may_serve(node, begin.life):
            return False
        if self._first_refusal[0] != epoch:
            self._first_refusal = epoch, anyio.current_time()
        return anyio.current_time() < self._first_refusal[1] + SAYS

    def _forget(self) -> None:
        self._gave.unlink(missing_ok=True)

    def _note(self, before: CopySet | None, answer: talk.Answer, state: State | None) -> None:
        """An event for each copy that came or went."""
        directories, nodes = self._directories(), state.nodes if state is not None else {}
        for reason, epoch, cause in copytalk.changes(before, answer, nodes) if directories else ():
            self._around.reporter.event(reason, ref_of(directories[0]), epoch, cause)

    # ------------------------------------------------------------ giving it back
    def look(self, state: State | None) -> None:
        """The group may have gone elsewhere, or the other copy is in step again."""
        if self._left and state is not None and state.copies is not None and len(state.copies.members) > 1:
            self._left = False
            self._around.tasks.start_soon(self._comes_back)
        if state is not None:
            self._look_if_fit(state)
        if not self._giving and self._returned(state) is not None:
            self._giving = True
            self._around.tasks.start_soon(self._give_back, state)

    def _look_if_fit(self, state: State) -> None:
        group, node = self._around.cache.groups.get(self._group), self._around.here.node
        known = copyset_of(group.status.directories) if group is not None else CopySet()
        fit = state.notes is not None and state.notes.is_fit(node, state.life, known)
        if fit != self.fit:
            self.fit = fit
            self._around.refit()

    def _returned(self, state: State | None) -> GiveBack | None:
        """What to tell the store; None: nothing, or not yet."""
        here, group = self._around.here, self._around.cache.groups.get(self._group)
        if not here.keeps or group is None or group.status.assignment.node in ("", here.node):
            return None
        record = copyset_of(group.status.directories)
        if not record.kept or record.writer != here.node or not self._idle(state):
            return None
        notes = state.notes if state is not None and state.role == Role.RECEIVING else None
        return record.returned(notes) if notes is not None or not self._decided else None

    async def _give_back(self, state: State | None) -> None:
        try:
            if self._around.here.takes_over:  # who took the group over reports first
                await anyio.sleep(max(0.0, 2 * SAYS - self._around.led_for()))
            while (change := self._returned(state)) is not None:
                await to_thread.run_sync(self._remember)
                question = talk.Ask(0, change, 0)
                request = copytalk.request(question, self._around.here.node, self._group, 0)
                try:
                    await self._around.cluster.change_copy_set(request, copytalk.ANSWER)
                except HasysError as e:
                    log.info("%s: the set of copies is not given back yet: %s", self._group, e)
                await anyio.sleep(AGAIN)  # the cache hears of it
        except OSError as e:
            log.warning("%s: %s: the set of copies is not given back: %s", self._group, self._gave, e.strerror)
        finally:
            self._giving = False

    def _remember(self) -> None:
        private_folder(self._gave.parent)
        replace_file(self._gave, b"")
