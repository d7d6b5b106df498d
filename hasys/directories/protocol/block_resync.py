"""Resync the data of large files by comparing digests and sending the pages that differ.

Pages that are known to have changed are compared directly. Other ranges are compared block by block, and a block that
differs is divided until the differing pages are found.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from hashlib import blake2b

from hasys.directories.protocol.change_map import page_bytes, page_ranges
from hasys.directories.protocol.changes import ObjectId, Written
from hasys.directories.protocol.messages import (
    CompareBlock,
    CompareParts,
    CompareReply,
    FileProgress,
    PartsReply,
    ToReceiver,
)
from hasys.directories.protocol.object_diff import capability_restore_changes
from hasys.directories.protocol.read_ahead import PendingRead, ReadAhead
from hasys.directories.protocol.resync_queue import (
    ALL_EXTENTS,
    FileTransfer,
    ResyncCounters,
    extent_bytes,
    extent_ranges,
)
from hasys.directories.protocol.sparse import split_at_holes
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES, EXTENT_BYTES, RESYNC_PAGE_BYTES, ObjectStore

PARTS_PER_DIVISION = 16
"""A range that differs is divided into this many parts. Two divisions lead from a block to its pages."""
BLOCKS_PER_LAYOUT_READ = 64
BLOCKS_PER_REPORT = 64
"""A full resync can resume inside a file at multiples of this many blocks."""
_DIGEST_BYTES = 16


class BlockResync:
    """Transfers the data of all large files that one resync is working on."""

    def __init__(
        self,
        objects: ObjectStore,
        send: Callable[[ToReceiver], None],
        counters: ResyncCounters,
        on_file_done: Callable[[FileTransfer], None],
        read_ahead: ReadAhead,
        compares_parts: bool,
    ) -> None:
        """Create an empty queue. ``on_file_done`` is called for each file that has been completed.

        Without ``compares_parts``, the other replica runs an earlier release, and gets whole blocks.
        """
        self.pending_compares = 0
        """The number of comparisons that have no reply yet."""
        self._objects = objects
        self._send = send
        self._counters = counters
        self._on_file_done = on_file_done
        self._read_ahead = read_ahead
        self._compares_parts = compares_parts
        self._queue: deque[FileTransfer] = deque()
        self._active: dict[ObjectId, FileTransfer] = {}
        self._layout_read: PendingRead | None = None
        self._reads: deque[tuple[PendingRead, FileTransfer, Callable[[], int]]] = deque()
        """The reads in progress, each with the operation that waits for it."""
        self._differing: deque[tuple[FileTransfer, Sequence[tuple[int, int]], int]] = deque()
        """The ranges that a comparison has found to differ, with the size of the parts that it compared."""

    def __contains__(self, id: ObjectId) -> bool:
        return id in self._active

    def __len__(self) -> int:
        return len(self._active)

    def add_file(
        self,
        id: ObjectId,
        extents: Iterable[tuple[int, int]],
        pages: Mapping[int, int],
        size: int,
        is_new: bool,
        hard_linked: bool,
    ) -> None:
        """Queue extents and single pages of a file for resync. Both replicas must already be able to address it by ID.

        ``is_new`` means that the other replica has none of its data. A ``hard_linked`` file stays located afterwards.
        """
        self._counters.count_files_needing_work(extent_bytes(extents, size) + page_bytes(pages))
        parts = [(start, end, True) for start, end in extent_ranges(extents, size)]
        batches = _batches(page_ranges(pages, size))
        file = self._active[id] = FileTransfer(id, parts[::-1], is_new, hard_linked, batches, page_bytes(pages))
        self._queue.append(file)

    def report_progress_of(self, id: ObjectId) -> None:
        """Keep the other replica informed about a file that was just added with all extents that may differ."""
        file = self._active[id]
        file.unreported_blocks = 0
        self._send(FileProgress(id, 0, file.is_new))

    def _report_progress(self, file: FileTransfer) -> int | None:
        """Report how far a file is done, once its outstanding operations have ended, which they do in any order."""
        if file.outstanding > 1:
            return None
        file.unreported_blocks = 0
        if extents := min(file.ranges, default=(0,))[0] // EXTENT_BYTES:
            self._send(FileProgress(file.id, extents, file.is_new))
        return 1

    def step(self, may_request: bool, window: int) -> int | None:
        """Do a small amount of work, with at most ``window`` reads in progress.

        Return the number of bytes sent, at least 1, or None if nothing can be done now.
        """
        if self._differing:
            file, ranges, part_size = self._differing.popleft()
            sent = self._resolve_difference(file, ranges, part_size)
        elif self._reads and may_request and not self._reads[0][0].remaining:
            _, file, operation = self._reads.popleft()
            sent = operation()
        elif self._queue and (self._queue[0].unreported_blocks or 0) >= BLOCKS_PER_REPORT:
            return self._report_progress(self._queue[0])
        elif self._queue and len(self._reads) < window and not (self._layout_read and self._layout_read.remaining):
            self._start_next_read(self._queue[0])
            return 1
        else:
            return None
        self._complete_file_operation(file)
        return sent

    # ---- reading ahead

    def _start_next_read(self, file: FileTransfer) -> None:
        if (ranges := next(file.page_batches, None)) is not None:
            size = sum(end - start for start, end in ranges)
            self._counters.bytes_done += size
            file.page_bytes_left -= size
            self._after_read(file, ranges, partial(self._compare_parts, file, ranges, RESYNC_PAGE_BYTES))
        elif not file.ranges:
            self._queue.popleft()
            self._complete_file_operation(file)
        elif file.known_blocks:
            file.known_blocks -= 1
            self._start_next_block(file)
        else:
            file.known_blocks = BLOCKS_PER_LAYOUT_READ
            ahead = [(start, end) for start, end, _ in reversed(file.ranges[-BLOCKS_PER_LAYOUT_READ:])]
            self._layout_read = self._read_ahead.layout(file.id, ahead, BLOCKS_PER_LAYOUT_READ)

    def _start_next_block(self, file: FileTransfer) -> None:
        start, end, sparse = file.ranges.pop()
        if file.unreported_blocks is not None:
            file.unreported_blocks += 1
        data_start = min(self._objects.seek_data(file.id, start), end) if sparse else start
        is_hole = data_start - start >= BLOCK_BYTES or data_start == end
        stop = data_start if is_hole else min(start + BLOCK_BYTES, end)
        if stop < end:
            file.ranges.append((stop, end, sparse))
        self._counters.bytes_done += stop - start
        block = [(start, start + BLOCK_BYTES)]
        if is_hole:
            if not file.is_new:
                self._after_read(file, [(start, start)], partial(self._compare_hole, file, start, stop))
        elif file.is_new:
            file.written = True
            self._after_read(file, block, partial(self._send_range, file.id, start, BLOCK_BYTES, is_new=True))
        else:
            self._after_read(file, block, partial(self._compare_block, file, start))

    def _after_read(self, file: FileTransfer, ranges: Sequence[tuple[int, int]], operation: Callable[[], int]) -> None:
        file.outstanding += 1
        self._reads.append((self._read_ahead.data(file.id, ranges, remote=not file.is_new), file, operation))

    def _requeue_range(self, file: FileTransfer, start: int, end: int, sparse: bool) -> None:
        self._counters.bytes_done -= end - start
        file.ranges.insert(0, (start, end, sparse))
        if file not in self._queue:
            file.outstanding += 1
            self._queue.append(file)

    # ---- comparing and sending

    def _compare_hole(self, file: FileTransfer, start: int, end: int) -> int:
        if self._objects.seek_data(file.id, start) < end:  # written or truncated in the meantime
            self._requeue_range(file, start, end, sparse=True)
        else:
            self._request(file, CompareBlock(file.id, start, end - start, b""))
        return 1

    def _compare_block(self, file: FileTransfer, start: int) -> int:
        digest = self._objects.digest(file.id, start, BLOCK_BYTES)
        self._request(file, CompareBlock(file.id, start, BLOCK_BYTES, digest))
        return 1

    def _compare_parts(self, file: FileTransfer, ranges: Sequence[tuple[int, int]], part_size: int) -> int:
        digests = b"".join(digest for _, digest in _part_digests(self._objects, file.id, ranges, part_size))
        self._request(file, CompareParts(file.id, tuple(ranges), part_size, digests))
        return len(digests)

    def _request(self, file: FileTransfer, message: CompareBlock | CompareParts) -> None:
        file.outstanding += 1
        self.pending_compares += 1
        self._send(message)

    def _resolve_difference(self, file: FileTransfer, ranges: Sequence[tuple[int, int]], part_size: int) -> int:
        """Compare differing ranges in smaller parts, or send them. The last comparison has left them in the cache."""
        if self._compares_parts and part_size > RESYNC_PAGE_BYTES:
            return self._compare_parts(file, ranges, max(part_size // PARTS_PER_DIVISION, RESYNC_PAGE_BYTES))
        file.written = True
        return sum(self._send_range(file.id, start, end - start) for start, end in ranges)

    def _send_range(self, id: ObjectId, offset: int, size: int, is_new: bool = False) -> int:
        """Read and send a range. With ``is_new``, the other replica has only zeros there, so zeros are not sent."""
        data = self._objects.read(id, offset, size)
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
            self._counters.bytes_done += file.page_bytes_left  # pages beyond the end of the file
            if file.written:
                for change in capability_restore_changes(self._objects.get_state(file.id)):
                    self._send(change)
            if file.unreported_blocks is not None:
                self._send(FileProgress(file.id, ALL_EXTENTS, file.is_new))
            del self._active[file.id]
            self._on_file_done(file)

    def on_reply(self, message: CompareReply | PartsReply) -> None:
        """Handle the reply to a comparison."""
        file = self._active.get(message.id)
        if file is None:
            return None
        self.pending_compares -= 1
        if isinstance(message, PartsReply):
            if message.different:
                return self._differing.append((file, message.different, message.part_size))
        elif not message.same:
            if message.size <= BLOCK_BYTES:
                return self._differing.append((file, [(message.offset, message.offset + BLOCK_BYTES)], BLOCK_BYTES))
            # not a hole on the other replica: compare it block by block
            self._requeue_range(file, message.offset, message.offset + message.size, sparse=False)
        return self._complete_file_operation(file)

    def close(self) -> Iterable[ObjectId]:
        """Drop all queued work, and return the IDs of the files whose references the caller has to release."""
        located = list(self._active)
        for held in (self._active, self._queue, self._reads, self._differing):
            held.clear()
        return located


def differing_parts(objects: ObjectStore, request: CompareParts) -> tuple[tuple[int, int], ...]:
    """Return the ranges of a request in which the local file has other data. Raises :class:`ApplyError`."""
    ranges: list[tuple[int, int]] = []
    for index, (start, digest) in enumerate(_part_digests(objects, request.id, request.ranges, request.part_size)):
        if not request.digests.startswith(digest, index * _DIGEST_BYTES):
            is_adjacent = bool(ranges) and ranges[-1][1] == start
            ranges.append((ranges.pop()[0] if is_adjacent else start, start + request.part_size))
    return tuple(ranges)


def _part_digests(
    objects: ObjectStore, id: ObjectId, ranges: Iterable[tuple[int, int]], part_size: int
) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the digest of each part of these ranges."""
    for start, end in ranges:
        data = memoryview(objects.read(id, start, end - start))
        for offset in range(0, end - start, part_size):
            yield start + offset, blake2b(data[offset : offset + part_size], digest_size=_DIGEST_BYTES).digest()


def _batches(ranges: Iterable[tuple[int, int]]) -> Iterator[list[tuple[int, int]]]:
    """Group ranges, and split long ones, so that each batch has at most one block of data."""
    batch, room = list[tuple[int, int]](), BLOCK_BYTES
    for start, end in ranges:
        position = start
        while position < end:
            size = min(end - position, room)
            batch.append((position, position + size))
            position, room = position + size, room - size
            if not room:
                yield batch
                batch, room = [], BLOCK_BYTES
    if batch:
        yield batch
