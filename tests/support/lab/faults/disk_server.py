"""Serve a disk image as a FUSE file with an adjustable speed: ``disk_server.py FUSE_FD IMAGE_FD [parallel]``.

Standard input carries :data:`SPEED` records. The server exits when it is closed, so a killed test leaves no hung disk.
A throttle on the loop device would outlive the test, and slow down the next user of that device.
"""

import errno
import os
import select
import struct
import sys
import time
from collections import deque

SPEED = struct.Struct("dd")
"""The seconds for each request, and the bytes per second."""
_GETATTR, _OPEN, _READ, _WRITE, _STATFS, _INIT = 3, 14, 15, 16, 17, 26
_WITHOUT_REPLY = (2, 36, 42)  # FORGET, INTERRUPT and BATCH_FORGET
_BIG_WRITES, _MAX_PAGES, _DIRECT_IO = 1 << 5, 1 << 22, 1
_ASYNC_DIO = 1 << 15
_MAX_WRITE_BYTES = 1 << 20
_RANGE_POSITION, _DATA_POSITION = 48, 80


class _Server:
    """Handles one request at a time, like a disk with one head."""

    def __init__(self, device: int, image: int) -> None:
        self._device, self._image = device, image
        self._latency, self._bytes_per_second = 0.0, float("inf")
        attributes = (1, os.fstat(image).st_size, *[0] * 7, 0o100600, 1, 0, 0, 0, 4096, 0)
        limits = (_BIG_WRITES | _MAX_PAGES | _ASYNC_DIO, 256, 256, _MAX_WRITE_BYTES, 1, _MAX_WRITE_BYTES // 4096)
        self._fixed_replies = {
            _INIT: struct.pack("4I2H2IH", 7, 31, 0, *limits).ljust(64, b"\0"),
            _GETATTR: struct.pack("Q2I6Q10I", 3600, 0, 0, *attributes),
            _OPEN: struct.pack("Q2I", 0, _DIRECT_IO, 0),
            _STATFS: struct.pack("5Q10I", *[0] * 5, 4096, 255, 4096, *[0] * 7),
        }

    def run(self) -> None:
        request = memoryview(bytearray(_MAX_WRITE_BYTES + 8192))
        while ready := self._wait():
            if 0 in ready:
                self._read_speed()
                continue
            os.readv(self._device, [request])
            _, operation, unique = struct.unpack_from("2IQ", request)
            if operation in _WITHOUT_REPLY:
                continue
            is_transfer = operation in (_READ, _WRITE)
            body = self._transfer(operation, request) if is_transfer else self._fixed_replies.get(operation, b"")
            error = 0 if body or is_transfer else -errno.ENOSYS
            self._reply([struct.pack("IiQ", 16 + len(body), error, unique), body])

    def _wait(self) -> list[int]:
        return select.select([0, self._device], [], [])[0]

    def _reply(self, parts: list[bytes]) -> None:
        os.writev(self._device, parts)

    def _delay(self, count: int) -> None:
        while select.select([0], [], [], self._latency + count / self._bytes_per_second)[0]:
            self._read_speed()

    def _transfer(self, operation: int, request: memoryview) -> bytes:
        offset, count = struct.unpack_from("QI", request, _RANGE_POSITION)
        self._delay(count)
        if operation == _READ:
            return os.pread(self._image, count, offset)
        return struct.pack("2I", os.pwrite(self._image, request[_DATA_POSITION : _DATA_POSITION + count], offset), 0)

    def _read_speed(self) -> None:
        if not (record := os.read(0, SPEED.size)):
            sys.exit()
        self._latency, self._bytes_per_second = SPEED.unpack(record)


class _ParallelServer(_Server):
    """Overlaps the latencies of all requests, like an array or a network disk. They share the bandwidth."""

    def __init__(self, device: int, image: int) -> None:
        super().__init__(device, image)
        self._busy_until = 0.0
        self._replies: deque[tuple[float, list[bytes]]] = deque()

    def _wait(self) -> list[int]:
        while self._replies:
            seconds = self._replies[0][0] + self._latency - time.monotonic()
            if seconds <= 0:
                super()._reply(self._replies.popleft()[1])
            elif ready := select.select([0, self._device], [], [], seconds)[0]:
                return ready
        return super()._wait()

    def _reply(self, parts: list[bytes]) -> None:
        self._replies.append((self._busy_until, parts))

    def _delay(self, count: int) -> None:
        self._busy_until = max(self._busy_until, time.monotonic()) + count / self._bytes_per_second


if __name__ == "__main__":
    try:
        (_ParallelServer if "parallel" in sys.argv else _Server)(int(sys.argv[1]), int(sys.argv[2])).run()
    except OSError as failure:
        if failure.errno not in (errno.ENODEV, errno.ENOENT):  # The loop device has been detached.
            raise
