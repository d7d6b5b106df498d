"""Test the health endpoint over HTTP, with a guard that responds, hangs or has exited."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.node.health import group_health
from hasys.node.health.main import HealthChecker
from hasys.util.http_server import HttpServer
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.support.health.fakes import FakeGuard, http_request
from tests.support.health.groups import make_group
from tests.support.waiting import LIMIT_SECONDS

pytestmark = [pytest.mark.anyio, proves("E5")]


@asynccontextmanager
async def health_server(directory: Path, guard: FakeGuard) -> AsyncIterator[tuple[HealthChecker, int]]:
    config: Any = SimpleNamespace(name="n1", guard_socket=directory / "guard.sock")
    server = await asyncio.start_unix_server(guard.serve, config.guard_socket)
    health = HealthChecker(config)
    change = api.Change(type=api.WatchResponse.ADDED)
    change.object.group.CopyFrom(make_group("web", "n1"))
    health.on_watch_response(api.WatchResponse(changes=[change]))
    endpoint = HttpServer(health.handle_http_request, "127.0.0.1", 0, "health")
    task = asyncio.create_task(endpoint.run())
    await endpoint.ready.wait()
    try:
        yield health, endpoint.port
    finally:
        task.cancel()
        await asyncio.wait([task])
        server.close()


async def test_endpoint_returns_200_and_503_as_soon_as_guard_withdraws_permit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_health, "GUARD_CACHE_SECONDS", 0.0)
    monkeypatch.setattr(group_health, "GUARD_TIMEOUT_SECONDS", LIMIT_SECONDS)
    guard = FakeGuard()
    async with health_server(tmp_path, guard) as (_, port):
        assert await http_request(port, "GET /healthz/web HTTP/1.1") == (200, "web serves on n1\n")
        assert await http_request(port, "HEAD /healthz/web?x=1 HTTP/1.0") == (200, "")
        guard.permitted = False
        body = "web does not serve on n1: this node has no permit for the group\n"
        assert await http_request(port, "GET /healthz/web HTTP/1.1") == (503, body)
        assert await http_request(port, "HEAD /healthz/web HTTP/1.1") == (503, "")
        guard.permitted, guard.unresponsive = True, True
        monkeypatch.setattr(group_health, "GUARD_TIMEOUT_SECONDS", 0.1)
        assert await http_request(port, "GET /healthz/web HTTP/1.1") == (
            503,
            "web does not serve on n1: the guard does not respond\n",
        )
        (tmp_path / "guard.sock").unlink()
        assert (await http_request(port, "GET /healthz/web HTTP/1.1"))[0] == 503


@proves("T72")
async def test_other_requests_are_refused_and_guard_queries_are_coalesced(tmp_path: Path) -> None:
    guard = FakeGuard()
    async with health_server(tmp_path, guard) as (_, port):
        for path in ("/", "/healthz", "/healthz/", "/healthz/web/x", "/healthz/web@n1", "/healthz/..%2f", "/metrics"):
            assert (await http_request(port, f"GET {path} HTTP/1.1"))[0] == 404
        assert guard.requests == 0
        assert (await http_request(port, "POST /healthz/web HTTP/1.1"))[0] == 405
        responses = await asyncio.gather(*(http_request(port, "GET /healthz/web HTTP/1.1") for _ in range(40)))
        assert {code for code, _ in responses} == {200}
        assert guard.requests <= 3
