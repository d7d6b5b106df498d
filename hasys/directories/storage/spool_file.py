"""The spool file for a batch, stored next to the replica metadata on both the sending and the receiving side."""

from __future__ import annotations

import os
from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import cast

from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.messages import ToReceiver
from hasys.directories.protocol.wire import FrameDecoder, pack
from hasys.directories.storage.metadata_writer import MetadataWriter

_CHUNK_BYTES = 1 << 20
"""The size of one read, and the amount that is written between two checks of the free space."""


class SpoolFile:
    """Implements :class:`hasys.directories.protocol.environment_interfaces.Spool`. The file has a temporary name until
    it is sealed.
    """

    def __init__(self, dir_fd: int, name: str, writer: MetadataWriter, share: float, max_bytes: int) -> None:
        """Open the spool in the replica's ``.hasys`` directory, ``dir_fd``. Raises ``OSError``.

        The spool may use the fraction ``share`` of the free space, up to ``max_bytes``.
        """
        self.size = 0
        self._dir_fd = dir_fd
        self._name, self._temp_name = name, f"{name}.new"
        self._writer = writer
        self._share, self._max_bytes = share, max_bytes
        self._checked_size = 0
        self._fd = -1
        self._count = 0
        self._index = [(0, 0)]
        """The number and the offset of one message in each chunk that this process has written."""
        self._last_message: ToReceiver | None = None
        with suppress(FileNotFoundError):  # it is unknown how much of an unsealed spool is on disk
            unsealed = os.open(self._temp_name, os.O_PATH | os.O_CLOEXEC | os.O_NOFOLLOW, dir_fd=dir_fd)
            try:
                os.unlink(self._temp_name, dir_fd=dir_fd)
            finally:
                writer.submit(lambda: partial(self._remove, unsealed, False), lambda _: None)
        with suppress(FileNotFoundError):
            self._fd = os.open(name, os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW, dir_fd=dir_fd)
            self.size = os.fstat(self._fd).st_size
        self.sealed = self._fd >= 0

    def close(self) -> None:
        """Close the descriptor. A sealed spool stays on disk."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def free_bytes(self) -> int:
        disk = os.fstatvfs(self._dir_fd)
        free = disk.f_bavail * disk.f_frsize
        return min(self._max_bytes, int(self._share * (free + self.size))) - self.size

    def add(self, message: ToReceiver) -> bool:
        try:
            if self._fd < 0:
                flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC | os.O_NOFOLLOW
                self._fd = os.open(self._temp_name, flags, 0o600, dir_fd=self._dir_fd)
            parts = [memoryview(part) for part in pack(message)]
            while parts:
                count = os.pwritev(self._fd, parts, self.size)
                self.size += count
                while parts and count >= len(parts[0]):
                    count -= len(parts.pop(0))
                if parts:
                    parts[0] = parts[0][count:]
        except OSError:  # the disk is full
            return False
        self._count += 1
        if self.size - self._checked_size < _CHUNK_BYTES:
            return True
        self._checked_size = self.size
        self._index.append((self._count, self.size))
        return self.free_bytes() >= 0

    def read(self, start: int = 0) -> Iterator[ToReceiver]:
        number, offset = self._index[bisect_right(self._index, start, key=lambda entry: entry[0]) - 1]
        return islice(self._read_from(offset), start - number, None)

    def last_message(self) -> ToReceiver | None:
        """Return the last message of a sealed spool. The first call reads the whole file, so make it in a thread."""
        if self.sealed and self._last_message is None:
            (self._last_message,) = deque(self.read(), maxlen=1) or (None,)
        return self._last_message

    def _read_from(self, offset: int) -> Iterator[ToReceiver]:
        decoder = FrameDecoder()
        while offset < self.size and self._fd >= 0:
            buffer = decoder.get_buffer(_CHUNK_BYTES)
            size = os.preadv(self._fd, [buffer[:_CHUNK_BYTES]], offset)
            del buffer
            if not size:
                return
            offset += size
            for _, message in decoder.decode(size):
                yield cast(ToReceiver, message)

    def seal(self, on_done: Callback) -> None:
        self.sealed = True
        self._writer.submit(lambda: partial(self._sync, self._fd), lambda _: on_done())

    def _sync(self, fd: int) -> None:
        os.fsync(fd)
        os.rename(self._temp_name, self._name, src_dir_fd=self._dir_fd, dst_dir_fd=self._dir_fd)
        os.fsync(self._dir_fd)

    def clear(self, on_done: Callback = lambda: None) -> None:
        if self._fd < 0:
            return on_done()
        if not self.sealed:
            os.unlink(self._temp_name, dir_fd=self._dir_fd)
        job = partial(self._remove, self._fd, self.sealed)
        self._fd, self.size, self._checked_size, self.sealed = -1, 0, 0, False
        self._count, self._index, self._last_message = 0, [(0, 0)], None
        return self._writer.submit(lambda: job, lambda _: on_done())

    def _remove(self, fd: int, was_sealed: bool) -> None:
        """Close and delete the file. This runs in the writer's thread, because freeing a large file takes a while."""
        os.close(fd)
        if was_sealed:
            os.unlink(self._name, dir_fd=self._dir_fd)
            os.fsync(self._dir_fd)
