"""The change map: the exact pages and names that this primary has changed since each checkpoint.

A record of the write-intent log covers whole extents or a whole directory, because it must be on disk before the
change. The map is only in memory, so it can afford to be exact. A resync uses it to narrow the records that only this
primary's changes have caused. Wherever the map knows nothing, the records apply in full.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice

from hasys.directories.protocol import provisional_records
from hasys.directories.protocol.changes import (
    Allocated,
    AttributesChanged,
    Change,
    Linked,
    ObjectId,
    Written,
    XattrChanged,
)
from hasys.directories.protocol.dirty_set import FALLOC_FL_KEEP_SIZE
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, WriteIntentLog
from hasys.directories.protocol.intent_cache import ancestor_locations
from hasys.directories.protocol.name_snapshots import changed_names
from hasys.directories.protocol.resync_queue import ALL_EXTENTS
from hasys.directories.protocol.storage_interfaces import (
    EXTENT_BYTES,
    RESYNC_PAGE_BYTES,
    ApplyError,
    Location,
    ObjectStore,
)

MAX_MAP_ENTRIES = 300_000
"""The extents, names and objects that one segment may hold. Each takes about 200 bytes; 1 TB has 262,144 extents."""
MAX_MAPPED_EXTENTS = 16
"""A single change that spans more extents than this, such as a large punched hole, is left to its records."""
MERGED_ENTRIES_PER_TICK = 5000
"""This takes a few milliseconds, and merges a full segment within half a checkpoint interval."""


@dataclass(slots=True)
class _FileChanges:
    pages: dict[int, int] = field(default_factory=dict)
    """A bit for each changed page, by extent."""
    unmapped_from: int = ALL_EXTENTS
    """The first extent in which other pages may have changed too, for example through a truncation."""


@dataclass(slots=True)
class _Segment:
    """The changes between one checkpoint and the next. As in the log, objects newer than ``max_id`` are left out."""

    number: int
    name: bytes
    max_id: ObjectId
    files: dict[ObjectId, _FileChanges] = field(default_factory=dict)
    names: dict[ObjectId, set[bytes] | None] = field(default_factory=dict)
    """The changed names by directory, or None if they did not fit."""
    locations: dict[ObjectId, Location] = field(default_factory=dict)
    """Where the directories above the changes were. Records have only their IDs, which would need a search."""
    size: int = 0
    is_complete: bool = True
    """Whether every changed file and directory has an entry."""

    def add_pages(self, file: _FileChanges, extent: int, bits: int) -> None:
        if extent in file.pages:
            file.pages[extent] |= bits
        elif extent < file.unmapped_from and self.size < MAX_MAP_ENTRIES:
            file.pages[extent] = bits
            self.size += 1
        elif extent < file.unmapped_from:
            self.size -= len(file.pages)
            file.pages, file.unmapped_from = {}, 0

    def add_name(self, directory: ObjectId, name: bytes) -> None:
        names = self.names.get(directory)
        if names is not None and name not in names:
            names.add(name)
            self.size += 1
            if self.size > MAX_MAP_ENTRIES:
                self.size -= len(names)
                self.names[directory] = None

    def make_room_for_object(self) -> bool:
        """Count the entry of one more object. After the first refusal, no object without an entry ever gets one."""
        self.is_complete = self.is_complete and self.size < MAX_MAP_ENTRIES
        self.size += self.is_complete
        return self.is_complete

    def add_location(self, id: ObjectId, location: Location) -> None:
        if id not in self.locations and self.size < MAX_MAP_ENTRIES:
            self.locations[id] = location
            self.size += 1

    def merge(self, later: _Segment) -> Iterator[None]:
        """Add the changes of the following segment, and yield for each entry.

        That segment must stay in the map until the end. A merge that was abandoned may be repeated.
        """
        self.max_id = min(self.max_id, later.max_id)
        if not later.is_complete:
            self.files, self.names, self.locations, self.size, self.is_complete = {}, {}, {}, 0, False
        for id, changes in later.files.items():
            yield
            if id in self.files or (id <= self.max_id and self.make_room_for_object()):
                file = self.files.setdefault(id, _FileChanges())
                file.unmapped_from = min(file.unmapped_from, changes.unmapped_from)
                for extent, bits in changes.pages.items():
                    yield
                    self.add_pages(file, extent, bits)
        for id, names in later.names.items():
            yield
            if id in self.names or (id <= self.max_id and self.make_room_for_object()):
                known = self.names.setdefault(id, set())
                if names is None:
                    self.size -= len(known or ())
                    self.names[id] = None
                for name in names or ():
                    yield
                    self.add_name(id, name)
        for id, location in later.locations.items():
            yield
            self.add_location(id, location)


@dataclass(frozen=True, slots=True)
class RemoteHistory:
    """What has happened to a returning replica since the common checkpoint."""

    records: Sequence[IntentRecord]
    has_same_primary: bool
    """Whether the last primary that changed it was on this node."""
    is_inconsistent: bool
    interrupted: KnownChanges | None
    """The view that this primary's last resync of it has used, if that resync has not finished."""


