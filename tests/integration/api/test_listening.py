"""Test that the server binds all its addresses, also those that appear later, and fails on a port in use."""

import asyncio
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.api.server import grpc_server
from hasys.model.errors import Refused
from tests.support import waiting
from tests.support.api.cluster import running_cluster
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


@pytest.fixture
def busy_port() -> Iterator[int]:
    """Yield a port of 127.0.0.1 on which another socket listens."""
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        yield other.getsockname()[1]


def test_is_local_address_distinguishes_local_from_foreign_address() -> None:
    assert grpc_server.is_local_address("127.0.0.1", 0)
    assert not grpc_server.is_local_address("192.0.2.1", 0)


def test_port_in_use_is_refused_and_named_in_error(busy_port: int) -> None:
    with pytest.raises(Refused, match=pattern("api.port_in_use", address="127.0.0.1", port=busy_port)):
        grpc_server.is_local_address("127.0.0.1", busy_port)


async def test_address_that_appears_later_is_bound_then(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    attempts: list[str] = []

    def is_local_on_third_check(address: str, port: int) -> bool:
        attempts.append(address)
        return attempts.count(address) >= 3

    monkeypatch.setattr(grpc_server, "is_local_address", is_local_on_third_check)
    monkeypatch.setattr(grpc_server, "BIND_RETRY_SECONDS", 0.0)
    async with running_cluster(tmp_path, ("n1",)) as cluster:
        client = await cluster.client()
        assert len((await client.list("Node")).objects) == 1
        assert len(cluster.members["n1"].server.bound) == 2
    assert len(attempts) == 6


async def test_server_ends_open_streams_when_it_stops(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, ("n1",)) as cluster:
        client = await cluster.client()
        stream = client.watch(["Node"])
        await anext(stream)
        pending = asyncio.ensure_future(anext(stream))
        await asyncio.wait_for(cluster.members["n1"].stop(), timeout=waiting.LIMIT_SECONDS)
        assert cluster.members["n1"].task is None
        pending.cancel()
        await asyncio.gather(pending, return_exceptions=True)
