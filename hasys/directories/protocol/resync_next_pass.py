"""Collect the work for the next pass of a resync, and follow its objects while the application moves them."""

from collections import OrderedDict
from dataclasses import replace

from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.resync_queue import ALL_EXTENTS

MAX_REMEMBERED_LINKS = 1 << 14
"""More than an application creates between the link and the unlink that move a file."""


class NextPass:
    """The records for the next pass. A move takes memory only if it concerns an object that has work."""

    def __init__(self) -> None:
        self.records: dict[IntentRecord, None] = {}
        self.trees: set[ObjectId] = set()
        """The objects that will be compared with everything below them."""
        self.moved: dict[ObjectId, IntentRecord] = {}
        """The latest name of each moved object that has work or leads to work."""
        self._followed: set[ObjectId] = set()
        self._deleted: set[ObjectId] = set()

    def add(self, record: IntentRecord) -> None:
        """Schedule work."""
        self.records[record] = None
        self._followed.update(record.ancestors, (record.id,))
        if record.extent_count == ALL_EXTENTS:
            self.trees.add(record.id)

    def on_moved(self, latest: IntentRecord, has_work: bool) -> None:
        """Note an object's new name. ``has_work`` says whether the current pass may still need the object."""
        if has_work or latest.id in self._followed:
            self.moved[latest.id] = latest
            self._followed.update(latest.ancestors, (latest.id,))

    def on_deleted(self, id: ObjectId) -> None:
        """Note that an object has lost its last name."""
        if id in self._followed:
            self._deleted.add(id)

    def drop_deleted(self) -> None:
        """Drop the records of deleted objects, for which the pass would otherwise search the whole tree."""
        self.records = {record: None for record in self.records if record.id not in self._deleted}

    def follow_moves(self) -> bool:
        """Add records with the latest names. Return whether a search is needed, because an ancestor has moved."""
        needs_search = False
        for record in list(self.records) if self.moved else ():
            latest = self.moved.get(record.id, record)
            current = replace(latest, first_extent=record.first_extent, extent_count=record.extent_count)
            self.records.pop(current, None)  # A plan uses the last name, and the object may have had this one before.
            self.add(current)
            needs_search |= not self.moved.keys().isdisjoint(latest.ancestors)
        return needs_search


class RecentLinks:
    """The latest hard links that the application has created during a resync."""

    def __init__(self) -> None:
        self._records: OrderedDict[ObjectId, IntentRecord] = OrderedDict()

    def add(self, record: IntentRecord) -> None:
        """Remember a new name of a file, and forget the oldest file if there are too many."""
        self._records[record.id] = record
        if len(self._records) > MAX_REMEMBERED_LINKS:
            self._records.popitem(last=False)

    def get(self, id: ObjectId) -> IntentRecord | None:
        """Return a file's new name, if any. If it may have been forgotten, return a record that causes a search."""
        is_full = len(self._records) == MAX_REMEMBERED_LINKS
        return self._records.get(id, IntentRecord(id, hard_linked=True) if is_full else None)
