"""A server that stops listening leaves no client waiting."""

import asyncio
import socket
from contextlib import suppress
from unittest.mock import AsyncMock

import pytest

from hasys.util.http_server import HttpResponse, HttpServer

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("iterations", range(6))
async def test_connection_that_arrives_during_the_stop_is_answered_or_closed(iterations: int) -> None:
    server = HttpServer(AsyncMock(return_value=HttpResponse(200, b"")), "127.0.0.1", 0, "test")
    serving = asyncio.create_task(server.run())
    await server.ready.wait()
    with socket.create_connection((server.address, server.port), timeout=10) as client:
        client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        for _ in range(iterations):
            await asyncio.sleep(0)
        serving.cancel()
        await asyncio.wait([serving])
        with suppress(ConnectionResetError):
            assert await asyncio.to_thread(client.recv, 12) in (b"", b"HTTP/1.1 200")
