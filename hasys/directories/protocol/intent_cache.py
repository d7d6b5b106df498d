"""An in-memory index of the newest write-intent log segment, so that most changes need no new record."""

from collections.abc import Container, Sequence

from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.storage_interfaces import (
    EXTENT_BYTES,
    Location,
    ObjectStore,
    Touched,
    TouchedDirectory,
    TouchedRange,
)

SEQUENTIAL_EXTENTS = 16
"""The number of extents that are logged at once when a file is written sequentially."""
LONG_RANGE_EXTENTS = 4096
"""A longer range is indexed as a whole. A truncation or an ``fallocate`` may name exabytes.

It must not fit into a region of the announcer, which adds only extents.
"""
_MAX_RECORD_EXTENTS = 1 << 39
"""This keeps an ``extent_count`` below the values that have a special meaning, which start at ``ALL_EXTENTS``."""
_ATTRIBUTES_KEY = -1


class IntentCache:
    """An in-memory index of the directories and file extents that one write-intent log segment covers.

    The caller numbers its appends to the log. The cache stores the append number of each record, so that a change can
    wait until that append is durable. The native fast path reads the attributes by name.
    """

    __slots__ = ("_long_ranges", "directories", "extents", "newest")

    def __init__(self, newest: ObjectId) -> None:
        """Create an empty cache. Objects with an ID greater than ``newest`` are newer than the segment and need no
        records.
        """
        self.newest = newest
        self.directories: dict[ObjectId, int] = {}
        self.extents: dict[ObjectId, dict[int, int]] = {}
        self._long_ranges: dict[TouchedRange, int] = {}
        """The append number of each long range. A later change inside one gets a record of its own."""

    def __bool__(self) -> bool:
        return bool(self.directories or self.extents)

    def required_durable_append_number(self, touched: Sequence[Touched]) -> int:
        """Return the number of the last write-intent log append that must be on disk before a change is made.

        Returns 0 if the change needs no record, and -1 if some record is still missing.
        """
        last, newest = 0, self.newest
        for item in touched:
            if type(item) is TouchedRange:
                if item.id > newest:
                    continue
                append_numbers = self.extents.get(item.id)
                if append_numbers is None:
                    return -1
                last = max(last, append_numbers[_ATTRIBUTES_KEY])
                if item.length > LONG_RANGE_EXTENTS * EXTENT_BYTES:
                    if item not in self._long_ranges:
                        return -1
                    last = max(last, self._long_ranges[item])
                elif item.length:
                    for extent in range(
                        item.offset // EXTENT_BYTES, (item.offset + item.length - 1) // EXTENT_BYTES + 1
                    ):
                        append_number = append_numbers.get(extent)
                        if append_number is None:
                            return -1
                        if append_number > last:
                            last = append_number
            elif isinstance(item, TouchedDirectory) and item.directory <= newest:
                append_number = self.directories.get(item.directory)
                if append_number is None:
                    return -1
                last = max(last, append_number)
        return last

    def add_unlogged_intents(self, touched: Sequence[Touched], append_number: int) -> list[tuple[ObjectId, int, int]]:
        """Add the directories and extents that a change touches and that the write-intent log does not cover yet.

        Assign the new records to the log append ``append_number``, and return the ID, first extent and extent count of
        each.
        """
        added = []
        for item in touched:
            if isinstance(item, TouchedDirectory):
                if item.directory <= self.newest and item.directory not in self.directories:
                    self.directories[item.directory] = append_number
                    added.append((item.directory, 0, 0))
            elif item.id <= self.newest:
                added += self._add_range(item, append_number)
        return added

    def add_announced(self, record: IntentRecord) -> None:
        """Add the extents of a record that needs no append, because a durable provisional record covers them."""
        append_numbers = self.extents[record.id]
        for extent in range(record.first_extent, record.first_extent + record.extent_count):
            append_numbers.setdefault(extent, 0)

    def _add_range(self, item: TouchedRange, append_number: int) -> list[tuple[ObjectId, int, int]]:
        append_numbers = self.extents.setdefault(item.id, {})
        is_first_record = _ATTRIBUTES_KEY not in append_numbers
        append_numbers.setdefault(_ATTRIBUTES_KEY, append_number)
        if not item.length:
            return [(item.id, 0, 0)] if is_first_record else []
        first, last = item.offset // EXTENT_BYTES, (item.offset + item.length - 1) // EXTENT_BYTES
        if item.length > LONG_RANGE_EXTENTS * EXTENT_BYTES:
            starts = () if item in self._long_ranges else range(first, last + 1, _MAX_RECORD_EXTENTS)
            self._long_ranges.setdefault(item, append_number)
            return [(item.id, start, min(_MAX_RECORD_EXTENTS, last + 1 - start)) for start in starts]
        if first - 1 in append_numbers and first:
            last = max(last, first + SEQUENTIAL_EXTENTS - 1)
        new = [extent for extent in range(first, last + 1) if extent not in append_numbers]
        if not new:
            return []
        for extent in new:
            append_numbers[extent] = append_number
        return [(item.id, new[0], new[-1] - new[0] + 1)]


def build_record(objects: ObjectStore, id: ObjectId, first: int = 0, count: int = 0) -> IntentRecord:
    """Return a record for a located object, with its current location and whether it has other hard links."""
    location = objects.location(id)
    if location is None:
        return IntentRecord(id, (), first, count)
    ancestors: list[ObjectId] = []
    parent: Location | None = location
    while parent is not None and parent.parent != ROOT:
        ancestors.append(parent.parent)
        parent = objects.location(parent.parent)
    return IntentRecord(id, tuple(reversed(ancestors)), first, count, location.links > 1, location.name)


def ancestor_locations(
    objects: ObjectStore, id: ObjectId, known_ids: Container[ObjectId]
) -> tuple[list[tuple[ObjectId, Location]], bool]:
    """Return the locations of a located object and its ancestors up to the first known one, topmost first.

    The second result is False if the chain ends at an object that has no name. Raises :class:`ApplyError`.
    """
    chain: list[tuple[ObjectId, Location]] = []
    while id != ROOT and id not in known_ids:
        location = objects.location(id)
        if location is None:
            return chain[::-1], False
        chain.append((id, location))
        id = location.parent
    return chain[::-1], True


def build_records(objects: ObjectStore, added: Sequence[tuple[ObjectId, int, int]]) -> tuple[IntentRecord, ...]:
    """Return the log records for the result of :meth:`IntentCache.add_unlogged_intents`."""
    return tuple([build_record(objects, *item) for item in added])
