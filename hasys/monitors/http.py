"""Check the status code and content of an HTTP response."""

import contextlib
import http.client
import socket
import ssl
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from hasys.model.coded_messages import msg
from hasys.model.failure_reason_extraction import last_line
from hasys.monitors.base import Check, CheckResult, HostResolver, ResolutionError
from hasys.monitors.tcp_self_connect_detection import reject_self_connection
from hasys.monitors.threads import SerialThreadRunner
from hasys.util.verifying_tls import create_verifying_context
from hasys.v1 import monitors_pb2 as mpb

MAX_COOKIES = 10
MAX_BODY_BYTES = 1024 * 1024
"""How much of a response body is read and searched."""


class Response(NamedTuple):
    """An HTTP response, with the beginning of its body."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes


class HttpCheck(Check):
    """Requests a URL in a thread, because the standard library's client blocks. Redirects are not followed."""

    def __init__(
        self,
        spec: mpb.HttpMonitor,
        resolver: HostResolver,
        thread: SerialThreadRunner,
        timeout: float,
        *,
        is_proof: bool = False,
    ) -> None:
        """With ``is_proof``, return the server's cookies, so that it need not store a session for each check."""
        self._is_proof = is_proof
        self._cookies: dict[str, str] = {}
        self._spec = spec
        self._resolver = resolver
        self._thread = thread
        self._timeout = timeout

    async def run(self) -> CheckResult:
        try:
            addresses = await self._resolver.resolve()
        except ResolutionError as e:
            return e.result
        connection = AbortableConnection(addresses, self._timeout)
        try:
            return await self._thread.call(lambda: self._request(connection), self._spec.url)
        finally:
            connection.abort()

    def _request(self, connection: AbortableConnection) -> CheckResult:
        started_at = time.monotonic()
        cookies, self._cookies = self._cookies, {}  # After a failure, the next check starts a new session.
        try:
            status, headers, body = send_request(
                self._spec.url, connection, insecure=self._spec.insecure, cookie="; ".join(cookies.values())
            )
        except ssl.SSLCertVerificationError as e:
            return CheckResult(
                msg(
                    "check.certificate_rejected",
                    "{url}: certificate rejected: {output}",
                    url=self._spec.url,
                    output=e.verify_message,
                )
            )
        except (OSError, http.client.HTTPException) as e:
            return CheckResult(
                msg("check.no_response", "{target} does not respond", target=self._spec.url), last_line(str(e))
            )
        elapsed_ms = (time.monotonic() - started_at) * 1000
        accepted_statuses = list(self._spec.statuses) or range(200, 400)
        error = ""
        if status not in accepted_statuses:
            error = msg("check.http_status", t"{self._spec.url} returned status {status}")
        elif self._spec.contains and self._spec.contains.encode() not in body:
            error = msg("check.http_content", t"{self._spec.url} does not contain the expected text")
        elif self._is_proof and is_php_source(body):  # The source may contain the expected text too.
            error = msg("check.php_source", t"{self._spec.url} returned its PHP source instead of running it")
        elif self._is_proof:
            pairs = (value.partition(";")[0].strip() for value in headers.get_all("Set-Cookie", []))
            cookies |= {pair.partition("=")[0]: pair for pair in pairs}
            self._cookies = dict(list(cookies.items())[-MAX_COOKIES:])
        return CheckResult(error, f"{elapsed_ms:.0f} ms", elapsed_ms, "ms")


class AbortableConnection:
    """A connection that another thread can abort.

    A socket timeout is not enough: a server that sends a byte now and then would keep the connection open forever.
    """

    def __init__(self, addresses: Sequence[str], timeout: float) -> None:
        self._addresses = addresses
        self._timeout = timeout
        self._socket: socket.socket | None = None
        self.is_aborted = False

    def open(self, port: int, wrap: Callable[[socket.socket], socket.socket]) -> socket.socket:
        """Connect to the first address that accepts, and pass the socket through ``wrap``. Raises ``OSError``."""
        for address in self._addresses:
            try:
                self._socket = socket.create_connection((address, port), self._timeout / len(self._addresses))
                break
            except OSError:
                if address == self._addresses[-1]:
                    raise
        assert self._socket is not None, "the list of addresses is empty"
        reject_self_connection(self._socket)
        self._socket.settimeout(self._timeout)
        self._socket = wrap(self._socket)
        return self._socket

    def abort(self) -> None:
        """Shut down the socket, so that a thread blocked on it sees end of file."""
        self.is_aborted = True
        if self._socket is not None:
            with contextlib.suppress(OSError):
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # bypasses the TLS layer, if any


def is_php_source(body: bytes) -> bool:
    return body.lstrip().startswith(b"<?php")


def url_host(url: str) -> str:
    """Return the host name or address in ``url``."""
    host = urlsplit(url).hostname
    assert host, "the URL was validated when it was applied"
    return host


def fetch(url: str, transport: AbortableConnection, *, insecure: bool = False) -> tuple[int, bytes]:
    """Return the status code and body of a GET request. Raises ``OSError`` or ``http.client.HTTPException``."""
    response = send_request(url, transport, insecure=insecure)
    return response.status, response.body


def send_request(url: str, transport: AbortableConnection, *, insecure: bool = False, cookie: str = "") -> Response:
    """Like :func:`fetch`, but return the headers too."""
    parts, host = urlsplit(url), url_host(url)
    connection: http.client.HTTPConnection
    if parts.scheme == "https":
        context = _create_tls_context(insecure=insecure)
        connection = http.client.HTTPSConnection(host, parts.port, context=context)
        connection.sock = transport.open(
            connection.port, lambda plain: context.wrap_socket(plain, server_hostname=host)
        )
    else:
        connection = http.client.HTTPConnection(host, parts.port)
        connection.sock = transport.open(connection.port, lambda plain: plain)
    try:
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        headers = {"User-Agent": "hasys-monitor", "Connection": "close", **({"Cookie": cookie} if cookie else {})}
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read(MAX_BODY_BYTES))
    finally:
        connection.close()


def _create_tls_context(*, insecure: bool) -> ssl.SSLContext:
    """Return a TLS context that trusts the system's CAs, or every server if ``insecure`` is set."""
    context = create_verifying_context()
    if insecure:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
