"""The worker's end of the control connection to the agent, through which it also reaches the store.

:mod:`hasys.directories.control_protocol` defines the messages.
"""

import os
import select
import socket
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path

from hasys.directories import control_protocol
from hasys.directories.control_protocol import MessageDecoder, ToAgent, ToWorker, encode_line
from hasys.directories.fuse.event_loop import READABLE, WRITABLE, EventLoop
from hasys.directories.protocol.environment_interfaces import StoreResponse
from hasys.model.in_sync_set import Change
from hasys.util.dataclass_json import DecodeError

REQUEST_TIMEOUT_SECONDS = 5.0
"""After this time, a request to the store completes with an unknown outcome."""
_MAX_UNSENT_BYTES = 8 << 20
"""With a larger backlog, the agent is assumed not to be reading and is disconnected."""


class AgentChannel:
    """The connection to the agent. Only the newest connection is used, and there may be none.

    Implements :class:`hasys.directories.protocol.environment_interfaces.InSyncStore`.
    """

    def __init__(self, loop: EventLoop, path: Path, on_message: Callable[[ToWorker], None]) -> None:
        """Listen at ``path``, replacing the socket of any earlier worker."""
        self._loop = loop
        self._on_message = on_message
        self._socket: socket.socket | None = None
        self._decoder = MessageDecoder(ToWorker)
        self._unsent = b""
        self._numbers = count(1)
        self._pending: dict[int, tuple[control_protocol.StoreRequest, Callable[[StoreResponse], None]]] = {}
        self._listener = bind_private_socket(path, socket.SOCK_STREAM)
        self._listener.listen(4)
        loop.watch(self._listener.fileno(), lambda _: self._accept())

    # ------------------------------------------------------------ store requests
    def request(self, change: Change, generation: int, on_response: Callable[[StoreResponse], None]) -> None:
        """Send a request to the store through the agent, and start its timeout."""
        request = control_protocol.StoreRequest(next(self._numbers), change, generation)
        self._pending[request.number] = request, on_response
        self._loop.call_later(
            REQUEST_TIMEOUT_SECONDS, lambda: self.on_response(control_protocol.StoreReply(request.number))
        )
        self.send(request)

    def on_response(self, response: control_protocol.StoreReply) -> None:
        """Complete a request with the store's response, or with an empty one after the timeout."""
        _, callback = self._pending.pop(response.number, (None, None))
        if callback is not None:
            callback(StoreResponse(response.copies, response.refused, response.alone, response.stops_alone))

    # ------------------------------------------------------------ connection
    def send(self, message: ToAgent) -> None:
        """Send a message to the agent. It is dropped if no agent is connected."""
        if self._socket is not None:
            self._unsent += encode_line(message)
            self._flush()

    def wait_and_check_unresponsive(self, seconds: float) -> bool:
        """Block until the agent sends something, and return True if it sends nothing within ``seconds``.

        The event loop does not run in the meantime. Returns False at once if no agent is connected.
        """
        poll = select.poll()
        self.register_with(poll)
        return self._socket is not None and not poll.poll(seconds * 1000)

    def register_with(self, poll: select.poll) -> None:
        """Make a poll return when the agent sends something."""
        if self._socket is not None:
            poll.register(self._socket, select.POLLIN)

    def resend_requests(self) -> None:
        """Resend the outstanding requests, because an earlier agent may never have passed them to the store."""
        for request, _ in list(self._pending.values()):
            self.send(request)

    def _accept(self) -> None:
        with suppress(OSError):
            sock, _ = self._listener.accept()
            self._disconnect()
            sock.setblocking(False)
            self._socket, self._decoder, self._unsent = sock, MessageDecoder(ToWorker), b""
            self._loop.watch(sock.fileno(), self._on_socket_ready)

    def _on_socket_ready(self, events: int) -> None:
        if events & WRITABLE:
            self._flush()
        if not events & ~WRITABLE or self._socket is None:
            return
        try:
            data = self._socket.recv(1 << 16)
            messages = self._decoder.feed(data) if data else None
        except BlockingIOError:
            return
        except OSError, DecodeError:
            messages = None
        if messages is None:
            self._disconnect()
        for message in messages or ():
            self._on_message(message)

    def _flush(self) -> None:
        sock = self._socket
        if sock is None:
            return
        try:
            self._unsent = self._unsent[sock.send(self._unsent) :]
        except BlockingIOError:
            pass
        except OSError:
            self._disconnect()
            return
        if len(self._unsent) > _MAX_UNSENT_BYTES:
            self._disconnect()
        else:
            self._loop.watch(sock.fileno(), self._on_socket_ready, READABLE | WRITABLE if self._unsent else READABLE)

    def _disconnect(self) -> None:
        if self._socket is not None:
            self._loop.unwatch(self._socket.fileno())
            self._socket.close()
            self._socket = None


def bind_private_socket(path: Path, kind: socket.SocketKind) -> socket.socket:
    """Bind a Unix socket that only root can use. The caller must hold the group's lock."""
    path.unlink(missing_ok=True)
    sock = socket.socket(socket.AF_UNIX, kind | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    mask = os.umask(0o177)
    try:
        sock.bind(str(path))
    finally:
        os.umask(mask)
    return sock
