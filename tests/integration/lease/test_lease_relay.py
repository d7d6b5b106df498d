"""Test that a guard that is cut off from only the leader keeps its lease through another store."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from hasys.config import Member, NodeConfig
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.wire import Grant, KeepAlive, encode
from hasys.store.leader.lease_server import LeaseServer
from tests.support.lease.server_harness import SECRET, TIMING, FakeEngine, FakeGuard
from tests.support.ports import free_port

pytestmark = pytest.mark.anyio

GUARD, LEADER, WITNESS = "127.0.0.1", "127.0.0.3", "127.0.0.5"


class PartitionedCluster:
    """A cluster in which n2 is the leader and the guard of n1 can reach only the witness."""

    def __init__(self, directory: Path) -> None:
        self.members = (
            Member("n1", "Voter", (GUARD,), lease_port=free_port()),
            Member("n2", "Voter", (LEADER,), lease_port=free_port()),
            Member("w", "Witness", (WITNESS,), lease_port=free_port()),
        )
        (directory / "lease.secret").write_text(SECRET.hex())
        self.directory = directory
        self.assignments = Assignments({"web": GroupAssignment("n1", 1, version=7)})
        self.leader, self.witness = FakeEngine(), FakeEngine()
        self.witness.leading = False
        self.servers = [self.make_server("n2", self.leader), self.make_server("w", self.witness)]
        self.guard = FakeGuard("n1", (GUARD,), self.members[2].lease_port)

    def make_server(self, name: str, engine: FakeEngine) -> LeaseServer:
        unused_path = self.directory / "x"
        secret = self.directory / "lease.secret"
        config = NodeConfig(
            unused_path,
            "demo",
            "c1",
            name,
            self.members,
            "default",
            unused_path,
            unused_path,
            unused_path,
            secret,
            unused_path,
            unused_path,
            unused_path,
        )
        return LeaseServer(config, engine, lambda: self.assignments, TIMING)

    def send_keepalive(self) -> KeepAlive:
        """Send a keep-alive to the witness only."""
        message, _ = self.guard.holder.make_keepalive(self.guard.now())
        self.guard.sockets[0].sendto(encode(message, self.guard.key), (WITNESS, self.members[2].lease_port))
        return message

    async def next_grant(self) -> Grant:
        """Return the next grant that reaches the guard, skipping leader hints."""
        while True:
            reply = await self.guard.receive()
            if isinstance(reply, Grant):
                return reply


@asynccontextmanager
async def partitioned_cluster(directory: Path) -> AsyncIterator[PartitionedCluster]:
    cluster = PartitionedCluster(directory)
    tasks = [asyncio.create_task(server.run()) for server in cluster.servers]
    await asyncio.sleep(0)
    try:
        yield cluster
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        cluster.guard.close()


async def test_grants_are_relayed_by_follower(tmp_path: Path) -> None:
    async with partitioned_cluster(tmp_path) as cluster:
        cluster.send_keepalive()
        assert (await cluster.next_grant()).probe
        keepalive = cluster.send_keepalive()
        grant = await cluster.next_grant()
        assert (grant.seq, grant.groups) == (keepalive.seq, (("web", 1, 7),))


async def test_pushed_grant_takes_path_of_last_keepalive(tmp_path: Path) -> None:
    async with partitioned_cluster(tmp_path) as cluster:
        for _ in range(2):
            cluster.send_keepalive()
            await cluster.next_grant()
        cluster.assignments = Assignments({"web": GroupAssignment("n2", 2, "n1", 1, version=7, revoked=True)})
        for callback in cluster.leader.apply_callbacks:
            callback(10)
        assert (await cluster.next_grant()).groups == ()


async def test_store_does_not_relay_already_relayed_keepalive(tmp_path: Path) -> None:
    """Two stores that each consider the other the leader must not relay a datagram back and forth."""
    async with partitioned_cluster(tmp_path) as cluster:
        cluster.leader.leading = False
        cluster.send_keepalive()
        await cluster.guard.receive()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(cluster.next_grant(), 0.2)
        assert [server.refused for server in cluster.servers] == [{}, {}]
