"""Log directories ahead of a recursive removal, which would otherwise wait for one sync of the log per directory.

An extra record is always safe. It only makes a resync compare one more directory.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, suppress
from itertools import islice

from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.protocol.intent_cache import IntentCache
from hasys.directories.protocol.storage_interfaces import ApplyError, ObjectStore, TouchedDirectory

MIN_DIRECTORIES, MAX_DIRECTORIES = 16, 256
"""The number of directories that are logged ahead at first, and at most. It doubles while the removal continues."""
RECENT_DIRECTORIES = 4
MAX_DEPTH = 32
"""The number of levels that one search descends."""
PAUSE_DIRECTORIES = 64
"""The number of directories without a search after one has read the disk. All clients wait for such a read."""


class RemovalLookahead:
    """Recognizes a recursive removal, and finds the directories that it is likely to reach next.

    A removal is in progress if one of the last directories that needed a record is gone when another one needs one.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self._cover: IntentCache | None = None
        self._recent: deque[ObjectId] = deque(maxlen=RECENT_DIRECTORIES)
        self._count = MIN_DIRECTORIES
        self._pause = 0
        self.disk_reads: Callable[[], int] = lambda: 0
        """Returns a counter of the event loop's reads from the disk."""

    def add_records(self, cover: IntentCache, record: IntentRecord, append_number: int) -> Sequence[IntentRecord]:
        """Return the records to append together with that of a directory, after adding them to ``cover``."""
        if cover is not self._cover:
            self._cover, self._count = cover, MIN_DIRECTORIES
            self._recent.clear()
        if record.id == ROOT:
            return ()
        self._recent.append(record.id)
        self._pause = max(0, self._pause - 1)
        if self._pause or not any(map(self._is_gone, self._recent)):
            return ()
        count, self._count = self._count, min(2 * self._count, MAX_DIRECTORIES)
        records: list[IntentRecord] = []
        reads = self.disk_reads()
        with suppress(ApplyError), closing(self._find_unlogged(cover, record)) as found:
            for ahead in islice(found, count):
                cover.add_unlogged_intents((TouchedDirectory(ahead.id),), append_number)
                records.append(ahead)
                if self.disk_reads() != reads:
                    self._pause = PAUSE_DIRECTORIES
                    break
        return records

    def _is_gone(self, directory: ObjectId) -> bool:
        try:
            return self._objects.location(directory) is None
        except ApplyError:
            return True

    def _find_unlogged(self, cover: IntentCache, record: IntentRecord) -> Generator[IntentRecord]:
        """Yield the unlogged directories below the record's directory, and then those below its ancestors.

        Only ancestors that are logged themselves count, because the removal has already changed those.
        """
        path = (*record.ancestors, record.id)
        for depth in range(len(path), 0, -1):
            if not _is_unlogged(cover, path[depth - 1]):
                yield from self._descend(cover, path[:depth], MAX_DEPTH)

    def _descend(self, cover: IntentCache, path: tuple[ObjectId, ...], levels: int) -> Iterator[IntentRecord]:
        """Yield the unlogged directories below the last one of ``path``, without entering logged ones."""
        objects, parent = self._objects, path[-1]
        for name in objects.list_names(parent, directories_only=True) if levels else ():
            for entry in objects.entries(parent, (name,)):
                if _is_unlogged(cover, entry.id):
                    yield IntentRecord(entry.id, path, name=name)
                    objects.locate(entry.id, parent, name)
                    try:
                        yield from self._descend(cover, (*path, entry.id), levels - 1)
                    finally:
                        objects.forget(entry.id)


def _is_unlogged(cover: IntentCache, directory: ObjectId) -> bool:
    return cover.required_durable_append_number((TouchedDirectory(directory),)) < 0
