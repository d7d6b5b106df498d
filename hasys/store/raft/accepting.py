"""Takes connections of other members: each shows its certificate within bounds of time and number."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Callable, Coroutine, Set
from weakref import WeakSet

from hasys.model.errors import HasysError
from hasys.store.raft.links import PeerRejected, Receiver, TlsContexts

log = logging.getLogger(__name__)

HANDSHAKE_TIMEOUT_SECONDS = 5.0
HELLO_TIMEOUT_SECONDS = 5.0
"""Who showed a certificate greets within this time: connections that say nothing do not pile up."""
MAX_HANDSHAKES = 64
"""Connections that have not shown a certificate yet; more are closed at once."""
REFUSAL_LOG_SECONDS = 1.0
"""At most one line in the log in this time; the count is complete."""
BACKLOG = 64
ACCEPT_RETRY_SECONDS = 1.0
"""Seconds until the next try after the system had no room for a connection."""
IP_FREEBIND, IPV6_FREEBIND = 15, 78
"""Linux: listen on an address before the interface has it."""


class ListenError(HasysError):
    """An own address or port is taken or unusable; the text names it."""


class ConnectionAcceptor:
    """On every own address."""

    def __init__(
        self,
        tls: TlsContexts,
        new_receiver: Callable[[], Receiver],
        spawn: Callable[[Coroutine[object, object, None]], object],
    ) -> None:
        """``new_receiver`` reads what comes over one connection; ``spawn`` runs a task for as long as the owner lives."""
        self._tls = tls
        self._new_receiver = new_receiver
        self._spawn = spawn
        self._sockets: list[socket.socket] = []
        self._unclaimed: set[socket.socket] = set()
        """Known to nobody else: their tasks may be cancelled before they begin."""
        self._connections: WeakSet[asyncio.Transport] = WeakSet()
        self._handshakes: Counter[str] = Counter()
        self._closed = False
        self._last_logged_at = float("-inf")
        self.member_addresses: Set[str] = frozenset()
        """Addresses of members: strangers' connections do not keep theirs out."""
        self.refusals = 0
        """Connections closed because they were not from a member, or sent no frames."""

    def listen(self, address: str, port: int) -> None:
        """Raises :class:`ListenError`."""
        v6 = ":" in address
        sock = socket.socket(socket.AF_INET6 if v6 else socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            level, option = (socket.IPPROTO_IPV6, IPV6_FREEBIND) if v6 else (socket.IPPROTO_IP, IP_FREEBIND)
            sock.setsockopt(level, option, 1)
            sock.bind((address, port))
            sock.listen(BACKLOG)
        except OSError as e:
            sock.close()
            raise ListenError(f"{address} port {port}: {e.strerror}: cannot listen there") from e
        self._sockets.append(sock)
        self._start_accepting(sock)

    def close(self) -> None:
        self._closed = True
        for sock in self._sockets:
            asyncio.get_running_loop().remove_reader(sock)
            sock.close()
        for connection in list(self._connections):
            connection.abort()
        for unclaimed in self._unclaimed:
            unclaimed.close()

    def _start_accepting(self, sock: socket.socket) -> None:
        if not self._closed:
            asyncio.get_running_loop().add_reader(sock, self._accept, sock)

    def _accept(self, sock: socket.socket) -> None:
        """By hand: ``asyncio.Server`` forgets, and never closes, what it accepts in the turn in which it is closed."""
        for _ in range(BACKLOG):
            try:
                connection, address = sock.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as e:  # no descriptor or memory is left: the same call would fail at once again
                log.error("no connection of another member can be accepted: %s", e.strerror)
                asyncio.get_running_loop().remove_reader(sock)
                asyncio.get_running_loop().call_later(ACCEPT_RETRY_SECONDS, self._start_accepting, sock)
                return
            self._on_accepted(connection, address[0])

    def _on_accepted(self, connection: socket.socket, source: str) -> None:
        """A connection without TLS yet. Strangers share one bound."""
        from_unknown = sum(count for address, count in self._handshakes.items() if address not in self.member_addresses)
        pending = self._handshakes[source] if source in self.member_addresses else from_unknown
        if pending >= MAX_HANDSHAKES:
            self.record_refusal(source, PeerRejected("too many connections at once"))
            connection.close()
            return
        self._unclaimed.add(connection)
        self._handshakes[source] += 1
        self._spawn(self._handshake(connection, source))

    async def _handshake(self, connection: socket.socket, source: str) -> None:
        loop = asyncio.get_running_loop()
        try:
            self._unclaimed.discard(connection)  # its transport closes it from now on
            transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, connection)
            self._connections.add(transport)
            await self._start_tls(transport, source)
        finally:
            self._handshakes[source] -= 1
            self._handshakes += Counter()  # forget sources without one

    async def _start_tls(self, transport: asyncio.Transport, source: str) -> None:
        receiver, loop = self._new_receiver(), asyncio.get_running_loop()
        self._tls.reload_if_changed()
        try:
            encrypted = await loop.start_tls(
                transport, receiver, self._tls.server, server_side=True, ssl_handshake_timeout=HANDSHAKE_TIMEOUT_SECONDS
            )
        except OSError as e:
            self.record_refusal(source, e)
            transport.abort()
            return
        if encrypted is not None:
            receiver.connection_made(encrypted)
            loop.call_later(HELLO_TIMEOUT_SECONDS, receiver.on_hello_timeout)

    def record_refusal(self, source: str, error: Exception) -> None:
        """Count it, and say it now and then."""
        self.refusals += 1
        now = asyncio.get_running_loop().time()
        if now - self._last_logged_at < REFUSAL_LOG_SECONDS:
            return
        self._last_logged_at = now
        log.warning("connection from %s refused: %s (%d so far)", source, error, self.refusals)