class ChangeMap:
    """Collects every change of one primary, in segments that follow those of the write-intent log.

    The native fast path calls :meth:`record_write`, :meth:`record_name` and :meth:`record_attributes` by name.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self._current = _Segment(0, b"", b"")
        self._segments = [self._current]
        self._inherited: dict[bytes, Iterable[IntentRecord]] = {}
        """The records that the log had when this primary began, since each checkpoint that was durable then."""
        self._named: set[ObjectId] = set()
        """The objects whose name a change of attributes has already put into the current segment."""
        self._merge: tuple[_Segment, _Segment, Iterator[None]] | None = None
        """The two segments of an unfinished merge, and its remaining steps."""

    # ---- segments

    def begin(self, log: WriteIntentLog) -> None:
        """Note what the log holds before this primary's first change."""
        for checkpoint in log.durable_checkpoints():
            self._inherited[checkpoint.name] = log.records_since(checkpoint.name)
            self._current.max_id = checkpoint.max_id

    def open(self, checkpoint: Checkpoint) -> None:
        """Start the segment of a new checkpoint."""
        self._current = _Segment(self._current.number + 1, checkpoint.name, checkpoint.max_id)
        self._segments.append(self._current)
        self._named.clear()

    def prune(self, durable: Iterable[Checkpoint]) -> None:
        """Drop or merge the segments whose checkpoints have left the log. A large merge takes several calls."""
        names = {checkpoint.name for checkpoint in durable}
        self._inherited = {name: records for name, records in self._inherited.items() if name in names}
        newest = max((segment.number for segment in self._segments if segment.name in names), default=0)
        kept: list[_Segment] = []
        unfinished, self._merge = self._merge, None
        budget = MERGED_ENTRIES_PER_TICK * max(1, len(self._segments) - len(names) - 1)  # a backlog must not grow
        for segment in self._segments:
            if segment.number >= newest or segment.name in names or (not segment.number and self._inherited):
                kept.append(segment)
            elif kept:
                if self._merge is None:
                    if unfinished is None or unfinished[0] is not kept[-1] or unfinished[1] is not segment:
                        unfinished = kept[-1], segment, kept[-1].merge(segment)
                    budget -= sum(1 for _ in islice(unfinished[2], budget))
                    self._merge = None if budget else unfinished
                if self._merge is not None:
                    kept.append(segment)
        self._segments = kept

    def segments_from(self, number: int) -> Sequence[_Segment]:
        """Return the segments that hold every change since the numbered one was opened, or none if some are gone."""
        earlier = sum(segment.number <= number for segment in self._segments)
        return self._segments[earlier - 1 :] if earlier else ()

    def changes_since(
        self,
        common: Checkpoint,
        records: Iterable[IntentRecord],
        local: Iterable[IntentRecord],
        remote: RemoteHistory,
    ) -> KnownChanges | None:
        """Return what is known about the differences from a replica, or None if nothing is.

        ``records`` are those that the resync covers, and ``local`` those of the local log since the checkpoint.
        """
        number = next((segment.number for segment in self._segments if segment.name == common.name), 0)
        foreign: list[IntentRecord] = []
        if not number:
            if common.name not in self._inherited:
                return None
            foreign += self._inherited[common.name]
            self._inherited[common.name] = tuple(foreign)
        earlier = remote.interrupted if remote.interrupted and remote.interrupted.common == common else None
        # The replica's records are mere copies if nothing but this process has changed it since a known state.
        if not (remote.has_same_primary and (earlier or (number and not remote.is_inconsistent))):
            foreign += remote.records
        explained = {record for record in local if record.extent_count < ALL_EXTENTS}
        explained.difference_update(provisional_records.resolve({"": foreign}))
        changes = earlier or KnownChanges(self, common, number)
        changes.start_resync(record for record in records if record not in explained)
        return changes

    # ---- changes

    def on_change(self, change: Change) -> None:
        """Record a change that has been applied locally."""
        match change:
            case Written(id, offset, data):
                return self.record_write(id, offset, len(data))
            case Allocated(id, mode, offset, length) if mode & ~FALLOC_FL_KEEP_SIZE:
                self.record_write(id, offset, length)
            case AttributesChanged(id, attributes):
                self.record_attributes(id)
                if attributes.size is not None and (file := self._file(id)) is not None:
                    file.unmapped_from = min(file.unmapped_from, attributes.size // EXTENT_BYTES)
            case XattrChanged(id):
                self.record_attributes(id)
            case Linked(id):
                self._record_name_of(id)  # the other replica finds the object by this name
        for directory, name in changed_names(change):
            self.record_name(directory, name)
        return None

    def record_write(self, id: ObjectId, offset: int, size: int) -> None:
        """Record a write. A size of 0 stands for a change that failed partway, and may have truncated the file."""
        segment = self._current
        file = segment.files.get(id) or self._file(id)
        if file is None:
            return
        extent, start = divmod(offset, EXTENT_BYTES)
        if not 0 < size <= MAX_MAPPED_EXTENTS * EXTENT_BYTES:
            file.unmapped_from = min(file.unmapped_from, extent)
            return
        end = start + size
        while end > EXTENT_BYTES:
            segment.add_pages(
                file, extent, (1 << EXTENT_BYTES // RESYNC_PAGE_BYTES) - (1 << start // RESYNC_PAGE_BYTES)
            )
            extent, start, end = extent + 1, 0, end - EXTENT_BYTES
        segment.add_pages(file, extent, (2 << (end - 1) // RESYNC_PAGE_BYTES) - (1 << start // RESYNC_PAGE_BYTES))

    def record_name(self, directory: ObjectId, name: bytes) -> None:
        """Record a name that was added, removed or given to another object."""
        segment = self._current
        if directory <= segment.max_id:
            if directory not in segment.names and segment.make_room_for_object():
                segment.names[directory] = set()
                self._record_ancestors(directory)
            segment.add_name(directory, name)

    def record_attributes(self, id: ObjectId) -> None:
        """Record a change of attributes, which a resync finds by comparing the object's directory entry."""
        if id <= self._current.max_id and id not in self._named:
            self._record_name_of(id)
            if len(self._named) < MAX_MAP_ENTRIES:
                self._named.add(id)

    def _record_name_of(self, id: ObjectId) -> None:
        try:
            location = self._objects.location(id)
        except ApplyError, OSError:
            self._current.max_id = b""  # The change could be anywhere, so the segment describes no object any more.
        else:
            if location is not None:
                self.record_name(location.parent, location.name)

    def _file(self, id: ObjectId) -> _FileChanges | None:
        segment = self._current
        if id <= segment.max_id and id not in segment.files and segment.make_room_for_object():
            segment.files[id] = _FileChanges()
            self._record_ancestors(id)
        return segment.files.get(id)

    def _record_ancestors(self, id: ObjectId) -> None:
        with suppress(ApplyError, OSError):  # the resync then searches for them
            for ancestor, location in ancestor_locations(self._objects, id, self._current.locations)[0][:-1]:
                self._current.add_location(ancestor, location)


class KnownChanges:
    """The view of the change map for one resync. It includes the changes that are made while the resync runs."""

    def __init__(self, change_map: ChangeMap, common: Checkpoint, number: int) -> None:
        """Start at a checkpoint, whose segment has this number."""
        self.common = common
        self._map = change_map
        self._number = number
        self._unexplained: dict[ObjectId, set[tuple[int, int]]] = {}
        self._filtered: dict[ObjectId, set[bytes]] = {}

    def start_resync(self, unexplained: Iterable[IntentRecord]) -> None:
        """Start or resume the resync. ``unexplained`` are the records that may cover changes that the map lacks."""
        self._filtered.clear()
        for record in unexplained:
            self._unexplained.setdefault(record.id, set()).add((record.first_extent, record.extent_count))

    def distrust(self, id: ObjectId) -> None:
        """Stop narrowing the records of an object, because the other replica may lack any part of it."""
        if id <= self.common.max_id:
            self._unexplained[id] = {(0, ALL_EXTENTS)}

    def _segments_describing(self, id: ObjectId, is_file: bool = False) -> Sequence[_Segment]:
        segments = self._map.segments_from(self._number)
        described = all(id <= s.max_id and (s.is_complete or id in (s.files if is_file else s.names)) for s in segments)
        return segments if described and id <= self.common.max_id else ()

    def can_narrow(self, directory: ObjectId) -> bool:
        """Return whether the map has all names that this primary has changed, and no record demands a full listing."""
        segments = self._segments_describing(directory)
        is_mapped = bool(segments) and all(segment.names.get(directory, ()) is not None for segment in segments)
        return is_mapped and not any(count for _, count in self._unexplained.get(directory, ()))

    def set_filtered_names(self, directory: ObjectId, names: set[bytes]) -> None:
        """Explain the other records of a directory by the names that a comparison of all its entries has left."""
        self._filtered[directory] = names

    def names(self, directory: ObjectId) -> set[bytes] | None:
        """Return the names in a directory that may differ, or None if any name may."""
        if not self.can_narrow(directory) or (directory in self._unexplained and directory not in self._filtered):
            return None
        parts = [segment.names.get(directory) or () for segment in self._segments_describing(directory)]
        return self._filtered.get(directory, set()).union(*parts)

    def name_of(self, id: ObjectId, parent: ObjectId) -> bytes:
        """Return a name that a directory has had in this parent since the checkpoint, or empty bytes."""
        for segment in self._map.segments_from(self._number):
            if (location := segment.locations.get(id)) is not None and location.parent == parent:
                return location.name
        return b""

    def narrow(self, id: ObjectId, extents: list[tuple[int, int]]) -> tuple[list[tuple[int, int]], dict[int, int]]:
        """Return those of a file's logged extents that may differ anywhere, and a bit for each other page that may."""
        segments = self._segments_describing(id, is_file=True)
        files = [segment.files[id] for segment in segments if id in segment.files]
        limit = min((file.unmapped_from for file in files), default=ALL_EXTENTS)
        unexplained = self._unexplained.get(id, set())
        if not segments or any(count >= ALL_EXTENTS for _, count in unexplained):
            return extents, {}
        pages: dict[int, int] = {}
        for file in files:
            for extent, bits in file.pages.items():
                pages[extent] = pages.get(extent, 0) | bits
        unmapped = [(max(first, limit), first + count - max(first, limit)) for first, count in extents]
        # Even a record of attributes lets a resync rewrite a small file, which an interruption may have left empty.
        unmapped += [(first, count) if count else (0, 1) for first, count in unexplained]
        return [(first, count) for first, count in unmapped if count > 0], pages


def page_ranges(pages: Mapping[int, int], size: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each run of pages from :meth:`KnownChanges.narrow`, in a file of this size."""
    for extent in sorted(pages):
        bits, end = pages[extent], extent * EXTENT_BYTES
        while bits:
            zeros = (bits & -bits).bit_length() - 1
            bits >>= zeros
            ones = (~bits & bits + 1).bit_length() - 1
            bits >>= ones
            start = end + zeros * RESYNC_PAGE_BYTES
            end = start + ones * RESYNC_PAGE_BYTES
            if start >= size:
                return
            yield start, end


def page_bytes(pages: Mapping[int, int]) -> int:
    """Return the total size of the pages from :meth:`KnownChanges.narrow`."""
    return sum(map(int.bit_count, pages.values())) * RESYNC_PAGE_BYTES
