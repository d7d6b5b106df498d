"""Accept connections from other members, with limits on the number and duration of TLS handshakes."""

import asyncio
import errno
import logging
import socket
from collections import Counter
from collections.abc import Callable, Coroutine, Set
from weakref import WeakSet

from hasys.api.join.certificate_channel import SERVER_NAME
from hasys.model.certificate_names import TUNNEL_SERVER_NAME
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.portable import sockets
from hasys.store.interfaces import TunnelAcceptor
from hasys.store.log.connections import PeerRejected, Receiver, TlsContexts

log = logging.getLogger(__name__)

HANDSHAKE_TIMEOUT_SECONDS = 5.0
HELLO_TIMEOUT_SECONDS = 5.0
"""Time within which an authenticated peer must send its ``Hello``, so that idle connections do not accumulate."""
MAX_HANDSHAKES = 64
"""Maximum number of connections that have not presented a certificate yet. Further ones are closed at once."""
REFUSAL_LOG_SECONDS = 1.0
"""Minimum interval between log messages about refused connections. Every refusal is still counted."""
BACKLOG = 64
_PEEK_BYTES = 2048
ACCEPT_RETRY_SECONDS = 1.0
"""Delay before accepting again after the system ran out of file descriptors or memory."""


class ListenError(HasysError):
    """A local address or port is in use or unusable. The message names it."""


