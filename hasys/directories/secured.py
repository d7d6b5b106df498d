"""Mutual TLS over a socket, in few system calls: what ``ssl`` does with a socket takes one or two for each 16 KiB."""

from __future__ import annotations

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

from hasys import fastpath
from hasys.directories.pace import RateLimiter
from hasys.directories.talk import Settings
from hasys.directories.tree import Node
from hasys.fuse.syncs import AsyncFsync
from hasys.mutual import node_name, tls_context
from hasys.replication import wire
from hasys.replication.changes import ObjectId
from hasys.replication.outside import Buffer
from hasys.replication.pending import PendingWrites

TLS_RECORD_BYTES = 16384
"""Bytes that TLS encrypts together."""
_RECV_BYTES = 1 << 17
"""Bytes that one system call takes: they fit into a processor's cache."""
DECRYPT_BUFFER_BYTES = _RECV_BYTES + 2 * TLS_RECORD_BYTES
"""For what these are when decrypted, with the beginning of a record that came before."""
_WOULD_BLOCK = (ssl.SSLWantReadError, ssl.SSLWantWriteError)


@dataclass(frozen=True, slots=True)
class FastPathHooks:
    """Short ways for the fast path, past the messages."""

    files: tuple[tuple[dict[ObjectId, Node], dict[Node, int]], ...] = ()
    """Of each directory: what is found there, and what was written."""
    get_session: Callable[[Any], object] | None = None
    """:meth:`hasys.replication.receiver.Receiver.fast_path_session`"""
    confirmed: Callable[[Any, int, bool], None] | None = None
    """:meth:`hasys.replication.writer.Primary.confirmed`"""
    pending: PendingWrites | None = None
    """What that answers."""


class TlsSocket:
    """One end. Encrypting is one thing, and sending another: many messages may go out together.

    What the network does not take waits here.
    """

    def __init__(self, sock: socket.socket, settings: Settings, server: bool) -> None:
        """The files are read each time: a renewed certificate is used from the next connection on."""
        self._sock = sock
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        context = tls_context(Path(settings.ca), Path(settings.certificate), Path(settings.key), server=server)
        self._tls = context.wrap_bio(self._in, self._out, server_side=server)
        self._recv_buffer = memoryview(bytearray(_RECV_BYTES))
        self._unsent: deque[memoryview] = deque()
        self.stuck = 0
        """Bytes that the network did not take."""

    def handshake(self, timeout: float) -> str:
        """Waits, for so many seconds at most. The name of the node that is there. Raises OSError and
        :class:`hasys.mutual.NotANodeCertificate`."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                self._tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                self._send_blocking(deadline)
                if not self.take():
                    raise ConnectionError("the other end closed the connection") from None
            except ssl.SSLError:
                with suppress(OSError):
                    self._send_blocking(deadline)  # it hears why
                raise
        self._send_blocking(deadline)
        self._sock.setblocking(False)
        return node_name(self._tls.getpeercert())

    def _send_blocking(self, deadline: float) -> None:
        self._sock.settimeout(max(0.001, deadline - time.monotonic()))
        self._sock.sendall(self._out.read())

    def fileno(self) -> int:
        return self._sock.fileno()

    def create_rate_limiter(self) -> RateLimiter:
        """For whoever leaves room to others."""
        return RateLimiter(self._sock)

    def close(self) -> None:
        self._sock.close()

    # ------------------------------------------------------------ out
    def encrypt(self, data: Buffer) -> None:
        """It goes out with the next :meth:`push`."""
        self._tls.write(data)

    @property
    def unpushed(self) -> int:
        """Bytes that were encrypted since the last :meth:`push`."""
        return self._out.pending

    @property
    def waiting(self) -> int:
        """Bytes that did not go out yet, for whatever reason."""
        return self.stuck + self._out.pending

    def push(self) -> None:
        """As much as the network takes now. Raises OSError."""
        if self._out.pending:
            self._unsent.append(memoryview(self._out.read()))
            self.stuck += len(self._unsent[-1])
        while self._unsent:
            data = self._unsent[0]
            try:
                sent = self._sock.send(data)
            except BlockingIOError:
                return
            self.stuck -= sent
            if sent < len(data):
                self._unsent[0] = data[sent:]
            else:
                self._unsent.popleft()

    def keep(self, rest: bytes) -> None:
        """Encrypted, and the network did not take it."""
        self._unsent.append(memoryview(rest))
        self.stuck += len(rest)

    def pipe(self, lock: threading.Lock, hooks: FastPathHooks, syncs: AsyncFsync | None) -> fastpath.extension.Pipe:
        """The same connection for the fast path, which reads all of it from now on."""
        tls, native_syncs = self._tls._sslobj, syncs if isinstance(syncs, fastpath.extension.Syncs) else None  # type: ignore[attr-defined]
        arguments = hooks.files, hooks.get_session, hooks.confirmed, hooks.pending, native_syncs
        return fastpath.extension.Pipe(self, tls, self._in, self._out, lock, wire, *arguments)

    # ------------------------------------------------------------ in
    def take(self) -> int:
        """Bytes that the network had; 0: the other end closed the connection. Raises OSError."""
        size = self._sock.recv_into(self._recv_buffer)
        self._in.write(self._recv_buffer[:size])
        return size

    def decrypt(self, buffer: memoryview) -> int:
        """Bytes of all whole records that are there, if there is :data:`DECRYPT_BUFFER_BYTES` for them. Raises OSError."""
        read, end = self._tls.read, 0
        try:
            while self._in.pending and len(buffer) - end >= TLS_RECORD_BYTES:
                end += read(TLS_RECORD_BYTES, buffer[end:])  # type: ignore[operator]
        except _WOULD_BLOCK:
            pass
        return end
