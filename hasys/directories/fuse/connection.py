"""Read FUSE requests from /dev/fuse and send the replies."""

import errno
import os
from collections.abc import Callable, Sequence
from typing import Protocol

from hasys.directories.fuse.protocol import (
    BUFFER_BYTES,
    EMPTY_OPEN_OUT,
    IN_HEADER,
    INIT_IN,
    MAJOR,
    OUT_HEADER,
    InitFlag,
    Op,
    negotiate_init_reply,
)

type Handler = Callable[[int, int, memoryview, int, int], None]
"""Handles one request, given its unique ID, the node ID, the body after the header, and the caller's UID and GID.

The body stays valid for as long as a view of it exists. An ``OSError`` from the handler becomes the reply.
"""
_DISCONNECTED_ERRNOS = {errno.ENODEV, errno.ECONNABORTED, errno.EPERM}
"""The file system was unmounted, aborted, or aborted before it was mounted."""
_REQUESTS_PER_ITERATION = 8
"""The requests of one event loop iteration share their network writes to other nodes."""
_NO_REPLY_OPS = {Op.FORGET, Op.BATCH_FORGET}


class Prefetcher(Protocol):
    """Decides when a request reaches its handler."""

    def handle(self, request: memoryview) -> None:
        """Pass the request to :meth:`FuseConnection.dispatch`, now or later."""


class FuseConnection:
    """The connection to the kernel for one mount.

    The native fast path accesses ``fd``, ``write_back``, ``replies_early``, ``prefetcher``, :meth:`ready`,
    :meth:`handle` and :meth:`refuse` by name.
    """

    def __init__(self, fd: int, on_ended: Callable[[], None], write_back: bool = False) -> None:
        self.fd = fd
        self.write_back = write_back
        """Whether the kernel caches writes. It then also keeps the size and the modification time of each file."""
        self.replies_early = write_back
        """Whether a change is answered before it is replicated. Unlike ``write_back``, this may change at any time."""
        self.handlers: dict[int, Handler] = {}
        """The handlers by operation. An operation without one fails with ENOSYS, which the kernel remembers."""
        self.prefetcher: Prefetcher | None = None
        self.on_initialized: Callable[[], None] = lambda: None
        """Called after the reply to INIT has been sent."""
        self.features = InitFlag(0)
        """The features that were negotiated with the kernel."""
        self._on_ended = on_ended
        self._buffers: list[bytearray] = []

    def ready(self, _events: int) -> None:
        """Process the pending requests. This is the callback for
        :meth:`hasys.directories.fuse.event_loop.EventLoop.watch`.
        """
        for _ in range(_REQUESTS_PER_ITERATION):
            if not self._handle_next_request():
                return

    def _handle_next_request(self) -> bool:
        """Read and handle one request. Return False if there is none, or if the connection has ended."""
        buffer = self._acquire_request_buffer()
        try:
            size = os.readv(self.fd, (buffer,))
        except BlockingIOError:
            return False
        except OSError as error:
            if error.errno in _DISCONNECTED_ERRNOS:
                self._on_ended()
            elif error.errno not in (errno.ENOENT, errno.EINTR):  # the calling program was killed in the meantime
                raise
            return False
        return self.handle(memoryview(buffer)[:size])

    def handle(self, request: memoryview) -> bool:
        """Handle one request. Return False if the connection has ended."""
        if self.prefetcher is None:
            self.dispatch(request)
        else:
            self.prefetcher.handle(request)
        return self.fd >= 0

    def dispatch(self, request: memoryview) -> None:
        """Call the handler of a request."""
        _, operation, unique, node_id, uid, gid, _, extended, _ = IN_HEADER.unpack_from(request)
        handler = self.handlers.get(operation)
        if handler is None:
            if operation == Op.INIT:
                self._handle_init_request(unique, request[IN_HEADER.size :])
            elif operation not in _NO_REPLY_OPS:
                self.refuse(unique, errno.ENOSYS)
            return
        try:
            handler(unique, node_id, request[IN_HEADER.size : len(request) - extended * 8], uid, gid)
        except OSError as error:
            self.refuse(unique, error.errno or errno.EIO)

    def reply(self, unique: int, payload: bytes = b"") -> None:
        """Send a successful reply."""
        self._write_reply((OUT_HEADER.pack(OUT_HEADER.size + len(payload), 0, unique) + payload,))

    def reply_zero_copy(self, unique: int, payload: memoryview | bytes) -> None:
        """Send a successful reply without copying the payload."""
        self._write_reply((OUT_HEADER.pack(OUT_HEADER.size + len(payload), 0, unique), payload))

    def refuse(self, unique: int, error: int) -> None:
        """Send an error reply with this errno."""
        self._write_reply((OUT_HEADER.pack(OUT_HEADER.size, -error, unique),))

    def close(self) -> None:
        """Close the connection. Requests that still wait for a reply fail, and later replies are discarded."""
        os.close(self.fd)
        self.fd = -1

    def _write_reply(self, parts: Sequence[memoryview | bytes]) -> None:
        try:
            os.writev(self.fd, parts)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EBADF):  # the request no longer waits for a reply
                raise

    def _handle_init_request(self, unique: int, body: memoryview) -> None:
        major, _, readahead, offered = INIT_IN.unpack_from(body)
        if major != MAJOR:
            self.refuse(unique, errno.EPROTO)
            return
        self.features, reply = negotiate_init_reply(offered, readahead, self.write_back)
        if not self.features & InitFlag.NO_OPENDIR_SUPPORT:  # Before Linux 5.1, ENOSYS would reach the application.
            self.handlers[Op.OPENDIR] = lambda request, *_: self.reply(request, EMPTY_OPEN_OUT)
            self.handlers[Op.RELEASEDIR] = lambda request, *_: self.reply(request)
        self.reply(unique, reply)
        self.on_initialized()

    def _acquire_request_buffer(self) -> bytearray:
        """Return a request buffer that no view refers to any more, or a new one."""
        for buffer in self._buffers:
            try:
                buffer.pop()  # a bytearray cannot shrink while it has a view
            except BufferError:
                continue
            buffer.append(0)
            return buffer
        self._buffers.append(bytearray(BUFFER_BYTES))
        return self._buffers[-1]


def notify(fd: int, code: int, payload: bytes) -> None:
    """Send a notification to the kernel.

    It may block until a request is answered, so never call it in the event loop.
    """
    os.write(fd, OUT_HEADER.pack(OUT_HEADER.size + len(payload), code, 0) + payload)
