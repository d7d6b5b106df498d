"""Check that floods use bounded memory and do not lock out legitimate clients."""

import asyncio
import contextlib
import os
import secrets
import socket
from pathlib import Path

import pytest

from hasys.lease.wire import Grant
from hasys.store.log.peer_connection_acceptor import MAX_HANDSHAKES
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.lease.server_harness import TIMING, FakeGuard, running_server
from tests.support.raft import engine_cluster as raft

pytestmark = pytest.mark.anyio
CONNECTION_COUNT = 300
MAX_BYTES_PER_CONNECTION = 256 * 1024
"""The memory that one idle connection may use."""


def resident_bytes() -> int:
    """Return the resident set size of this process."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


async def open_connections(host: str, port: int, count: int) -> list[socket.socket]:
    loop = asyncio.get_running_loop()
    sockets = []
    for _ in range(count):
        sock = socket.socket()
        sock.setblocking(False)
        with contextlib.suppress(OSError):
            await loop.sock_connect(sock, (host, port))
        sockets.append(sock)
    return sockets


@proves("T12")
async def test_many_idle_connections_do_not_lock_out_api_clients(api_cluster: Cluster) -> None:
    files = api_cluster.authority.issue("admin", "admin")
    host, _, port = api_cluster.context(files, "n1").servers[0].rpartition(":")
    client = await api_cluster.client("admin", "admin", "n1")
    await client.list("Node")
    before = resident_bytes()
    flood = await open_connections(host, int(port), CONNECTION_COUNT)
    new_client = await api_cluster.client("admin", "late", "n1")
    assert len((await new_client.list("Node")).objects) == 3
    assert resident_bytes() - before < CONNECTION_COUNT * MAX_BYTES_PER_CONNECTION
    for sock in flood:
        sock.close()


@proves("T23")
async def test_many_idle_connections_do_not_stop_consensus(raft_cluster: raft.Cluster) -> None:
    port, engine = raft_cluster.members[0].raft_port, raft_cluster.running["n1"].engine
    before, refused = resident_bytes(), engine.refused_connection_count
    flood = await open_connections("127.0.0.1", port, CONNECTION_COUNT)
    assert (await engine.propose(b"continues", timeout=5)).index
    await raft_cluster.wait_until(
        lambda: engine.refused_connection_count - refused >= CONNECTION_COUNT - MAX_HANDSHAKES - 1
    )
    assert resident_bytes() - before < CONNECTION_COUNT * MAX_BYTES_PER_CONNECTION
    for sock in flood:
        sock.close()


async def is_granted_in_time(guard: FakeGuard) -> bool:
    """Return whether the guard gets a grant within one lease at its normal keepalive rate.

    A lost keepalive costs the guard one period.
    """
    for _ in range(int(TIMING.ttl / TIMING.keepalive)):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TIMING.keepalive):
                return isinstance(await guard.request_grant(), Grant)
    return False


@proves("T34")
async def test_datagram_flood_delays_no_grant_beyond_lease_and_uses_bounded_memory(tmp_path: Path) -> None:
    async with running_server(tmp_path) as setting:
        await setting.n1.request_grant()
        flood = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        garbage = [secrets.token_bytes(size) for size in (0, 1, 60, 1400, 60_000)]
        before = resident_bytes()
        for round_ in range(40):
            for _ in range(20):
                for datagram in garbage:
                    flood.sendto(datagram, ("127.0.0.1", setting.port))
            assert await is_granted_in_time(setting.n1), round_
        flood.close()
        assert len(setting.server.refused) <= 8, setting.server.refused
        assert resident_bytes() - before < 8 * 2**20
