"""Send this node's connection lists to one other node."""

import logging
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

import anyio
from anyio.abc import ByteStream, SocketAttribute

from hasys.reconciler.connection_sync import wire
from hasys.reconciler.connection_sync.scanner import ConnectionList
from hasys.reconciler.connection_sync.wire import Frame, Operation
from hasys.resources.virtual_ip.connections import Connection

log = logging.getLogger(__name__)

MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 0.1, 2.0

Route = tuple[str, str, int]
"""An address of this node, and the address and port of the other node in the same network."""


class ListDiffer:
    """Computes the frames that bring the receiver of one stream up to date."""

    def __init__(self) -> None:
        self._sent: dict[str, tuple[ConnectionList, frozenset[Connection]]] = {}

    def frames(self, lists: Mapping[str, ConnectionList]) -> Iterator[Frame]:
        for address in self._sent.keys() - lists.keys():
            del self._sent[address]
            yield Frame(Operation.END, address)
        for address, entry in lists.items():
            current = entry.connections
            previous_entry, previous = self._sent.get(address, (None, frozenset()))
            self._sent[address] = entry, current
            if entry is not previous_entry:
                yield Frame(Operation.REPLACE, address, current)
            elif current is not previous:
                if removed := previous - current:
                    yield Frame(Operation.REMOVE, address, removed)
                if added := current - previous:
                    yield Frame(Operation.ADD, address, added)


class ListSender:
    """Keeps one node up to date. It connects only when there is a connection to report.

    Nothing is queued: a slow receiver gets the difference between the current lists and those that it last received.
    """

    def __init__(
        self,
        node: str,
        credentials: wire.Credentials,
        get_routes: Callable[[], Sequence[Route]],
        get_lists: Callable[[], Mapping[str, ConnectionList]],
    ) -> None:
        self._node, self._credentials = node, credentials
        self._get_routes, self._get_lists = get_routes, get_lists
        self._wakeup = anyio.Event()

    def schedule_send(self) -> None:
        self._wakeup.set()

    async def run(self) -> None:
        """Send changes, and reconnect after a failure, for as long as there are connections to report."""
        delay, is_reported = MIN_RETRY_SECONDS, False
        while any(entry.connections for entry in self._get_lists().values()):
            error = "the node has no address"
            for route in self._get_routes():
                try:
                    async with self._connect(route) as stream:
                        delay, is_reported = MIN_RETRY_SECONDS, False
                        await self._send_changes(stream)
                    error = "the stream was closed"
                    break
                except wire.STREAM_ERRORS as e:
                    error = f"{route[1]} TCP port {route[2]}: {e.__cause__ or e!r}"
            if delay == MAX_RETRY_SECONDS and not is_reported:
                is_reported = True
                log.warning("cannot send the list of TCP connections to %s: %s", self._node, error)
            await anyio.sleep(delay)
            delay = min(2 * delay, MAX_RETRY_SECONDS)

    @asynccontextmanager
    async def _connect(self, route: Route) -> AsyncIterator[ByteStream]:
        local, remote, port = route
        with anyio.fail_after(wire.TIMEOUT_SECONDS):
            transport = await anyio.connect_tcp(remote, port, local_host=local)
        async with transport:
            with anyio.fail_after(wire.TIMEOUT_SECONDS):
                wire.enable_keepalive(transport.extra(SocketAttribute.raw_socket))  # noqa: S610
                await transport.send(wire.GREETING)
                stream, name = await self._credentials.start_tls(transport, server=False)
                if name != self._node:
                    raise ConnectionError(f"{name} responded")
                await stream.receive(len(wire.READY))
            yield stream

    async def _send_changes(self, stream: ByteStream) -> None:
        """Send changes until the stream breaks, or until the receiver knows that this node has no list for it."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(_cancel_when_closed, stream, tasks.cancel_scope)
            with suppress(*wire.STREAM_ERRORS):
                differ = ListDiffer()
                while True:
                    self._wakeup = anyio.Event()
                    lists = self._get_lists()
                    if data := b"".join(frame.encode() for frame in differ.frames(lists)):
                        await stream.send(data)
                    if not lists:
                        break
                    await self._wakeup.wait()
            tasks.cancel_scope.cancel()


async def _cancel_when_closed(stream: ByteStream, scope: anyio.CancelScope) -> None:
    with suppress(*wire.STREAM_ERRORS):
        await stream.receive()
    scope.cancel()
