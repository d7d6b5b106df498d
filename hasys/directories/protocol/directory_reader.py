"""Supply a resync with the names of its directories, in chunks whose entries are already in the cache."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from hasys.directories.protocol.name_snapshots import NameSnapshot, update_sorted
from hasys.directories.protocol.read_ahead import PendingRead, ReadAhead
from hasys.directories.protocol.resync_queue import LISTING_SIZE, DirectoryScan, NameSelection
from hasys.directories.protocol.storage_interfaces import DigestDepth

MAX_CONCURRENT_LISTINGS = 8
"""The number of directories that are listed at once. All their names are then in memory."""


@dataclass(slots=True)
class _ChunkRead:
    directory: DirectoryScan
    last: bytes | None
    """The last name of the chunk, or None if the chunk has all remaining names."""
    read: PendingRead


class DirectoryReader:
    """Lists directories and reads their entries ahead, deepest directory first."""

    def __init__(
        self,
        read_ahead: ReadAhead,
        select: Callable[[DirectoryScan], NameSelection],
        start_filter: Callable[[DirectoryScan, list[bytes]], bool],
    ) -> None:
        """Start without any directory.

        ``select`` is called when a directory's turn has come, and returns which of its names are needed.
        ``start_filter`` gets the result of a listing, and returns True to keep the directory until :meth:`resume`.
        """
        self._start_filter = start_filter
        self._filtering: set[DirectoryScan] = set()
        self._read_ahead = read_ahead
        self._snapshots = read_ahead.snapshots
        self._select = select
        self._stack: list[tuple[DirectoryScan, list[bytes] | None]] = []
        """The directories with their unread names in descending order, which are None before the listing."""
        self._listings: deque[tuple[DirectoryScan, NameSelection, PendingRead]] = deque()
        self._chunks: deque[_ChunkRead] = deque()

    def __bool__(self) -> bool:
        return bool(self._stack or self._listings or self._filtering or self._chunks)

    def add(self, directory: DirectoryScan) -> None:
        """Queue a directory that both replicas can address by ID."""
        self._stack.append((directory, None))

    def resume(self, directory: DirectoryScan, is_filtered: bool) -> None:
        """Select the names of a filtered directory again, or continue with all its names."""
        if directory in self._filtering:
            self._filtering.remove(directory)
            if is_filtered:
                self.add(directory)
            else:
                self._on_listed(directory, NameSelection())

    def clear(self) -> None:
        """Drop all work."""
        for held in (self._stack, self._listings, self._filtering, self._chunks, self._snapshots.open):
            held.clear()

    def start_read(self, window: int) -> bool:
        """Start one listing or read, unless ``window`` chunks are waiting. Return whether there was progress."""
        if len(self._chunks) >= window:
            return False
        if self._stack and (unread := self._stack[-1][1]) is not None:
            self._read_chunk(self._stack.pop()[0], unread)
        elif self._listings and not self._listings[0][2].remaining:
            directory, selection, _ = self._listings.popleft()
            snapshot = self._snapshots.open.get(directory.id)
            self._filtering.add(directory)
            if not (snapshot and snapshot.names and self._start_filter(directory, snapshot.names)):
                self._filtering.remove(directory)
                self._on_listed(directory, selection)
        elif self._stack and len(self._listings) + len(self._filtering) < MAX_CONCURRENT_LISTINGS:
            self._start_listing(self._stack.pop()[0])
        else:
            return False
        return True

    def _start_listing(self, directory: DirectoryScan) -> None:
        selection = self._select(directory)
        if selection.needs_listing:
            remote = directory.compared and not directory.partial and not directory.is_new
            read = self._read_ahead.names(directory.id, selection.directories_only, remote)
            self._listings.append((directory, selection, read))
        else:
            self._snapshots.open[directory.id] = NameSnapshot([])
            self._on_listed(directory, selection)

    def _on_listed(self, directory: DirectoryScan, selection: NameSelection) -> None:
        snapshot = self._snapshots.open.get(directory.id)
        if snapshot is None or snapshot.names is None:  # It is listed again in the event loop, which reports the error.
            directory.partial = False
            return self._read_chunk(directory, [])
        if selection.names:
            snapshot.names = update_sorted(snapshot.names, selection.names, selection.names)
        return self._read_chunk(directory, snapshot.names[::-1])

    def _read_chunk(self, directory: DirectoryScan, unread: list[bytes]) -> None:
        names = unread[-LISTING_SIZE:][::-1]
        del unread[-LISTING_SIZE:]
        read = self._read_ahead.entries(directory.id, names, directory.depth == DigestDepth.DATA, not directory.is_new)
        self._chunks.append(_ChunkRead(directory, names[-1] if unread else None, read))
        if unread:
            self._stack.append((directory, unread))

    def ready_directory(self) -> DirectoryScan | None:
        """Return the directory whose names :meth:`take_names` can return now, if any."""
        return self._chunks[0].directory if self._chunks and not self._chunks[0].read.remaining else None

    def take_names(self, limit: int) -> list[bytes]:
        """Remove and return the next names of :meth:`ready_directory`. Raises :class:`ApplyError`.

        The first call for a directory fixes all its names, so its first listing must be sent in the same iteration.
        """
        chunk = self._chunks[0]
        directory, last = chunk.directory, chunk.last
        if directory.names is None:
            directory.names = self._snapshots.take(directory.id, with_absent=directory.partial)
        remaining = directory.names
        names = [name for name in reversed(remaining[-limit:]) if last is None or name <= last]
        del remaining[len(remaining) - len(names) :]
        if not remaining and last is not None:  # the later names were removed in the meantime
            self.remove(directory)
        elif not remaining or (last is not None and remaining[-1] > last):
            self._chunks.popleft()
        return names

    def remove(self, directory: DirectoryScan) -> None:
        """Drop the remaining names of a directory for which :meth:`take_names` has been called."""
        directory.names = []
        self._stack = [item for item in self._stack if item[0] is not directory]
        self._chunks = deque(chunk for chunk in self._chunks if chunk.directory is not directory)
