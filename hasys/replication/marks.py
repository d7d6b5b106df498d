"""What the application has touched since some moment: names, attributes, and blocks of files.

A copy that is behind gets from time to time how all of that is now. What is marked stays found until it was told.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from hasys.replication.changes import (
    ROOT,
    Allocated,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
    XattrChanged,
)
from hasys.replication.port import ApplyError, ObjectStore

PAGE_BYTES = 1 << 14
"""Bytes of a file that are marked together."""
ENTRY_BYTES = 256
"""So much as bytes counts what is told of a name, or of an object."""
FALLOC_FL_KEEP_SIZE = 1
"""``FALLOC_FL_KEEP_SIZE``: alone, or without any flag, nothing that can be read differs but the size."""


@dataclass(slots=True)
class DirtyFile:
    """Of an object whose attributes may differ, what else may."""

    pages: set[int] = field(default_factory=set)
    ranges: list[tuple[int, int]] = field(default_factory=list)
    """From where to where: too much for single pages."""
    layout_changes: list[Change] = field(default_factory=list)
    """It was cut off, or got holes: to be done again before any bytes."""


class DirtySet:
    """Hears of each change after it was made."""

    def __init__(self, objects: ObjectStore) -> None:
        self.names: dict[ObjectId, dict[bytes, None]] = {}
        """By directory."""
        self.fully_listed: set[ObjectId] = set()
        """Directories that may have lost names of which nobody knows: what is not told is gone."""
        self.files: dict[ObjectId, DirtyFile] = {}
        self.created: set[ObjectId] = set()
        """Objects that the other copy never had."""
        self.size = 0
        """Bytes that it takes to tell all of it, roughly."""
        self._objects = objects
        self._pinned: set[ObjectId] = set()

    def __bool__(self) -> bool:
        return bool(self.names or self.files)

    # ---- what happens ----

    def wrote(self, id: ObjectId, offset: int, size: int) -> None:
        """Bytes of a file."""
        file = self.files.get(id)
        if file is None:
            file = self.mark_object(id)
        if not size:
            return
        first, last = offset // PAGE_BYTES, (offset + size - 1) // PAGE_BYTES
        if first == last:
            if first not in file.pages:
                file.pages.add(first)
                self.size += PAGE_BYTES
        else:
            new = set(range(first, last + 1)) - file.pages
            file.pages |= new
            self.size += len(new) * PAGE_BYTES

    def on_change(self, change: Change) -> None:
        """All that :mod:`.changes` knows."""
        match change:
            case Written(id, offset, data):
                self.wrote(id, offset, len(data))
            case Created(parent, name, id):
                self.created.add(id)
                self.name(parent, name)
            case Linked(id, parent, name):
                self.name(parent, name)
                if (location := self._objects.location(id)) is not None:
                    self.name(location.parent, location.name)  # where the other copy finds it
            case Removed(parent, name, id):
                self.name(parent, name)
                self._release_if_unlinked(id)
            case Renamed(parent, name, to, new, _, replaced):
                self.name(parent, name)
                self.name(to, new)
                if replaced:
                    self._release_if_unlinked(replaced)
            case Allocated(id, mode):
                file = self.mark_object(id)
                if mode & ~FALLOC_FL_KEEP_SIZE:
                    file.layout_changes.append(change)
            case AttributesChanged(id, attributes):
                file = self.mark_object(id)
                if attributes.size is not None:
                    file.layout_changes.append(change)
            case XattrChanged(id):
                self.mark_object(id)

    def _release_if_unlinked(self, id: ObjectId) -> None:
        """Nobody else has to have it any more."""
        if id in self._pinned and self._objects.location(id) is None:
            self.files.pop(id, None)
            self._pinned.discard(id)
            self._objects.forget(id)

    # ---- marks ----

    def name(self, directory: ObjectId, name: bytes) -> None:
        """It came, went, or belongs to something else."""
        names = self.names.get(directory)
        if names is None:
            self.pin(directory)
            names = self.names[directory] = {}
        if name not in names:
            names[name] = None
            self.size += ENTRY_BYTES

    def mark_object(self, id: ObjectId) -> DirtyFile:
        """Its attributes may differ."""
        file = self.files.get(id)
        if file is None:
            self.pin(id)
            file = self.files[id] = DirtyFile()
            self.size += ENTRY_BYTES
        return file

    def mark_range(self, id: ObjectId, start: int, end: int) -> None:
        """Many bytes of a file."""
        if start < end:
            self.mark_object(id).ranges.append((start, end))
            self.size += end - start

    def pin(self, id: ObjectId) -> None:
        """It stays found, wherever it goes."""
        if id == ROOT or id in self._pinned:
            return
        with suppress(ApplyError):
            location = self._objects.location(id)
            if location is not None:
                self._objects.locate(id, location.parent, location.name)
                self._pinned.add(id)

    def count(self) -> int:
        """How many there are, roughly."""
        return self.size // PAGE_BYTES + len(self.files) + sum(map(len, self.names.values()))

    # ---- all of it ----

    def add(self, other: DirtySet) -> None:
        """What was to be told and was not. ``other`` is over."""
        for directory, names in other.names.items():
            for name in names:
                self.name(directory, name)
        self.fully_listed |= other.fully_listed
        self.created |= other.created
        for id, old in other.files.items():
            if id in other._pinned or id in self.files:
                new = self.mark_object(id)
                self.size += PAGE_BYTES * len(old.pages - new.pages) + sum(end - start for start, end in old.ranges)
                new.pages |= old.pages
                new.ranges += old.ranges
                new.layout_changes[:0] = old.layout_changes
        other.close()

    def close(self) -> None:
        """Everything was told, or counts no more."""
        for id in self._pinned:
            self._objects.forget(id)
        for held in (self._pinned, self.names, self.files, self.fully_listed, self.created):
            held.clear()
        self.size = 0


def page_runs(pages: set[int], max_bytes: int) -> Iterator[tuple[int, int]]:
    """From where to where, in order: pages beside each other together, up to so many bytes."""
    start = end = -1
    for page in sorted(pages):
        if page * PAGE_BYTES != end or end - start >= max_bytes:
            if end > start:
                yield start, end
            start = page * PAGE_BYTES
        end = (page + 1) * PAGE_BYTES
    if end > start:
        yield start, end