class ConnectionAcceptor:
    """Listens on each local address, performs the TLS handshake, and hands each connection to a receiver."""

    def __init__(
        self,
        tls: TlsContexts,
        new_receiver: Callable[[bool], Receiver],
        spawn: Callable[[Coroutine[object, object, None]], object],
        on_certificate_channel: Callable[[socket.socket, str], None] = lambda connection, source: connection.close(),
        accept_tunnel: TunnelAcceptor | None = None,
    ) -> None:
        """``new_receiver`` creates the protocol for one connection. Its argument says that the CA is retired.

        ``spawn`` starts a task that ends with its owner. ``on_certificate_channel`` takes over the connections of
        :mod:`hasys.api.join.certificate_channel`, and ``accept_tunnel`` those of :mod:`hasys.api.client.tunnel`.
        """
        self._tls = tls
        self._new_receiver = new_receiver
        self._spawn = spawn
        self._on_certificate_channel = on_certificate_channel
        self._accept_tunnel = accept_tunnel
        self._sockets: list[socket.socket] = []
        self._unclaimed: set[socket.socket] = set()
        """Accepted sockets that no transport owns yet. Their tasks can be cancelled before they start."""
        self._connections: WeakSet[asyncio.Transport] = WeakSet()
        self._handshakes: Counter[str] = Counter()
        self._closed = False
        self._last_logged_at = float("-inf")
        self.member_addresses: Set[str] = frozenset()
        """The addresses of the members. Each has its own handshake limit, so that unknown hosts cannot lock it out."""
        self.refusals = 0
        """The number of connections that were closed because they were not from a member or sent no valid frames."""

    def listen(self, address: str, port: int) -> None:
        """Start listening on the address, or as soon as this machine has it. Raises :class:`ListenError`."""
        sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
        try:
            sock.setblocking(False)
            sockets.allow_rebind(sock)
            sockets.allow_absent_address(sock)
            sock.bind((address, port))
            sock.listen(BACKLOG)
        except OSError as e:
            sock.close()
            if e.errno == errno.EADDRNOTAVAIL and not sockets.CAN_BIND_ABSENT_ADDRESS:
                asyncio.get_running_loop().call_later(ACCEPT_RETRY_SECONDS, self._listen_again, address, port)
                return
            raise ListenError(
                msg(
                    "store_transport.listen_failed",
                    "cannot listen on {address} port {port}: {output}",
                    address=address,
                    port=port,
                    output=e.strerror,
                )
            ) from e
        self._sockets.append(sock)
        self._start_accepting(sock)

    def _listen_again(self, address: str, port: int) -> None:
        try:
            if not self._closed:
                self.listen(address, port)
        except ListenError as error:
            log.error("%s", error)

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
        """Accept pending connections.

        ``asyncio.Server`` is not used, because it leaks the connections that it accepts in the loop iteration in which
        it is closed.
        """
        for _ in range(BACKLOG):
            try:
                connection, address = sock.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as e:  # out of descriptors or memory: an immediate retry would fail too
                log.error("cannot accept connections from other members: %s", e.strerror)
                asyncio.get_running_loop().remove_reader(sock)
                asyncio.get_running_loop().call_later(ACCEPT_RETRY_SECONDS, self._start_accepting, sock)
                return
            self.on_accepted(connection, address[0])

    def on_accepted(self, connection: socket.socket, source: str) -> None:
        """Start the TLS handshake unless too many are in progress. All unknown hosts share one limit."""
        from_unknown = sum(count for address, count in self._handshakes.items() if address not in self.member_addresses)
        pending = self._handshakes[source] if source in self.member_addresses else from_unknown
        if pending >= MAX_HANDSHAKES:
            self.record_refusal(source, PeerRejected("too many concurrent connections"))
            connection.close()
            return
        self._unclaimed.add(connection)
        self._handshakes[source] += 1
        self._spawn(self._handshake(connection, source))

    async def _handshake(self, connection: socket.socket, source: str) -> None:
        loop = asyncio.get_running_loop()
        try:
            self._unclaimed.discard(connection)  # this task is now responsible for closing it
            if SERVER_NAME.encode() in (hello := await _peek_hello(connection)):
                self._on_certificate_channel(connection, source)
                return
            if self._accept_tunnel is not None and TUNNEL_SERVER_NAME.encode() in hello:
                self._tls.reload_if_changed()
                await self._accept_tunnel(connection, self._tls.server)
                return
            transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, connection)
            self._connections.add(transport)
            await self._start_tls(transport, source, hello)
        except OSError as e:
            self.record_refusal(source, e)
        finally:
            self._handshakes[source] -= 1
            self._handshakes += Counter()  # drop sources whose count is zero

    async def _start_tls(self, transport: asyncio.Transport, source: str, hello: bytes) -> None:
        loop = asyncio.get_running_loop()
        self._tls.reload_if_changed()
        try:
            retired = self._tls.find_retired_context(hello)
            receiver, context = self._new_receiver(retired is not None), retired or self._tls.server
            encrypted = await loop.start_tls(
                transport, receiver, context, server_side=True, ssl_handshake_timeout=HANDSHAKE_TIMEOUT_SECONDS
            )
        except OSError as e:
            self.record_refusal(source, e)
            transport.abort()
            return
        if encrypted is not None:
            receiver.connection_made(encrypted)
            loop.call_later(HELLO_TIMEOUT_SECONDS, receiver.on_hello_timeout)

    def record_refusal(self, source: str, error: Exception) -> None:
        """Count a refused connection, and log it subject to the rate limit."""
        self.refusals += 1
        now = asyncio.get_running_loop().time()
        if now - self._last_logged_at < REFUSAL_LOG_SECONDS:
            return
        self._last_logged_at = now
        log.warning("connection from %s refused: %s (%d so far)", source, _describe_error(error), self.refusals)


async def _peek_hello(connection: socket.socket) -> bytes:
    """Return the first bytes without consuming them. The server name is near the start of a ClientHello.

    On any error, including a timeout, the connection is closed.
    """
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    try:
        connection.setblocking(False)
        loop.add_reader(connection, readable.set)
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_SECONDS):
                await readable.wait()
        finally:
            loop.remove_reader(connection)
        return connection.recv(_PEEK_BYTES, socket.MSG_PEEK)
    except BaseException:
        connection.close()
        raise


def _describe_error(error: Exception) -> str:
    """Return the reason for a refusal, which is never empty."""
    # asyncio raises ConnectionResetError without a message if the connection ends during the TLS handshake.
    fallback = "the peer closed the connection" if isinstance(error, ConnectionResetError) else type(error).__name__
    return str(error) or fallback
