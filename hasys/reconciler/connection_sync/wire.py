"""The stream in which one agent sends its connection lists to another.

The sender connects to the TCP port of replicated directories and sends :data:`GREETING`. Mutual TLS follows. The
receiver then sends :data:`READY` and nothing else. Each frame of the sender has an operation, the length of an address,
a count, the virtual IP, and that count of connections.
"""

import socket
import ssl
import struct
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.abc import ByteStream
from anyio.streams.tls import TLSAttribute, TLSStream

from hasys.model.errors import HasysError
from hasys.resources.virtual_ip.connections import PORTS_BYTES, Connection, pack_address
from hasys.util.certificate_validity import read_key_generation
from hasys.util.tls import node_name, peer_key_generation, tls_context

GREETING = b"hasys connections 1\n"
READY = b"\x01"
MAX_CONNECTIONS = 100_000
"""The maximum length of the list of one address."""
TIMEOUT_SECONDS = 3
"""The timeout for connecting, for the handshake, and for TCP acknowledgments."""
KEEPALIVE_SECONDS = 5
"""The idle time after which the kernel checks that the other node still knows the stream."""
STREAM_ERRORS = (OSError, HasysError, anyio.BrokenResourceError, anyio.EndOfStream, anyio.IncompleteRead)
"""The exceptions with which a stream can end."""

_HEADER = struct.Struct("!BBI")
_FAMILIES = {4: socket.AF_INET, 16: socket.AF_INET6}


class Operation(IntEnum):
    """The change that a frame makes to the list of an address."""

    REPLACE = 1
    ADD = 2
    REMOVE = 3
    END = 4
    """The sender has given the address up, so the list is final."""


@dataclass(frozen=True, slots=True)
class Frame:
    """One change of the list of an address."""

    operation: Operation
    address: str
    connections: Collection[Connection] = ()

    def encode(self) -> bytes:
        packed = pack_address(self.address)
        return _HEADER.pack(self.operation, len(packed), len(self.connections)) + packed + b"".join(self.connections)


async def read_frame(receive_exactly: Callable[[int], Awaitable[bytes]]) -> Frame:
    """Read the next frame. Raise ``ConnectionError`` if it is malformed."""
    operation, address_bytes, count = _HEADER.unpack(await receive_exactly(_HEADER.size))
    if operation not in tuple(Operation) or address_bytes not in _FAMILIES or count > MAX_CONNECTIONS:
        raise ConnectionError("malformed frame")
    size = PORTS_BYTES + address_bytes
    body = await receive_exactly(address_bytes + count * size)
    address = socket.inet_ntop(_FAMILIES[address_bytes], body[:address_bytes])
    return Frame(Operation(operation), address, [body[i : i + size] for i in range(address_bytes, len(body), size)])


def enable_keepalive(sock: socket.socket) -> None:
    """Let the kernel detect the loss of the other node, so that an idle stream never wakes the agent."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_SECONDS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, TIMEOUT_SECONDS * 1000)


class Credentials:
    """The certificate files of this node. They are read for each stream, so that a renewal takes effect."""

    def __init__(self, ca: Path, certificate: Path, key: Path) -> None:
        self._ca, self._certificate, self._key = ca, certificate, key
        self._limiter = anyio.CapacityLimiter(1)
        """A limit of its own, so that a hanging disk cannot take the threads that move addresses."""

    async def start_tls(self, transport: ByteStream, *, server: bool) -> tuple[TLSStream, str]:
        """Perform the handshake, and return the stream and the name of the other node. Raise ``STREAM_ERRORS``."""
        context, generation = await to_thread.run_sync(self._load, server, limiter=self._limiter)
        stream = await TLSStream.wrap(transport, server_side=server, ssl_context=context, standard_compatible=False)
        certificate = stream.extra(TLSAttribute.peer_certificate)  # noqa: S610
        if peer_key_generation(certificate) != generation:
            raise ConnectionError("the certificate is of another key generation")
        return stream, node_name(certificate)

    def _load(self, server: bool) -> tuple[ssl.SSLContext, int]:
        context = tls_context(self._ca, self._certificate, self._key, server=server)
        return context, read_key_generation(self._certificate)
