"""What the writer does for a copy at another site: now and then it sends what has changed, as it was at one moment.

Nothing waits for that copy. How everything is that was marked is packed on this node's disk while the application goes
on; what it changes meanwhile is packed again, until so little is left that one turn does it. That moment is a
checkpoint. The parcel then travels as fast as the line is, and becomes the copy's state once the checkpoint is good on
every copy of the set.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from itertools import islice

from hasys.replication.changes import ROOT, Change, ObjectId, Renamed, Written
from hasys.replication.marks import ENTRY_BYTES, DirtySet
from hasys.replication.messages import BatchProgress, BeginBatch, CommitBatch, CompareReply, ToReceiver, Unchanged
from hasys.replication.outside import Checkpoint, IntentRecord, LocalReplica, Spool
from hasys.replication.peer import Peer, ReplicationLimits
from hasys.replication.seeding import DirtySetRecovery
from hasys.replication.sifting import BlockFilter
from hasys.replication.telling import BatchBuilder
from hasys.replication.wire import pack
from hasys.replication.work import ALL_EXTENTS

FINAL_PASS_BYTES = 8 << 20
"""Bytes that are read in one turn, while the application waits; more if the packing was interrupted so often."""
MAX_DIRTY_MARKS = 1 << 20
"""Marks that are kept in memory; with more the lists on the disk have to do."""
MAX_OBJECT_ID: ObjectId = b"\xff" * 16
"""No object has a greater id."""
MESSAGES_PER_STEP = 16
"""Of a parcel that go out in one turn."""
UNKNOWN_CHECKPOINT = Checkpoint(b"", b"")
"""Of a copy that has a whole state, though no list tells which."""
NO_SPOOL_SPACE_REASON = "the disk here has no room to pack what has changed"


class BatchPhase(IntEnum):
    """Of the present round."""

    IDLE = 0
    COMPARING = 1
    """The copy compares what may differ."""
    SPOOLING = 2
    SENDING = 3
    """The parcel is whole, and on its way."""
    AWAITING_CHECKPOINT = 4
    """All of it is there; some copy of the set does not have that state on its disk yet."""
    APPLYING = 5


@dataclass(frozen=True, slots=True)
class SenderContext:
    """What a round needs of the writer."""

    replica: LocalReplica
    spool: Spool
    checkpoint: Callable[[], Checkpoint]
    """Opens a list on all copies of the set, in this turn."""
    is_durable: Callable[[bytes], bool]
    """That list is good on all of them."""
    repeat_checkpoint: Callable[[], object]
    """A checkpoint more: some copy was not there at the last one."""
    generation: Callable[[], int]
    random_bytes: Callable[[int], bytes]
    clock: Callable[[], int]
    """Nanoseconds since 1970."""


class AsyncSender:
    """Of one copy, as long as this node writes. Fits :class:`hasys.replication.stream.ChangeWatcher`."""

    def __init__(self, context: SenderContext) -> None:
        self.phase = BatchPhase.IDLE
        self.replicated_until = 0
        """The copy is as the writer's was at this time, in nanoseconds since 1970; 0: it is not whole, or not known."""
        self.last_error = ""
        """Why the last round came to nothing."""
        self.urgent = False
        """Nothing will change any more: the last round begins at once."""
        self.bytes_left = 0
        """Bytes of the parcel that are still to be sent."""
        self._context = context
        self._objects = context.replica.objects
        self._peer: Peer | None = None
        self._base: Checkpoint | None = None
        """The copy's last whole state."""
        self._max_id: ObjectId = b""
        """It may lack objects with greater ids."""
        self._dirty: DirtySet | None = None
        """Since the base, or since the moment of the round that is under way."""
        self._passes: list[DirtySet] = []
        """What that round has, should it come to nothing."""
        self._recovery: DirtySetRecovery | None = None
        self._filter: BlockFilter | None = None
        self._builder: BatchBuilder | None = None
        self._commit: CommitBatch | None = None
        self._clean_at = 0
        """When nothing had changed yet, in nanoseconds since 1970."""
        self._unchanged_sent_at = self._waiting_since = 0.0
        self._batch_started_at: float | None = None
        self._batch_name = b""
        self._progress_known = False
        """The copy has said how much of this round it has."""
        self._unspooled_count = 0
        """Messages that went out before those of the parcel."""
        self._bypass_spool = self._spool_full = False
        self._unsent: Iterator[ToReceiver] = iter(())

    # ---- what changes ----

    def on_change(self, change: Change) -> None:
        """See the port."""
        if self._dirty is not None:
            self._dirty.on_change(change)
            if self._recovery is not None and type(change) is Renamed:
                self._recovery.on_rename(change)

    def wrote(self, id: ObjectId, offset: int, size: int) -> None:
        """See the port."""
        if self._dirty is not None:
            self._dirty.wrote(id, offset, size)

    def defer_write(self, change: Written) -> None:
        """Bytes do not go to a copy that joins for the first time as they are written, but with its first round."""
        if self._dirty is None:
            self._dirty = DirtySet(self._objects)
        self._dirty.on_change(change)

    # ---- the copy ----

    def is_current(self) -> bool:
        """Nothing has changed since its last whole state."""
        idle = self.phase == BatchPhase.IDLE and self._recovery is None
        return (
            idle and self._peer is not None and self._base is not None and self._dirty is not None and not self._dirty
        )

    def possible_checkpoints(self) -> tuple[Checkpoint, ...]:
        """That the copy may have now."""
        pending = self._commit.checkpoint if self._commit is not None else None
        return tuple(
            checkpoint
            for checkpoint in (self._base, pending)
            if checkpoint is not None and checkpoint != UNKNOWN_CHECKPOINT
        )

    def on_resynced(self, peer: Peer, max_id: ObjectId) -> None:
        """It has everything for the first time, but bytes that were skipped. From now on all changes are marked."""
        self._abort_batch("")
        self._peer, self._max_id, self._base = peer, max_id, None
        if self._dirty is None:
            self._dirty = DirtySet(self._objects)

    def on_connected(self, peer: Peer, common: Checkpoint) -> None:
        """It is as this one was when that list was opened; or :data:`UNKNOWN_CHECKPOINT`."""
        if self._commit is not None and common.name == self._commit.checkpoint.name:
            self._complete_batch(self._commit)
        elif self._base is None or common == UNKNOWN_CHECKPOINT or common.name != self._base.name:
            self.reset()
            self._base, self._max_id = common, common.max_id
        self._peer = peer
        if self._commit is not None:
            self._query_progress()

    def on_disconnected(self) -> None:
        """The connection broke. The rest of a parcel goes out by the next one."""
        self._peer = None
        if self.phase == BatchPhase.COMPARING or self._recovery is not None:
            self._drop_dirty_set()
        if self.phase in (BatchPhase.COMPARING, BatchPhase.SPOOLING):
            self._abort_batch("")

    def _drop_dirty_set(self) -> None:
        """The lists know it, too."""
        if self._dirty is not None:
            self._dirty.close()
        self._dirty = self._recovery = self._filter = None

    def reset(self) -> None:
        """Nothing is known of the copy."""
        self._abort_batch("")
        self._drop_dirty_set()
        self._base = self._peer = self._batch_started_at = None
        self.replicated_until = self._clean_at = 0

    def on_durable(self, name: bytes) -> bool:
        """The copy is as the round has it. False: it is not about that."""
        if self._commit is None or self._commit.checkpoint.name != name:
            return False
        self._complete_batch(self._commit)
        return True

    def _complete_batch(self, commit: CommitBatch) -> None:
        self._base, self._max_id, self.replicated_until = commit.checkpoint, commit.checkpoint.max_id, commit.time
        self._end_batch("")
        for dirty in self._passes:
            dirty.close()
        self._passes.clear()

    def on_rejected(self, reason: str) -> None:
        """There is no room for it at the copy."""
        if self.phase != BatchPhase.IDLE:
            self._abort_batch(reason)

    def _abort_batch(self, reason: str) -> None:
        """What it had is a part of the next one."""
        self._end_batch(reason)
        for dirty in self._passes:
            if self._dirty is not None:
                self._dirty.add(dirty)
            else:
                dirty.close()
        self._passes.clear()

    def _end_batch(self, reason: str) -> None:
        self.phase, self.last_error, self.bytes_left = BatchPhase.IDLE, reason, 0
        self._builder = self._commit = self._filter = None
        self._spool_full = False
        self._context.spool.clear()

    # ---- time ----

    def tick(self, now: float, limits: ReplicationLimits) -> None:
        """Begin a round when it is time."""
        dirty, idle = self._dirty, self.phase == BatchPhase.IDLE
        if self.phase != BatchPhase.AWAITING_CHECKPOINT:
            self._waiting_since = now
        elif now - self._waiting_since >= 2 * limits.idle_delay:
            self._waiting_since = now
            self._context.repeat_checkpoint()
        busy = self._recovery is not None or self.phase in (BatchPhase.COMPARING, BatchPhase.SPOOLING)
        if dirty is not None and dirty.count() > MAX_DIRTY_MARKS and self._base is not None and not busy:
            self._drop_dirty_set()
            dirty = None
        if self._clean_at and dirty:
            self.replicated_until, self._clean_at = self._clean_at, 0
        if self._peer is None or not idle or self._recovery is not None:
            return
        if dirty is None:
            self._start_recovery(self._peer)
        elif not dirty and self._base is not None:
            self._clean_at = self._context.clock()
            self.replicated_until = self.replicated_until or self._clean_at
            if now - self._unchanged_sent_at >= limits.batch_interval:
                self._unchanged_sent_at = now
                self._send_message(Unchanged(self._clean_at))
        elif self._batch_started_at is None or self.urgent or now - self._batch_started_at >= limits.batch_interval:
            self._batch_started_at = now
            self._start_batch()

    def _start_recovery(self, peer: Peer) -> None:
        """By the lists: this node has not marked what changed since."""
        assert self._base is not None
        self._dirty = DirtySet(self._objects)
        if self._base == UNKNOWN_CHECKPOINT:
            records = [IntentRecord(ROOT, extent_count=ALL_EXTENTS)]
        else:
            records = [*self._context.replica.log.records_since(self._base.name), *peer.records]
        self._recovery = DirtySetRecovery(self._objects, self._dirty, self._base, records)

    def _start_batch(self) -> None:
        assert self._dirty is not None
        self._batch_name, self._unspooled_count, self.phase = self._context.random_bytes(8), 0, BatchPhase.COMPARING
        self._context.spool.clear()
        self._query_progress()
        max_remote_id = MAX_OBJECT_ID if self._base == UNKNOWN_CHECKPOINT else self._max_id
        self._filter = BlockFilter(self._objects, self._dirty, max_remote_id, self._send_unspooled, self._send_message)

    def _query_progress(self) -> None:
        """How much of this round does the copy have?"""
        self._progress_known = False
        self._send_message(BeginBatch(self._batch_name))

    # ---- work ----

    def step(self, limits: ReplicationLimits) -> int | None:
        """Do a little: so many bytes; None: nothing can be done now."""
        if self._recovery is not None:
            size = self._recovery.step()
            if size is None:
                self._recovery = None
            return size
        if self._filter is not None:
            return self._filter_step(self._filter, limits)
        if self.phase == BatchPhase.SPOOLING:
            return self._spool_step(limits)
        if self.phase == BatchPhase.SENDING and self._can_send(limits):
            return self._send_step()
        commit = self._commit
        if (
            self.phase == BatchPhase.AWAITING_CHECKPOINT
            and commit is not None
            and self._context.is_durable(commit.checkpoint.name)
        ):
            self._send_message(commit)
            self.phase = BatchPhase.APPLYING
        return None

    def _can_send(self, limits: ReplicationLimits) -> bool:
        return self._peer is not None and self._progress_known and self._peer.can_send(limits)

    def _filter_step(self, block_filter: BlockFilter, limits: ReplicationLimits) -> int | None:
        if not self._can_send(limits):
            return None
        size = block_filter.step()
        if size is None:
            self._filter, self.phase = None, BatchPhase.SPOOLING
            self._start_pass()
        return size

    def on_compare_reply(self, message: CompareReply) -> None:
        """An answer of the copy."""
        if self._filter is not None:
            self._filter.on_reply(message)

    # ---- packing ----

    def _start_pass(self) -> BatchBuilder:
        """All that was marked until now. What the disk here has no room for goes out at once."""
        dirty, self._dirty = self._dirty, DirtySet(self._objects)
        assert dirty is not None
        self._passes.append(dirty)
        self._bypass_spool = dirty.size > self._context.spool.free_bytes()
        emit, created = (
            self._send_unspooled if self._bypass_spool else self._spool_message,
            set[ObjectId]().union(*(earlier.created for earlier in self._passes)),
        )
        self._builder = BatchBuilder(self._objects, dirty, emit, self._max_id, created)
        return self._builder

    def _spool_message(self, message: ToReceiver) -> None:
        self._spool_full = self._spool_full or not self._context.spool.add(message)

    def _send_unspooled(self, message: ToReceiver) -> None:
        self._send_message(message)
        self._unspooled_count += 1

    def _spool_step(self, limits: ReplicationLimits) -> int | None:
        if self._bypass_spool and not self._can_send(limits):
            return None
        assert self._builder is not None
        assert self._dirty is not None
        size = self._builder.step()
        if self._spool_full:
            self._abort_batch(NO_SPOOL_SPACE_REASON)
        elif size is None and (self._bypass_spool or self._dirty.size > FINAL_PASS_BYTES * len(self._passes)):
            self._start_pass()
        elif size is None:
            self._run_final_pass()
        return size or 1

    def _run_final_pass(self) -> None:
        """The moment: what is left is packed in this turn."""
        context, builder = self._context, self._start_pass()
        if self._bypass_spool:
            return None  # the disk is fuller than it was: it goes out first
        while builder.step() is not None:
            pass
        if self._spool_full:
            return self._abort_batch(NO_SPOOL_SPACE_REASON)
        self._builder, self.phase = None, BatchPhase.SENDING
        self._commit = CommitBatch(context.checkpoint(), context.generation(), context.replica.node, context.clock())
        self.bytes_left = context.spool.size
        return self._send_from(self._unspooled_count) if self._progress_known else None

    # ---- sending ----

    def on_progress(self, message: BatchProgress) -> None:
        """So many messages of the round are there."""
        if message.name != self._batch_name or self._progress_known:
            return
        self._progress_known = True
        if self._base is not None:
            self.replicated_until = self.replicated_until or message.replicated_until
        if self.phase == BatchPhase.SENDING or self._commit is not None:
            self._send_from(message.count)

    def _send_from(self, count: int) -> None:
        if count < self._unspooled_count:
            return self._abort_batch("")  # what went out before the parcel is gone
        self.phase = BatchPhase.SENDING
        self._unsent = islice(self._context.spool.read(), count - self._unspooled_count, None)
        return None

    def _send_step(self) -> int:
        sent = 0
        for message in islice(self._unsent, MESSAGES_PER_STEP):
            self._send_message(message)
            sent += ENTRY_BYTES + (len(message.data) if type(message) is Written else 0)
        self.bytes_left = max(0, self.bytes_left - sent)
        if not sent:
            self.phase = BatchPhase.AWAITING_CHECKPOINT
        return sent or 1

    def _send_message(self, message: ToReceiver) -> None:
        if self._peer is not None:
            self._peer.link.send(pack(message))
