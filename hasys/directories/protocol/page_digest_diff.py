"""Reduce dirty ranges to the pages that really differ, by comparing digests with the asynchronous replica.

Only ranges from the write-intent log need this, because the log records whole extents. Writes that the primary has seen
itself are already tracked as pages.
"""

from collections.abc import Callable

from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.dirty_set import DIRTY_PAGE_BYTES, DirtySet
from hasys.directories.protocol.intent_cache import ancestor_locations
from hasys.directories.protocol.messages import CompareBlock, CompareReply, Located, ToReceiver
from hasys.directories.protocol.storage_interfaces import AccessError, ApplyError, ObjectStore

PAGES_PER_COMPARE = 4
"""The number of pages that one comparison covers."""
MAX_PENDING_COMPARES = 256
"""The maximum number of comparisons that wait for a reply."""


class BlockFilter:
    """Reduces dirty file ranges to the pages that differ, by comparing digests with the asynchronous replica.

    It filters the ranges of one dirty set, while the application continues to add to that set.
    """

    def __init__(
        self,
        objects: ObjectStore,
        dirty: DirtySet,
        max_id: ObjectId,
        send_location: Callable[[ToReceiver], None],
        send_compare: Callable[[ToReceiver], None],
    ) -> None:
        """Take the large file ranges out of the dirty set, to compare them with the asynchronous replica.

        Objects with an ID above ``max_id`` are skipped: the replica lacks them.
        """
        self._objects = objects
        self._dirty = dirty
        self._send_location = send_location
        self._send_compare = send_compare
        self._pending = 0
        self._located: set[ObjectId] = set()
        self._remaining = [
            (id, start, end)
            for id, file in dirty.files.items()
            if file.ranges and id <= max_id
            for start, end in file.ranges
        ]
        for id, _, _ in self._remaining:
            dirty.size -= sum(end - start for start, end in dirty.files[id].ranges)
            dirty.files[id].ranges.clear()

    def step(self) -> int | None:
        """Send one comparison, and return the number of bytes read.

        Returns 0 if replies have to arrive first, and None if the filter is done.
        """
        if not self._remaining:
            return 0 if self._pending else None
        if self._pending >= MAX_PENDING_COMPARES:
            return 0
        id, start, end = self._remaining.pop()
        stop = min(end, start + PAGES_PER_COMPARE * DIRTY_PAGE_BYTES)
        if stop < end:
            self._remaining.append((id, stop, end))
        try:
            if self._announce_location(id):
                self._send_compare(CompareBlock(id, start, stop - start, self._objects.digest(id, start, stop - start)))
                self._pending += 1
        except AccessError:
            raise
        except ApplyError:
            pass  # it has lost its last name, and that change is already marked
        return stop - start

    def _announce_location(self, id: ObjectId) -> bool:
        """Send the location of an object and of its ancestors. Return False if it has no name."""
        chain, named = ancestor_locations(self._objects, id, self._located)
        for link_id, location in chain if named else ():
            self._located.add(link_id)
            self._send_location(Located(link_id, location.parent, location.name))
        return named

    def on_reply(self, message: CompareReply) -> None:
        """Mark a compared range as dirty if it differs."""
        self._pending -= 1
        if not message.same:
            self._dirty.record_write(message.id, message.offset, message.size)
