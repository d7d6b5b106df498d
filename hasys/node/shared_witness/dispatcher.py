"""Listen on the ports that the clusters of a shared witness have in common, and pass all input to the right store.

The dispatcher has no keys and authenticates nothing. It selects a store by:

- the cluster tag in the header of a datagram;
- the cluster ID in the ALPN extension of a TLS ClientHello, which members send to the consensus port;
- otherwise, the source address of the connection. This applies to the API and to members of earlier versions.

The store then authenticates the input with its own keys, so a wrong choice causes only a failed handshake.
"""

import asyncio
import logging
import secrets
import socket
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from hasys.config import NodeConfig, endpoint
from hasys.lease.wire import MAX_DATAGRAM_BYTES, cluster_tag
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.shared_witness import channel
from hasys.store.leader.lease_sockets import bind_socket
from hasys.util.tls import cluster_protocol

log = logging.getLogger(__name__)

HELLO_TIMEOUT_SECONDS = 5.0
MAX_PENDING_PER_SOURCE, MAX_PENDING_UNKNOWN = 64, 256
"""Limits of the connections that have not sent their ClientHello: from one member address, and from all other hosts."""
_TAG = slice(6, 14)
"""The position of the cluster tag, which is the same in lease datagrams and in connectivity probes."""
_RECORD_HEADER_BYTES, _MAX_RECORD_BYTES = 5, 2**14
"""The sizes of a TLS record's header and of its largest body (RFC 8446, section 5.1)."""
_BATCH = 64
_ACCEPT_RETRY_SECONDS = 1.0
_LOG_INTERVAL_SECONDS = 60.0
_IP_FREEBIND = 15

Port = tuple[socket.SocketKind, str, int]
"""A socket type, a local address and a port number."""


@dataclass(eq=False, slots=True)
class Destination:
    """A store that receives input."""

    config: NodeConfig
    channel: socket.socket
    peer_addresses: frozenset[str]
    """The addresses of the cluster's other members."""

    def ports(self) -> list[Port]:
        me = self.config.me
        numbers = (
            (socket.SOCK_STREAM, me.api_port),
            (socket.SOCK_STREAM, me.raft_port),
            (socket.SOCK_DGRAM, me.lease_port),
        )
        return [(kind, address, number) for address in me.addresses for kind, number in numbers]


@dataclass(slots=True)
class _Listener:
    sock: socket.socket
    destinations: dict[bytes, Destination] = field(default_factory=dict)
    """The stores that use the port, by cluster tag."""


