"""What a join has to do, object by object."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from stat import S_ISDIR

from hasys.replication.changes import ROOT, Id
from hasys.replication.outside import Record
from hasys.replication.port import EXTENT, SMALL, Depth, Entry, Objects

SET_ASIDE = "the file is set aside first"
"""Not a fault: the other copy keeps what it had, and wants the file anew."""
NAMES = 64
"""Names of a directory that are compared together."""
FEW = 16
"""The same while the application changes something: it waits for no more than these."""
SENT = 16
"""Small files that are sent in one turn."""
WINDOW = 32
"""So many questions are on their way at once."""
ALL = 1 << 40
"""More extents than a file has."""


@dataclass(slots=True)
class Count:
    """How far a join is: bytes and files."""

    size: int = 0
    files: int = 0
    wanted: int = 0
    """Bytes of the files that were taken up so far, and how many these are."""
    taken: int = 0

    def took(self, size: int, files: int = 1) -> None:
        """There is something to do at a file, or some."""
        self.wanted += size
        self.taken += files

    def passed(self, size: int, files: int = 1) -> None:
        """And it was done at once."""
        self.took(size, files)
        self.size += size
        self.files += files


@dataclass(slots=True)
class Work:
    """What is to be done at one object."""

    extents: list[tuple[int, int]] = field(default_factory=list)
    deep: bool = False
    """All below it, as if it were new."""
    linked: bool = False


class Plan:
    """All of that, and how to get there."""

    def __init__(self, records: Iterable[Record] = (), lost: Mapping[Id, Work] | None = None) -> None:
        """``lost``: what an earlier plan did not find."""
        self.work = dict(lost or {})
        self.below: dict[Id, dict[Id, bytes]] = {}
        """What leads to it, or is it, in each directory on the way; with its name if that is known."""
        for record in records:
            work = self.work.setdefault(record.id, Work())
            work.linked |= record.linked
            work.deep |= record.count == ALL
            if record.count:
                work.extents.append((record.first, record.count))
            for parent, id in zip((ROOT, *record.above), record.above, strict=False):
                self.below.setdefault(parent, {}).setdefault(id, b"")
            if record.id != ROOT:
                self.below.setdefault((ROOT, *record.above)[-1], {})[record.id] = record.name

    def names(self, objects: Objects, directory: Id) -> Iterable[bytes]:
        """Those in a directory that may lead on."""
        below = self.below.get(directory, {})
        names = {name for name in below.values() if name}
        unknown = [id for id, name in below.items() if not name]
        if unknown:
            names.update(objects.names(directory, folders=all(id in self.below for id in unknown)))
        return names


@dataclass(slots=True, eq=False)
class Directory:
    """Its names are compared, or only passed through."""

    id: Id
    above: tuple[Id, ...]
    """From the root to it, itself included; without the root."""
    deep: bool
    """All below it is compared."""
    compared: bool
    depth: Depth
    """What its entries are asked for."""
    names: list[bytes] | None = None
    """Those that are still to be looked at, the last one first; None: it was not looked into yet."""
    asked: list[Sequence[Entry]] = field(default_factory=list)
    """Parts whose answer has yet to come, the oldest first."""
    parts: int = 0
    """Those that are not done."""
    late: bool = False
    """A link is still to be added."""


@dataclass(slots=True)
class Part:
    """Some of a directory's entries, with what the other copy says of them."""

    directory: Directory
    entries: Sequence[Entry]
    missing: AbstractSet[bytes] = frozenset()
    different: AbstractSet[bytes] = frozenset()
    at: int = 0

    def skim(self, clear: bool, work: Mapping[Id, Work], count: Count) -> None:
        """Leave only entries at which there may be something to do: most are equal, and cost no more than this."""
        entries, other = self.entries, self.missing | self.different
        if clear:
            self.entries = [entry for entry in entries if S_ISDIR(entry.mode)]
        elif self.directory.depth == Depth.BYTES:
            left = self.entries = [
                entry
                for entry in entries
                if entry.size > SMALL
                or entry.links > 1
                or S_ISDIR(entry.mode)
                or entry.name in other
                or entry.id in work
            ]
            size = sum([entry.size for entry in entries]) - sum([entry.size for entry in left])
            count.passed(size, len(entries) - len(left))

    def doubtful(self, newest: Id, work: Mapping[Id, Work]) -> list[Record]:
        """What differs, and is not newer than the list, nor in it: for the other copy's own list."""
        return [
            Record(entry.id, self.directory.above, 0, 0 if S_ISDIR(entry.mode) else ALL, name=entry.name)
            for entry in self.entries
            if entry.name in self.missing or entry.name in self.different
            if entry.id <= newest and entry.id not in work
        ]


@dataclass(slots=True, eq=False)
class File:
    """Its bytes are compared, or all sent."""

    id: Id
    ranges: list[tuple[int, int, bool]]
    """From where to where, the last one first; and whether there may be holes."""
    fresh: bool
    linked: bool
    open: int = 1
    """Questions without an answer, pieces still to send, and one until all ranges were looked at."""
    written: bool = False
    """Whether any of its bytes were sent."""


def ranges(extents: Iterable[tuple[int, int]], size: int) -> Iterator[tuple[int, int]]:
    """Where these extents lie in a file of that size, each byte once."""
    at = 0
    for first, count in sorted(extents):
        at = max(at, first * EXTENT)
        end = min((first + count) * EXTENT, size)
        if at < end:
            yield at, end
            at = end


def size_of(extents: Iterable[tuple[int, int]], size: int) -> int:
    """How many bytes that are."""
    return sum(end - start for start, end in ranges(extents, size))
