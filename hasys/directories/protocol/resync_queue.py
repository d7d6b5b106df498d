"""The data structures that track the remaining work of a resync."""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from stat import S_ISDIR

from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.storage_interfaces import (
    EXTENT_BYTES,
    SMALL_FILE_BYTES,
    DigestDepth,
    DirEntry,
    ObjectStore,
)

BACKED_UP_REASON = "the file is set aside first"
"""Not an error: the other replica has backed up its version of a file, and needs the file to be sent again."""
LISTING_SIZE = 64
"""The number of directory entries that one listing compares."""
LISTING_SIZE_UNDER_LOAD = 16
"""The same number while the application is writing. It bounds how long a write waits behind a listing."""
FILES_PER_STEP = 16
"""The number of small files that one step sends."""
MAX_PENDING_REQUESTS = 32
"""The maximum number of requests that wait for a reply."""
ALL_EXTENTS = 1 << 40
"""An extent count that exceeds that of any file."""


@dataclass(slots=True)
class ResyncCounters:
    """The progress of a resync in bytes and files."""

    bytes_done: int = 0
    files_done: int = 0
    bytes_found: int = 0
    """The bytes and the number of the files that have been found to need work so far."""
    files_found: int = 0
    bytes_skipped: int = 0
    """The bytes that an interrupted resync had completed. They count as neither found nor done."""

    def count_files_needing_work(self, size: int, files: int = 1) -> None:
        """Count files that need work."""
        self.bytes_found += size
        self.files_found += files

    def count_files_found_and_done(self, size: int, files: int = 1) -> None:
        """Count files that were found and completed at once."""
        self.count_files_needing_work(size, files)
        self.bytes_done += size
        self.files_done += files


@dataclass(slots=True)
class ObjectWork:
    """The work that a resync has to do for one object."""

    extents: list[tuple[int, int]] = field(default_factory=list)
    recursive: bool = False
    """Whether the whole subtree is compared, as if it were new."""
    hard_linked: bool = False


@dataclass(frozen=True, slots=True)
class NameSelection:
    """The names of a directory that a pass needs: these names, and possibly the result of a listing."""

    names: AbstractSet[bytes] = frozenset()
    needs_listing: bool = True
    directories_only: bool = False


class ResyncPlan:
    """The objects that a pass has to resync, and the paths that lead to them."""

    def __init__(
        self, records: Iterable[IntentRecord] = (), not_found: Mapping[ObjectId, ObjectWork] | None = None
    ) -> None:
        """Build the plan from log records. ``not_found`` is the work whose objects an earlier pass did not find."""
        self.work = dict(not_found or {})
        self.children: dict[ObjectId, dict[ObjectId, bytes]] = {}
        """For each directory on a path, the children that have work or lead to work, with their names if known."""
        for record in records:
            work = self.work.setdefault(record.id, ObjectWork())
            work.hard_linked |= record.hard_linked
            work.recursive |= record.extent_count == ALL_EXTENTS
            if record.extent_count:
                work.extents.append((record.first_extent, record.extent_count))
            for parent, id in zip((ROOT, *record.ancestors), record.ancestors, strict=False):
                self.children.setdefault(parent, {}).setdefault(id, b"")
            if record.id != ROOT:
                self.children.setdefault((ROOT, *record.ancestors)[-1], {})[record.id] = record.name

    def select_names(
        self, directory: ObjectId, name_of: Callable[[ObjectId, ObjectId], bytes] | None = None
    ) -> NameSelection:
        """Select the names in a directory that may have work or lead to work.

        ``name_of`` may supply a name that no record has, from the IDs of the object and the directory.
        """
        children = {
            id: name or (name_of(id, directory) if name_of else b"")
            for id, name in self.children.get(directory, {}).items()
        }
        unknown = [id for id, name in children.items() if not name]
        return NameSelection(set(children.values()) - {b""}, bool(unknown), all(id in self.children for id in unknown))

    def names_to_visit(self, objects: ObjectStore, directory: ObjectId) -> Iterable[bytes]:
        """Return the names that :meth:`select_names` selects."""
        selection = self.select_names(directory)
        listed = objects.list_names(directory, selection.directories_only) if selection.needs_listing else ()
        return {*selection.names, *listed}


