"""The kernel's requests, as they come out of /dev/fuse, and the answers to them."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from typing import TypeAlias

from hasys.fuse.protocol import BUFFER_BYTES, IN_HEADER, INIT_IN, MAJOR, OUT_HEADER, InitFlag, Op, init_out

Handler: TypeAlias = Callable[[int, int, memoryview, int, int], None]
"""Number of the request, node, what the operation's own structure begins, and who asks: user and group.

The bytes stay as they are for as long as somebody holds a view of them. An OSError becomes the answer.
"""
_DISCONNECTED_ERRNOS = {errno.ENODEV, errno.ECONNABORTED, errno.EPERM}
"""Unmounted, aborted, or aborted before it was mounted."""
_REQUESTS_PER_ITERATION = 8
"""Requests that are taken in one turn: what they send to other nodes goes out together."""
_NO_REPLY_OPS = {Op.FORGET, Op.BATCH_FORGET}


class FuseConnection:
    """One mount."""

    def __init__(self, fd: int, on_ended: Callable[[], None]) -> None:
        self.fd = fd
        self.handlers: dict[int, Handler] = {}
        """By operation. What has none is answered with ENOSYS, and the kernel remembers that."""
        self.on_initialized: Callable[[], None] = lambda: None
        """Called when the kernel has had its first answer."""
        self.features = InitFlag(0)
        """What the kernel and we agreed upon."""
        self._on_ended = on_ended
        self._buffers: list[bytearray] = []

    def ready(self, _events: int) -> None:
        """There are requests: for :meth:`.loop.Loop.watch`."""
        for _ in range(_REQUESTS_PER_ITERATION):
            if not self._process_next():
                return

    def _process_next(self) -> bool:
        """Take one; False: there is none."""
        buffer = self._free_buffer()
        try:
            size = os.readv(self.fd, (buffer,))
        except BlockingIOError:
            return False
        except OSError as error:
            if error.errno in _DISCONNECTED_ERRNOS:
                self._on_ended()
            elif error.errno not in (errno.ENOENT, errno.EINTR):  # the program that asked was killed meanwhile
                raise
            return False
        return self.handle(memoryview(buffer)[:size])

    def handle(self, request: memoryview) -> bool:
        """One request. False: the connection has ended."""
        _, operation, unique, node_id, uid, gid, _, extended, _ = IN_HEADER.unpack_from(request)
        handler = self.handlers.get(operation)
        if handler is None:
            if operation == Op.INIT:
                self._init(unique, request[IN_HEADER.size :])
            elif operation not in _NO_REPLY_OPS:
                self.refuse(unique, errno.ENOSYS)
            return True
        try:
            handler(unique, node_id, request[IN_HEADER.size : len(request) - extended * 8], uid, gid)
        except OSError as error:
            self.refuse(unique, error.errno or errno.EIO)
        return self.fd >= 0

    def answer(self, unique: int, payload: bytes = b"") -> None:
        """It was done."""
        self._write_reply((OUT_HEADER.pack(OUT_HEADER.size + len(payload), 0, unique) + payload,))

    def answer_large(self, unique: int, payload: memoryview | bytes) -> None:
        """The same without copying the payload once more."""
        self._write_reply((OUT_HEADER.pack(OUT_HEADER.size + len(payload), 0, unique), payload))

    def refuse(self, unique: int, error: int) -> None:
        """It was not."""
        self._write_reply((OUT_HEADER.pack(OUT_HEADER.size, -error, unique),))

    def close(self) -> None:
        """Whatever still waits for an answer fails, and answers go nowhere."""
        os.close(self.fd)
        self.fd = -1

    def _write_reply(self, parts: Sequence[memoryview | bytes]) -> None:
        try:
            os.writev(self.fd, parts)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EBADF):  # nobody waits for it any more
                raise

    def _init(self, unique: int, body: memoryview) -> None:
        major, _, readahead, offered = INIT_IN.unpack_from(body)
        if major != MAJOR:
            self.refuse(unique, errno.EPROTO)
            return
        self.features, reply = init_out(offered, readahead)
        self.answer(unique, reply)
        self.on_initialized()

    def _free_buffer(self) -> bytearray:
        """A buffer that nobody has a view of any more."""
        for buffer in self._buffers:
            try:
                buffer.pop()  # a bytearray cannot shrink under a view
            except BufferError:
                continue
            buffer.append(0)
            return buffer
        self._buffers.append(bytearray(BUFFER_BYTES))
        return self._buffers[-1]


def notify(fd: int, code: int, payload: bytes) -> None:
    """Something that the kernel did not ask for. It may wait for one of our answers: never in the loop's thread."""
    os.write(fd, OUT_HEADER.pack(OUT_HEADER.size + len(payload), code, 0) + payload)
