"""The primary's side of a resync.

Everything that may differ is either compared or sent in its current state. The other replica receives all new changes
in the meantime. Data is read and put into the stream in the same event loop iteration, so it is never older than the
changes that precede it. Whatever the other replica cannot apply yet is repeated in another pass.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, replace
from stat import S_ISDIR, S_ISREG

from hasys.directories.protocol import intent_cache
from hasys.directories.protocol.block_resync import BlockResync
from hasys.directories.protocol.change_map import KnownChanges, page_bytes
from hasys.directories.protocol.changes import (
    ROOT,
    Attributes,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
)
from hasys.directories.protocol.directory_reader import DirectoryReader
from hasys.directories.protocol.entry_filter import MIN_FILTERED_NAMES, EntryFilter
from hasys.directories.protocol.environment_interfaces import Callback, Checkpoint, IntentRecord
from hasys.directories.protocol.failed_change_dirty_records import affected_records, widen_failed_rename
from hasys.directories.protocol.messages import (
    EntriesReply,
    Listing,
    ListingReply,
    ListingStep,
    PartialListing,
    PutObject,
    ReadAheadDone,
    RemainingExtents,
    ResyncReply,
    ToReceiver,
    chunk_records,
)
from hasys.directories.protocol.read_ahead import PendingRead, ReadAhead
from hasys.directories.protocol.resync_moved_objects import MovedObjects
from hasys.directories.protocol.resync_next_pass import NextPass, RecentLinks
from hasys.directories.protocol.resync_object_location_tracker import ObjectLocations
from hasys.directories.protocol.resync_queue import (
    ALL_EXTENTS,
    BACKED_UP_REASON,
    FILES_PER_STEP,
    LISTING_SIZE,
    MAX_PENDING_REQUESTS,
    DirectoryScan,
    EntryChunk,
    FileTransfer,
    NameSelection,
    ObjectWork,
    ResyncCounters,
    ResyncPlan,
    extent_bytes,
)
from hasys.directories.protocol.storage_interfaces import (
    SMALL_FILE_BYTES,
    AccessError,
    ApplyError,
    DigestDepth,
    DirEntry,
    ObjectStore,
)
from hasys.directories.protocol.verification_mismatches import MISMATCH_MARKER

MAX_REMEMBERED_DELETIONS = 1 << 16
"""More than an application deletes while the report of a failed change is on its way."""
ERROR_DISPLAY_SECONDS = 30.0
"""How long the status shows the last error of a resync."""


@dataclass(frozen=True, slots=True)
class ResyncOptions:
    """What a resync or a verification can use to do less work, and to do it outside the event loop."""

    is_extended: bool = False
    """Whether the other replica has announced ``ReplyFlag.EXTENDED_RESYNC``."""
    on_ready: Callback = lambda: None
    """Schedules the next step, after a thread has read what it needs."""
    changes: KnownChanges | None = None
    """The exact changes since the common checkpoint. They require ``is_extended``."""
    is_journaled: bool = False
    """Whether the other replica keeps a journal of this full resync."""


class ResyncSender:
    """Resyncs one replica in small steps."""

    window, listing_size = MAX_PENDING_REQUESTS, LISTING_SIZE  # maximum outstanding requests, and names per listing

    def __init__(
        self,
        objects: ObjectStore,
        send: Callable[[ToReceiver], None],
        located: AbstractSet[ObjectId],
        common: Checkpoint | None,
        records: Iterable[IntentRecord],
        max_id: ObjectId,
        foreign: bool = False,
        options: ResyncOptions | None = None,
    ) -> None:
        """Prepare the first pass.

        ``common`` is the newest checkpoint that both replicas have, and ``records`` are the records that either side
        has logged since. ``located`` holds the IDs that the primary may refer to at any time. Objects with an ID
        greater than ``max_id`` arrive as ordinary changes. ``foreign`` means that the other side's files may never have
        been part of a replica.
        """
        self.counters = ResyncCounters()
        self.clean_passes = 0
        """The number of consecutive passes in which the other replica reported no failure."""
        self.last_error = ""
        """The last error that the other replica reported."""
        self.backoff = 0.0
        """Seconds until the resync continues. Retrying at once would not help with a full disk."""
        self._failed_passes = 0
        """The number of consecutive passes in which the other replica reported a failure."""
        self._pass_failed = False
        self._since_failure = 0.0
        self._objects = objects
        self._send = send
        self._locations = ObjectLocations(objects, send, located)
        self._common = common
        self._max_id = self._newest_id = self._newest_id_before_pass = max_id
        self._foreign = foreign
        self._first_pass = True
        self._step = ListingStep.CLEAR
        self._full_scan = False
        """Whether this pass visits every directory, because the location of some object is unknown."""
        self._full_scan_next = False
        self._is_scan_incomplete = False
        """Whether a rename may have hidden a directory from this full scan."""
        self.plan = ResyncPlan()
        self._next = NextPass()
        self._links = RecentLinks()
        self._moved = MovedObjects(objects)
        options = options or ResyncOptions()
        self._changes = options.changes
        self._is_journaled = options.is_journaled
        self._remaining: dict[ObjectId, Sequence[tuple[int, int]]] = {}
        """What an interrupted full resync has left to do of the files in the current chunks."""
        self._read_ahead = ReadAhead(objects, send, options.is_extended, options.on_ready)
        self._reader = DirectoryReader(self._read_ahead, self._select_names, self._start_filter)
        self._filters: dict[ObjectId, EntryFilter] = {}
        self._on_ready = options.on_ready
        self._active: dict[ObjectId, DirectoryScan] = {}
        """The directories that have unread names or unfinished work."""
        self._deleted: OrderedDict[ObjectId, None] = OrderedDict()
        """The objects that the application has deleted recently."""
        self._cleared: set[ObjectId] = set()
        self._filled: set[ObjectId] = set()
        self._chunks: deque[tuple[EntryChunk, PendingRead]] = deque()
        """The chunks that the other replica has replied to, or that need no reply, with the read of their files."""
        self._pending_listings = 0
        self._blocks = BlockResync(
            objects, send, self.counters, self._on_file_done, self._read_ahead, options.is_extended
        )
        self._deferred_links: list[tuple[DirectoryScan, DirEntry]] = []
        """Missing hard links. The replica may have their objects under other names, so they wait until the end of the
        pass.
        """
        self._pinned: set[ObjectId] = set()
        """The directories that stay located because a deferred link has to be added to them."""
        self._start_pass(list(records))

    # ---- passes

    def _start_pass(
        self, records: Sequence[IntentRecord], not_found: Mapping[ObjectId, ObjectWork] | None = None
    ) -> None:
        """Start a pass. The other replica first logs everything that the pass may change."""
        if self._common is not None:
            self._send_intent_records(records)
        self.plan = ResyncPlan(records, not_found)
        self._moved.clear()
        self._newest_id_before_pass = self._newest_id
        self._is_scan_incomplete = False
        self._step = ListingStep.CLEAR
        self._queue_root_scan()

    def _send_intent_records(self, records: Sequence[IntentRecord]) -> None:
        for message in chunk_records(records):
            self._send(message)

    def _queue_root_scan(self) -> None:
        deep = self._first_pass and self._common is None
        compared = deep or ROOT in self.plan.work
        self._push_directory_scan(DirectoryScan(ROOT, (), deep, compared, self._digest_depth(deep, compared)))

    def _digest_depth(self, deep: bool, compared: bool, is_new: bool = False) -> DigestDepth:
        """Return what the digests of a directory's entries have to cover."""
        if self._step == ListingStep.CLEAR:
            return DigestDepth.ATTRIBUTES if compared and self._foreign else DigestDepth.NONE
        if not compared or is_new:
            return DigestDepth.NONE
        return DigestDepth.DATA if deep else DigestDepth.ATTRIBUTES

    def _push_directory_scan(self, directory: DirectoryScan) -> None:
        if directory.recursive:
            self._distrust(directory.id)
        self._reader.add(directory)
        self._active[directory.id] = directory

    def _distrust(self, id: ObjectId) -> None:
        if self._changes is not None:
            self._changes.distrust(id)

    def step(self) -> int | None:
        """Do a small amount of work, and return the number of bytes sent.

        Returns 0 if replies or reads have to complete first, and None if the resync is complete. After an
        :class:`AccessError`, the resync cannot continue.
        """
        may_request = self._pending_listings + self._blocks.pending_compares < self.window
        sent = self._blocks.step(may_request, self.window)
        if sent is not None:
            return sent
        if len(self._blocks) >= self.window:
            return 0
        if self._chunks and not self._chunks[0][1].remaining:
            return self._process_chunk(self._chunks[0][0])
        has_started = self._reader.start_read(self.window)
        directory = self._reader.ready_directory()
        if directory is not None and may_request and self._pending_listings + len(self._chunks) < self.window:
            self._scan_directory(directory)
            return 1
        if self._reader or self._chunks or self._pending_listings or self._blocks:
            return int(has_started)
        if self._moved.unvisited:
            return self._visit_moved_objects()
        return self._advance_pass()

    def _advance_pass(self) -> int | None:
        """Start the next phase or the next pass. Return None if no work is left."""
        if self._step == ListingStep.CLEAR:
            self._step, self._cleared = ListingStep.FILL, set()
            self._moved.start_phase()
            self._queue_root_scan()
            return 1
        if self._pass_failed:
            self._locations.reset_hard_links()
        if self._deferred_links:
            self._create_deferred_links()
            return 1
        self.clean_passes = 0 if self._pass_failed else self.clean_passes + 1
        self._failed_passes, self._pass_failed = self._failed_passes + 1 if self._pass_failed else 0, False
        self.backoff = min(0.01 * 2.0 ** min(self._failed_passes, 16), 2.0) if self._failed_passes > 3 else self.backoff
        self._next.drop_deleted()
        self._full_scan_next |= self._next.follow_moves()
        remaining = self.plan.work.items()
        not_found = {id: work for id, work in remaining if self._needs_search(id, work)}
        if not not_found and not self._next.records:
            return None
        self._filled = set()
        self._first_pass, self._full_scan, self._full_scan_next = False, self._full_scan_next or bool(not_found), False
        records, self._next = list(self._next.records), NextPass()
        self._start_pass(records, not_found)
        return 1

    def _needs_search(self, id: ObjectId, work: ObjectWork) -> bool:
        """Return whether an object that this pass has not found may still exist.

        The log has records of objects that are long gone. The work of a later pass is gone only by a recent deletion,
        and needs no search if the next pass compares all of the object anyway.
        """
        may_exist = work.hard_linked or not (self._first_pass or id in self._deleted or id in self._next.trees)
        return self._full_scan_next or (may_exist and not self._full_scan)

    def _create_deferred_links(self) -> None:
        """Create the hard links that were deferred.

        If an object has names that this pass has not seen, the other replica may have it under one of them. A full scan
        then comes first.
        """
        deferred, self._deferred_links = self._deferred_links, []
        # A directory that has moved may have been listed twice.
        missing = Counter(id for id, _, _ in {(entry.id, directory.id, entry.name) for directory, entry in deferred})
        for directory, entry in deferred:
            has_seen_all = self._full_scan and not self._is_scan_incomplete and entry.id not in self._next.moved
            if len(self._locations.hard_links.get(entry.id, ())) + missing[entry.id] < entry.links and not has_seen_all:
                self._full_scan_next = True
                self._next.add(intent_cache.build_record(self._objects, directory.id))
            else:
                self._prepare_chunk(EntryChunk(directory, [entry], {entry.name}))
                self._resync_non_directory(directory, entry, missing=True, different=False)
                self._locations.pin_hard_linked_file(directory.id, entry)
        for id in dict.fromkeys(directory.id for directory, _ in deferred):
            self._restore_mtime(id)

    def _restore_mtime(self, id: ObjectId) -> None:
        """Send a directory's modification time, which the replica's file system has changed with its entries."""
        with suppress(ApplyError):  # the application has removed the directory
            if id != ROOT and self._objects.location(id) is not None:
                self._send(AttributesChanged(id, Attributes(mtime=self._objects.get_state(id).attributes.mtime)))

    def advance_time(self, seconds: float) -> None:
        """Count down the backoff, and stop reporting an error that no longer occurs."""
        self.backoff -= seconds
        self._since_failure += seconds
        if self._since_failure >= ERROR_DISPLAY_SECONDS:
            self.last_error = ""

    def needs_object_addressable(self, id: ObjectId) -> bool:
        """Return whether the resync still needs the other replica to keep an object addressable by its ID.

        This applies even if the local kernel has forgotten the object.
        """
        return id in self._blocks or id in self._locations.hard_links or id in self._active or id in self._pinned

    def _is_location_known_to_replica(self, id: ObjectId) -> bool:
        """Return whether messages may refer to an object without sending its location first."""
        return id in self._locations.located or id in self._active or self.needs_object_addressable(id)

    def close(self) -> None:
        """Release all located objects, because the resync has finished or the connection has ended."""
        for id in [*self._locations.hard_links, *self._pinned, *self._blocks.close(), *self._active]:
            if id != ROOT:
                self._objects.forget(id)
        for held in (self._locations.hard_links, self._pinned, self._active, self._reader, self._chunks, self._moved):
            held.clear()

    # ---- directories ----

    def _is_created_after_checkpoint(self, id: ObjectId) -> bool:
        """Return whether an object was created after the common checkpoint, but before the resync started."""
        return self._first_pass and id <= self._max_id and (self._common is None or id > self._common.max_id)

    def _select_names(self, directory: DirectoryScan) -> NameSelection:
        """Decide which names of a directory this pass needs."""
        changes = self._changes
        changed = changes.names(directory.id) if changes is not None and directory.compared else None
        with suppress(ApplyError):
            if changed and len(changed) > self._objects.estimate_name_count(directory.id):
                self._distrust(directory.id)  # Most of these names were temporary, so a listing is shorter.
                changed = None
        if self._full_scan or (directory.compared and changed is None):
            return NameSelection()
        directory.partial = directory.compared
        # The map may have a former name. Only the first pass compares every directory in which a name has changed.
        name_of = changes.name_of if changes is not None and self._first_pass else None
        selection = self.plan.select_names(directory.id, name_of)
        return replace(selection, names=selection.names | changed) if changed else selection

    def _start_filter(self, directory: DirectoryScan, names: list[bytes]) -> bool:
        """Start to find the differing entries of a large directory, if that can replace its listings."""
        changes, id = self._changes, directory.id
        is_worthwhile = directory.compared and not directory.partial and len(names) >= MIN_FILTERED_NAMES
        if changes is None or not (is_worthwhile and self._first_pass and changes.can_narrow(id)):
            return False
        max_id, work, children = changes.common.max_id, self.plan.work, self.plan.children

        def is_needed(child: ObjectId) -> bool:
            return child > max_id or child in work or child in children

        def on_done(found: set[bytes] | None) -> None:
            del self._filters[id]
            if found is not None:
                changes.set_filtered_names(id, found)
            self._reader.resume(directory, found is not None)
            self._on_ready()

        self._filters[id] = EntryFilter(self._objects, self._send, id, names, is_needed, on_done)
        self._filters[id].start()
        return True

    def _scan_directory(self, directory: DirectoryScan) -> None:
        """Read the next chunk of a directory, and either send it for comparison or queue it for traversal."""
        first = directory.names is None
        try:
            names = self._reader.take_names(self.listing_size)
            present = self._objects.existing_names(directory.id, names) if directory.partial else names
            entries = self._objects.entries(directory.id, present, directory.depth)
        except AccessError:
            raise
        except ApplyError:  # removed in the meantime, on both replicas
            self._reader.remove(directory)
            return self._finish_directory(directory)
        directory.open_chunks += 1
        if not directory.compared:
            return self._queue_chunk(EntryChunk(directory, entries))
        directory.awaiting_reply.append(entries)
        self._pending_listings += 1
        listed = tuple([(entry.name, entry.id, entry.digest) for entry in entries])
        if directory.partial:
            absent = tuple(sorted(set(names).difference(present)))
            return self._send(PartialListing(directory.id, self._step, directory.depth, listed, absent))
        return self._send(Listing(directory.id, self._step, directory.depth, listed, first, bool(directory.names)))

    def _queue_chunk(self, chunk: EntryChunk) -> None:
        """Queue a chunk for processing, and read the small files that it may send, unless its digests have."""
        directory = chunk.directory
        may_send = self._step == ListingStep.FILL and directory.depth != DigestDepth.DATA
        small = [
            entry.name
            for entry in (chunk.entries if may_send else ())
            if 0 < entry.size <= SMALL_FILE_BYTES
            if entry.name in chunk.missing or self._has_work_for_object(entry.id)
        ]
        self._chunks.append((chunk, self._read_ahead.entries(directory.id, small, with_data=True, remote=False)))

    def _process_chunk(self, chunk: EntryChunk) -> int:
        """Process some entries of a chunk. Return the number of bytes sent, at least 1."""
        if not chunk.position:
            chunk.drop_unchanged(self._step == ListingStep.CLEAR, self.plan.work, self.counters)
            self._prepare_chunk(chunk)
        entries, directory, sent, budget = chunk.entries, chunk.directory, 1, FILES_PER_STEP
        while chunk.position < len(entries) and budget:
            entry = entries[chunk.position]
            chunk.position += 1
            size = self._process_entry(chunk, entry, entry.name in chunk.missing, entry.name in chunk.different)
            if size:
                sent += size
                budget -= 1
        if chunk.position == len(entries):
            self._chunks.popleft()
            directory.open_chunks -= 1
            self._finish_directory(directory)
        return sent

    def _prepare_chunk(self, chunk: EntryChunk) -> None:
        """Have the other replica log everything that a chunk may change."""
        if self._common is not None and self._step == ListingStep.FILL:
            self._send_intent_records(chunk.unlogged_records(self._common.max_id, self.plan.work, self._moved))

    def _finish_directory(self, directory: DirectoryScan) -> None:
        """Complete a directory if none of its entries has work left."""
        if directory.open_chunks or directory.names:
            return
        id = directory.id
        del self._active[id]
        if self._step == ListingStep.FILL:
            self._filled.add(id)
            self.plan.work.pop(id, None)
            if directory.compared:
                self._restore_mtime(id)
        else:
            self._cleared.add(id)
        (self._pinned.add if directory.has_deferred_links else self._locations.release)(id)

    def _process_entry(self, chunk: EntryChunk, entry: DirEntry, missing: bool, different: bool) -> int:
        """Process one entry. Return the number of bytes sent, 1 for work without data, or 0 if there was no work."""
        directory = chunk.directory
        if entry.id in self._moved and self._step == ListingStep.FILL:
            is_outdated = not self._still_has_name(directory, entry)
            (self._moved.missing.add if missing and is_outdated else self._moved.missing.discard)(entry.id)
            if is_outdated:
                return 0
        if S_ISDIR(entry.mode):
            if self._step == ListingStep.CLEAR:
                return 0 if missing else self._queue_subdirectory(directory, entry)
            # A replicated directory has no parent whose record could cover its attributes, so its own record does.
            different |= directory.id == ROOT and not directory.compared and entry.id in self.plan.work
            # No listing covers the attributes of a directory that was moved out of a logged one.
            different |= not self._first_pass and not directory.compared and entry.id in self.plan.work
            sent = (missing or different) and self._send_object_metadata(directory, entry, missing)
            return self._queue_subdirectory(directory, entry, missing) or int(sent)
        if self._step == ListingStep.CLEAR:
            return 0
        if entry.links > 1:
            if missing:
                self._deferred_links.append((directory, entry))
                directory.has_deferred_links = True
                return 0
            self._locations.pin_hard_linked_file(directory.id, entry)
        return self._resync_non_directory(directory, entry, missing, different)

    def _queue_subdirectory(self, directory: DirectoryScan, entry: DirEntry, is_new: bool = False) -> int:
        """Queue a subdirectory if it may contain work. Return 1 if it was queued, otherwise 0."""
        work = self.plan.work.get(entry.id)
        deep = is_new or directory.recursive or (work is not None and work.recursive)
        compared = deep or work is not None or (directory.compared and self._is_created_after_checkpoint(entry.id))
        if not compared and not self._full_scan and entry.id not in self.plan.children:
            return 0
        if entry.id in self._active or not self._locations.locate(directory.id, entry):
            return 0
        is_mismatched = work is not None and any(count == MISMATCH_MARKER for _, count in work.extents)
        depth = self._digest_depth(deep or is_mismatched, compared, is_new)
        self._push_directory_scan(
            DirectoryScan(entry.id, (*directory.ancestors, entry.id), deep, compared, depth, is_new)
        )
        return 1

    def _still_has_name(self, directory: DirectoryScan, entry: DirEntry) -> bool:
        try:
            return getattr(self._objects.entry(directory.id, entry.name), "id", b"") == entry.id
        except AccessError:
            raise
        except ApplyError:  # the application has removed the directory
            return False

    # ---- moved objects

    def _visit_moved_objects(self) -> int:
        """Do what this phase has missed of some renamed objects. Return the number of bytes sent, at least 1."""
        sent, unvisited = 1, self._moved.unvisited
        for id in [unvisited.pop() for _ in unvisited[-FILES_PER_STEP:]]:
            try:
                location = self._objects.location(id) if id in self._moved else None
                if location is not None:
                    with self._locations.path_to(location.parent, self.needs_object_addressable) as path:
                        parent = DirectoryScan(location.parent, path, False, False, DigestDepth.NONE)
                        for entry in self._objects.entries(parent.id, [location.name]):
                            sent += self._visit_moved_object(parent, entry)
            except ApplyError, OSError:
                self._search_in_next_pass(id)
            if self._step == ListingStep.FILL:
                self._moved.release(id)
        return sent

    def _visit_moved_object(self, parent: DirectoryScan, entry: DirEntry) -> int:
        """Visit an object without a listing. If the other replica lacks it, the failure leads to another pass."""
        id, is_directory = entry.id, S_ISDIR(entry.mode)
        if self._step == ListingStep.CLEAR:
            return self._queue_subdirectory(parent, entry) if is_directory and id not in self._cleared else 0
        if not is_directory and id not in self.plan.work:
            return 0
        if not is_directory and entry.links > 1:
            self._next.add(intent_cache.build_record(self._objects, id, 0, ALL_EXTENTS))
            return 0
        self._prepare_chunk(EntryChunk(parent, [entry]))
        if missing := id in self._moved.missing:
            self._add_work(id, is_whole=True)
        if missing or is_directory:
            self._send_object_metadata(parent, entry, missing)
        if missing:
            self._restore_mtime(parent.id)
        if not is_directory:
            return self._resync_non_directory(parent, entry, missing=False, different=True)
        return self._queue_subdirectory(parent, entry) if missing or id not in self._filled else 0

    def _follow_in_this_pass(self, id: ObjectId, source: ObjectId, destination: ObjectId, name: bytes) -> bool:
        """Give a renamed object the work that its former place implies. Return False if too many have moved."""
        if id > self._newest_id_before_pass:
            return True  # Anything older that it contains has been moved there, and is followed by itself.
        if id in self._moved or id in self._moved.released:
            return True
        is_directory, is_pending = self._is_directory(destination, name), source not in self._filled
        is_new = is_pending and self._is_created_after_checkpoint(id)
        is_whole = self._is_in_current_tree(source) or (is_new and (self._common is None or not is_directory))
        is_on_path = id in self.plan.work or id in self.plan.children
        is_listed = is_pending and (self._has_work_for_object(source) or (self._full_scan and is_directory))
        if not (is_new or is_whole or is_on_path or is_listed):
            return True
        if not self._moved.hold(id, destination, name):
            return False
        if (is_new or is_whole or not is_directory) and id not in self._filled:
            self._add_work(id, is_whole)
        return True

    def _add_work(self, id: ObjectId, is_whole: bool) -> None:
        work = self.plan.work.setdefault(id, ObjectWork())
        if is_whole:
            work.recursive, work.extents = True, [(0, ALL_EXTENTS)]
            self._distrust(id)

    def _search_in_next_pass(self, id: ObjectId) -> None:
        """Compare all of an object whose location could not be read."""
        self._next.add(IntentRecord(id, extent_count=ALL_EXTENTS))
        self._full_scan_next = self._is_scan_incomplete = self._pass_failed = True

    # ---- files ----

    def _resync_non_directory(self, directory: DirectoryScan, entry: DirEntry, missing: bool, different: bool) -> int:
        """Resync an entry that is not a directory. The result is that of :meth:`_process_entry`."""
        may_have_moved = entry.id in self.plan.work and (entry.links > 1 or entry.id in self._next.moved)
        if may_have_moved and not self._still_has_name(directory, entry):
            return 0  # it was renamed, and is handled under its new name
        work = self.plan.work.pop(entry.id, None)
        if directory.depth == DigestDepth.DATA and not missing and not different and entry.size <= SMALL_FILE_BYTES:
            self.counters.count_files_found_and_done(entry.size)
            return 0
        entire_file = (
            missing or directory.recursive or (directory.compared and self._is_created_after_checkpoint(entry.id))
        )
        if S_ISREG(entry.mode) and (entire_file or work is not None):
            extents, pages = ([(0, ALL_EXTENTS)], {}) if entire_file or work is None else self._narrow(entry.id, work)
            has_few_changes = bool(pages) and not extents and page_bytes(pages) < entry.size
            if not has_few_changes and (sent := self._send_small_file(directory, entry, missing)):
                return sent
            if missing or different or work is not None:
                self._send_object_metadata(directory, entry, missing)
            self._queue_blocks(directory, entry, extents, missing, pages)
            return 1
        return int((missing or different or work is not None) and self._send_object_metadata(directory, entry, missing))

    def _narrow(self, id: ObjectId, work: ObjectWork) -> tuple[list[tuple[int, int]], dict[int, int]]:
        """Return the extents and the pages of a file to compare. The work of later passes is not from the log."""
        if self._changes is None or not self._first_pass:
            return work.extents, {}
        return self._changes.narrow(id, work.extents)

    def _send_small_file(self, directory: DirectoryScan, entry: DirEntry, missing: bool) -> int:
        """Send a small file in one frame, and return the bytes sent.

        Return 0 if it is too large or no longer exists.
        """
        result = self._objects.read_small_file(directory.id, entry)
        if result is None:
            return 0
        state, data = result
        self._distrust(entry.id)  # an interruption may leave it empty
        self._send(
            PutObject(directory.id, entry.name, state, missing, self._is_location_known_to_replica(entry.id), data)
        )
        self.counters.count_files_found_and_done(len(data))
        return len(data) or 1

    def _send_object_metadata(self, directory: DirectoryScan, entry: DirEntry, missing: bool) -> bool:
        """Send everything about an object except its data. Return False if it no longer has this name."""
        try:
            self._objects.locate(entry.id, directory.id, entry.name)
        except AccessError:
            raise
        except ApplyError:
            return False  # it was moved, and that change is replicated as usual
        if missing:
            self._distrust(entry.id)
        state = self._objects.get_state(entry.id)
        self._send(PutObject(directory.id, entry.name, state, missing, self._is_location_known_to_replica(entry.id)))
        self._objects.forget(entry.id)
        return True

    def _queue_blocks(
        self,
        directory: DirectoryScan,
        entry: DirEntry,
        extents: Iterable[tuple[int, int]],
        is_new: bool,
        pages: Mapping[int, int] | None = None,
    ) -> None:
        """Queue the data of a file for comparison, or for sending if the other replica has none of it."""
        if entry.id in self._blocks and is_new and entry.links == 1:
            # The other replica has lost the file with another hard link, so the running transfer covers too little.
            self._next.add(intent_cache.build_record(self._objects, entry.id, 0, ALL_EXTENTS))
        elif entry.id not in self._blocks and self._locations.locate(directory.id, entry):
            size = self._objects.get_state(entry.id).attributes.size or 0
            is_journaled = self._is_journaled and extents == [(0, ALL_EXTENTS)]
            if (remaining := self._remaining.pop(entry.id, None)) and self._first_pass and not is_new:
                extents = remaining
                self.counters.bytes_skipped += size - extent_bytes(remaining, size)
            self._blocks.add_file(entry.id, extents, pages or {}, size, is_new and entry.links == 1, entry.links > 1)
            if is_journaled:
                self._blocks.report_progress_of(entry.id)

    def _on_file_done(self, file: FileTransfer) -> None:
        (self._objects.forget if file.hard_linked else self._locations.release)(file.id)

    # ---- replies and concurrent changes

    def on_reply(self, message: ResyncReply) -> None:
        """Handle the reply to a listing, a comparison or a read."""
        if isinstance(message, RemainingExtents):
            self._remaining[message.id] = message.extents
            return None
        if isinstance(message, ReadAheadDone):
            return self._read_ahead.on_reply(message.number)
        if isinstance(message, EntriesReply):
            return self._filters[message.directory].on_reply(message)
        if not isinstance(message, ListingReply):
            return self._blocks.on_reply(message)
        directory = self._active.get(message.directory)
        if directory is not None and directory.awaiting_reply:
            self._pending_listings -= 1
            entries = directory.awaiting_reply.pop(0)
            self._queue_chunk(EntryChunk(directory, entries, frozenset(message.missing), frozenset(message.different)))
        return None

    def on_apply_failed(self, records: Sequence[IntentRecord], reason: str) -> None:
        """Schedule the objects that the other replica could not update for the next pass.

        The replica either lacks an object or has it under the wrong name.
        """
        self.last_error, self._pass_failed = "" if reason == BACKED_UP_REASON else reason, True
        self._since_failure = 0.0
        is_extensive = any(record.extent_count >= ALL_EXTENTS and not record.first_extent for record in records)
        for record in widen_failed_rename(records):
            if record.id in self._deleted:
                continue  # Its removal is in the stream, and a search of the whole tree would not find it.
            if is_extensive:
                self._distrust(record.id)
            try:
                location = self._objects.location(record.id)
            except ApplyError:  # it is no longer located
                location = None
            if location is None:
                # A mismatch record has a location of its own, and leads to a search if that is outdated.
                self._full_scan_next |= record.id != ROOT and record.extent_count != MISMATCH_MARKER
                self._next.add(record)
            else:
                self._next.add(intent_cache.build_record(self._objects, location.parent))
                self._next.add(
                    intent_cache.build_record(self._objects, record.id, record.first_extent, record.extent_count)
                )

    def defer_write(self, change: Written) -> None:
        """Schedule the range of a write for the next pass. The write is not sent because the backlog is too large."""
        (record,) = affected_records(change)
        self._next.add(intent_cache.build_record(self._objects, change.id, record.first_extent, record.extent_count))

    def on_change(self, change: Change) -> None:
        """Take account of a concurrent change other than a write."""
        self._read_ahead.snapshots.on_change(change)
        try:
            self._follow_names(change)
        except ApplyError, OSError:  # The change has been made, so it must still reach the replicas.
            for id in filter(None, (change.id, change.replaced if type(change) is Renamed else b"")):
                self._search_in_next_pass(id)

    def _follow_names(self, change: Change) -> None:
        if type(change) is Created:
            self._newest_id = max(self._newest_id, change.id)
        elif type(change) is Renamed:
            self.on_rename(change)
            if not change.exchange:
                self._on_name_lost(change.replaced, change.to)
        elif type(change) is Removed:
            self._on_name_lost(change.id, change.parent)
        elif type(change) is Linked:
            parent = intent_cache.build_record(self._objects, change.parent)
            ancestors = () if parent.id == ROOT else (*parent.ancestors, parent.id)
            self._on_new_name(IntentRecord(change.id, ancestors, hard_linked=True, name=change.name))
        lost_name = change.id if type(change) is Removed else change.replaced if type(change) is Renamed else b""
        if lost_name and self._objects.is_deleted(lost_name):
            self._moved.release(lost_name)
            self._next.on_deleted(lost_name)
            if not self._first_pass:
                self.plan.work.pop(lost_name, None)
            self._deleted[lost_name] = None
            if len(self._deleted) > MAX_REMEMBERED_DELETIONS:
                self._deleted.popitem(last=False)

    def on_rename(self, change: Renamed) -> None:
        """Make sure that a concurrent rename does not move unprocessed objects into a part that is already done."""
        exchanged = [(change.replaced, change.to, change.parent, change.name)] if change.exchange else []
        for id, source, destination, name in [(change.id, change.parent, change.to, change.new), *exchanged]:
            latest = intent_cache.build_record(self._objects, id)
            self._on_new_name(latest)
            may_hold_old_data = id <= self._max_id or self._is_directory(destination, name)
            if not latest.hard_linked and self._follow_in_this_pass(id, source, destination, name):
                if may_hold_old_data and self._is_in_next_tree(source):
                    self._next.add(replace(latest, extent_count=ALL_EXTENTS))
                continue
            self._full_scan_next |= id in self.plan.children
            escapes_scan = self._is_unsearched(id, source) and self._is_directory(destination, name)
            self._is_scan_incomplete |= escapes_scan
            if escapes_scan or (may_hold_old_data and self._is_in_pending_tree(source)):
                self._next.add(replace(latest, extent_count=ALL_EXTENTS))
            else:
                will_be_listed = destination <= self._newest_id_before_pass and self._is_listing_pending(destination)
                self._reschedule_moved_object(latest, source, will_be_listed)

    def _on_new_name(self, latest: IntentRecord) -> None:
        has_work = latest.id in self.plan.work
        if latest.hard_linked and (latest.id <= self._max_id or has_work):
            self._links.add(latest)
            has_work |= self._full_scan  # The scan may be searching for its other names.
        self._next.on_moved(latest, has_work)

    def _on_name_lost(self, id: ObjectId, source: ObjectId) -> None:
        """Treat a new hard link as a move once the file loses a name. Mail servers move their files in this way."""
        latest = self._links.get(id) if id and (id <= self._max_id or id in self.plan.work) else None
        if latest is None or self._objects.is_deleted(id):
            return
        if self._is_in_pending_tree(source):
            self._next.add(replace(latest, extent_count=ALL_EXTENTS))
        else:
            self._reschedule_moved_object(latest, source, will_be_listed=False)

    def _reschedule_moved_object(self, latest: IntentRecord, source: ObjectId, will_be_listed: bool) -> None:
        """Schedule an object for the next pass if this one would have examined it in the directory that it has left."""
        id = latest.id
        has_work = self._has_work_for_object(id)
        if source in self._filled or not (has_work or self._has_work_for_object(source)):
            return
        deep = source in self._active and self._active[source].recursive
        if not will_be_listed or (deep and not has_work):
            is_whole = deep or (has_work and id not in self.plan.children)  # A full scan finds the logged children.
            self._next.add(replace(latest, extent_count=ALL_EXTENTS if is_whole else 0))

    def _is_directory(self, parent: ObjectId, name: bytes) -> bool:
        """Return whether a name belongs to a directory. In doubt it does, which only causes more work."""
        with suppress(ApplyError):
            entry = self._objects.entry(parent, name)
            return entry is None or S_ISDIR(entry.mode)
        return True

    def _is_unsearched(self, id: ObjectId, parent: ObjectId) -> bool:
        """Return whether a full scan is still searching for something and has not reached this entry."""
        is_searching = self._full_scan and bool(self.plan.work or self._deferred_links)
        is_reached = parent in self._filled or id in self._filled or id in self._active
        return is_searching and self._step == ListingStep.FILL and not is_reached

    def _is_in_pending_tree(self, directory: ObjectId) -> bool:
        """Return whether a directory's entries wait for the comparison of a whole subtree, in this pass or the next."""
        return self._is_in_next_tree(directory) or self._is_in_current_tree(directory)

    def _path_to(self, directory: ObjectId) -> tuple[ObjectId, ...]:
        return ROOT, *intent_cache.build_record(self._objects, directory).ancestors, directory

    def _is_in_next_tree(self, directory: ObjectId) -> bool:
        return bool(self._next.trees) and not self._next.trees.isdisjoint(self._path_to(directory))

    def _is_in_current_tree(self, directory: ObjectId) -> bool:
        if self._first_pass and self._common is None:
            return False  # Every object has work of its own.
        pending = (self._active.get(id) or self.plan.work.get(id) for id in self._path_to(directory))
        return directory not in self._filled and any(item is not None and item.recursive for item in pending)

    def _is_listing_pending(self, id: ObjectId) -> bool:
        """Return whether the entries of a directory will still be compared in this pass."""
        directory = self._active.get(id)
        if directory is not None:
            return directory.compared and (self._step == ListingStep.CLEAR or directory.names is None)
        return id not in self._filled and (id in self.plan.work or self._is_created_after_checkpoint(id))

    def _has_work_for_object(self, id: ObjectId) -> bool:
        """Return whether this pass still has work to do on an object."""
        return (
            id in self.plan.work
            or (id in self._active and self._active[id].compared)
            or self._is_created_after_checkpoint(id)
        )
