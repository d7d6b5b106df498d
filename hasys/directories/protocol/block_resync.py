"""Resync the data of large files by comparing digests block by block and sending the blocks that differ."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from hasys.directories.protocol.changes import ObjectId, Written
from hasys.directories.protocol.messages import CompareBlock, CompareReply, ToReceiver
from hasys.directories.protocol.object_diff import capability_restore_changes
from hasys.directories.protocol.resync_queue import FileTransfer, ResyncCounters, extent_bytes, extent_ranges
from hasys.directories.protocol.sparse import split_at_holes
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES, ObjectStore


class BlockResync:
    """Transfers the data of all large files that one resync is working on."""

    def __init__(
        self,
        objects: ObjectStore,
        send: Callable[[ToReceiver], None],
        counters: ResyncCounters,
        on_file_done: Callable[[FileTransfer], None],
    ) -> None:
        """Create an empty queue. ``on_file_done`` is called for each file that has been completed."""
        self.pending_compares = 0
        """The number of comparisons that have no reply yet."""
        self._objects = objects
        self._send = send
        self._counters = counters
        self._on_file_done = on_file_done
        self._queue: deque[FileTransfer] = deque()
        self._active: dict[ObjectId, FileTransfer] = {}
        self._differing: deque[tuple[FileTransfer, int]] = deque()

    def __contains__(self, id: ObjectId) -> bool:
        return id in self._active

    def add_file(
        self, id: ObjectId, extents: Iterable[tuple[int, int]], size: int, is_new: bool, hard_linked: bool
    ) -> None:
        """Queue ranges (extents) of a file for resync. Both replicas must already be able to address it by ID.

        ``is_new`` means that the other replica has none of its data. A ``hard_linked`` file stays located afterwards.
        """
        self._counters.count_files_needing_work(extent_bytes(extents, size))
        parts = [(start, end, True) for start, end in extent_ranges(extents, size)]
        file = self._active[id] = FileTransfer(id, parts[::-1], is_new, hard_linked)
        self._queue.append(file)

    def step(self, may_request: bool) -> int | None:
        """Do a small amount of work. Return the number of bytes sent, at least 1, or None if nothing can be done
        now.
        """
        if self._differing:
            file, offset = self._differing.popleft()
            sent, file.written = self._send_block(file.id, offset), True
            self._complete_file_operation(file)
            return sent
        return self._process_next_block(self._queue[0]) if self._queue and may_request else None

    def _process_next_block(self, file: FileTransfer) -> int:
        if not file.ranges:
            self._queue.popleft()
            self._complete_file_operation(file)
            return 1
        start, end, sparse = file.ranges.pop()
        data_start = min(self._objects.seek_data(file.id, start), end) if sparse else start
        if data_start - start >= BLOCK_BYTES or data_start == end:
            self._skip_hole(file, start, data_start)
            if data_start < end:
                file.ranges.append((data_start, end, True))
            return 1
        stop = min(start + BLOCK_BYTES, end)
        if stop < end:
            file.ranges.append((stop, end, sparse))
        self._counters.bytes_done += stop - start
        if file.is_new:
            file.written = True
            return self._send_block(file.id, start, is_new=True)
        self._request_compare(file, start, BLOCK_BYTES, self._objects.digest(file.id, start, BLOCK_BYTES))
        return 1

    def _skip_hole(self, file: FileTransfer, start: int, end: int) -> None:
        self._counters.bytes_done += end - start
        if not file.is_new:
            self._request_compare(file, start, end - start, b"")

    def _request_compare(self, file: FileTransfer, offset: int, size: int, digest: bytes) -> None:
        file.outstanding += 1
        self.pending_compares += 1
        self._send(CompareBlock(file.id, offset, size, digest))

    def _send_block(self, id: ObjectId, offset: int, is_new: bool = False) -> int:
        """Read and send one block. With ``is_new``, the other replica has only zeros there, so zeros are not sent."""
        data = self._objects.read(id, offset, BLOCK_BYTES)
        if data if not is_new else data.lstrip(b"\0"):
            mtime = self._objects.get_state(id).attributes.mtime or 0
            for change in split_at_holes(self._objects, id, offset, data, mtime):
                if not is_new or isinstance(change, Written):
                    self._send(change)
        return max(1, len(data))

    def _complete_file_operation(self, file: FileTransfer) -> None:
        """Count one outstanding operation of a file as done, and finish the file after the last one."""
        file.outstanding -= 1
        if not file.outstanding:
            self._counters.files_done += 1
            if file.written:
                for change in capability_restore_changes(self._objects.get_state(file.id)):
                    self._send(change)
            del self._active[file.id]
            self._on_file_done(file)

    def on_reply(self, message: CompareReply) -> None:
        """Handle the reply to a block comparison."""
        file = self._active.get(message.id)
        if file is None:
            return
        self.pending_compares -= 1
        if message.same:
            self._complete_file_operation(file)
        elif message.size <= BLOCK_BYTES:
            self._differing.append((file, message.offset))
        else:  # not a hole on the other replica: compare it block by block
            self._counters.bytes_done -= message.size
            file.ranges.insert(0, (message.offset, message.offset + message.size, False))
            if file not in self._queue:
                file.outstanding += 1
                self._queue.append(file)
            self._complete_file_operation(file)

    def close(self) -> Iterable[ObjectId]:
        """Drop all queued work, and return the IDs of the files whose references the caller has to release."""
        located = list(self._active)
        self._active.clear()
        self._queue.clear()
        self._differing.clear()
        return located
