"""What a join has to do, object by object."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from stat import S_ISDIR

from hasys.replication.changes import ROOT, ObjectId
from hasys.replication.outside import IntentRecord
from hasys.replication.port import EXTENT_BYTES, SMALL_FILE_BYTES, DigestDepth, DirEntry, ObjectStore

BACKED_UP_REASON = "the file is set aside first"
"""Not a fault: the other copy keeps what it had, and wants the file anew."""
LISTING_SIZE = 64
"""Names of a directory that are compared together."""
LISTING_SIZE_UNDER_LOAD = 16
"""The same while the application changes something: it waits for no more than these."""
FILES_PER_STEP = 16
"""Small files that are sent in one turn."""
MAX_PENDING_REQUESTS = 32
"""So many questions are on their way at once."""
ALL_EXTENTS = 1 << 40
"""More extents than a file has."""


@dataclass(slots=True)
class ResyncCounters:
    """How far a join is: bytes and files."""

    bytes_done: int = 0
    files_done: int = 0
    bytes_found: int = 0
    """Bytes of the files that were taken up so far, and how many these are."""
    files_found: int = 0

    def add_found(self, size: int, files: int = 1) -> None:
        """There is something to do at a file, or some."""
        self.bytes_found += size
        self.files_found += files

    def add_completed(self, size: int, files: int = 1) -> None:
        """And it was done at once."""
        self.add_found(size, files)
        self.bytes_done += size
        self.files_done += files


@dataclass(slots=True)
class ObjectWork:
    """What is to be done at one object."""

    extents: list[tuple[int, int]] = field(default_factory=list)
    recursive: bool = False
    """All below it, as if it were new."""
    hard_linked: bool = False


class ResyncPlan:
    """All of that, and how to get there."""

    def __init__(
        self, records: Iterable[IntentRecord] = (), not_found: Mapping[ObjectId, ObjectWork] | None = None
    ) -> None:
        """``not_found``: what an earlier plan did not find."""
        self.work = dict(not_found or {})
        self.children: dict[ObjectId, dict[ObjectId, bytes]] = {}
        """What leads to it, or is it, in each directory on the way; with its name if that is known."""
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

    def names_to_visit(self, objects: ObjectStore, directory: ObjectId) -> Iterable[bytes]:
        """Those in a directory that may lead on."""
        children = self.children.get(directory, {})
        names = {name for name in children.values() if name}
        unknown = [id for id, name in children.items() if not name]
        if unknown:
            names.update(objects.list_names(directory, directories_only=all(id in self.children for id in unknown)))
        return names


@dataclass(slots=True, eq=False)
class DirectoryScan:
    """Its names are compared, or only passed through."""

    id: ObjectId
    ancestors: tuple[ObjectId, ...]
    """From the root to it, itself included; without the root."""
    recursive: bool
    """All below it is compared."""
    compared: bool
    depth: DigestDepth
    """What its entries are asked for."""
    names: list[bytes] | None = None
    """Those that are still to be looked at, the last one first; None: it was not looked into yet."""
    awaiting_reply: list[Sequence[DirEntry]] = field(default_factory=list)
    """Parts whose answer has yet to come, the oldest first."""
    open_chunks: int = 0
    """Those that are not done."""
    has_deferred_links: bool = False
    """A link is still to be added."""


@dataclass(slots=True)
class EntryChunk:
    """Some of a directory's entries, with what the other copy says of them."""

    directory: DirectoryScan
    entries: Sequence[DirEntry]
    missing: AbstractSet[bytes] = frozenset()
    different: AbstractSet[bytes] = frozenset()
    position: int = 0

    def drop_unchanged(self, clearing: bool, work: Mapping[ObjectId, ObjectWork], counters: ResyncCounters) -> None:
        """Leave only entries at which there may be something to do: most are equal, and cost no more than this."""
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
            counters.add_completed(size, len(entries) - len(remaining))

    def unlogged_records(self, max_id: ObjectId, work: Mapping[ObjectId, ObjectWork]) -> list[IntentRecord]:
        """What differs, and is not newer than the list, nor in it: for the other copy's own list."""
        return [
            IntentRecord(
                entry.id, self.directory.ancestors, 0, 0 if S_ISDIR(entry.mode) else ALL_EXTENTS, name=entry.name
            )
            for entry in self.entries
            if entry.name in self.missing or entry.name in self.different
            if entry.id <= max_id and entry.id not in work
        ]


@dataclass(slots=True, eq=False)
class FileTransfer:
    """Its bytes are compared, or all sent."""

    id: ObjectId
    ranges: list[tuple[int, int, bool]]
    """From where to where, the last one first; and whether there may be holes."""
    is_new: bool
    hard_linked: bool
    open: int = 1
    """Questions without an answer, pieces still to send, and one until all ranges were looked at."""
    written: bool = False
    """Whether any of its bytes were sent."""


def extent_ranges(extents: Iterable[tuple[int, int]], size: int) -> Iterator[tuple[int, int]]:
    """Where these extents lie in a file of that size, each byte once."""
    position = 0
    for first, count in sorted(extents):
        position = max(position, first * EXTENT_BYTES)
        end = min((first + count) * EXTENT_BYTES, size)
        if position < end:
            yield position, end
            position = end


def extent_bytes(extents: Iterable[tuple[int, int]], size: int) -> int:
    """How many bytes that are."""
    return sum(end - start for start, end in extent_ranges(extents, size))
