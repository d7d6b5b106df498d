"""Test how agents exchange connection lists and when they tickle, over TLS on loopback and with a fake kernel."""

import socket
import struct
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import cast

import anyio
import pytest
from anyio.abc import TaskGroup

from hasys.api.schema import kinds
from hasys.directories.replication_listener import ReplicationListener
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.connection_sync import scanner, sender, tickler, wire
from hasys.reconciler.connection_sync.kernel import Kernel
from hasys.reconciler.connection_sync.service import ConnectionSync, find_shared_addresses
from hasys.resources.virtual_ip.connections import Connection, SynListener
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support import certs
from tests.support.ports import free_ports
from tests.support.waiting import LIMIT_SECONDS, until

pytestmark = pytest.mark.anyio

VIP = "192.0.2.100"
NODES = ("n1", "n2", "n3")
"""The members. Only the first two can run the group."""


def connections(*ports: int) -> set[Connection]:
    return {struct.pack("!HH", 80, port) + socket.inet_aton("192.0.2.7") for port in ports}


class FakeSynListener:
    def __init__(self) -> None:
        self.reader, self.writer = socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)

    def fileno(self) -> int:
        return self.reader.fileno()

    def watch(self, addresses: Collection[str]) -> None:
        pass

    def clear(self) -> None:
        try:
            while True:
                self.reader.recv(1)
        except BlockingIOError:
            return

    def close(self) -> None:
        self.reader.close()
        self.writer.close()


@dataclass
class Node:
    """The machine of an agent, which survives the agent's restarts."""

    name: str
    files: certs.CertificateFiles
    port: int
    cache: ObjectCache = field(default_factory=ObjectCache)
    open: set[Connection] = field(default_factory=set)
    rounds: list[set[Connection]] = field(default_factory=list)
    events: list[str] = field(default_factory=list)
    cleaned: list[str] = field(default_factory=list)
    scans: int = 0
    listener: FakeSynListener | None = None

    @asynccontextmanager
    async def agent(self) -> AsyncIterator[ConnectionSync]:
        port = ReplicationListener(self.files.ca.parent)
        async with anyio.create_task_group() as tasks:
            sync = self._create_sync(tasks)
            port.acceptors[wire.GREETING] = sync.accept
            tasks.start_soon(port.serve, ["127.0.0.1"], self.port)
            tasks.start_soon(sync.run)
            sync.on_cache_changed()
            yield sync
            tasks.cancel_scope.cancel()
        self.listener = None

    def credentials(self) -> wire.Credentials:
        return wire.Credentials(self.files.ca, self.files.certificate, self.files.key)

    def set_open(self, *ports: int) -> None:
        self.open = connections(*ports)
        if self.listener is not None:
            self.listener.writer.send(b"S")

    def _create_sync(self, tasks: TaskGroup) -> ConnectionSync:
        return ConnectionSync(
            self.name,
            ["127.0.0.1"],
            self.credentials(),
            self.cache,
            tasks,
            lambda: None,
            lambda reason, ref, epoch, cause: self.events.append(f"{reason} {ref.name} {epoch}"),
            Kernel(self._list_connections, self._create_listener, self.cleaned.extend, self._send_tickles),
        )

    def _list_connections(self, addresses: Collection[str]) -> dict[str, set[Connection]]:
        self.scans += 1
        return {address: set(self.open) for address in addresses}

    def _create_listener(self, family: socket.AddressFamily) -> SynListener:
        self.listener = FakeSynListener()
        return cast("SynListener", self.listener)

    def _send_tickles(self, address: str, tickled: Collection[Connection]) -> int:
        assert address == VIP
        self.rounds.append(set(tickled))
        return len(tickled)


def group(mode: pb.GroupSpec.Mode.ValueType = pb.GroupSpec.Mirror, nodes: Collection[str] = NODES[:2]) -> pb.Object:
    spec = pb.GroupSpec(mode=mode, nodes=[pb.GroupNode(name=name) for name in nodes])
    return pb.Object(group=pb.Group(metadata=pb.Metadata(name="web"), spec=spec))


