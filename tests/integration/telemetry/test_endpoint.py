"""Test that the Prometheus endpoint is read-only and unaffected by garbage on its port."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest

from hasys.node.telemetry.main import MetricsEndpoint
from hasys.util import http_server
from hasys.util.http_server import MAX_CONNECTIONS, MAX_REQUEST_BYTES
from tests.proofs import proves
from tests.support import waiting

pytestmark = pytest.mark.anyio


async def render_page() -> bytes:
    return b"hasys_up 1\n"


@asynccontextmanager
async def running_endpoint() -> AsyncIterator[MetricsEndpoint]:
    endpoint = MetricsEndpoint(render_page, "127.0.0.1", 0)
    task = asyncio.create_task(endpoint.run())
    await endpoint.ready.wait()
    try:
        yield endpoint
    finally:
        task.cancel()
        await asyncio.wait([task])


async def http_request(endpoint: MetricsEndpoint, request: bytes, *, send_eof: bool = True) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", endpoint.port)
    writer.write(request)
    if send_eof:
        writer.write_eof()
    try:
        return await reader.read()
    except ConnectionError:
        return b""
    finally:
        writer.close()


async def test_metrics_page_is_served() -> None:
    async with running_endpoint() as endpoint:
        response = await http_request(endpoint, b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n", send_eof=False)
        assert response.startswith(b"HTTP/1.1 200 OK\r\n")
        assert response.endswith(b"\r\n\r\nhasys_up 1\n")
        head = await http_request(endpoint, b"HEAD /metrics?x=1 HTTP/1.1\r\n\r\n", send_eof=False)
        assert b"Content-Length: 11" in head
        assert head.endswith(b"\r\n\r\n")


@proves("I6")
@pytest.mark.parametrize(
    ("request_", "code"),
    [
        (b"POST /metrics HTTP/1.1\r\n\r\n", b"405"),
        (b"DELETE /metrics HTTP/1.1\r\n\r\n", b"405"),
        (b"GET / HTTP/1.1\r\n\r\n", b"404"),
        (b"GET /../../etc/passwd HTTP/1.1\r\n\r\n", b"404"),
        (b"\x16\x03\x01\x02\x00\x01\x00", b"400"),
        (b"\r\n\r\n", b"405"),
        (b"", b"400"),
        (b"GET /metrics HTTP/1.1\r\n" + b"X: " + b"a" * MAX_REQUEST_BYTES + b"\r\n\r\n", b"400"),
    ],
)
async def test_other_requests_are_refused_and_page_is_still_served(request_: bytes, code: bytes) -> None:
    async with running_endpoint() as endpoint:
        response = await http_request(endpoint, request_)
        assert response[9:12] in (code, b""), "refused, or cut off while it was still sending"
        assert (await http_request(endpoint, b"GET /metrics HTTP/1.1\r\n\r\n")).endswith(b"hasys_up 1\n")


@proves("T73")
async def test_idle_connections_are_bounded_in_number_and_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "TIMEOUT_SECONDS", 0.2)
    async with running_endpoint() as endpoint:
        idle = [await asyncio.open_connection("127.0.0.1", endpoint.port) for _ in range(MAX_CONNECTIONS)]
        response = await http_request(endpoint, b"GET /metrics HTTP/1.1\r\n\r\n", send_eof=False)
        assert response.endswith(b"hasys_up 1\n"), "who comes later is served in place of the oldest"
        for reader, writer in idle:
            with suppress(ConnectionError):  # aborted
                assert await reader.read() == b""
            writer.close()


async def test_idle_connection_is_closed_when_endpoint_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "TIMEOUT_SECONDS", 1000)
    async with running_endpoint() as endpoint:
        reader, writer = await asyncio.open_connection("127.0.0.1", endpoint.port)
        await http_request(endpoint, b"")  # the idle connection is accepted by now
    async with asyncio.timeout(waiting.LIMIT_SECONDS):
        with suppress(ConnectionError):
            assert await reader.read() == b""
    writer.close()
