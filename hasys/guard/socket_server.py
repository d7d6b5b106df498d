"""The server for the guard's Unix socket, which the agent and command-line tools connect to.

It reads lines of bounded length, sends replies and pushes events. It does not interpret requests, but passes them to a
:data:`RequestCallback` after parsing. An invalid line causes only an error reply.
"""

import contextlib
import os
import socket
import struct
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from hasys.guard import json_fields, protocol
from hasys.guard.event_loop import EventLoop
from hasys.guard.json_fields import BadMessage
from hasys.guard.protocol import Request
from hasys.util.files import ensure_private_directory, path_exists

MAX_CONNECTIONS = 16
SOCKET_CHECK_SECONDS = 1.0
"""The interval between checks that the socket file still exists. Without it, a new agent cannot find the guard."""
MAX_UNSENT_BYTES = 2 * protocol.MAX_REPLY_BYTES
"""The maximum amount of buffered output for a peer that does not read. Exceeding it closes the connection."""


class RequestError(Exception):
    """An error that is sent to the peer as one line of text with a ``code``: refused, stale or blocked."""

    def __init__(self, text: str, code: str = "refused") -> None:
        super().__init__(text)
        self.code = code


class Connection:
    """The connection to one peer, whose user ID the kernel has authenticated."""

    def __init__(self, sock: socket.socket, server: SocketServer) -> None:
        self._socket = sock
        self._server = server
        self._received = bytearray()
        self._unsent = bytearray()
        self.is_open = True
        credentials = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
        self.pid, self.uid, _ = struct.unpack("3i", credentials)

    def fileno(self) -> int:
        return self._socket.fileno()

    def push(self, message: Mapping[str, Any]) -> None:
        """Send an event or a reply without blocking. A peer that does not read is disconnected."""
        if not self.is_open:
            return
        waiting = bool(self._unsent)
        self._unsent += json_fields.encode(message, protocol.MAX_REPLY_BYTES)
        if len(self._unsent) > MAX_UNSENT_BYTES:
            self.close()
        elif not waiting:
            self._write()

    def close(self) -> None:
        """Close the connection and notify the handler once."""
        if self.is_open:
            self.is_open = False
            self._server.unregister(self)
            self._socket.close()

    def on_readable(self) -> None:
        try:
            data = self._socket.recv(json_fields.MAX_LINE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self.close()
            return
        self._received += data
        while self.is_open and (end := self._received.find(b"\n")) >= 0:
            line = bytes(self._received[: end + 1])
            del self._received[: end + 1]
            self._handle_line(line)
        if self.is_open and len(self._received) > json_fields.MAX_LINE_BYTES:
            self.push(_error_reply(0, f"line longer than {json_fields.MAX_LINE_BYTES} bytes", "refused"))
            self.close()

    def _handle_line(self, line: bytes) -> None:
        id = 0
        try:
            id, request = protocol.parse_request(line)
            reply = self._server.on_request(self, request)
            if reply is not None:
                self.push({"id": id, "ok": True, **reply})
        except BadMessage as e:
            self.push(_error_reply(e.id or id, str(e), "refused"))
        except RequestError as e:
            self.push(_error_reply(id, str(e), e.code))

    def _write(self) -> None:
        try:
            sent = self._socket.send(self._unsent)
            del self._unsent[:sent]
        except BlockingIOError:
            pass
        except OSError:
            self.close()
            return
        self._server.loop.set_writer(self.fileno(), self._write if self._unsent else None)


type RequestCallback = Callable[[Connection, Request], Mapping[str, Any] | None]
"""Returns the fields of the reply without ``id`` and ``ok``, or None for no reply. May raise :class:`RequestError`."""


class SocketServer:
    """Listens on ``path`` with mode 0600.

    It replaces an existing socket file, so the caller must hold the lock of the run directory first.
    """

    def __init__(
        self, path: Path, loop: EventLoop, on_request: RequestCallback, on_closed: Callable[[Connection], None]
    ) -> None:
        self.loop, self.on_request, self.on_closed = loop, on_request, on_closed
        self._connections: set[Connection] = set()
        self._path = path
        self._socket = self._listen()
        self._timer = loop.call_at(loop.now() + SOCKET_CHECK_SECONDS, self._rebind_if_socket_removed)

    def _listen(self) -> socket.socket:
        if not path_exists(self._path.parent):
            ensure_private_directory(self._path.parent)
        self._path.unlink(missing_ok=True)
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
        mask = os.umask(0o177)
        try:
            sock.bind(str(self._path))
        finally:
            os.umask(mask)
        sock.listen(MAX_CONNECTIONS)
        self.loop.add_reader(sock.fileno(), self._accept)
        return sock

    def _rebind_if_socket_removed(self) -> None:
        """Listen again if the socket file was removed. Existing connections are not affected."""
        if not os.path.exists(self._path):  # An error must not end the checks.
            old = self._socket
            with contextlib.suppress(OSError):  # a file system error; the next check retries
                self._socket = self._listen()
                self.loop.remove(old.fileno())
                old.close()
        self._timer = self.loop.call_at(self.loop.now() + SOCKET_CHECK_SECONDS, self._rebind_if_socket_removed)

    def unregister(self, connection: Connection) -> None:
        """Remove a connection. The connection calls this when it closes."""
        self.loop.remove(connection.fileno())
        self._connections.discard(connection)
        self.on_closed(connection)

    def close(self) -> None:
        """Stop listening and close every connection. The socket file is left behind."""
        self._timer.cancel()
        self.loop.remove(self._socket.fileno())
        self._socket.close()
        for connection in tuple(self._connections):
            connection.close()

    def _accept(self) -> None:
        try:
            sock, _ = self._socket.accept()
        except OSError:
            return  # the peer has already disconnected
        sock.setblocking(False)
        connection = Connection(sock, self)
        if len(self._connections) >= MAX_CONNECTIONS or connection.uid not in (0, os.geteuid()):
            sock.close()
            return
        self._connections.add(connection)
        self.loop.add_reader(sock.fileno(), connection.on_readable)


def _error_reply(id: int, text: str, code: str) -> dict[str, Any]:
    return {"id": id, "ok": False, "error": text, "code": code, **json_fields.message_codes_field(text)}