def virtual_ip(*, disabled: bool = False, nodes: Collection[str] = ()) -> pb.Object:
    spec = pb.VirtualIPSpec(address=f"{VIP}/24", disable_tickle_acks=disabled, nodes=nodes)
    metadata = pb.Metadata(name="ip", group="web", generation=1 + disabled)
    return kinds.wrap(pb.VirtualIP(metadata=metadata, spec=spec))


def store(cache: ObjectCache, *objects: pb.Object) -> ObjectCache:
    cache.apply(WatchBatch(changes=[(obj, False) for obj in objects], synced=True))
    return cache


@pytest.fixture
def ca() -> certs.ClusterCa:
    return certs.make_ca()


@pytest.fixture
def nodes(tmp_path: Path, ca: certs.ClusterCa, monkeypatch: pytest.MonkeyPatch) -> list[Node]:
    monkeypatch.setattr(scanner, "MIN_SCAN_INTERVAL_SECONDS", 0.001)
    monkeypatch.setattr(scanner, "IDLE_SCAN_INTERVAL_SECONDS", 2 * LIMIT_SECONDS)
    monkeypatch.setattr(sender, "MIN_RETRY_SECONDS", 0.01)
    monkeypatch.setattr(tickler, "ROUND_DELAYS_SECONDS", (0.001, 0.001))
    created = [
        Node(name, certs.issue(ca, tmp_path / name, name), port)
        for name, port in zip(NODES, free_ports(3), strict=True)
    ]
    members = [
        pb.Object(
            node=pb.Node(
                metadata=pb.Metadata(name=n.name), spec=pb.NodeSpec(addresses=["127.0.0.1"], lease_port=n.port)
            )
        )
        for n in created
    ]
    for node in created:
        store(node.cache, *members, group(), virtual_ip())
    return created


def known(sync: ConnectionSync) -> int:
    sync.add_metrics(metrics := mpb.NodeFigures())
    return sum(entry.count for entry in metrics.connections)


async def wait(condition: Callable[[], bool]) -> None:
    await until(condition, lambda: "the condition is false")


async def test_standby_tickles_the_connections_of_a_lost_active_in_bounded_rounds(nodes: list[Node]) -> None:
    n1, n2, _ = nodes
    async with n2.agent() as standby:
        async with n1.agent() as active:
            active.on_announced(VIP, 1)
            n1.set_open(1)
            await wait(lambda: known(standby) == 1)
            n1.set_open(1, 2, 3)
            await wait(lambda: known(standby) == 3)
        await wait(lambda: known(standby) == 0)
        await wait(lambda: VIP in n2.cleaned)
        assert (n2.rounds, n2.scans, n1.cleaned) == ([], 0, [])
        n2.set_open(3)
        standby.on_announced(VIP, 2)
        standby.on_announced(VIP, 2)
        await wait(lambda: not standby._tickler._batches)
    assert n2.rounds == [connections(1, 2)] * 3, "the connection that is open here is left alone"
    assert n2.events == ["TickleAcksSent ip 2"]


async def test_closed_connections_leave_the_list(nodes: list[Node], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanner, "CLOSED_SECONDS", 0)
    n1, n2, _ = nodes
    async with n2.agent() as standby, n1.agent() as active:
        active.on_announced(VIP, 1)
        n1.set_open(1, 2, 3)
        await wait(lambda: known(standby) == 3)
        n1.set_open(3, 4)
        await wait(lambda: standby._receiver.lists.connections(VIP, NODES) == connections(3, 4))


async def test_last_connection_of_a_planned_move_is_tickled_after_the_takeover(nodes: list[Node]) -> None:
    n1, n2, _ = nodes
    async with n2.agent() as standby, n1.agent() as active:
        active.on_announced(VIP, 1)
        standby.on_announced(VIP, 2)
        n1.open = connections(9)
        active.on_removed(VIP)
        await wait(lambda: connections(9) in n2.rounds)


