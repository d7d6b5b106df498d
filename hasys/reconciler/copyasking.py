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
from hasys.directories.holding import marker_file
from hasys.directories.talk import Role, State
from hasys.files import ensure_private_directory, replace_file
from hasys.model.copyset import (
    SUPERSEDE_GENERATION_STEP,
    Begin,
    Change,
    CopySet,
    Drop,
    GiveBack,
    Report,
    Settle,
    resolve_divergence,
)
from hasys.model.errors import HasysError, Refused
from hasys.reconciler import copytalk
from hasys.reconciler.copyaround import DirectoryContext
from hasys.reconciler.parts import ref_of
from hasys.store.records import in_sync_set_of, replica_metadata_of
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

RETRY_SECONDS = 0.2
"""Seconds until the store is asked again for what has to wait for the other node."""
PEER_REPORT_SECONDS = 3.0
"""Seconds after which the other node has said how its copy is, when both see each other."""


class StoreRequestHandler:
    """Of one group."""

    def __init__(
        self,
        context: DirectoryContext,
        group: str,
        directories: Callable[[], Sequence[pb.ReplicatedDirectory]],
        is_idle: Callable[[State | None], bool],
    ) -> None:
        """``is_idle``: no worker of this node writes, or ever confirms anything again."""
        self.wait_reason = ""
        """Why the worker that is to write does not begin yet."""
        self.is_in_sync = False
        """The copy of this node was in step when it was last heard of."""
        self._context = context
        self._group = group
        self._directories = directories
        self._is_idle = is_idle
        self._may_have_local_changes = True
        """This node may have decided something that only the notes of its copy know."""
        self._is_giving_back = False
        self._first_refusal = -1, 0.0
        """The epoch, and the time at which the store first refused this node's rebooted replica in it."""
        self._may_be_marked_alone = context.local.can_take_over
        """The disk that decides may say that this node goes on without the other copy."""

    @property
    def _give_back_marker(self) -> Path:
        """Is there from before the set is given back until this node has begun again with the store."""
        return marker_file(self._context.local.data_dir, self._group).with_suffix(".given")

    async def handle(self, query: talk.Ask, state: State | None, epoch: int) -> talk.Answer:
        """By the store, by this node, or by nobody: then it is asked again."""
        context, change = self._context, query.change
        previous = state.copies if state is not None else None
        if not await self._declare_alone_if_needed(change, previous) or (
            isinstance(change, Begin) and await self._may_peer_have_diverged()
        ):
            return talk.Answer(query.number)
        is_overridden = context.is_overridden(self._group)
        if is_overridden or (context.local.is_two_node and not context.has_leader()):
            if isinstance(change, Begin) and not is_overridden and self._give_back_marker.exists():
                reason = "the group was on its way to the other node: it begins when both see each other"
                return talk.Answer(query.number, refused=reason)
            self._may_have_local_changes = True
            return talk.Answer(query.number, alone=True)
        primary_epoch = previous.epoch if previous is not None and previous.writer == context.local.node else 0
        epoch = (
            epoch or primary_epoch if isinstance(change, Begin) else primary_epoch or epoch
        )  # a leader may have given it a later one
        request = copytalk.to_store_request(query, context.local.node, self._group, epoch)
        try:
            response = await context.store.change_copy_set(request, copytalk.STORE_TIMEOUT_SECONDS)
            if context.local.can_take_over and isinstance(change, Drop | Report) and not response.refused:
                response = await self._settle(in_sync_set_of(response.copies), epoch)
        except HasysError as e:
            log.info("%s: the set of copies: %s", self._group, e)
            return talk.Answer(query.number)
        answer = talk.Answer(query.number, in_sync_set_of(response.copies), response.refused)
        if isinstance(change, Begin) and await self._must_wait(change, answer, epoch):
            return talk.Answer(query.number)
        if isinstance(change, Begin | Report) and not response.refused:
            self._may_have_local_changes = False
            await to_thread.run_sync(self._remove_marker)
        self._record_events(previous, answer, state)
        return answer

    # ------------------------------------------------------------ each of two nodes may go on without the other
    async def _declare_alone_if_needed(self, change: Change, previous: CopySet | None) -> bool:
        """Whoever goes on without the other copy says so on the disk that decides, before anything is confirmed: then
        the other node takes nothing over. Without that disk the store has to tell it."""
        context = self._context
        is_uncertain = (
            isinstance(change, Settle)
            and previous is not None
            and len(previous.members) == 1
            and not context.has_leader()
        )
        if not context.local.can_take_over or not (isinstance(change, Drop) or is_uncertain):
            return True
        self._may_be_marked_alone = True
        with anyio.move_on_after(copytalk.STORE_TIMEOUT_SECONDS):
            while True:
                try:
                    if await context.declare_alone(self._group, True):
                        return True
                except Refused as e:
                    log.info("%s: %s", self._group, e)
                    return context.has_leader()
                except HasysError as e:
                    log.info("%s: %s", self._group, e)
                await anyio.sleep(RETRY_SECONDS / 2)
        return False

    async def _settle(self, in_sync_set: CopySet, epoch: int) -> api_pb2.ChangeCopySetResponse:
        """A second write: when it is answered, the other node has the first one, and knows that it was left behind."""
        query = talk.Ask(0, Settle(in_sync_set.generation + SUPERSEDE_GENERATION_STEP), in_sync_set.generation)
        request = copytalk.to_store_request(query, self._context.local.node, self._group, in_sync_set.epoch or epoch)
        return await self._context.store.change_copy_set(request, copytalk.STORE_TIMEOUT_SECONDS)

    async def _may_peer_have_diverged(self) -> bool:
        """It may have written alone and died before it could report: the leader looks at the notes of both first."""
        context, group = self._context, self._context.cache.groups.get(self._group)
        if (
            not context.local.can_take_over
            or not context.has_leader()
            or group is None
            or context.is_overridden(self._group)
        ):
            return False
        record = in_sync_set_of(group.status.directories)
        replicas = [
            replica
            for directory in self._directories()
            for node, replica in directory.status.copies.items()
            if node != context.local.node
        ]
        metadata = [
            replica_metadata_of(replica.directory.notes) for replica in replicas if replica.directory.HasField("notes")
        ]
        if context.leader_uptime() > PEER_REPORT_SECONDS and resolve_divergence(record, metadata) is record:
            self.wait_reason = ""
            return False
        self.wait_reason = "it begins when it is known whether the other node wrote alone"
        await anyio.sleep(RETRY_SECONDS)
        return True

    async def _clear_alone_mark(self) -> None:
        """The other copy is in step again: it may take over."""
        try:
            await self._context.declare_alone(self._group, False)
        except HasysError as e:
            log.info("%s: %s", self._group, e)
            self._may_be_marked_alone = True

    async def _must_wait(self, begin: Begin, answer: talk.Answer, epoch: int) -> bool:
        """Return whether a refusal is temporary, because the last writer or the leader has yet to act."""
        in_sync_set, must_wait = answer.copies, False
        if answer.refused and in_sync_set is not None:
            is_kept = in_sync_set.kept and in_sync_set.writer != self._context.local.node
            must_wait = is_kept or self._is_awaiting_permission(begin, in_sync_set, epoch)
        self.wait_reason = answer.refused if must_wait else ""
        if must_wait:
            await anyio.sleep(RETRY_SECONDS)
        return must_wait

    def _is_awaiting_permission(self, begin: Begin, in_sync_set: CopySet, epoch: int) -> bool:
        """After a blackout a group stays on its node, which may be ready before the leader has heard every replica."""
        node = self._context.local.node
        if node not in in_sync_set.members or in_sync_set.permitted or in_sync_set.can_serve(node, begin.life):
            return False
        if self._first_refusal[0] != epoch:
            self._first_refusal = epoch, anyio.current_time()
        return anyio.current_time() < self._first_refusal[1] + PEER_REPORT_SECONDS

    def _remove_marker(self) -> None:
        self._give_back_marker.unlink(missing_ok=True)

    def _record_events(self, previous: CopySet | None, answer: talk.Answer, state: State | None) -> None:
        """An event for each copy that came or went."""
        directories, nodes = self._directories(), state.nodes if state is not None else {}
        for reason, epoch, cause in copytalk.membership_events(previous, answer, nodes) if directories else ():
            self._context.reporter.record_event(reason, ref_of(directories[0]), epoch, cause)

    # ------------------------------------------------------------ giving it back
    def reconcile(self, state: State | None) -> None:
        """The group may have gone elsewhere, or the other copy is in step again."""
        if (
            self._may_be_marked_alone
            and state is not None
            and state.copies is not None
            and len(state.copies.members) > 1
        ):
            self._may_be_marked_alone = False
            self._context.tasks.start_soon(self._clear_alone_mark)
        if state is not None:
            self._update_in_sync(state)
        if not self._is_giving_back and self._pending_give_back(state) is not None:
            self._is_giving_back = True
            self._context.tasks.start_soon(self._give_back, state)

    def _update_in_sync(self, state: State) -> None:
        group, node = self._context.cache.groups.get(self._group), self._context.local.node
        record = in_sync_set_of(group.status.directories) if group is not None else CopySet()
        is_in_sync = state.notes is not None and state.notes.is_in_sync(node, state.life, record)
        if is_in_sync != self.is_in_sync:
            self.is_in_sync = is_in_sync
            self._context.on_sync_change()

    def _pending_give_back(self, state: State | None) -> GiveBack | None:
        """What to tell the store; None: nothing, or not yet."""
        local, group = self._context.local, self._context.cache.groups.get(self._group)
        if not local.is_two_node or group is None or group.status.assignment.node in ("", local.node):
            return None
        record = in_sync_set_of(group.status.directories)
        if not record.kept or record.writer != local.node or not self._is_idle(state):
            return None
        metadata = state.notes if state is not None and state.role == Role.RECEIVING else None
        return record.give_back(metadata) if metadata is not None or not self._may_have_local_changes else None

    async def _give_back(self, state: State | None) -> None:
        try:
            if self._context.local.can_take_over:  # who took the group over reports first
                await anyio.sleep(max(0.0, 2 * PEER_REPORT_SECONDS - self._context.leader_uptime()))
            while (change := self._pending_give_back(state)) is not None:
                await to_thread.run_sync(self._write_marker)
                query = talk.Ask(0, change, 0)
                request = copytalk.to_store_request(query, self._context.local.node, self._group, 0)
                try:
                    await self._context.store.change_copy_set(request, copytalk.STORE_TIMEOUT_SECONDS)
                except HasysError as e:
                    log.info("%s: the set of copies is not given back yet: %s", self._group, e)
                await anyio.sleep(RETRY_SECONDS)  # the cache hears of it
        except OSError as e:
            log.warning(
                "%s: %s: the set of copies is not given back: %s", self._group, self._give_back_marker, e.strerror
            )
        finally:
            self._is_giving_back = False

    def _write_marker(self) -> None:
        ensure_private_directory(self._give_back_marker.parent)
        replace_file(self._give_back_marker, b"")
