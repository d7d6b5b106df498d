"""Turn a dirty set into the messages of a batch.

Each item is read and emitted in the same event loop iteration. Anything that changes in the meantime is marked in a new
dirty set and emitted by the next pass. The last pass runs in a single iteration, so the batch ends with the state at
that moment.
"""

from collections.abc import Callable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from stat import S_ISREG

from hasys.directories.protocol.changes import ROOT, Allocated, ObjectId
from hasys.directories.protocol.dirty_set import DirtyFile, DirtySet, contiguous_page_ranges
from hasys.directories.protocol.intent_cache import ancestor_locations
from hasys.directories.protocol.messages import AbsentNames, FullListing, Located, PutObject, ToReceiver
from hasys.directories.protocol.sparse import PUNCH_HOLE, split_at_holes
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES, AccessError, ApplyError, DirEntry, ObjectStore

ITEMS_PER_STEP = 64
"""The number of names that one step processes."""


class BatchBuilder:
    """Turns recorded changes (a dirty set) into the messages of a batch for an asynchronous replica.

    It performs one pass over a dirty set that no longer changes.
    """

    def __init__(
        self,
        objects: ObjectStore,
        dirty: DirtySet,
        emit: Callable[[ToReceiver], None],
        max_id: ObjectId,
        created: AbstractSet[ObjectId] = frozenset(),
    ) -> None:
        """Prepare the pass. The other replica has never had the objects in ``created``, nor those above ``max_id``."""
        self._objects = objects
        self._dirty = dirty
        self._emit = emit
        self._max_id = max_id
        self._created = created
        self._located: set[ObjectId] = set()
        """The objects whose location has been emitted."""
        self._steps = self._run()

    def step(self) -> int | None:
        """Emit a few messages, and return their approximate size in bytes. Return None when the pass is complete."""
        return next(self._steps, None)

    def _run(self) -> Iterator[int]:
        for directory, names in self._dirty.names.items():
            if directory in self._dirty.fully_listed:
                self._emit(FullListing(directory))
            remaining = iter(names)
            while chunk := tuple(islice(remaining, ITEMS_PER_STEP)):
                yield self._emit_directory_entries(directory, chunk)
        for id, file in self._dirty.files.items():
            yield from self._emit_file(id, file)

    # ---- directory entries

    def _emit_directory_entries(self, directory: ObjectId, names: Sequence[bytes]) -> int:
        entries: Sequence[DirEntry] = ()
        try:
            if self._emit_location(directory):
                entries = self._objects.entries(directory, names)
        except AccessError:
            raise
        except ApplyError:  # it was removed; its entries may have been moved out before
            pass
        existing = {entry.name for entry in entries}
        if absent := tuple(name for name in names if name not in existing):
            self._emit(AbsentNames(directory, absent))
        for entry in entries:
            self._objects.locate(entry.id, directory, entry.name)
            self._emit_object_state(entry.id, directory, entry.name)
            self._objects.forget(entry.id)
        return 128 * len(names)

    def _emit_location(self, id: ObjectId) -> bool:
        """Emit the location of an object and of its ancestors. Return False if it has no name any more."""
        chain, named = ancestor_locations(self._objects, id, self._located)
        for link_id, location in chain if named else ():
            self._located.add(link_id)
            self._emit(Located(link_id, location.parent, location.name))
        return named

    def _emit_object_state(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        self._emit_location(parent)
        may_create = id > self._max_id or id in self._created or parent in self._dirty.fully_listed
        self._emit(PutObject(parent, name, self._objects.get_state(id), may_create=may_create))

    # ---- files ----

    def _emit_file(self, id: ObjectId, file: DirtyFile) -> Iterator[int]:
        """Emit a file's truncations and holes, then its data, and then its attributes.

        The attributes either match the last data that was read, or the file is dirty again and the next pass repeats
        them.
        """
        if not self._ensure_location_emitted(id):
            return
        for change in file.layout_changes:
            self._emit(change)
        for start, end in contiguous_page_ranges(file.pages, BLOCK_BYTES):
            yield self._emit_data(id, start, end)
        for start, end in file.ranges:
            yield from self._emit_range(id, start, end)
        if self._ensure_location_emitted(id):
            location = self._objects.location(id)
            assert location is not None
            self._emit_object_state(id, location.parent, location.name)
            yield 128

    def _ensure_location_emitted(self, id: ObjectId) -> bool:
        try:
            return id != ROOT and self._emit_location(id) and self._objects.location(id) is not None
        except ApplyError:
            return False

    def _emit_data(self, id: ObjectId, start: int, end: int) -> int:
        data = self._objects.read(id, start, end - start) if self._ensure_location_emitted(id) else b""
        for change in split_at_holes(self._objects, id, start, data):
            self._emit(change)
        return len(data) or 1

    def _emit_range(self, id: ObjectId, start: int, end: int) -> Iterator[int]:
        """Emit a large range block by block. Holes are sent as holes."""
        while start < end and self._ensure_location_emitted(id) and S_ISREG(self._objects.get_state(id).mode):
            size = self._objects.get_state(id).attributes.size or 0
            end, data_start = min(end, size), self._objects.seek_data(id, start)
            if data_start - start >= BLOCK_BYTES or data_start >= end:
                data_start = min(data_start, end)
                if data_start > start:
                    self._emit(Allocated(id, PUNCH_HOLE, start, data_start - start))
                start = data_start
                yield 1
            else:
                stop = min(start + BLOCK_BYTES, end)
                yield self._emit_data(id, start, stop)
                start = stop