class Dispatcher:
    """The listening sockets of all clusters. A port is open while any cluster uses it."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._listeners: dict[Port, _Listener] = {}
        self._pending: Counter[str] = Counter()
        self._tasks: set[asyncio.Task[None]] = set()
        self._next_log_at = 0.0

    def add(self, destination: Destination) -> list[socket.socket]:
        """Start passing input to a store, and return the UDP socket of each of its addresses. Raises ``Refused``."""
        tag = cluster_tag(destination.config.cluster_id)
        try:
            for port in destination.ports():
                if port not in self._listeners:
                    self._listeners[port] = _Listener(_open_port(port))
                    self._start_reading(port)
                if self._listeners[port].destinations.setdefault(tag, destination) is not destination:
                    raise Refused(
                        msg("shared_witness.duplicate_cluster", "another witness of this cluster uses the same ports")
                    )
        except Refused:
            self.remove(destination)
            raise
        return [self._listeners[port].sock for port in destination.ports() if port[0] == socket.SOCK_DGRAM]

    def remove(self, destination: Destination) -> None:
        tag = cluster_tag(destination.config.cluster_id)
        for port in destination.ports():
            if (listener := self._listeners.get(port)) is not None and listener.destinations.get(tag) is destination:
                del listener.destinations[tag]
                if not listener.destinations:
                    self._loop.remove_reader(listener.sock)
                    self._listeners.pop(port).sock.close()

    def _start_reading(self, port: Port) -> None:
        if (listener := self._listeners.get(port)) is not None:
            read = self._read_datagram if port[0] == socket.SOCK_DGRAM else self._accept
            self._loop.add_reader(listener.sock, read, port, listener)

    def _read_datagram(self, port: Port, listener: _Listener) -> None:
        for _ in range(_BATCH):
            try:
                datagram, source = listener.sock.recvfrom(MAX_DATAGRAM_BYTES + 1)
            except OSError:
                return
            if (destination := listener.destinations.get(datagram[_TAG])) is not None:
                channel.send(destination.channel, channel.encode_input(channel.DATAGRAM, port[1], source, datagram))

    def _accept(self, port: Port, listener: _Listener) -> None:
        for _ in range(_BATCH):
            try:
                connection, source = listener.sock.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as error:  # There are no descriptors or no memory, so an immediate retry would fail too.
                log.error("cannot accept connections: %s", error.strerror)
                self._loop.remove_reader(listener.sock)
                self._loop.call_later(_ACCEPT_RETRY_SECONDS, self._start_reading, port)
                return
            is_member = any(source[0] in known.peer_addresses for known in listener.destinations.values())
            account = source[0] if is_member else ""
            if self._pending[account] >= (MAX_PENDING_PER_SOURCE if is_member else MAX_PENDING_UNKNOWN):
                connection.close()
                continue
            self._pending[account] += 1
            task = self._loop.create_task(self._hand_over(connection, source, port, listener, account))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _hand_over(
        self, connection: socket.socket, source: tuple[Any, ...], port: Port, listener: _Listener, account: str
    ) -> None:
        """Pass a connection to its store, or close it. No byte is consumed."""
        with connection, suppress(OSError):
            try:
                connection.setblocking(False)
                async with asyncio.timeout(HELLO_TIMEOUT_SECONDS):
                    hello = await _peek_first_record(connection)
            finally:
                self._pending -= Counter([account])
            if not hello:
                return
            if (destination := select_destination(list(listener.destinations.values()), hello, source[0])) is not None:
                kind = channel.API_CONNECTION if port[2] == destination.config.me.api_port else channel.PEER_CONNECTION
                channel.send(destination.channel, channel.encode_input(kind, port[1], source), connection)
            elif source[0] != port[1] and self._loop.time() >= self._next_log_at:
                self._next_log_at = self._loop.time() + _LOG_INTERVAL_SECONDS
                log.info("closed a connection from %s to port %d, which is for no running cluster", source[0], port[2])


def select_destination(
    destinations: list[Destination],
    hello: bytes,
    source: str,
    choose: Callable[[list[Destination]], Destination] = secrets.choice,
) -> Destination | None:
    """Return the store for a connection that begins with the TLS record ``hello``, or None if there is none.

    If the source address belongs to several clusters, the choice is random, so that a client that retries succeeds.
    """
    if cluster_protocol("").encode() in hello:
        names = {cluster_protocol(known.config.cluster_id).encode(): known for known in destinations}
        return next((known for name, known in names.items() if bytes([len(name) % 256]) + name in hello), None)
    candidates = [known for known in destinations if source in known.peer_addresses]
    return choose(candidates) if candidates else None


async def _peek_first_record(connection: socket.socket) -> bytes:
    """Return the first TLS record without consuming it. The result is shorter if the peer closes the connection."""
    header = await _peek(connection, _RECORD_HEADER_BYTES)
    return await _peek(connection, _RECORD_HEADER_BYTES + min(int.from_bytes(header[3:]), _MAX_RECORD_BYTES))


async def _peek(connection: socket.socket, size: int) -> bytes:
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size)  # The socket is readable only with this much.
    loop.add_reader(connection, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(connection)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)
    return connection.recv(size, socket.MSG_PEEK)


def _open_port(port: Port) -> socket.socket:
    """Return a bound socket, even if no interface has the address yet. Raises ``Refused``."""
    kind, address, number = port
    try:
        if kind == socket.SOCK_DGRAM:
            return bind_socket(address, number)
        sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind | socket.SOCK_NONBLOCK)
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.setsockopt(socket.SOL_IP, _IP_FREEBIND, 1)
            sock.bind((address, number))
            sock.listen(socket.SOMAXCONN)
        except OSError:
            sock.close()
            raise
    except OSError as error:
        raise Refused(
            msg(
                "shared_witness.listen_failed",
                "cannot listen on {address}: {output}",
                address=endpoint(address, number),
                output=error.strerror,
            )
        ) from None
    return sock
