"""The receiver's side of one connection from a primary.

Messages are processed strictly in order. An in-sync replica that cannot apply a message closes the connection, because
later messages may depend on it. During a resync, the receiver reports the failure instead, and the primary sends what
is missing.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Protocol, cast, get_args

from hasys.directories.protocol import read_ahead, verification_mismatches
from hasys.directories.protocol.async_receiver import AsyncReceiver
from hasys.directories.protocol.block_resync import differing_parts
from hasys.directories.protocol.changes import Allocated, AttributesChanged, Change, Created, Written
from hasys.directories.protocol.entry_filter import compare_entries
from hasys.directories.protocol.environment_interfaces import (
    Callback,
    Checkpoint,
    IntentRecord,
    LocalReplica,
    PeerConnection,
    ProgressCounter,
)
from hasys.directories.protocol.failed_change_dirty_records import affected_records, extent_record
from hasys.directories.protocol.lost_setid_bits import LostBits
from hasys.directories.protocol.messages import (
    AbsentNames,
    AdvanceCounter,
    Alive,
    Applied,
    ApplyFailed,
    BatchProgress,
    BeginBatch,
    CheckCounter,
    CheckpointDurable,
    CommitBatch,
    CompareBlock,
    CompareEntries,
    CompareParts,
    CompareReply,
    CounterStored,
    ExclusionsInUse,
    FileProgress,
    Flush,
    Flushed,
    Forgotten,
    FullListing,
    Hello,
    HelloReply,
    IntentRecords,
    ListAhead,
    Listing,
    ListingReply,
    ListingStep,
    Located,
    MergeSegment,
    OpenSegment,
    PartialListing,
    PartsReply,
    Ping,
    PutObject,
    ReadAheadDone,
    ReadDataAhead,
    ReadEntriesAhead,
    ReplyFlag,
    ResyncBase,
    SegmentsDurable,
    SetChanged,
    SetStored,
    StaleGeneration,
    StartCheckpoint,
    StartResync,
    ToPrimary,
    ToReceiver,
    TruncateLog,
    Unchanged,
    VerificationState,
    chunk_records,
)
from hasys.directories.protocol.name_snapshots import NameSnapshots
from hasys.directories.protocol.provisional_records import DeferredRecords
from hasys.directories.protocol.resync_journal import ResyncJournal
from hasys.directories.protocol.resync_queue import ALL_EXTENTS, BACKED_UP_REASON
from hasys.directories.protocol.resync_receiver import LocatedObjects, ResyncReceiver
from hasys.directories.protocol.storage_interfaces import (
    BLOCK_BYTES,
    RESYNC_PAGE_BYTES,
    ApplyError,
    IdMismatchError,
    NoSpaceError,
)
from hasys.directories.protocol.wire import pack
from hasys.model.coded_messages import msg
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.model.progress_counters import describe_revert, is_reverted

_CHANGE_TYPES = frozenset(get_args(Change.__value__))
_BATCH_TYPES = frozenset(
    (Located, PutObject, Written, AttributesChanged, Allocated, FullListing, AbsentNames, CommitBatch)
)
"""The message types that make up a batch."""
NO_SPOOL_SPACE_REASON = msg("directory_replica.no_space_to_receive", "not enough disk space for the next batch")


class SessionOwner(Protocol):
    """The receiver, as its sessions see it."""

    replica: LocalReplica
    async_receiver: AsyncReceiver | None
    replicated_id: bytes
    reverted_primaries: dict[str, int]
    prefetch: Callable[[Located | Written, Callback], bool]
    start_truncation: Callable[[AttributesChanged, Callback], Callback | None]
    call_soon: Callable[[Callback], None]
    journal: ResyncJournal
    lost_bits: LostBits
    on_backup: Callable[[Sequence[str]], None]
    on_divergence: Callable[[str], None]
    on_acknowledged_alone: Callable[[int], None]
    keep_whole: Callable[[bool, Callback], None]
    on_verification_state: Callable[[VerificationState], None]
    on_primary_exclusions: Callable[[Mapping[str, tuple[str, ...]]], None]

    def is_active(self, session: ReceiverSession) -> bool:
        """Return whether this session is the one whose messages are applied."""

    def activate(self, session: ReceiverSession) -> None:
        """Make this session the active one, and close the previous one."""

    def release(self, located: LocatedObjects) -> None:
        """Take over the objects of a session that has ended."""

    def release_some(self) -> bool:
        """Release a few objects of the sessions that have ended, and return whether any are left."""

    def on_failed(self, reason: str) -> None:
        """Report a disk failure, which may have lost data that was not written back."""


class ReceiverSession:
    """Applies the messages of one primary to the local replica.

    The native fast path accesses ``done`` (the last sequence number processed), ``confirmed`` (the last one
    acknowledged), ``located`` and :meth:`flushed` by name.
    """

    def __init__(self, owner: SessionOwner, link: PeerConnection) -> None:
        self.link = link
        self._owner = owner
        self._async_receiver = owner.async_receiver
        self._replica = owner.replica
        self._objects = owner.replica.objects
        self.located = LocatedObjects(self._objects)
        self._deferred = DeferredRecords(owner.replica)
        self._resync: ResyncReceiver | None = None
        """The resync in progress, if any."""
        self._journal = owner.journal
        self._journal_base: Checkpoint | None = None
        self._helper: ResyncReceiver | None = None
        self._snapshots = NameSnapshots(self._objects)
        self._open = True
        self._paused = False
        """Whether a disk write has to complete before the next message is processed."""
        self._draining = False
        self._queue: deque[tuple[int, ToReceiver]] = deque()
        self._prefetching: set[int] = set()
        """The identities of the queued messages for which threads are reading from the disk, in parallel."""
        self._truncation: tuple[int, AttributesChanged, Callback] | None = None
        """The change for which a thread is truncating a file. The session is paused meanwhile."""
        self.done = 0
        self.confirmed = 0
        self.started_checkpoints = self.synced_checkpoints = 0
        self._failure_count = 0
        self._primary_has_all = False
        """Whether the primary has every write that this replica ever acknowledged, so that no backup is needed."""
        self._diverged_from = ""
        """The primary's node, if this replica has acknowledged writes without it."""
        self._primary_node = self._primary_timeline = ""
        self._has_changes = False
        """Whether this replica is consistent, and may have changed since the last checkpoint that the primary has."""
        self._primary_exclusions: Mapping[str, tuple[str, ...]] = {}
        self._no_space_error = ""
        """The disk-full error of this resync pass.

        Later failures follow from it, and are reported with the same text.
        """
        self._verifying = False
        """Whether the primary has started a verification on this connection."""
        self._mismatches: dict[IntentRecord, None] = {}
        """The mismatches that verifications on this connection have found."""

    # ---- message ordering

    def on_message(self, number: int, message: ToReceiver) -> None:
        """Process a message, or queue it while the session is paused. A ``Ping`` is always answered at once."""
        if (type(message) is Located or type(message) is Written) and self._start_prefetch(message):
            self._queue.append((number, message))
        elif self._paused or self._queue:
            if type(message) is Ping:
                self.send(Alive())
            else:
                self._queue.append((number, message))
        elif self._open:
            self._dispatch(number, message)

    def _start_prefetch(self, message: Located | Written) -> bool:
        is_replicating = self._open and self._resync is None and not self._is_spooling()
        if is_replicating and self._owner.prefetch(message, partial(self._on_prefetched, message)):
            self._prefetching.add(id(message))
            return True
        return False

    def _on_prefetched(self, message: Located | Written) -> None:
        self._prefetching.discard(id(message))
        if not self._paused:
            self._resume_message_processing(None)

    def can_use_fast_path(self) -> bool:
        """Return whether no message is queued and no resync, batch or listing is in progress."""
        if self._snapshots.open:
            return False
        return self._open and not self._paused and not self._queue and self._resync is None and not self._is_spooling()

    def _is_spooling(self) -> bool:
        return self._async_receiver is not None and self._async_receiver.spooling

    def _pause_until_callback(self, on_resume: Callback | None = None) -> Callback:
        """Pause message processing, and return the callback that runs ``on_resume`` and then resumes it."""
        self._paused = True
        return partial(self._resume_message_processing, on_resume)

    def _resume_message_processing(self, on_resume: Callback | None) -> None:
        if not self._open:
            return
        self._paused = False
        if on_resume is not None:
            on_resume()
        if self._draining:
            return  # the disk write completed at once, inside the loop below
        self._draining = True
        while self._queue and not self._paused and self._open:
            if id(self._queue[0][1]) in self._prefetching:
                break
            self._dispatch(*self._queue.popleft())
        self._draining = False
        self.acknowledge_applied()

    def acknowledge_applied(self) -> None:
        """Send ``Applied`` for the messages that have been processed since the last acknowledgment."""
        if self.done > self.confirmed and self._open:
            self.confirmed = self.done
            self.send(Applied(), self.done)

    def send(self, message: ToPrimary, number: int = 0) -> None:
        self.link.send(pack(message, number))

    def close(self, reason: str) -> None:
        if self._open:
            self.link.close(reason)
            self.end()

    def end(self) -> None:
        """Release the state of the session after its connection has ended."""
        if self._open:
            self._open = False
            self._queue.clear()
            self._finish_truncation()  # Otherwise it could destroy what the next primary writes.
            self._journal.save()
            self._deferred.settle()
            if not (self._async_receiver and self._async_receiver.is_applying):
                self._owner.release(self.located)
            else:  # Staged objects cannot be discarded while they are in use.
                self.located.clear()
            if self._async_receiver is not None and self._owner.is_active(self):
                self._async_receiver.pause()

    # ---- messages ----

    def _dispatch(self, number: int, message: ToReceiver) -> None:
        if type(message) in _BATCH_TYPES and self._is_spooling():
            self._spool_message(message)
        elif type(message) is AttributesChanged and self._start_truncation(number, message):
            return
        elif type(message) in _CHANGE_TYPES:
            self._apply_change(number, cast(Change, message))
        else:
            self._handle_control(number, message)
        if number > self.done and type(message) is not Located:  # Its number may be that of the next change.
            if type(message) is Flush and self.confirmed == self.done:
                self.confirmed = number  # the Flushed reply acknowledges it
            self.done = number

    def _start_truncation(self, number: int, change: AttributesChanged) -> bool:
        """Leave a large truncation to a thread. A resync cannot, because it may have to preserve the file first."""
        if change.attributes.size is None or self._resync is not None:
            return False
        on_done = partial(self._resume_message_processing, self._finish_truncation)
        if (wait := self._owner.start_truncation(change, on_done)) is not None:
            self._truncation, self._paused = (number, change, wait), True
        return wait is not None

    def _finish_truncation(self) -> None:
        """Wait for the thread, and apply the change as usual. It then has no blocks left to free."""
        if self._truncation is None:
            return
        (number, change, wait), self._truncation = self._truncation, None
        wait()
        self._apply_change(number, change)
        self.done = max(self.done, number)

    def _apply_change(self, number: int, change: Change) -> None:
        if self._snapshots.open:
            self._snapshots.on_change(change)
        try:
            if self._resync is not None:
                self._request_resync_of(number, self._resync.records_hidden_by(change))
                self._resync.apply(change)
            else:
                self._objects.apply(change)
            if type(change) is Created:
                self.located.add_created(change.id)
        except ApplyError as e:
            self._report_failure(number, affected_records(change), e)

    def _request_resync_of(self, number: int, records: tuple[IntentRecord, ...]) -> None:
        """Have the next pass of the resync cover these records. The primary does not show this as an error."""
        if records:
            self._report_failure(number, records, ApplyError(BACKED_UP_REASON))

    def _report_failure(self, number: int, records: tuple[IntentRecord, ...], error: ApplyError) -> None:
        """Send ``ApplyFailed``. Outside a resync, also close the connection."""
        self._failure_count += 1
        self._journal.on_failure(records)
        if isinstance(error, NoSpaceError):
            if self._journal.is_recording:
                self._journal.discard()  # A log that cannot grow would fail the replica.
            self._no_space_error = str(error)
        self.send(ApplyFailed(records, self._no_space_error or str(error)), number)
        if self._resync is None:
            if isinstance(error, IdMismatchError):  # no write explains this on an in-sync replica
                for record in records:
                    with suppress(ApplyError):
                        self._replica.log.add(
                            (verification_mismatches.build_mismatch_record(self._objects, record.id),), lambda: None
                        )
            self.close(str(error))  # later messages may depend on this one
        elif isinstance(error, NoSpaceError) and (
            backups := self._resync.reclaim_disk_space(self._replica.metadata_store.metadata.line)
        ):
            self._owner.on_backup(backups)

    def _spool_message(self, message: ToReceiver) -> None:
        """Spool one message of a batch, and close the connection if the spool is full."""
        assert self._async_receiver is not None
        if isinstance(message, CommitBatch) and self._journal.exists:
            self._journal.end()
            self._replica.log.add((), self._pause_until_callback(partial(self._spool_message, message)))
            return
        if isinstance(message, CommitBatch):
            stored = self._async_receiver.commit(
                message, self._pause_until_callback(partial(self._send_checkpoint_durable, message.checkpoint.name))
            )
        else:
            stored = self._async_receiver.add(message)
        if not stored:
            self.send(ApplyFailed((), NO_SPOOL_SPACE_REASON))
            self.close(NO_SPOOL_SPACE_REASON)

    def _advance_replicated_until(self, time: int) -> None:
        """Record that the primary had this replica's state at ``time``, by the primary's clock.

        This does not require an earlier batch, which a replica lacks after a site switchover. The primary sends
        ``Unchanged`` only if neither replica has changed since a checkpoint that is durable on this one.
        """
        metadata = self._replica.metadata_store.metadata
        if not metadata.joining:
            self._replica.metadata_store.write(
                replace(metadata, until=time, clock=metadata.copies.writer), lambda: None
            )

    def _handle_control(self, number: int, message: ToReceiver) -> None:
        """Handle a message that is neither a change nor part of a batch."""
        log, resync = self._replica.log, self._resync
        match message:
            case Ping():
                self.send(Alive())
                self._journal.on_ping()
            case ResyncBase(checkpoint):
                self._journal_base = checkpoint
            case FileProgress():
                self._journal.on_progress(message)
            case Located(id, parent, name):
                if resync is not None:
                    resync.locate(id, parent, name)
                else:
                    self._apply_or_report_failure(
                        number, (IntentRecord(parent),), partial(self.located.locate, id, parent, name)
                    )
            case Forgotten(id):
                self.located.forget(id)
            case IntentRecords(records):
                if resync is not None:
                    resync.suspects.add(records)
                    self._journal.on_records(records)
                if resync is not None or not self._deferred.defer(records):
                    log.add(records, self._pause_until_callback())
            case Flush(id, data_only):
                sync = partial(self._objects.fsync, id, data_only, partial(self.flushed, number))
                self._apply_or_report_failure(number, (IntentRecord(id),), sync)
            case StartCheckpoint():
                self._apply_or_report_failure(number, (), partial(self._on_checkpoint, message))
            case TruncateLog(name):
                log.drop_before(name)
            case MergeSegment(name):
                log.merge(name)
            case SetChanged(in_sync_set):
                metadata = self._replica.metadata_store.metadata
                timeline = metadata.line if metadata.joining else in_sync_set.line
                min_generation = max(metadata.floor, in_sync_set.generation)
                self._forget_void_counters(in_sync_set)
                on_stored = partial(self._on_in_sync_set_stored, in_sync_set.generation)
                self._replica.metadata_store.write(
                    replace(metadata, copies=in_sync_set, line=timeline, floor=min_generation, since=0), on_stored
                )
            case ExclusionsInUse(exclusions):
                self._primary_exclusions = exclusions
            case CheckCounter(counter):
                self._check_counter(counter)
            case AdvanceCounter(counter):
                self._advance_counter(counter)
            case Hello():
                self._on_hello(message)
            case StartResync():
                self._start_resync(message)
            case BeginBatch(name) if self._async_receiver is not None:
                count = self._async_receiver.begin(name, self._resync)
                self._resync = None
                self.send(BatchProgress(name, count, self._replica.metadata_store.metadata.until))
            case OpenSegment(checkpoint):
                self._journal.stop_recording()
                log.open(checkpoint)
            case SegmentsDurable(names):
                for name in names:
                    log.mark_durable(name, lambda: None)
            case VerificationState():
                self._owner.on_verification_state(message)
            case Unchanged(time):
                self._advance_replicated_until(time)
            case Listing() if resync is not None and (adoptions := resync.suspects.prepare_adoptions(message)):
                self._request_resync_of(number, adoptions)
                log.add(adoptions, self._pause_until_callback(partial(self._handle_control, number, message)))
            case Listing(step=step) | PartialListing(step=step) if resync is not None or step == ListingStep.VERIFY:
                self._on_directory_listing(number, resync or self._get_or_create_resync_receiver(), message)
            case PutObject():
                self._on_put_object(number, message)
            case CompareBlock():
                self._on_compare_block(number, message)
            case CompareEntries():
                compare_entries(self._objects, self._snapshots, message, self.send)
            case CompareParts():
                self._on_compare_parts(number, message)
            case ReadDataAhead() | ReadEntriesAhead() | ListAhead():
                on_done = partial(self.send, ReadAheadDone(message.number))
                read_ahead.serve_request(self._objects, self._snapshots, message, on_done)

    def _on_put_object(self, number: int, message: PutObject) -> None:
        receiver = self._resync or self._get_or_create_resync_receiver()
        put = partial(receiver.apply_object_state_and_name, message, self._owner.lost_bits if self._resync else None)
        affected = IntentRecord(message.parent), IntentRecord(message.state.id, extent_count=ALL_EXTENTS)
        apply = partial(self._apply_or_report_failure, number, affected, put)
        if records := self._journal.records_before_put(message):
            self._replica.log.add(records, self._pause_until_callback(apply))
        else:
            apply()

    def _get_or_create_resync_receiver(self) -> ResyncReceiver:
        """Return a :class:`ResyncReceiver` for use outside a resync, creating it on first use.

        An in-sync replica performs some operations in the same way as a replica that is being resynced.
        """
        if self._helper is None:
            self._helper = ResyncReceiver(self._objects, self.located, preserve_all=False)
        return self._helper

    def _apply_or_report_failure(self, number: int, records: tuple[IntentRecord, ...], action: Callback) -> None:
        try:
            action()
        except ApplyError as e:
            self._report_failure(number, records, e)

    def _on_hello(self, hello: Hello) -> None:
        """Reject a foreign or stale primary.

        Otherwise activate this session, and reply once the generation is stored.
        """
        metadata = self._replica.metadata_store.metadata
        if hello.identity != metadata.identity:
            return self.close(msg("directory_replica.identity_mismatch", "this replica belongs to other directories"))
        if hello.in_sync_set.generation < metadata.floor:
            self.send(StaleGeneration(metadata.floor))
            return None
        self._owner.on_primary_exclusions(self._primary_exclusions)
        if not self._open:
            return None
        self._owner.activate(self)
        if not self._open:  # The last change of the previous session has failed the replica.
            return None
        if self._async_receiver is not None and self._async_receiver.is_applying:
            return self._async_receiver.call_when_idle(self._pause_until_callback(partial(self._on_hello, hello)))
        if self._owner.release_some():  # A resync must not find objects that are still in use.
            return self._owner.call_soon(self._pause_until_callback(partial(self._on_hello, hello)))
        self._primary_has_all = _primary_has_all_writes(hello.in_sync_set, metadata)
        self._primary_node, self._primary_timeline = hello.in_sync_set.writer, hello.in_sync_set.line
        on_stored = self._pause_until_callback(partial(self._send_hello_reply, hello))
        return self._replica.metadata_store.write(replace(metadata, floor=hello.in_sync_set.generation), on_stored)

    def _send_hello_reply(self, hello: Hello) -> None:
        """Send the records since the newest common checkpoint, and then the state of this replica."""
        metadata, log = self._replica.metadata_store.metadata, self._replica.log
        local_names = {checkpoint.name for checkpoint in log.durable_checkpoints()}
        common = next((checkpoint.name for checkpoint in hello.checkpoints if checkpoint.name in local_names), b"")
        changes = tuple(log.records_since(common)) if common else ()
        if (changes or not common) and metadata.has_continued_without(self._replica.node, hello.in_sync_set.writer):
            self._diverged_from = hello.in_sync_set.writer
        is_ahead = bool(changes or not common) and metadata.has_served_without(self._replica.node, hello.in_sync_set)
        since = metadata.dropped.get(hello.in_sync_set.writer) if is_ahead else 0
        self._has_changes = bool(changes or not common) and not metadata.joining
        if reverted_to := self._owner.reverted_primaries.get(self._primary_node):
            is_ahead, since = True, reverted_to
        if since:
            self._owner.on_acknowledged_alone(since)
        self._owner.keep_whole(is_ahead, self._pause_until_callback(partial(self._send_state, hello, common, changes)))

    def _send_state(self, hello: Hello, common: bytes, changes: Sequence[IntentRecord]) -> None:
        metadata = self._replica.metadata_store.metadata
        for records in chunk_records(changes if common else self._journal.announcement()):
            self.send(records)
        flags, primary = (
            ReplyFlag.EXTENDED_RESYNC
            | ReplyFlag.STORES_VERIFICATION
            | ReplyFlag.KEEPS_JOURNAL
            | ReplyFlag.KEEPS_SETID_BITS
            | ReplyFlag.KEEPS_COUNTERS,
            hello.in_sync_set,
        )
        if (metadata.copies.writer, metadata.line) == (primary.writer, primary.line):
            flags |= ReplyFlag.SAME_PRIMARY
        self.send(HelloReply(self._replica.incarnation, metadata.line, metadata.joining, common), flags)

    def _check_counter(self, counter: ProgressCounter) -> None:
        """Have the handshake repeated if the primary was reverted, because only a handshake can hold a resync back."""
        node, known = self._primary_node, self._owner.reverted_primaries
        own = self._replica.log.counters.get(node, ProgressCounter())
        if self._has_changes and node not in known and is_reverted(counter.count, own.count):
            known[node] = counter.time
            self.close(describe_revert(node, self._replica.node))

    def _advance_counter(self, counter: ProgressCounter) -> None:
        """Reply only after a write, also to a mere question: an earlier worker may not have synced its last count."""
        counters = dict(self._replica.log.counters)
        if counter.count:
            counters[self._primary_node] = replace(counter, count=counter.count + 1)
        reply = CounterStored(counters.get(self._primary_node, counter).count)
        self._replica.log.store_counters(counters, lambda: self.send(reply) if self._open else None)

    def _forget_void_counters(self, in_sync_set: CopySet) -> None:
        """Keep only the counter that advances with this replica. After a revert, any other would stay behind."""
        log, is_member = self._replica.log, in_sync_set.members.get(self._replica.node) == self._replica.incarnation
        kept = {node: counter for node, counter in log.counters.items() if is_member and node == self._primary_node}
        if kept != log.counters:
            log.store_counters(kept, lambda: None)
        self._owner.reverted_primaries.clear()

    def _start_resync(self, message: StartResync) -> None:
        """Start a resync. The replica is marked as inconsistent before any file changes."""
        metadata_store, journal = self._replica.metadata_store, self._journal
        preserve_all, timeline = self._decide_if_resync_preserves_all(message)
        if self._diverged_from:
            self._owner.on_divergence(self._diverged_from)
        journal.keep_valid_part(self._primary_timeline, self._journal_base)
        created = journal.created if message.full else None
        self._resync = ResyncReceiver(self._objects, self.located, preserve_all, self._owner.replicated_id, created)
        on_stored = self._pause_until_callback()
        metadata = replace(metadata_store.metadata, joining=True, line=timeline)
        self._resync.suspects.added_empty = metadata.added_empty
        if preserve_all or message.full:
            metadata = replace(metadata, former_line="")
        if message.full:
            journal.replace_log(partial(metadata_store.write, metadata, on_stored))
        else:
            journal.end()
            metadata_store.write(metadata, on_stored)

    def _decide_if_resync_preserves_all(self, message: StartResync) -> tuple[bool, str]:
        """Decide whether the resync preserves every version that it replaces.

        Also returns the timeline to store, which makes a resync that follows an interruption decide the same.
        """
        metadata = self._replica.metadata_store.metadata
        if not message.full and metadata.former_line and metadata.former_line == self._primary_timeline:
            message = replace(message, back_up=False)  # the log names everything that other programs have changed
        if (self._diverged_from or self._primary_node in self._owner.reverted_primaries) and not message.back_up:
            return True, ""  # both nodes wrote on one timeline, so the log does not prove that a version is outdated
        if not message.full:
            return message.back_up and not self._primary_has_all, metadata.line
        if self._objects.is_empty():
            return False, self._primary_timeline  # whatever a later resync finds here came from the primary
        if message.back_up:
            return True, metadata.line
        if metadata.joining and not self._replica.log.durable_checkpoints():
            return False, metadata.line  # this resumes the sync of a replica that was empty
        return True, ""  # no shared log explains the differences

    def _on_directory_listing(self, number: int, resync: ResyncReceiver, request: Listing | PartialListing) -> None:
        message = request.as_listing() if isinstance(request, PartialListing) else request
        differences: Sequence[IntentRecord] = ()
        if message.step == ListingStep.CLEAR:
            self._no_space_error = ""
        try:
            reply = resync.handle_listing(message, self._local_names(request))
            if message.step == ListingStep.FILL:
                for remaining in self._journal.remaining_extents(message, reply.missing):
                    self.send(remaining)
            if message.step == ListingStep.VERIFY:
                self._verifying = True
                differences = verification_mismatches.build_listing_mismatch_records(self._objects, message, reply)
        except ApplyError as e:
            missing = tuple(name for name, _, _ in message.entries) if message.step == ListingStep.CLEAR else ()
            reply = ListingReply(message.directory, missing, (b"",) if message.step == ListingStep.VERIFY else ())
            if message.step == ListingStep.FILL:
                self._report_failure(number, (IntentRecord(message.directory, extent_count=ALL_EXTENTS),), e)
        self._reply_after_logging_differences(reply, differences)

    def _local_names(self, request: Listing | PartialListing) -> list[bytes] | None:
        """Return the local names that a new listing covers, in descending order. Raises :class:`ApplyError`."""
        if isinstance(request, PartialListing):
            self._snapshots.open.pop(request.directory, None)
            return sorted(self._objects.existing_names(request.directory, request.absent), reverse=True)
        return self._snapshots.take(request.directory) if request.first else None

    def _reply_after_logging_differences(
        self, reply: ListingReply | CompareReply, differences: Sequence[IntentRecord]
    ) -> None:
        """Send a reply once the differences that it reports are durable."""
        new = [record for record in differences if record not in self._mismatches]
        if new:
            self._mismatches |= dict.fromkeys(new)
            self._replica.log.add(new, self._pause_until_callback(partial(self.send, reply)))
        else:
            self.send(reply)

    def _on_compare_block(self, number: int, message: CompareBlock) -> None:
        id, offset, size = message.id, message.offset, message.size
        differences: Sequence[IntentRecord] = ()
        try:
            if message.digest:
                same = self._objects.digest(id, offset, size) == message.digest
            else:
                same = self._objects.seek_data(id, offset) >= offset + size
                same = same or (size <= BLOCK_BYTES and not self._objects.read(id, offset, size).lstrip(b"\0"))
            is_journaled = self._resync is not None and self._journal_base is not None
            if not same and is_journaled and self._objects.seek_data(id, offset) >= offset + size:
                # An interrupted transfer has not reached this block, so a search for the differing pages is wasted.
                self.send(PartsReply(id, RESYNC_PAGE_BYTES, ((offset, offset + size),)))
                return
            # A longer range is a hole on the primary, which goes on to compare it block by block.
            if not same and self._verifying and self._resync is None and size <= BLOCK_BYTES:
                differences = (verification_mismatches.build_mismatch_record(self._objects, id),)
        except ApplyError as e:
            same = self._resync is not None  # in a resync, the data is sent later with the object
            if same:
                self._report_failure(number, (extent_record(id, offset, offset + size),), e)
        self._reply_after_logging_differences(CompareReply(id, offset, size, same), differences)

    def _on_compare_parts(self, number: int, message: CompareParts) -> None:
        try:
            different = differing_parts(self._objects, message)
        except ApplyError as e:
            different = ()  # the next pass covers these ranges
            records = dict.fromkeys(extent_record(message.id, start, end) for start, end in message.ranges)
            self._report_failure(number, tuple(records), e)
        self.send(PartsReply(message.id, message.part_size, different))

    # ---- durability

    def flushed(self, number: int, error: str) -> None:
        """Reply to a ``Flush`` whose fsync has completed, or fail the replica if it returned an error."""
        if error:
            self._owner.on_failed(error)
        elif self._open:
            self.send(Flushed(), number)

    def _on_in_sync_set_stored(self, generation: int) -> None:
        if self._open:
            self.send(SetStored(generation))

    def _on_checkpoint(self, message: StartCheckpoint) -> None:
        """Open a log segment and flush the replica. The final checkpoint of a resync also ends the resync."""
        if self._resync is not None:
            if message.resync_failures != self._failure_count:
                return  # the primary has not seen the latest failure yet
            if backups := self._resync.finish_and_empty_staging(self._replica.metadata_store.metadata.line):
                self._owner.on_backup(backups)
            self._resync = None
        self._deferred.settle()
        self._snapshots.expire()
        self._journal.stop_recording()
        self._replica.log.open(message.checkpoint)
        if self._mismatches:  # a resync reads only the segments since the newest checkpoint
            self._replica.log.add(tuple(self._mismatches), lambda: None)
        self.started_checkpoints += 1
        self._objects.sync(partial(self._on_checkpoint_synced, message))

    def _on_checkpoint_synced(self, message: StartCheckpoint, error: str) -> None:
        self.synced_checkpoints += 1
        if error:
            return self._owner.on_failed(error)
        if not self._open:
            return None
        if message.resync_failures < 0:
            return self._mark_checkpoint_durable(message.checkpoint.name)
        metadata = self._replica.metadata_store.metadata
        self._journal.end()
        consistent = replace(metadata, joining=False, line=metadata.copies.line, until=0, clock="")
        return self._replica.metadata_store.write(
            consistent, partial(self._mark_checkpoint_durable, message.checkpoint.name)
        )

    def _mark_checkpoint_durable(self, name: bytes) -> None:
        if self._open:
            self._replica.log.mark_durable(name, partial(self._send_checkpoint_durable, name))

    def _send_checkpoint_durable(self, name: bytes) -> None:
        if self._open:
            self.send(CheckpointDurable(name))


def _primary_has_all_writes(in_sync_set: CopySet, metadata: ReplicaMetadata) -> bool:
    """Return whether the primary is known to have every write that this replica has acknowledged.

    That requires the primary's current incarnation to be in the in-sync set under which this replica last acknowledged
    writes.
    """
    in_sync = metadata.copies.in_sync_nodes({in_sync_set.writer: in_sync_set.members.get(in_sync_set.writer, "")})
    return bool(in_sync and metadata.line and not metadata.joining)
