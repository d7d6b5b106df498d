"""Online verification: a read-only comparison of all objects with an in-sync replica.

The requests are ordered with the change stream, so both sides compare the same point in time.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from stat import S_ISDIR, S_ISREG

from hasys.directories.protocol import intent_cache
from hasys.directories.protocol.changes import ROOT, ObjectId, Renamed
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.messages import CompareReply, ListingReply, ListingStep, ToReceiver
from hasys.directories.protocol.resync_queue import ALL_EXTENTS, EntryChunk, ObjectWork
from hasys.directories.protocol.resync_sender import ResyncSender
from hasys.directories.protocol.storage_interfaces import (
    BLOCK_BYTES,
    EXTENT_BYTES,
    SMALL_FILE_BYTES,
    ApplyError,
    DirEntry,
    ObjectStore,
)

MAX_NAMED_PATHS = 5


class Verifier(ResyncSender):
    """Traverses the tree like a resync, but only records the differences that it finds."""

    window = 8
    """Smaller than for a resync, because the application's writes to this replica queue behind the requests."""

    def __init__(
        self, objects: ObjectStore, send: Callable[[ToReceiver], None], located: AbstractSet[ObjectId], max_id: ObjectId
    ) -> None:
        self.mismatches: dict[IntentRecord, None] = {}
        """The records of the objects that differ."""
        self.paths: set[bytes] = set()
        """The paths of the first few of them."""
        super().__init__(objects, send, located, None, (), max_id)

    def _start_pass(
        self, records: Sequence[IntentRecord], not_found: Mapping[ObjectId, ObjectWork] | None = None
    ) -> None:
        self._step = ListingStep.VERIFY
        self._queue_root_scan()

    def _advance_pass(self) -> None:
        return None

    def _prepare_chunk(self, chunk: EntryChunk) -> None:
        small = {entry.name for entry in chunk.entries if S_ISREG(entry.mode) and entry.size <= SMALL_FILE_BYTES}
        if chunk.missing or chunk.different - small:
            self._add_mismatch(intent_cache.build_record(self._objects, chunk.directory.id))

    def _add_mismatch(self, record: IntentRecord) -> None:
        self.mismatches[record] = None
        if len(self.paths) < MAX_NAMED_PATHS:
            try:
                parents = [self._objects.location(id) for id in record.ancestors if id != ROOT]
            except ApplyError:  # The directory has moved since it was listed.
                parents = []
            self.paths.add(b"/".join([*(parent.name for parent in parents if parent), record.name]))

    def _process_entry(self, chunk: EntryChunk, entry: DirEntry, missing: bool, different: bool) -> int:
        directory = chunk.directory
        if missing:
            return 0
        if S_ISDIR(entry.mode):
            return self._queue_subdirectory(directory, entry)
        if S_ISREG(entry.mode) and entry.size > SMALL_FILE_BYTES:
            self._queue_blocks(directory, entry, [(0, ALL_EXTENTS)], is_new=False)
            return 1
        if different:
            self._add_mismatch(IntentRecord(entry.id, directory.ancestors, 0, ALL_EXTENTS, entry.links > 1, entry.name))
        self.counters.count_files_found_and_done(entry.size)
        return 0

    def on_reply(self, message: ListingReply | CompareReply) -> None:
        """Record a block that differs instead of sending it."""
        if isinstance(message, CompareReply) and not message.same and message.size <= BLOCK_BYTES:
            self._add_mismatch(intent_cache.build_record(self._objects, message.id, message.offset // EXTENT_BYTES, 1))
            message = CompareReply(message.id, message.offset, message.size, same=True)
        super().on_reply(message)

    def on_rename(self, change: Renamed) -> None:
        """Ignore renames. An object that moves into the part already verified is covered by the next verification."""
