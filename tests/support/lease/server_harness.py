"""Run a lease server against a fake engine and fake guards."""

import asyncio
import itertools
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from hasys.config import Member, NodeConfig
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import SetBuckets
from hasys.lease.wire import Grant, KeepAlive, LeaderHint, decode, derive_key, encode
from hasys.model.timing import PROFILES
from hasys.store.interfaces import ApplyResult, EngineStatus, LeadershipProof
from hasys.store.leader.lease_server import LeaseServer
from tests.support.ports import free_port

SECRET = bytes(range(32))
TIMING = PROFILES["default"]
NETWORKS = ("127.0.0.1", "127.0.0.2")


class FakeEngine:
    """A consensus engine that is the leader and whose leadership proof is always fresh.

    If ``silent_since`` is ``None``, an earlier leader may have issued grants until this very moment.
    """

    def __init__(self) -> None:
        self.leading = True
        self.silent_since: float | None = -1000.0
        self.change_callbacks: list[Callable[[], None]] = []
        self.apply_callbacks: list[Callable[[int], None]] = []

    async def run(self) -> None:
        raise NotImplementedError

    async def propose(self, command: bytes, *, timeout: float) -> ApplyResult:
        raise NotImplementedError

    def members(self) -> None:
        return None

    def on_members_change(self, callback: Callable[[], None]) -> None:
        pass

    async def transfer_leadership(self, successor: str = "") -> None:
        raise NotImplementedError

    async def confirm_leadership(self, *, timeout: float) -> None:
        raise NotImplementedError

    def leadership_proof(self) -> LeadershipProof | None:
        now = asyncio.get_running_loop().time()
        since = now if self.silent_since is None else self.silent_since
        return LeadershipProof(3, 9, now, since) if self.leading else None

    def status(self) -> EngineStatus:
        return EngineStatus("Follower", "n2", 3, 9, 9, ("n1",), (), True)

    def on_change(self, callback: Callable[[], None]) -> None:
        self.change_callbacks.append(callback)

    def on_applied(self, callback: Callable[[int], None]) -> None:
        self.apply_callbacks.append(callback)


class FakeGuard:
    """A lease holder with one real socket per network."""

    def __init__(self, node: str, addresses: tuple[str, ...], port: int) -> None:
        nonces = itertools.count(1)
        self.holder = LeaseHolder("c1", node, ("n1",), TIMING, f"boot-{node}", lambda: next(nonces))
        self.node, self.key, self.port = node, derive_key(SECRET, node), port
        self.sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in addresses]
        for sock, address in zip(self.sockets, addresses, strict=True):
            sock.bind((address, 0))
            sock.setblocking(False)

    def now(self) -> float:
        return asyncio.get_running_loop().time()

    def send_keepalive(self) -> KeepAlive:
        message, _ = self.holder.make_keepalive(self.now())
        message = replace(
            message, instances=self.holder.instances.states_for_keepalive(), share_seq=self.holder.instances.share_seq
        )
        datagram = encode(message, self.key)
        for sock, network in zip(self.sockets, NETWORKS, strict=False):
            sock.sendto(datagram, (network, self.port))
        return message

    async def receive(self, network: int = 0) -> Grant | LeaderHint:
        data = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(self.sockets[network], 65_536), 5)
        message = decode(data, "c1", lambda node: self.key if node == self.node else None)
        assert isinstance(message, (Grant, LeaderHint))
        if isinstance(message, Grant):
            for effect in self.holder.on_grant(message, self.now()):
                if isinstance(effect, SetBuckets):
                    self.holder.instances.record_open_buckets(effect.group, effect.owned, 0)
        return message

    async def request_grant(self) -> Grant:
        """Send a keep-alive and return the grant that answers it."""
        message = self.send_keepalive()
        while True:
            grant = await self.receive()
            if isinstance(grant, Grant) and grant.seq == message.seq:
                return grant

    def close(self) -> None:
        for sock in self.sockets:
            sock.close()


class ServerHarness:
    """The lease server of n1, together with the guards of n1 and n2."""

    def __init__(self, directory: Path) -> None:
        port = free_port()
        (directory / "lease.secret").write_text(SECRET.hex())
        members = (
            Member("n1", "Voter", NETWORKS, lease_port=port),
            Member("n2", "Voter", ("127.0.0.3", "127.0.0.4")),
            Member("w", "Witness", ("127.0.0.5",)),
        )
        unused_path = directory / "x"
        config = NodeConfig(
            unused_path,
            "demo",
            "c1",
            "n1",
            members,
            "default",
            unused_path,
            unused_path,
            unused_path,
            directory / "lease.secret",
            unused_path,
            directory,
            directory,
        )
        self.engine = FakeEngine()
        self.assignments = Assignments({"web": GroupAssignment("n1", 1, version=7)})
        self.server = LeaseServer(config, self.engine, lambda: self.assignments, TIMING)
        self.changed = asyncio.Event()
        self.server.on_change(self.changed.set)
        self.port = port
        self.n1 = FakeGuard("n1", NETWORKS, port)
        self.n2 = FakeGuard("n2", ("127.0.0.3", "127.0.0.4"), port)

    def assign(self, web: GroupAssignment) -> None:
        self.set_assignments(Assignments({"web": web}))

    def assign_buckets(self, **shares: int) -> None:
        """Assign the buckets of the farm ``web`` to the given nodes."""
        instances = {
            node: GroupAssignment(node, 1, version=7, farm="web", share=buckets) for node, buckets in shares.items()
        }
        self.set_assignments(Assignments({f"web@{node}": instance for node, instance in instances.items()}))

    def set_assignments(self, assignments: Assignments) -> None:
        self.assignments = assignments
        for callback in self.engine.apply_callbacks:
            callback(10)


@asynccontextmanager
async def running_server(directory: Path) -> AsyncIterator[ServerHarness]:
    harness = ServerHarness(directory)
    task = asyncio.create_task(harness.server.run())
    await asyncio.sleep(0)
    try:
        yield harness
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        harness.n1.close()
        harness.n2.close()