@dataclass(slots=True, eq=False)
class DirectoryScan:
    """A directory whose entries are being compared, or that is only being traversed."""

    id: ObjectId
    ancestors: tuple[ObjectId, ...]
    """The directories from the root to this one, including this one and excluding the root."""
    recursive: bool
    """Whether the whole subtree is compared."""
    compared: bool
    depth: DigestDepth
    """What the digests of the entries cover."""
    is_new: bool = False
    """Whether the other replica has just created the directory, and so has nothing to read."""
    partial: bool = False
    """Whether only the names that are known to have changed are compared."""
    names: list[bytes] | None = None
    """The names that remain to be read, in descending order. None if the directory has not been read yet."""
    awaiting_reply: list[Sequence[DirEntry]] = field(default_factory=list)
    """The chunks that wait for a reply, oldest first."""
    open_chunks: int = 0
    """The number of chunks that are not finished."""
    has_deferred_links: bool = False
    """Whether a hard link still has to be added to the directory."""


@dataclass(slots=True)
class EntryChunk:
    """Some entries of a directory, with the other replica's reply about them."""

    directory: DirectoryScan
    entries: Sequence[DirEntry]
    missing: AbstractSet[bytes] = frozenset()
    different: AbstractSet[bytes] = frozenset()
    position: int = 0

    def drop_unchanged(self, clearing: bool, work: Mapping[ObjectId, ObjectWork], counters: ResyncCounters) -> None:
        """Keep only the entries that may need work. Most entries are equal, and cost nothing beyond this filter."""
        entries, flagged = self.entries, self.missing | self.different
        if clearing:
            self.entries = [entry for entry in entries if S_ISDIR(entry.mode)]
        elif self.directory.depth == DigestDepth.DATA:
            remaining = self.entries = [
                entry
                for entry in entries
                if entry.size > SMALL_FILE_BYTES
                or entry.links > 1
                or S_ISDIR(entry.mode)
                or entry.name in flagged
                or entry.id in work
            ]
            size = sum([entry.size for entry in entries]) - sum([entry.size for entry in remaining])
            counters.count_files_found_and_done(size, len(entries) - len(remaining))

    def unlogged_records(
        self, max_id: ObjectId, work: Mapping[ObjectId, ObjectWork], moved: Container[ObjectId] = ()
    ) -> list[IntentRecord]:
        """Return the write-intent records that the other replica must log before the resync changes these entries.

        They cover the entries that differ, are not logged yet, and have an ID that is not above ``max_id``. A missing
        file always needs one: it is created empty, and its other records may cover only some of its extents. So does
        an object that has ``moved``, because its work may not come from a record.
        """
        return [
            IntentRecord(
                entry.id, self.directory.ancestors, 0, 0 if S_ISDIR(entry.mode) else ALL_EXTENTS, name=entry.name
            )
            for entry in self.entries
            if entry.name in self.missing or entry.name in self.different or entry.id in moved
            if entry.id <= max_id and (entry.id not in work or entry.name in self.missing or entry.id in moved)
        ]


@dataclass(slots=True, eq=False)
class FileTransfer:
    """A file whose data is being compared or sent."""

    id: ObjectId
    ranges: list[tuple[int, int, bool]]
    """The remaining ranges in reverse order, each as start, end and whether it may contain holes."""
    is_new: bool
    hard_linked: bool
    page_batches: Iterator[list[tuple[int, int]]]
    """The remaining runs of pages that are known to have changed, each as start and end."""
    page_bytes_left: int
    known_blocks: int = 0
    """The number of further blocks for which finding the holes needs no access to the disk."""
    outstanding: int = 1
    """The number of reads, comparisons and unsent ranges, plus one until all ranges have been started."""
    unreported_blocks: int | None = None
    """The blocks that were started since the last ``FileProgress``, or None if progress is not reported."""
    written: bool = False
    """Whether any of its bytes were sent."""


def extent_ranges(extents: Iterable[tuple[int, int]], size: int) -> Iterator[tuple[int, int]]:
    """Yield the byte ranges that these extents cover in a file of this size, without overlaps."""
    position = 0
    for first, count in sorted(extents):
        position = max(position, first * EXTENT_BYTES)
        end = min((first + count) * EXTENT_BYTES, size)
        if position < end:
            yield position, end
            position = end


def extent_bytes(extents: Iterable[tuple[int, int]], size: int) -> int:
    """Return the number of bytes that these extents cover in a file of this size."""
    return sum(end - start for start, end in extent_ranges(extents, size))
