"""The primary's side of asynchronous replication to another site.

The primary periodically sends a batch that holds all changes up to one point in time. No write waits for the remote
replica.

The current state of the dirty set is written to a local spool while the application continues. Whatever the application
changes in the meantime is spooled in further passes, until the rest is small enough for one event loop iteration. That
iteration also starts a checkpoint. The spool is then sent as fast as the WAN link allows. The remote replica applies it
once the checkpoint is durable on every in-sync replica.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from itertools import islice

from hasys.directories.protocol.batch_builder import BatchBuilder
from hasys.directories.protocol.changes import ROOT, Change, ObjectId, Removed, Renamed, Written
from hasys.directories.protocol.connected_replica_state import Peer, ReplicationLimits
from hasys.directories.protocol.dirty_set import ENTRY_BYTES, DirtySet
from hasys.directories.protocol.dirty_set_recovery import DirtySetRecovery
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, LocalReplica, Spool
from hasys.directories.protocol.messages import (
    BatchProgress,
    BeginBatch,
    CommitBatch,
    CompareReply,
    ToReceiver,
    Unchanged,
)
from hasys.directories.protocol.page_digest_diff import BlockFilter
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.storage_interfaces import ApplyError, SpoolDamagedError
from hasys.directories.protocol.wire import pack
from hasys.model.coded_messages import msg

FINAL_PASS_BYTES = 8 << 20
"""The data that the final pass may read while the application waits. The limit grows by this much with every pass."""
MAX_DIRTY_MARKS = 1 << 20
"""The maximum size of the dirty set in memory. A larger one is dropped and later rebuilt from the write-intent log."""
MAX_OBJECT_ID: ObjectId = b"\xff" * 16
"""An ID that no object exceeds."""
MESSAGES_PER_STEP = 16
"""The number of spooled messages that one step sends."""
UNKNOWN_CHECKPOINT = Checkpoint(b"", b"")
"""The checkpoint of a replica that is consistent, but whose state matches no log segment."""
NO_SPOOL_SPACE_REASON = msg(
    "directory_replica.no_space_to_send", "not enough disk space on the primary to spool the changes"
)


class BatchPhase(IntEnum):
    """The phase of the current batch."""

    IDLE = 0
    COMPARING = 1
    """The remote replica compares the ranges that may differ."""
    SPOOLING = 2
    SENDING = 3
    """The spool is complete and is being sent."""
    AWAITING_CHECKPOINT = 4
    """Everything has been sent, but the checkpoint is not durable on every in-sync replica yet."""
    APPLYING = 5


@dataclass(frozen=True, slots=True)
class SenderContext:
    """The services of the primary that an :class:`AsyncSender` uses."""

    replica: LocalReplica
    spool: Spool
    checkpoint: Callable[[], Checkpoint]
    """Starts a checkpoint on all in-sync replicas in the current event loop iteration."""
    is_durable: Callable[[bytes], bool]
    """Returns whether the named checkpoint is durable on all in-sync replicas."""
    repeat_checkpoint: Callable[[], object]
    """Starts another checkpoint, because some replica missed the previous one."""
    generation: Callable[[], int]
    random_bytes: Callable[[int], bytes]
    clock: Callable[[], int]
    """Returns the time in nanoseconds since the epoch."""
    records_since: Callable[[bytes], list[IntentRecord]]
    """Returns the records of the local log since the named checkpoint."""


class AsyncSender:
    """Sends batches to one asynchronous replica for as long as this node is the primary.

    Implements :class:`hasys.directories.protocol.change_stream.ChangeWatcher`.
    """

    def __init__(self, context: SenderContext) -> None:
        self.phase = BatchPhase.IDLE
        self.replicated_until = 0
        """The time at which the primary had the remote replica's state, in nanoseconds since the epoch.

        It is 0 if the replica is inconsistent or its state is unknown.
        """
        self.last_error = ""
        """The reason why the last batch failed."""
        self.urgent = False
        """Whether the application has stopped, so that the last batch starts at once."""
        self.bytes_left = 0
        """The number of spooled bytes that remain to be sent."""
        self._context = context
        self._objects = context.replica.objects
        self._peer: Peer | None = None
        self._base: Checkpoint | None = None
        """The checkpoint of the remote replica's last consistent state."""
        self._max_id: ObjectId = b""
        """The remote replica may lack objects with a greater ID."""
        self._dirty: DirtySet | None = None
        """The changes since the base checkpoint, or since the latest pass of the current batch."""
        self._passes: list[DirtySet] = []
        """The dirty sets of the current batch's passes. They are merged back if the batch fails."""
        self._recovery: DirtySetRecovery | None = None
        self._filter: BlockFilter | None = None
        self._builder: BatchBuilder | None = None
        self._commit: CommitBatch | None = None
        self._clean_at = 0
        """The last time at which nothing had changed since the base checkpoint, in nanoseconds since the epoch."""
        self._unchanged_sent_at = self._waiting_since = 0.0
        self._batch_started_at: float | None = None
        self._batch_name = b""
        self._progress_known = False
        """Whether the remote replica has reported how much of this batch it has."""
        self._unspooled_count = 0
        """The number of messages that were sent directly, ahead of the spooled ones."""
        self._bypass_spool = self._spool_full = False
        self._unsent: Iterator[ToReceiver] = iter(())

    # ---- changes

    def on_change(self, change: Change) -> None:
        """Add a change to the dirty set."""
        if self._dirty is not None:
            self._dirty.on_change(change)
            lost_name = change.id if type(change) is Removed else change.replaced if type(change) is Renamed else b""
            is_spooled = self.phase == BatchPhase.SPOOLING and any(lost_name in dirty.files for dirty in self._passes)
            if is_spooled and not self._objects.is_deleted(lost_name):
                # The remote replica writes only to files that have a name in the batch, so it needs another hard link.
                self._dirty.mark_attributes_dirty(lost_name)
            if self._recovery is not None:
                try:
                    self._recovery.on_change(change)
                except ApplyError, OSError:  # The other replicas must still get the change.
                    self._drop_dirty_set()

    def record_write(self, id: ObjectId, offset: int, size: int) -> None:
        """Add a write from the native fast path to the dirty set."""
        if self._dirty is not None:
            self._dirty.record_write(id, offset, size)

    def defer_write(self, change: Written) -> None:
        """Mark a write for the first batch instead of sending it, while the remote replica is being resynced."""
        if self._dirty is None:
            self._dirty = DirtySet(self._objects)
        self._dirty.on_change(change)

    # ---- the remote replica

    def is_remote_up_to_date(self) -> bool:
        """Return whether the remote replica is connected and nothing has changed since its last consistent state."""
        idle = self.phase == BatchPhase.IDLE and self._recovery is None
        return (
            idle and self._peer is not None and self._base is not None and self._dirty is not None and not self._dirty
        )

    @property
    def awaits_checkpoint(self) -> bool:
        """Whether only the in-sync replicas keep the batch from being committed."""
        return self.phase == BatchPhase.AWAITING_CHECKPOINT and self._peer is not None

    def possible_remote_checkpoints(self) -> tuple[Checkpoint, ...]:
        """Return the checkpoints at which the remote replica may currently be."""
        pending = self._commit.checkpoint if self._commit is not None else None
        return tuple(
            checkpoint
            for checkpoint in (self._base, pending)
            if checkpoint is not None and checkpoint != UNKNOWN_CHECKPOINT
        )

    def on_resynced(self, peer: Peer, max_id: ObjectId) -> None:
        """Start to send batches to a remote replica that a resync has filled, except for the deferred writes.

        All later changes are marked.
        """
        self._abort_batch("")
        self._peer, self._max_id, self._base = peer, max_id, None
        if self._dirty is None:
            self._dirty = DirtySet(self._objects)

    def on_connected(self, peer: Peer, common: Checkpoint) -> None:
        """Start or resume sending batches to a consistent remote replica that is at the checkpoint ``common``.

        ``common`` may be :data:`UNKNOWN_CHECKPOINT`.
        """
        if self._commit is not None and common.name == self._commit.checkpoint.name:
            self._complete_batch(self._commit)
        elif self._base is None or common == UNKNOWN_CHECKPOINT or common.name != self._base.name:
            self.forget_remote_state()
            self._base, self._max_id = common, common.max_id
        self._peer = peer
        if self._commit is not None:
            self._query_received_progress()

    def on_disconnected(self) -> None:
        """Handle a broken connection. The rest of a completed spool is sent on the next connection."""
        self._peer = None
        if self.phase == BatchPhase.COMPARING or self._recovery is not None:
            self._drop_dirty_set()
        if self.phase in (BatchPhase.COMPARING, BatchPhase.SPOOLING):
            self._abort_batch("")

    def _drop_dirty_set(self) -> None:
        """Discard the dirty set, which can be rebuilt from the write-intent log."""
        if self._dirty is not None:
            self._dirty.close()
        self._dirty = self._recovery = self._filter = None

    def forget_remote_state(self) -> None:
        """Discard everything that is known about the remote replica."""
        self._abort_batch("")
        self._drop_dirty_set()
        self._base = self._peer = self._batch_started_at = None
        self.replicated_until = self._clean_at = 0

    def on_checkpoint_durable(self, name: bytes) -> None:
        """Complete the current batch if the named checkpoint belongs to it."""
        if self._commit is not None and self._commit.checkpoint.name == name:
            self._complete_batch(self._commit)

    def _complete_batch(self, commit: CommitBatch) -> None:
        self._base, self._max_id, self.replicated_until = commit.checkpoint, commit.checkpoint.max_id, commit.time
        self._end_batch("")
        for dirty in self._passes:
            dirty.close()
        self._passes.clear()

    def on_batch_rejected(self, reason: str) -> None:
        """Abort the current batch, because the remote replica has no space for it."""
        if self.phase == BatchPhase.COMPARING and self._base is not None:
            self._drop_dirty_set()  # The comparison has taken the ranges from the log out of it.
        if self.phase != BatchPhase.IDLE:
            self._abort_batch(reason)

    def _abort_batch(self, reason: str) -> None:
        """Abort the current batch, and merge its changes into the next one."""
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

    # ---- scheduling

    def tick(self, now: float, limits: ReplicationLimits) -> None:
        """Start a batch when one is due, and keep the replication time up to date while nothing changes."""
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
            self._start_dirty_set_recovery(self._peer)
        elif not dirty and self._base is not None:
            self._clean_at = self._context.clock()
            self.replicated_until = self.replicated_until or self._clean_at
            if now - self._unchanged_sent_at >= limits.batch_interval:
                self._unchanged_sent_at = now
                self._send_message(Unchanged(self._clean_at))
        elif self._batch_started_at is None or self.urgent or now - self._batch_started_at >= limits.batch_interval:
            self._batch_started_at = now
            self._start_batch()

    def _start_dirty_set_recovery(self, peer: Peer) -> None:
        """Rebuild the set of unsent changes (the dirty set) from the write-intent log.

        This node has not tracked the changes since the remote replica's checkpoint.
        """
        assert self._base is not None
        self._dirty = DirtySet(self._objects)
        if self._base == UNKNOWN_CHECKPOINT:
            records = [IntentRecord(ROOT, extent_count=ALL_EXTENTS)]
        else:
            records = [*self._context.records_since(self._base.name), *peer.records]
        self._recovery = DirtySetRecovery(self._objects, self._dirty, self._base, records)

    def _start_batch(self) -> None:
        assert self._dirty is not None
        self._batch_name, self._unspooled_count, self.phase = self._context.random_bytes(8), 0, BatchPhase.COMPARING
        self._context.spool.clear()
        self._query_received_progress()
        max_remote_id = MAX_OBJECT_ID if self._base == UNKNOWN_CHECKPOINT else self._max_id
        self._filter = BlockFilter(self._objects, self._dirty, max_remote_id, self._send_unspooled, self._send_message)

    def _query_received_progress(self) -> None:
        """Announce the batch, and ask the remote replica how much of it has already arrived."""
        self._progress_known = False
        self._send_message(BeginBatch(self._batch_name))

    # ---- steps

    def step(self, limits: ReplicationLimits) -> int | None:
        """Do a small amount of work. Return the number of bytes processed, or None if nothing can be done now."""
        if self._recovery is not None:
            size = self._recovery.step()
            if size is None:
                self._recovery = None
            return size
        if self._filter is not None:
            return self._run_block_filter_step(self._filter, limits)
        if self.phase == BatchPhase.SPOOLING:
            return self._spool_step(limits)
        if self.phase == BatchPhase.SENDING and self._can_send(limits):
            return self._send_next_spooled_messages()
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
        return self._peer is not None and self._progress_known and self._peer.can_send_resync_data(limits)

    def _run_block_filter_step(self, block_filter: BlockFilter, limits: ReplicationLimits) -> int | None:
        if not self._can_send(limits):
            return None
        size = block_filter.step()
        if size is None:
            self._filter, self.phase = None, BatchPhase.SPOOLING
            self._start_dirty_set_pass()
        return size

    def on_compare_reply(self, message: CompareReply) -> None:
        """Handle the reply to a block comparison."""
        if self._filter is not None:
            self._filter.on_reply(message)

    # ---- spooling

    def _start_dirty_set_pass(self) -> BatchBuilder:
        """Start to write everything that is dirty now to the spool file for the remote replica.

        A pass that does not fit into the spool is sent directly.
        """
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
            self._start_dirty_set_pass()
        elif size is None:
            self._run_final_pass()
        return size or 1

    def _run_final_pass(self) -> None:
        """Spool the remaining changes and start the batch's checkpoint, all in the current event loop iteration."""
        context, builder = self._context, self._start_dirty_set_pass()
        if self._bypass_spool:
            return None  # free space has shrunk, so this pass is sent directly first
        while builder.step() is not None:
            pass
        if self._spool_full:
            return self._abort_batch(NO_SPOOL_SPACE_REASON)
        self._builder, self.phase = None, BatchPhase.SENDING
        self._commit = CommitBatch(context.checkpoint(), context.generation(), context.replica.node, context.clock())
        self.bytes_left = context.spool.size
        return self._resume_sending_at(self._unspooled_count) if self._progress_known else None

    # ---- sending ----

    def on_received_count(self, message: BatchProgress) -> None:
        """Resume sending from the number of messages that the remote replica reports."""
        if message.name != self._batch_name or self._progress_known:
            return
        self._progress_known = True
        if self._base is not None:
            self.replicated_until = self.replicated_until or message.replicated_until
        if self.phase == BatchPhase.SENDING or self._commit is not None:
            self._resume_sending_at(message.count)

    def _resume_sending_at(self, count: int) -> None:
        if count < self._unspooled_count:
            return self._abort_batch("")  # the unspooled messages were lost and cannot be repeated
        self.phase = BatchPhase.SENDING
        self._unsent = self._context.spool.read(count - self._unspooled_count)
        return None

    def _send_next_spooled_messages(self) -> int:
        sent = 0
        try:
            for message in islice(self._unsent, MESSAGES_PER_STEP):
                self._send_message(message)
                sent += ENTRY_BYTES + (len(message.data) if type(message) is Written else 0)
        except SpoolDamagedError as e:
            self._abort_batch(str(e))
            return 1
        self.bytes_left = max(0, self.bytes_left - sent)
        if not sent:
            self.phase = BatchPhase.AWAITING_CHECKPOINT
        return sent or 1

    def _send_message(self, message: ToReceiver) -> None:
        if self._peer is not None:
            self._peer.link.send(pack(message))
