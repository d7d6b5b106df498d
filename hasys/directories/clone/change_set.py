"""The names, attributes and pages of one replicated directory that a clone has yet to copy.

Objects are identified by inode, so a set needs no paths, stays valid when they are renamed, and keeps none in use.
"""

import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from hasys.directories.protocol.storage_interfaces import EXTENT_BYTES, RESYNC_PAGE_BYTES

type Key = int
"""An inode number and a file type. A new object that gets the key of a deleted one counts as a change of that one."""
NO_TAIL = 1 << 63
_MAX_RANGE_BYTES = 1 << 30
"""A longer range, which can only be a hole, marks the rest of its file."""


def make_key(inode: int, kind: int) -> Key:
    return inode << 4 | kind


def key_of(status: os.stat_result) -> Key:
    return make_key(status.st_ino, status.st_mode >> 12)


def kind_of(key: Key) -> int:
    """Return the file type, as in a directory entry."""
    return key & 15


@dataclass(slots=True)
class ObjectChanges:
    """What may have changed in one object besides its attributes and its size."""

    tail: int = NO_TAIL
    """The offset from which all data may have changed. For a directory, 0 stands for all of its names."""
    pages: dict[int, int] = field(default_factory=dict)
    """A bit for each changed page, by extent."""

    def ranges_in(self, extent: int) -> Iterator[tuple[int, int]]:
        """Yield the start and the end offset of each run of changed pages in an extent."""
        bits, base = self.pages[extent], extent * EXTENT_BYTES - RESYNC_PAGE_BYTES
        while bits:
            lowest = bits & -bits
            carried = bits + lowest  # The carry stops at the first page after the run.
            after = carried & -carried
            yield base + lowest.bit_length() * RESYNC_PAGE_BYTES, base + after.bit_length() * RESYNC_PAGE_BYTES
            bits &= carried


class ChangeSet:
    """A set of changes with a bounded size. At its limit it becomes coarser, and finally incomplete."""

    def __init__(self, limit: int, *, is_complete: bool = True) -> None:
        """``limit`` counts names, objects and extents. Each takes up to 300 bytes."""
        self.names: dict[Key, set[bytes]] = {}
        self.objects: dict[Key, ObjectChanges] = {}
        self.is_complete = is_complete
        """False if changes are missing, so that only a walk of the whole tree finds them all."""
        self._limit, self._size = limit, 0

    def add_name(self, directory: Key, name: bytes) -> None:
        """Record that a name was added, removed or given to another object."""
        names = self.names.setdefault(directory, set())
        self._size += name not in names
        names.add(name)

    def add_object(self, key: Key, tail: int = NO_TAIL) -> ObjectChanges:
        """Record a change of attributes, and of everything from the offset ``tail`` on."""
        if (changes := self.objects.get(key)) is None:
            changes = self.objects[key] = ObjectChanges()
            self._size += 1
        changes.tail = min(changes.tail, tail)
        return changes

    def add_range(self, key: Key, offset: int, size: int) -> None:
        changes = self.add_object(key, offset if size > _MAX_RANGE_BYTES else NO_TAIL)
        end = min(offset + size, changes.tail)
        while offset < end:
            extent, start = divmod(offset, EXTENT_BYTES)
            length = min(end - offset, EXTENT_BYTES - start)
            first, last = start // RESYNC_PAGE_BYTES, (start + length - 1) // RESYNC_PAGE_BYTES
            self._add_pages(changes, extent, (2 << last) - (1 << first))
            offset += length

    def _add_pages(self, changes: ObjectChanges, extent: int, bits: int) -> None:
        self._size += extent not in changes.pages
        changes.pages[extent] = changes.pages.get(extent, 0) | bits

    def enforce_limit(self) -> None:
        """Replace the names by their directories if the set is too large, and give up if that is not enough."""
        if self._size <= self._limit:
            return
        for directory, names in self.names.items():
            self._size -= len(names)
            self.add_object(directory, 0)
        self.names = {}
        if self._size > self._limit * 3 // 4:
            self.objects, self._size, self.is_complete = {}, 0, False

    def merge(self, other: ChangeSet) -> None:
        self.is_complete &= other.is_complete
        for directory, names in other.names.items():
            for name in names:
                self.add_name(directory, name)
        for key, theirs in other.objects.items():
            changes = self.add_object(key, theirs.tail)
            for extent, bits in theirs.pages.items():
                self._add_pages(changes, extent, bits)
        self.enforce_limit()

    def to_json(self) -> dict[str, Any]:
        """Return the form in which a worker sends the set to a clone process, which may have another version."""
        return {
            "complete": self.is_complete,
            "names": [(key, b"/".join(names).decode("latin-1")) for key, names in self.names.items()],
            "objects": [
                (key, changes.tail, list(changes.pages), list(map(hex, changes.pages.values())))
                for key, changes in self.objects.items()
            ],
        }

    def merge_json(self, value: dict[str, Any]) -> None:
        other = ChangeSet(self._limit, is_complete=value["complete"])
        other.names = {key: set(names.encode("latin-1").split(b"/")) for key, names in value["names"]}
        for key, tail, extents, bitmaps in value["objects"]:
            other.objects[key] = ObjectChanges(tail, {e: int(b, 16) for e, b in zip(extents, bitmaps, strict=True)})
        self.merge(other)
