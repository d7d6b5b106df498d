"""The spool file for a batch, stored next to the replica metadata on both the sending and the receiving side.

Each chunk has a checksum, which is verified before any of its messages is used. A sealed spool keeps its checksums in a
second file, because earlier releases expect nothing but messages in the first.
"""

import os
from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from struct import Struct
from typing import cast
from zlib import crc32

from hasys.directories.fs.syscalls import write_all
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.messages import ToReceiver
from hasys.directories.protocol.storage_interfaces import SpoolDamagedError
from hasys.directories.protocol.wire import FrameDecoder, pack
from hasys.directories.storage.metadata_writer import MetadataWriter

_CHUNK_BYTES = 1 << 20
"""A chunk ends with the message with which it reaches this size. The free space is checked after each chunk."""
_CHUNK = Struct(">QI")
"""The offset at which a chunk ends, and its checksum."""


class SpoolFile:
    """Implements :class:`hasys.directories.protocol.environment_interfaces.Spool`. The file has a temporary name until
    it is sealed.
    """

    def __init__(
        self,
        dir_fd: int,
        name: str,
        writer: MetadataWriter,
        share: float,
        max_bytes: int,
        on_damage: Callback = lambda: None,
    ) -> None:
        """Open the spool in the replica's ``.hasys`` directory, ``dir_fd``. Raises ``OSError``.

        The spool may use the fraction ``share`` of the free space, up to ``max_bytes``. ``on_damage`` is called in the
        thread that reads a damaged spool.
        """
        self.size = 0
        self._dir_fd = dir_fd
        self._name, self._temp_name, self._sums_name = name, f"{name}.new", f"{name}.sums"
        self._on_damage = on_damage
        self._writer = writer
        self._share, self._max_bytes = share, max_bytes
        self._checked_size = 0
        self._fd = -1
        self._count = 0
        self._index = [(0, 0)]
        """The number and the offset of one message in each chunk that this process has written."""
        self._chunks: list[tuple[int, int | None]] = []
        """The end and the checksum of each chunk. The last one grows with each message."""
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
            self._chunks = self._read_checksums()
        self.sealed = self._fd >= 0

    def _read_checksums(self) -> list[tuple[int, int | None]]:
        try:
            with open(self._sums_name, "rb", opener=partial(os.open, dir_fd=self._dir_fd)) as file:
                content = file.read()
        except FileNotFoundError:  # An earlier release has sealed the spool, or the disk was full.
            return [(end, None) for end in (*range(_CHUNK_BYTES, self.size, _CHUNK_BYTES), self.size) if end]
        return [] if len(content) % _CHUNK.size else list(_CHUNK.iter_unpack(content))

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
            checksum = (self._chunks.pop()[1] or 0) if self.size > self._checked_size else 0
            for part in parts:
                checksum = crc32(part, checksum)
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
        self._chunks.append((self.size, checksum))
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
        if self._fd >= 0 and (not self._chunks or self._chunks[-1][0] != self.size):
            raise self._report_damage()
        for end, checksum in self._chunks:
            if self._fd < 0:
                return
            if end <= offset:
                continue
            size = min(end, self.size) - offset
            buffer = decoder.get_buffer(size)[:size]
            if os.preadv(self._fd, [buffer], offset) != end - offset or checksum not in (None, crc32(buffer)):
                raise self._report_damage()
            del buffer
            offset = end
            for _, message in decoder.decode(size):
                yield cast(ToReceiver, message)

    def _report_damage(self) -> SpoolDamagedError:
        self._on_damage()
        return SpoolDamagedError()

    def seal(self, on_done: Callback) -> None:
        self.sealed = True
        job = partial(self._sync, self._fd, b"".join(_CHUNK.pack(*chunk) for chunk in self._chunks))
        self._writer.submit(lambda: job, lambda _: on_done())

    def _write_checksums(self, checksums: bytes) -> None:
        fd = os.open(self._sums_name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600, dir_fd=self._dir_fd)
        try:
            write_all(fd, checksums, 0)
            os.fsync(fd)
        finally:
            os.close(fd)

    def _remove_checksums(self) -> None:
        with suppress(FileNotFoundError):
            os.unlink(self._sums_name, dir_fd=self._dir_fd)

    def _sync(self, fd: int, checksums: bytes) -> None:
        try:
            self._write_checksums(checksums)
        except OSError:  # On a full disk, only this process can verify the spool.
            self._remove_checksums()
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
        self._count, self._index, self._chunks, self._last_message = 0, [(0, 0)], [], None
        return self._writer.submit(lambda: job, lambda _: on_done())

    def _remove(self, fd: int, was_sealed: bool) -> None:
        """Close and delete the file. This runs in the writer's thread, because freeing a large file takes a while."""
        os.close(fd)
        if was_sealed:
            os.unlink(self._name, dir_fd=self._dir_fd)
            self._remove_checksums()
            os.fsync(self._dir_fd)
