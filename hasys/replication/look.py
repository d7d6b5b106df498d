"""A comparison of everything with a copy that should be the same: it changes nothing.

Both sides answer for the same moment, since the questions stand in the order of all changes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from stat import S_ISDIR, S_ISREG

from hasys.replication import listing
from hasys.replication.changes import ObjectId, Renamed
from hasys.replication.join import ResyncSender
from hasys.replication.messages import CompareReply, ListingReply, ListingStep, ToReceiver
from hasys.replication.outside import IntentRecord
from hasys.replication.port import BLOCK_BYTES, EXTENT_BYTES, SMALL_FILE_BYTES, DirEntry, ObjectStore
from hasys.replication.work import ALL_EXTENTS, EntryChunk, ObjectWork

VERIFIED_SUFFIX = "was compared: it is the same"
"""The end of what is told of a copy when nothing was found."""


class Verifier(ResyncSender):
    """Goes the way of a join, and only writes down what it finds."""

    window = 8
    """The application waits for this copy, and so for what stands before its changes."""

    def __init__(
        self, objects: ObjectStore, send: Callable[[ToReceiver], None], located: AbstractSet[ObjectId], max_id: ObjectId
    ) -> None:
        self.mismatches: dict[IntentRecord, None] = {}
        """What differs."""
        super().__init__(objects, send, located, None, (), max_id)

    def _start_pass(
        self, records: Sequence[IntentRecord], not_found: Mapping[ObjectId, ObjectWork] | None = None
    ) -> None:
        self._step = ListingStep.VERIFY
        self._push_root()

    def _advance_pass(self) -> None:
        return None

    def _prepare_chunk(self, chunk: EntryChunk) -> None:
        small = {entry.name for entry in chunk.entries if S_ISREG(entry.mode) and entry.size <= SMALL_FILE_BYTES}
        if chunk.missing or chunk.different - small:
            self.mismatches[listing.build_record(self._objects, chunk.directory.id)] = None

    def _process_entry(self, chunk: EntryChunk, entry: DirEntry, missing: bool, different: bool) -> int:
        directory = chunk.directory
        if missing:
            return 0
        if S_ISDIR(entry.mode):
            return self._descend(directory, entry)
        if S_ISREG(entry.mode) and entry.size > SMALL_FILE_BYTES:
            self._queue_blocks(directory, entry, [(0, ALL_EXTENTS)], is_new=False)
            return 1
        if different:
            self.mismatches[
                IntentRecord(entry.id, directory.ancestors, 0, ALL_EXTENTS, entry.links > 1, entry.name)
            ] = None
        self.counters.add_completed(entry.size)
        return 0

    def on_reply(self, message: ListingReply | CompareReply) -> None:
        """Bytes that differ are not sent now."""
        if isinstance(message, CompareReply) and not message.same and message.size <= BLOCK_BYTES:
            self.mismatches[listing.build_record(self._objects, message.id, message.offset // EXTENT_BYTES, 1)] = None
            message = CompareReply(message.id, message.offset, message.size, same=True)
        super().on_reply(message)

    def on_rename(self, change: Renamed) -> None:
        """What moves from one side of the search to the other is looked at next time."""
