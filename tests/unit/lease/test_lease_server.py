"""Test the store's lease server with real sockets on the loopback interface."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from hasys.config import Member, NodeConfig
from hasys.lease import connectivity_probe
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.effects import SetBuckets
from hasys.lease.holder import LeaseHolder
from hasys.lease.wire import Grant, KeepAlive, LeaderHint, decode, derive_key, encode
from hasys.model.buckets import ALL_BUCKETS
from hasys.model.timing import PROFILES
from hasys.store.interfaces import ApplyResult, EngineStatus, LeadershipProof
from hasys.store.leader.lease_server import LeaseServer
from tests.ports import free_port
from tests.proofs import proves

pytestmark = pytest.mark.anyio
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
        message = replace(message, instances=self.holder.instances.report(), share_seq=self.holder.instances.share_seq)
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
                    self.holder.instances.record_open(effect.group, effect.owned, 0)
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


async def test_new_guard_gets_probe_then_grant_on_every_network(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        assert (await harness.n1.request_grant()).probe
        message = harness.n1.send_keepalive()
        grants = [await harness.n1.receive(0), await harness.n1.receive(1)]
        while grants[-1].seq != message.seq:  # the probe's duplicate on the second network
            grants[-1] = await harness.n1.receive(1)
        assert [g.groups for g in grants if isinstance(g, Grant)] == [(("web", 1, 7),)] * 2
        assert harness.server.refused == {}


@proves("T32")
async def test_connectivity_probe_is_echoed_at_same_size_and_its_report_is_kept(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        lost = frozenset({connectivity_probe.NetworkPath("w", 0)})
        request = connectivity_probe.ProbeRequest("n2", 1, connectivity_probe.NetworkPath("n1", 0, large=True), lost)
        harness.n2.sockets[0].sendto(
            connectivity_probe.encode(request, "c1", harness.n2.key, 1472), (NETWORKS[0], harness.port)
        )
        data = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(harness.n2.sockets[0], 65_536), 5)
        assert len(data) == 1472
        assert connectivity_probe.decode(data, "c1", lambda _: harness.n2.key) == connectivity_probe.ProbeReply(
            "n2", 1, request.path
        )
        assert harness.server.probes.reports()["n2"].lost == lost
        harness.n1.sockets[0].sendto(data, (NETWORKS[0], harness.port))  # a probe reply, from another machine
        await harness.n1.request_grant()
        assert harness.server.refused == {"not-a-probe": 1}


async def test_switchover_ends_with_push_to_new_node(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        for guard in (harness.n1, harness.n1, harness.n2, harness.n2):
            await guard.request_grant()
        harness.assign(GroupAssignment("n2", 2, "n1", 1, version=7))
        assert (await harness.n1.request_grant()).groups == (("web", 1, 7),)
        harness.n1.holder.on_released("web", 1, harness.n1.now())
        harness.n1.send_keepalive()
        while True:
            push = await harness.n2.receive()
            if isinstance(push, Grant) and push.groups:
                break
        assert push.groups == (("web", 2, 7),)


@proves("E2")
async def test_closed_buckets_are_pushed_to_their_new_owner(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        harness.assign_buckets(n1=ALL_BUCKETS, n2=0)
        for guard in (harness.n1, harness.n2):
            guard.holder.instances.set_ready(f"web@{guard.node}", ready=True)
            for _ in range(3):
                await guard.request_grant()
        assert harness.n1.holder.instances.open_buckets() == {"web@n1": ALL_BUCKETS}
        harness.assign_buckets(n1=1, n2=ALL_BUCKETS - 1)
        while harness.n1.holder.instances.open_buckets() != {"web@n1": 1}:
            await harness.n1.receive()
        harness.changed.clear()
        harness.n1.send_keepalive()
        while harness.n2.holder.instances.open_buckets() != {"web@n2": ALL_BUCKETS - 1}:
            await harness.n2.receive()
        await asyncio.wait_for(harness.changed.wait(), 5)  # placement may be waiting for this


async def test_revocation_is_pushed_without_keepalive(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        await harness.n1.request_grant()
        assert (await harness.n1.request_grant()).groups
        harness.assign(GroupAssignment("n2", 2, "n1", 1, version=7, revoked=True))
        push = await harness.n1.receive()
        assert isinstance(push, Grant)
        assert (push.groups, push.withheld) == ((), ())


async def test_withheld_group_is_pushed_when_wait_ends(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        harness.engine.silent_since = None
        await harness.n1.request_grant()
        assert (await harness.n1.request_grant()).withheld == (("web", 1),)
        harness.engine.silent_since = harness.n1.now() - 1.0
        for callback in harness.engine.change_callbacks:
            callback()
        push = await harness.n1.receive()
        assert isinstance(push, Grant)
        assert push.groups == (("web", 1, 7),)


async def test_follower_replies_with_leader_hint(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        harness.engine.leading = False
        harness.n1.send_keepalive()
        hint = await harness.n1.receive()
        assert isinstance(hint, LeaderHint)
        assert hint.leader == "n2"


async def test_garbage_replays_and_foreign_keys_are_counted_and_dropped(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        message, _ = harness.n2.holder.make_keepalive(harness.n2.now())
        unknown_node = replace(message, node="n9")
        foreign = replace(message, cluster="c2")
        older = replace(message, seq=0)
        grant = Grant("c1", "n1", 1, "n2", 1, 1, 1, 0.0, 1.0)
        datagrams = [
            b"GET / HTTP/1.1\r\n\r\n",
            b"",
            bytes(60_001),
            encode(foreign, harness.n2.key),
            encode(unknown_node, derive_key(SECRET, "n9")),
            encode(message, derive_key(SECRET, "n1")),
            encode(grant, harness.n2.key),
            encode(message, harness.n2.key),
            encode(older, harness.n2.key),
        ]
        for datagram in datagrams:
            harness.n2.sockets[0].sendto(datagram, ("127.0.0.1", harness.port))
        assert isinstance(await harness.n2.receive(), Grant)
        assert (await harness.n1.request_grant()).probe
        assert harness.server.refused == {
            "not-ours": 2,
            "too-long": 1,
            "foreign-cluster": 1,
            "unknown-node": 1,
            "wrong-key": 1,
            "not-a-keepalive": 1,
            "replayed": 1,
        }


@proves("T31")
async def test_replayed_keepalive_from_non_member_address_is_not_answered(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        message = harness.n1.send_keepalive()
        await harness.n1.receive()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as outsider:
            outsider.bind(("127.0.0.9", 0))
            outsider.setblocking(False)
            outsider.sendto(encode(message, harness.n1.key), ("127.0.0.1", harness.port))
            await harness.n1.request_grant()
            assert harness.server.refused["replayed"] == 1
            with pytest.raises(BlockingIOError):
                outsider.recv(100)


async def test_suspicion_timeout_triggers_change_notification_immediately(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        await harness.n2.request_grant()
        await harness.n2.request_grant()
        await harness.n1.request_grant()
        await harness.n1.request_grant()
        harness.changed.clear()
        started_at = harness.n1.now()
        await asyncio.wait_for(harness.changed.wait(), 5)
        facts = harness.server.facts(harness.n1.now())
        assert max(f.since_contact for f in facts.values()) >= TIMING.suspicion_timeout
        assert harness.n1.now() - started_at < TIMING.suspicion_timeout + 0.5


async def test_losing_and_gaining_leadership_triggers_change_notification(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        for leading in (False, True):
            harness.changed.clear()
            harness.engine.leading = leading
            for callback in harness.engine.change_callbacks:
                callback()
            assert harness.changed.is_set()
        assert harness.server.grantor.possible_holders("web", harness.n1.now()) == frozenset()


async def test_two_machines_with_same_node_name_are_reported(tmp_path: Path) -> None:
    async with running_server(tmp_path) as harness:
        clone = FakeGuard("n1", NETWORKS, harness.port)
        clone.holder = LeaseHolder("c1", "n1", ("n1",), TIMING, "boot-copy", itertools.count(1).__next__)
        try:
            for _ in range(4):
                harness.n1.send_keepalive()
                await clone.request_grant()  # accepted, like a restarted guard
            health = harness.server.facts(harness.n1.now())["n1"].health
            assert (health.armed, "two machines run as n1" in health.message) == (False, True)
        finally:
            clone.close()
