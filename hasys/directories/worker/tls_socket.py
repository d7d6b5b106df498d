"""Mutual TLS over a socket with few system calls. An ``ssl`` socket needs one or two for every 16 KiB."""

import socket
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.directories import native
from hasys.directories.control_protocol import Settings
from hasys.directories.fs.tree import Node, Tree
from hasys.directories.fuse.async_fsync import AsyncFsync
from hasys.directories.protocol import wire
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.environment_interfaces import Buffer
from hasys.directories.protocol.pending_writes import PendingWrites
from hasys.directories.worker.rate_limiter import RateLimiter
from hasys.model.coded_messages import msg
from hasys.util.certificate_validity import read_key_generation
from hasys.util.tls import node_name, peer_key_generation, tls_context

TLS_RECORD_BYTES = 16384
"""The maximum plaintext size of a TLS record."""
_RECV_BYTES = 1 << 17
"""The size of one read from the socket. It fits into a processor's cache."""
DECRYPT_BUFFER_BYTES = _RECV_BYTES + 2 * TLS_RECORD_BYTES
"""The space for the plaintext of one read, including a partial record from the previous read."""
_WOULD_BLOCK = (ssl.SSLWantReadError, ssl.SSLWantWriteError)


@dataclass(frozen=True, slots=True)
class FastPathHooks:
    """The objects through which the native fast path handles frames without creating messages."""

    files: tuple[tuple[dict[ObjectId, Node], dict[Node, int], Tree], ...] = ()
    """For each directory, the located nodes by ID, the files written since the last sync, and the tree."""
    get_session: Callable[[Any], object] | None = None
    """See :meth:`hasys.directories.protocol.receiver.Receiver.fast_path_session`."""
    confirmed: Callable[[Any, int, bool], None] | None = None
    """See :meth:`hasys.directories.protocol.primary.Primary.confirmed`."""
    pending: PendingWrites | None = None
    """The requests that those acknowledgments complete."""


class TlsSocket:
    """One end of a TLS connection.

    Encrypting is separate from sending, so that many messages can be sent together. Data that the network does not
    accept is buffered here. The native fast path accesses ``unsent_bytes`` and :meth:`keep` by name.
    """

    def __init__(self, sock: socket.socket, settings: Settings, server: bool) -> None:
        """Wrap a socket. The certificate files are read each time, so a renewal takes effect with the next
        connection.
        """
        self._sock = sock
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        context = tls_context(Path(settings.ca), Path(settings.certificate), Path(settings.key), server=server)
        self._key_generation = read_key_generation(Path(settings.certificate))
        self._tls = context.wrap_bio(self._in, self._out, server_side=server)
        self._recv_buffer = memoryview(bytearray(_RECV_BYTES))
        self._unsent: deque[memoryview] = deque()
        self.unsent_bytes = 0
        """The number of bytes that the network has not accepted yet."""

    def handshake(self, timeout: float) -> str:
        """Perform the TLS handshake, blocking for at most ``timeout`` seconds, and return the name of the peer node.

        Raises ``OSError`` and :class:`hasys.util.tls.NotANodeCertificate`.
        """
        deadline = time.monotonic() + timeout
        while True:
            try:
                self._tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                self._send_blocking(deadline)
                if not self.take():
                    raise ConnectionError(
                        msg("directory_worker.connection_closed", "the peer closed the connection")
                    ) from None
            except ssl.SSLError:
                with suppress(OSError):
                    self._send_blocking(deadline)  # send the alert that tells the peer why
                raise
        self._send_blocking(deadline)
        self._sock.setblocking(False)
        name = node_name(self._tls.getpeercert())
        if peer_key_generation(self._tls.getpeercert()) != self._key_generation:
            raise ConnectionError(
                msg(
                    "directory_worker.other_key_generation",
                    "this machine or the one that responds as {node} has been replaced",
                    node=name,
                )
            )
        return name

    def _send_blocking(self, deadline: float) -> None:
        self._sock.settimeout(max(0.001, deadline - time.monotonic()))
        self._sock.sendall(self._out.read())

    def fileno(self) -> int:
        return self._sock.fileno()

    def create_rate_limiter(self) -> RateLimiter:
        """Return a rate limiter for this connection."""
        return RateLimiter(self._sock)

    def close(self) -> None:
        self._sock.close()

    # ------------------------------------------------------------ sending
    def encrypt(self, data: Buffer) -> None:
        """Encrypt data, which the next :meth:`push` sends."""
        self._tls.write(data)

    @property
    def bytes_since_last_push(self) -> int:
        """The number of bytes that were encrypted since the last :meth:`push`."""
        return self._out.pending

    @property
    def waiting(self) -> int:
        """The total number of bytes that have not been sent yet."""
        return self.unsent_bytes + self._out.pending

    def push(self) -> None:
        """Send as much as the network accepts without blocking. Raises ``OSError``."""
        if self._out.pending:
            self._unsent.append(memoryview(self._out.read()))
            self.unsent_bytes += len(self._unsent[-1])
        while self._unsent:
            data = self._unsent[0]
            try:
                sent = self._sock.send(data)
            except BlockingIOError:
                return
            self.unsent_bytes -= sent
            if sent < len(data):
                self._unsent[0] = data[sent:]
            else:
                self._unsent.popleft()

    def keep(self, rest: bytes) -> None:
        """Buffer encrypted data that the network has not accepted."""
        self._unsent.append(memoryview(rest))
        self.unsent_bytes += len(rest)

    def pipe(self, lock: threading.Lock, hooks: FastPathHooks, syncs: AsyncFsync | None) -> native.extension.Pipe:
        """Return the native fast path for this connection, which does all reading from now on."""
        tls, native_syncs = self._tls._sslobj, syncs if isinstance(syncs, native.extension.Syncs) else None  # type: ignore[attr-defined]
        arguments = hooks.files, hooks.get_session, hooks.confirmed, hooks.pending, native_syncs
        return native.extension.Pipe(self, tls, self._in, self._out, lock, wire, *arguments)

    # ------------------------------------------------------------ receiving
    def take(self) -> int:
        """Read from the socket, and return the number of bytes. 0 means that the peer has closed the connection.

        Raises ``OSError``.
        """
        size = self._sock.recv_into(self._recv_buffer)
        self._in.write(self._recv_buffer[:size])
        return size

    def decrypt(self, buffer: memoryview) -> int:
        """Decrypt the complete records that have arrived, and return the number of bytes.

        All of them fit if the buffer has :data:`DECRYPT_BUFFER_BYTES`. Raises ``OSError``.
        """
        read, end = self._tls.read, 0
        try:
            while self._in.pending and len(buffer) - end >= TLS_RECORD_BYTES:
                end += read(TLS_RECORD_BYTES, buffer[end:])  # type: ignore[operator]
        except _WOULD_BLOCK:
            pass
        return end
