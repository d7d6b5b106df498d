"""The dirty set: the names, attributes and file pages that the application has changed since some point.

An asynchronous replica periodically receives the current state of everything in the dirty set. A dirty object stays
located until it has been sent.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from hasys.directories.protocol.changes import (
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
from hasys.directories.protocol.storage_interfaces import ObjectStore

DIRTY_PAGE_BYTES = 1 << 14
"""The granularity at which file data is marked as dirty."""
ENTRY_BYTES = 256
"""The estimated transfer size of one name or of one object's attributes."""
FALLOC_FL_KEEP_SIZE = 1
"""With only this flag, or with none, fallocate(2) changes nothing that a reader can see except the size."""


@dataclass(slots=True)
class DirtyFile:
    """The changed pages, ranges and truncations of one file that an asynchronous replica has yet to receive.

    The attributes of an object with such an entry are always dirty as well.
    """

    pages: set[int] = field(default_factory=set)
    ranges: list[tuple[int, int]] = field(default_factory=list)
    """The start and end offsets of dirty ranges that are too large to track as pages."""
    layout_changes: list[Change] = field(default_factory=list)
    """Truncations and punched holes, which must be replayed before any data is written."""


class DirtySet:
    """The changed names, attributes and file pages that an asynchronous replica has yet to receive.

    It collects each change after the change has been applied locally.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self.names: dict[ObjectId, dict[bytes, None]] = {}
        """The dirty names, by directory."""
        self.fully_listed: set[ObjectId] = set()
        """The directories that may have lost unknown names. They are sent in full, and any name not sent is removed."""
        self.files: dict[ObjectId, DirtyFile] = {}
        self.created: set[ObjectId] = set()
        """The objects that the other replica has never had."""
        self.size = 0
        """The estimated number of bytes needed to send the whole set."""
        self._objects = objects
        self._pinned: set[ObjectId] = set()

    def __bool__(self) -> bool:
        return bool(self.names or self.files)

    # ---- changes

    def record_write(self, id: ObjectId, offset: int, size: int) -> None:
        """Mark the pages that a write has touched."""
        file = self.files.get(id)
        if file is None:
            file = self.mark_attributes_dirty(id)
        if not size:
            return
        first, last = offset // DIRTY_PAGE_BYTES, (offset + size - 1) // DIRTY_PAGE_BYTES
        if first == last:
            if first not in file.pages:
                file.pages.add(first)
                self.size += DIRTY_PAGE_BYTES
        else:
            new = set(range(first, last + 1)) - file.pages
            file.pages |= new
            self.size += len(new) * DIRTY_PAGE_BYTES

    def on_change(self, change: Change) -> None:
        """Mark everything that a change has touched."""
        match change:
            case Written(id, offset, data):
                self.record_write(id, offset, len(data))
            case Created(parent, name, id):
                self.created.add(id)
                self.mark_name_dirty(parent, name)
            case Linked(id, parent, name):
                self.mark_name_dirty(parent, name)
                if (location := self._objects.location(id)) is not None:
                    self.mark_name_dirty(
                        location.parent, location.name
                    )  # the other replica finds the object by this name
            case Removed(parent, name, id):
                self.mark_name_dirty(parent, name)
                self._release_if_unlinked(id)
            case Renamed(parent, name, to, new, _, replaced):
                self.mark_name_dirty(parent, name)
                self.mark_name_dirty(to, new)
                if replaced:
                    self._release_if_unlinked(replaced)
            case Allocated(id, mode):
                file = self.mark_attributes_dirty(id)
                if mode & ~FALLOC_FL_KEEP_SIZE:
                    file.layout_changes.append(change)
            case AttributesChanged(id, attributes):
                file = self.mark_attributes_dirty(id)
                if attributes.size is not None:
                    file.layout_changes.append(change)
            case XattrChanged(id):
                self.mark_attributes_dirty(id)

    def _release_if_unlinked(self, id: ObjectId) -> None:
        """Drop an object that has lost its last name, because the other replica no longer needs it.

        It must not search for another name: the change has been made, and a failure would keep it from every replica.
        """
        if id in self._pinned and self._objects.is_deleted(id):
            self.files.pop(id, None)
            self._pinned.discard(id)
            self._objects.forget(id)

    # ---- marking

    def mark_name_dirty(self, directory: ObjectId, name: bytes) -> None:
        """Mark a name that was added, removed or given to another object."""
        names = self.names.get(directory)
        if names is None:
            self.keep_addressable_by_id(directory)
            names = self.names[directory] = {}
        if name not in names:
            names[name] = None
            self.size += ENTRY_BYTES

    def mark_attributes_dirty(self, id: ObjectId) -> DirtyFile:
        """Mark the attributes of an object, and return its entry."""
        file = self.files.get(id)
        if file is None:
            self.keep_addressable_by_id(id)
            file = self.files[id] = DirtyFile()
            self.size += ENTRY_BYTES
        return file

    def mark_range_dirty(self, id: ObjectId, start: int, end: int) -> None:
        """Mark a large range of a file."""
        if start < end:
            self.mark_attributes_dirty(id).ranges.append((start, end))
            self.size += end - start

    def keep_addressable_by_id(self, id: ObjectId) -> None:
        """Keep a file or directory addressable by its ID, even if it is renamed, until this set is closed."""
        if id != ROOT and id not in self._pinned and self._objects.retain(id):
            self._pinned.add(id)

    def pin(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        """Like :meth:`keep_addressable_by_id` for an object with this name, but raises :class:`ApplyError`."""
        if id not in self._pinned:
            self._objects.locate(id, parent, name)
            self._pinned.add(id)

    def count(self) -> int:
        """Return the approximate number of dirty pages, files and names."""
        return self.size // DIRTY_PAGE_BYTES + len(self.files) + sum(map(len, self.names.values()))

    # ---- the whole set

    def add(self, other: DirtySet) -> None:
        """Merge in an older set that could not be sent, and close it."""
        for directory, names in other.names.items():
            self.keep_addressable_by_id(directory)
            self.names.setdefault(directory, {})  # A fully listed directory may have no names left.
            for name in names:
                self.mark_name_dirty(directory, name)
        self.fully_listed |= other.fully_listed
        self.created |= other.created
        for id, old in other.files.items():
            if id in other._pinned or id in self.files:
                new = self.mark_attributes_dirty(id)
                self.size += DIRTY_PAGE_BYTES * len(old.pages - new.pages) + sum(
                    end - start for start, end in old.ranges
                )
                new.pages |= old.pages
                new.ranges += old.ranges
                new.layout_changes[:0] = old.layout_changes
        other.close()

    def close(self) -> None:
        """Empty the set and release its objects, because it was sent or is obsolete."""
        for id in self._pinned:
            self._objects.forget(id)
        for held in (self._pinned, self.names, self.files, self.fully_listed, self.created):
            held.clear()
        self.size = 0


def contiguous_page_ranges(pages: set[int], max_bytes: int) -> Iterator[tuple[int, int]]:
    """Yield the start and end offsets of runs of adjacent pages in order, each at most ``max_bytes`` long."""
    start = end = -1
    for page in sorted(pages):
        if page * DIRTY_PAGE_BYTES != end or end - start >= max_bytes:
            if end > start:
                yield start, end
            start = page * DIRTY_PAGE_BYTES
        end = (page + 1) * DIRTY_PAGE_BYTES
    if end > start:
        yield start, end
