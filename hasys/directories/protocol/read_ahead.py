"""Load what a resync is about to read into the caches of both nodes, so that neither event loop waits for its disk.

Nothing that a thread has read is sent or compared. The event loop reads it again, in order with the changes.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count

from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.messages import ListAhead, ReadAheadRequest, ReadDataAhead, ReadEntriesAhead, ToReceiver
from hasys.directories.protocol.name_snapshots import NameSnapshots
from hasys.directories.protocol.storage_interfaces import ObjectStore

_request_numbers = count()
"""Shared by all resyncs, because a reply may arrive after the next verification has started on its connection."""


@dataclass(slots=True, eq=False)
class PendingRead:
    """A read that threads perform on one node or on both."""

    on_ready: Callback
    remaining: int = 1
    """The number of nodes that have not finished."""

    def on_node_done(self) -> None:
        """Count one node as finished."""
        self.remaining -= 1
        if not self.remaining:
            self.on_ready()


class ReadAhead:
    """Starts the reads of one resync or verification. With ``remote``, the other replica reads the same."""

    def __init__(
        self, objects: ObjectStore, send: Callable[[ToReceiver], None], is_supported: bool, on_ready: Callback
    ) -> None:
        """Start without any read.

        ``is_supported`` means that the other replica understands the requests. ``on_ready`` is called whenever a read
        has ended, and must only schedule the next step.
        """
        self.snapshots = NameSnapshots(objects)
        self._objects = objects
        self._send = send
        self._is_supported = is_supported
        self._on_ready = on_ready
        self._requests: dict[int, PendingRead] = {}

    def data(self, id: ObjectId, ranges: Sequence[tuple[int, int]], remote: bool) -> PendingRead:
        """Read ranges of a file, each given by its start and its end."""
        read = self._start(remote, lambda number: ReadDataAhead(number, id, tuple(ranges)))
        self._objects.read_data_ahead(id, ranges, read.on_node_done)
        return read

    def layout(self, id: ObjectId, ranges: Sequence[tuple[int, int]], blocks: int) -> PendingRead:
        """Find the holes before the next ``blocks`` blocks of data in these ranges of a local file."""
        read = PendingRead(self._on_ready)
        self._objects.read_layout_ahead(id, ranges, blocks, read.on_node_done)
        return read

    def entries(self, directory: ObjectId, names: Sequence[bytes], with_data: bool, remote: bool) -> PendingRead:
        """Read the attributes of directory entries and, with ``with_data``, the data of small files."""
        if not names:
            return PendingRead(self._on_ready, 0)
        read = self._start(remote, lambda number: ReadEntriesAhead(number, directory, tuple(names), with_data))
        self._objects.read_entries_ahead(directory, names, with_data, read.on_node_done)
        return read

    def names(self, directory: ObjectId, directories_only: bool, remote: bool) -> PendingRead:
        """List a directory into :attr:`snapshots`."""
        read = self._start(remote, lambda number: ListAhead(number, directory))
        self.snapshots.start(directory, directories_only, read.on_node_done)
        return read

    def _start(self, remote: bool, build_request: Callable[[int], ToReceiver]) -> PendingRead:
        read = PendingRead(self._on_ready)
        if remote and self._is_supported:
            number = next(_request_numbers)
            self._requests[number], read.remaining = read, 2
            self._send(build_request(number))
        return read

    def on_reply(self, number: int) -> None:
        """Record that the other replica has finished a read."""
        if (read := self._requests.pop(number, None)) is not None:
            read.on_node_done()


def serve_request(objects: ObjectStore, snapshots: NameSnapshots, request: ReadAheadRequest, on_done: Callback) -> None:
    """Start a read on the receiver. Later messages do not wait for it."""
    match request:
        case ReadDataAhead(_, id, ranges):
            objects.read_data_ahead(id, ranges, on_done)
        case ReadEntriesAhead(_, directory, names, with_data):
            objects.read_entries_ahead(directory, names, with_data, on_done)
        case ListAhead(_, directory):
            snapshots.start(directory, False, on_done)
