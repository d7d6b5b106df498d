"""A minimal read-only HTTP server for a few pages, with limits on size, time and connections.

A slow or idle connection is closed in favor of a newer one, so no client can lock others out by holding connections
open.
"""

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

log = logging.getLogger(__name__)

MAX_REQUEST_BYTES = 8 * 1024
"""The maximum size of a request, including its headers."""
TIMEOUT_SECONDS = 5.0
"""The time limit for receiving a request and sending the response."""
MAX_CONNECTIONS = 64
"""The maximum number of concurrent connections. One more causes the oldest to be closed without a response."""
BIND_RETRY_SECONDS = 5.0
"""The delay before binding an unavailable address is retried."""
TEXT_PLAIN = "text/plain; charset=utf-8"


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """The response for one path."""

    code: int
    body: bytes
    content_type: str = TEXT_PLAIN


PageHandler = Callable[[str], Awaitable[HttpResponse]]
"""Returns the response for a path, which is given without its query string."""


@dataclass(frozen=True, slots=True)
class ServerOptions:
    """The ways in which a server differs from the default."""

    tls: ssl.SSLContext | None = None
    methods: tuple[bytes, ...] = (b"GET", b"HEAD")
    passes_query: bool = False
    """Whether the handler receives the query string too."""
    bind_retry_seconds: float = BIND_RETRY_SECONDS


class HttpServer:
    """Serves pages from ``handler`` on one address, or on all if the address is empty. ``name`` is used in the log."""

    def __init__(
        self, handler: PageHandler, address: str, port: int, name: str, options: ServerOptions | None = None
    ) -> None:
        self._options = options or ServerOptions()
        self._handler = handler
        self.address, self.port = address, port
        self._name = name
        self._connections: dict[asyncio.StreamWriter, None] = {}
        """The open connections, oldest first."""
        self.ready = asyncio.Event()
        """Set once the server is listening."""

    async def run(self) -> None:
        """Serve until cancelled. If the address is not available yet, keep retrying."""
        last_error = ""
        while True:
            try:
                server = await asyncio.start_server(
                    self._serve_connection,
                    self.address or None,
                    self.port,
                    limit=MAX_REQUEST_BYTES,
                    ssl=self._options.tls,
                    ssl_handshake_timeout=TIMEOUT_SECONDS if self._options.tls else None,
                )
            except OSError as e:
                if str(e) != last_error:
                    last_error = str(e)
                    where = f"{self.address or 'any address'} port {self.port}"
                    log.warning("%s: cannot listen on %s yet: %s", self._name, where, e.strerror)
                await asyncio.sleep(self._options.bind_retry_seconds)
                continue
            self.port = server.sockets[0].getsockname()[1]
            log.info("%s: listening on port %d", self._name, self.port)
            self.ready.set()
            try:
                await asyncio.Future()
            finally:
                await self._close(server)

    async def _close(self, server: asyncio.Server) -> None:
        """asyncio leaks a connection that it has just accepted if the server closes before the next loop iteration."""
        try:
            with suppress(NotImplementedError):  # The event loop of Windows has no readers.
                for listener in server.sockets:
                    asyncio.get_running_loop().remove_reader(listener)
            await asyncio.sleep(0)
        finally:
            server.close()
            for writer in self._connections:
                writer.transport.abort()

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._connections) >= MAX_CONNECTIONS:
            oldest = next(iter(self._connections))
            del self._connections[oldest]
            oldest.transport.abort()
        self._connections[writer] = None
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                writer.write(await self._handle_request(reader))
                await writer.drain()
            writer.close()
        except TimeoutError, ConnectionError, ssl.SSLError:
            pass
        finally:
            self._connections.pop(writer, None)
            if not writer.is_closing():
                writer.transport.abort()  # discard what the client has not read

    async def _handle_request(self, reader: asyncio.StreamReader) -> bytes:
        try:
            head = await reader.readuntil(b"\r\n\r\n")
        except asyncio.IncompleteReadError, asyncio.LimitOverrunError:
            return _encode_response(HttpResponse(400, b"this is no HTTP request\n"))
        method, _, rest = head.split(b"\r\n", 1)[0].partition(b" ")
        target = rest.partition(b" ")[0]
        if not self._options.passes_query:
            target = target.partition(b"?")[0]
        if method not in self._options.methods:
            return _encode_response(HttpResponse(405, b"this is only read\n"))
        return _encode_response(await self._handler(target.decode("latin-1")), with_body=method != b"HEAD")


_REASONS = {
    200: "OK", 400: "Bad Request", 404: "Not Found", 405: "Method Not Allowed", 503: "Service Unavailable",
}  # fmt: skip


def _encode_response(response: HttpResponse, *, with_body: bool = True) -> bytes:
    head = (
        f"HTTP/1.1 {response.code} {_REASONS[response.code]}\r\nContent-Type: {response.content_type}\r\n"
        f"Content-Length: {len(response.body)}\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n"
    )
    return head.encode("ascii") + (response.body if with_body else b"")
