"""The bytes of large files during a join: compared by digest, a piece at a time, and sent where they differ."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from hasys.replication.changes import Id, Written
from hasys.replication.messages import Compare, Same, ToReceiver
from hasys.replication.port import PIECE, Objects
from hasys.replication.sparse import split_at_holes
from hasys.replication.states import restoring_capability
from hasys.replication.work import Count, File, ranges, size_of


class Pieces:
    """Of all files that are under way."""

    def __init__(
        self, objects: Objects, send: Callable[[ToReceiver], None], count: Count, done: Callable[[File], None]
    ) -> None:
        """``done``: nothing is left to do at it."""
        self.asked = 0
        """Questions without an answer."""
        self._objects = objects
        self._send = send
        self._count = count
        self._done = done
        self._files: deque[File] = deque()
        self._open: dict[Id, File] = {}
        self._unequal: deque[tuple[File, int]] = deque()

    def __contains__(self, id: Id) -> bool:
        return id in self._open

    def take(self, id: Id, extents: Iterable[tuple[int, int]], size: int, fresh: bool, linked: bool) -> None:
        """A file that both copies find. ``fresh``: the other one has none of its bytes; ``linked``: it stays found."""
        self._count.took(size_of(extents, size))
        parts = [(start, end, True) for start, end in ranges(extents, size)]
        file = self._open[id] = File(id, parts[::-1], fresh, linked)
        self._files.append(file)

    def step(self, may_ask: bool) -> int | None:
        """Do a little. The bytes that were sent, at least 1; None: nothing can be done now."""
        if self._unequal:
            file, offset = self._unequal.popleft()
            sent, file.written = self._send_piece(file.id, offset), True
            self._finish(file)
            return sent
        return self._next(self._files[0]) if self._files and may_ask else None

    def _next(self, file: File) -> int:
        if not file.ranges:
            self._files.popleft()
            self._finish(file)
            return 1
        start, end, sparse = file.ranges.pop()
        bytes_at = min(self._objects.next_bytes(file.id, start), end) if sparse else start
        if bytes_at - start >= PIECE or bytes_at == end:
            self._pass_hole(file, start, bytes_at)
            if bytes_at < end:
                file.ranges.append((bytes_at, end, True))
            return 1
        stop = min(start + PIECE, end)
        if stop < end:
            file.ranges.append((stop, end, sparse))
        self._count.size += stop - start
        if file.fresh:
            file.written = True
            return self._send_piece(file.id, start, fresh=True)
        self._ask(file, start, PIECE, self._objects.digest(file.id, start, PIECE))
        return 1

    def _pass_hole(self, file: File, start: int, end: int) -> None:
        self._count.size += end - start
        if not file.fresh:
            self._ask(file, start, end - start, b"")

    def _ask(self, file: File, offset: int, size: int, digest: bytes) -> None:
        file.open += 1
        self.asked += 1
        self._send(Compare(file.id, offset, size, digest))

    def _send_piece(self, id: Id, offset: int, fresh: bool = False) -> int:
        """``fresh``: there are only zeros yet."""
        data = self._objects.read(id, offset, PIECE)
        if data if not fresh else data.lstrip(b"\0"):
            mtime = self._objects.present(id).attributes.mtime or 0
            for change in split_at_holes(self._objects, id, offset, data, mtime):
                if not fresh or isinstance(change, Written):
                    self._send(change)
        return max(1, len(data))

    def _finish(self, file: File) -> None:
        file.open -= 1
        if not file.open:
            self._count.files += 1
            if file.written:
                for change in restoring_capability(self._objects.present(file.id)):
                    self._send(change)
            del self._open[file.id]
            self._done(file)

    def answered(self, message: Same) -> None:
        """To a question that was asked here."""
        file = self._open.get(message.id)
        if file is None:
            return
        self.asked -= 1
        if message.same:
            self._finish(file)
        elif message.size <= PIECE:
            self._unequal.append((file, message.offset))
        else:  # no hole there: piece by piece
            self._count.size -= message.size
            file.ranges.insert(0, (message.offset, message.offset + message.size, False))
            if file not in self._files:
                file.open += 1
                self._files.append(file)
            self._finish(file)

    def close(self) -> Iterable[Id]:
        """The join is over. What is still found."""
        found = list(self._open)
        self._open.clear()
        self._files.clear()
        self._unequal.clear()
        return found