async def test_list_is_sent_again_after_a_restart_of_either_agent(nodes: list[Node]) -> None:
    n1, n2, _ = nodes
    n1.set_open(1, 2)
    async with n1.agent() as active:
        active.on_announced(VIP, 1)
        for _ in range(2):
            async with n2.agent() as standby:
                await wait(lambda: known(standby) == 2)
    async with n2.agent() as standby:
        for ports in ((1, 2), (5,)):
            n1.set_open(*ports)
            async with n1.agent() as active:
                active.on_announced(VIP, 1)
                await wait(lambda: standby._receiver.lists.connections(VIP, NODES) == n1.open)


async def test_disabling_takes_effect_without_a_restart(nodes: list[Node]) -> None:
    n1, n2, _ = nodes
    n1.set_open(1)
    async with n2.agent() as standby, n1.agent() as active:
        active.on_announced(VIP, 1)
        await wait(lambda: known(standby) == 1)
        for node, sync in ((n1, active), (n2, standby)):
            store(node.cache, virtual_ip(disabled=True))
            sync.on_cache_changed()
        await wait(lambda: not active._senders)
        standby.on_announced(VIP, 2)
        assert not standby._tickler._batches


async def send_as(node: Node, target: Node, data: bytes) -> None:
    """Send ``data`` with the certificate of ``node``, and return when ``target`` has closed the stream."""
    await wait(lambda: is_listening(target.port))
    async with await anyio.connect_tcp("127.0.0.1", target.port) as transport:
        try:
            await transport.send(wire.GREETING)
            stream, _ = await node.credentials().start_tls(transport, server=False)
            await stream.send(data + b"\xff" * 6)  # A malformed header ends even an accepted stream.
            async for _ in stream:
                pass
        except wire.STREAM_ERRORS:
            return


def is_listening(port: int) -> bool:
    return f"0100007F:{port:04X} 00000000:0000 0A" in Path("/proc/net/tcp").read_text()


@pytest.mark.parametrize("who", ["peer", "other CA", "client certificate", "former member", "other group's node"])
async def test_only_lists_of_the_groups_nodes_are_used(
    nodes: list[Node], ca: certs.ClusterCa, tmp_path: Path, who: str
) -> None:
    n1, n2, n3 = nodes
    if who == "other CA":
        files = certs.issue(certs.make_ca(), tmp_path / "x", "n1")
        n1.files = certs.CertificateFiles(n2.files.ca, files.certificate, files.key)
    elif who == "client certificate":
        n1.files = certs.issue(ca, tmp_path / "x", "n1", ou="admin")
    elif who == "former member":
        del n2.cache.nodes["n1"]
    async with n2.agent() as standby:
        frame = wire.Frame(wire.Operation.ADD, VIP, connections(1))
        await send_as(n3 if who == "other group's node" else n1, n2, frame.encode())
        standby.on_announced(VIP, 2)
        assert bool(standby._tickler._batches) is (who == "peer")


async def test_replaced_machine_is_refused(nodes: list[Node], ca: certs.ClusterCa, tmp_path: Path) -> None:
    n1, n2, _ = nodes
    n2.files = certs.issue(ca, tmp_path / "x", "n2", key_generation=1)
    async with n2.agent() as standby:
        await send_as(n1, n2, b"")
        assert not standby._receiver.lists


@pytest.mark.parametrize(
    ("objects", "is_shared"),
    [
        ((group(), virtual_ip()), True),
        ((group(), virtual_ip(disabled=True)), False),
        ((group(pb.GroupSpec.Farm), virtual_ip()), False),
        ((group(nodes=["n1"]), virtual_ip()), False),
        ((group(nodes=["n2", "n3"]), virtual_ip()), False),
        ((group(), virtual_ip(nodes=["n1"])), False),
        ((group(nodes=NODES), virtual_ip(nodes=["n2", "n3"])), False),
    ],
)
def test_lists_are_exchanged_only_between_nodes_that_can_hold_the_address(
    objects: tuple[pb.Object, ...], is_shared: bool
) -> None:
    assert (VIP in find_shared_addresses(store(ObjectCache(), *objects), "n1")) is is_shared
