"""The messages between the supervisor and the workers of a shared witness.

They travel over ``SOCK_SEQPACKET`` socket pairs. A worker has one control socket, on which it receives the stores to
start. Each store has a channel of its own, so a store that stops reading delays no other. The supervisor stops a store
by shutting down its end of the channel, and the store closes the channel once it has ended.
"""

import marshal
import socket
from dataclasses import dataclass
from typing import Any

from hasys.lease.wire import MAX_DATAGRAM_BYTES

PEER_CONNECTION, API_CONNECTION, DATAGRAM = range(3)
MAX_MESSAGE_BYTES = MAX_DATAGRAM_BYTES + 1024
MAX_DESCRIPTORS = 16
REPORT_SECONDS = 1.0
"""The interval at which a store reports its status, which also shows that its event loop is running."""
HANG_REPORTS = 10
"""The number of missed reports after which a store counts as hung.

Intervals are counted by a process that is itself running, so a pause of the whole machine is not mistaken for a hang.
"""


@dataclass(frozen=True, slots=True)
class StartRequest:
    """A request to start a store. It comes with the store's channel and the UDP socket of each address."""

    name: str
    config: str
    addresses: tuple[str, ...]


def create_pair() -> tuple[socket.socket, socket.socket]:
    ends = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    return ends[0], ends[1]


def send(channel: socket.socket, message: bytes, *sockets: socket.socket) -> bool:
    """Send a message with copies of the sockets. Return False if the channel is full or closed."""
    try:
        socket.send_fds(channel, [message], [sock.fileno() for sock in sockets])
    except OSError:
        return False
    return True


def receive(channel: socket.socket) -> tuple[bytes, list[socket.socket]]:
    """Return the next message and its sockets. The message is empty once the other end has closed the channel.

    Raises ``BlockingIOError`` if there is no message.
    """
    try:
        message, descriptors, _, _ = socket.recv_fds(channel, MAX_MESSAGE_BYTES, MAX_DESCRIPTORS)
    except ConnectionError:
        return b"", []
    sockets = [socket.socket(fileno=descriptor) for descriptor in descriptors]
    for sock in sockets:
        sock.set_inheritable(False)
        sock.setblocking(False)
    return message, sockets


def encode_input(kind: int, local_address: str, source: tuple[Any, ...], datagram: bytes = b"") -> bytes:
    """Encode the arrival of a connection or a datagram."""
    return marshal.dumps((kind, local_address, source, datagram))


def decode_input(message: bytes) -> tuple[int, str, tuple[Any, ...], bytes]:
    kind, local_address, source, datagram = marshal.loads(message)  # noqa: S302  # Only the supervisor writes these.
    return kind, local_address, source, datagram
