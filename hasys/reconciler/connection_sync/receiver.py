"""Receive and store the connection lists of other nodes."""

import logging
import socket
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

import anyio
from anyio.abc import SocketStream
from anyio.streams.buffered import BufferedByteReceiveStream

from hasys.reconciler.connection_sync import wire
from hasys.reconciler.connection_sync.wire import Frame, Operation
from hasys.resources.virtual_ip.connections import Connection

log = logging.getLogger(__name__)

MAX_HANDSHAKES = 32
"""The maximum number of concurrent handshakes. Further streams are closed, and their senders retry."""
MAX_LISTS_PER_NODE = 4096
MAX_CONNECTIONS_PER_NODE = 500_000
"""The limit of what is stored for one sender, over all its addresses. It amounts to about 40 MB."""
FINAL_LIST_SECONDS = 7200.0
"""The time for which a list is kept after its sender has released the address or has gone.

By then the default TCP keep-alive has told the clients.
"""


@dataclass(slots=True)
class _ReceivedList:
    connections: set[Connection] = field(default_factory=set)
    ended_at: float | None = None


class ReceivedLists:
    """The connection lists of other nodes, in memory. A list outlives its stream, because that is when it is needed."""

    def __init__(self) -> None:
        self._by_node: dict[str, dict[str, _ReceivedList]] = {}

    def __bool__(self) -> bool:
        return any(self._by_node.values())

    def connections(self, address: str, nodes: Collection[str]) -> set[Connection]:
        """Return the connections that any of these nodes has reported for the address."""
        entries = (self._by_node.get(node, {}).get(address) for node in nodes)
        return set().union(*(entry.connections for entry in entries if entry is not None))

    def count(self, address: str) -> int:
        """Return the number of stored connections of the address, without those of final lists."""
        entries = (lists.get(address) for lists in self._by_node.values())
        return sum(len(entry.connections) for entry in entries if entry is not None and entry.ended_at is None)

    def apply(self, node: str, frame: Frame, now: float) -> set[Connection]:
        """Apply a frame of ``node``, and return the connections that are new. Entries beyond the limits are dropped."""
        lists = self._by_node.setdefault(node, {})
        if frame.address not in lists and len(lists) >= MAX_LISTS_PER_NODE:
            return set()
        entry = lists.setdefault(frame.address, _ReceivedList())
        entry.ended_at = now if frame.operation is Operation.END else None
        if frame.operation is Operation.REMOVE:
            entry.connections.difference_update(frame.connections)
            return set()
        if frame.operation is Operation.REPLACE:
            entry.connections.intersection_update(frame.connections)
        added = set(frame.connections) - entry.connections
        if added and len(added) + sum(len(e.connections) for e in lists.values()) > MAX_CONNECTIONS_PER_NODE:
            return set()
        entry.connections |= added
        return added

    def end(self, node: str, now: float) -> None:
        """Mark the lists of a node as final, because its stream has ended."""
        for entry in self._by_node.get(node, {}).values():
            if entry.ended_at is None:
                entry.ended_at = now

    def expire(self, now: float, tickled: Collection[str]) -> None:
        """Drop the final lists that are too old, and those of the addresses that this node has ``tickled``."""
        for lists in self._by_node.values():
            for address, entry in list(lists.items()):
                if entry.ended_at is not None and (address in tickled or now > entry.ended_at + FINAL_LIST_SECONDS):
                    del lists[address]


class ListReceiver:
    """Serves the streams of other nodes. A node's new stream replaces its previous one."""

    def __init__(
        self,
        credentials: wire.Credentials,
        is_member: Callable[[str], bool],
        on_added: Callable[[str, Frame, set[Connection]], None],
    ) -> None:
        """Create the receiver. ``on_added`` is called after each frame, with the node, frame and new connections."""
        self.lists = ReceivedLists()
        self._credentials, self._is_member, self._on_added = credentials, is_member, on_added
        self._streams: dict[str, anyio.CancelScope] = {}
        self._handshakes = 0

    async def serve(self, sock: socket.socket) -> None:
        """Serve a connection whose greeting has been read, and close it at the end."""
        with sock:
            try:
                wire.enable_keepalive(sock)
                async with await SocketStream.from_socket(sock) as transport:
                    if self._handshakes >= MAX_HANDSHAKES:
                        return
                    self._handshakes += 1
                    try:
                        with anyio.fail_after(wire.TIMEOUT_SECONDS):
                            stream, node = await self._credentials.start_tls(transport, server=True)
                    finally:
                        self._handshakes -= 1
                    if self._is_member(node):
                        await stream.send(wire.READY)
                        await self._read_frames(node, BufferedByteReceiveStream(stream))
            except (*wire.STREAM_ERRORS, ValueError) as e:  # ValueError: the peer has already reset the connection.
                log.debug("a stream of connection lists has ended: %r", e)

    async def _read_frames(self, node: str, stream: BufferedByteReceiveStream) -> None:
        if previous := self._streams.get(node):
            previous.cancel()
        self.lists.end(node, anyio.current_time())  # The new stream repeats the lists that are still current.
        with anyio.CancelScope() as self._streams[node]:
            scope = self._streams[node]
            try:
                while True:
                    frame = await wire.read_frame(stream.receive_exactly)
                    if scope.cancel_called or not self._is_member(node):
                        return
                    self._on_added(node, frame, self.lists.apply(node, frame, anyio.current_time()))
            finally:
                if self._streams.get(node) is scope:
                    del self._streams[node]
                    self.lists.end(node, anyio.current_time())
