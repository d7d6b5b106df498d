"""Test which peers and which moves get a migration tunnel, over loopback with real certificates."""

import socket
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest
from anyio.abc import TaskGroup

from hasys.config import Member
from hasys.directories.replication_listener import ReplicationListener
from hasys.model.errors import HasysError
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.network import migration_tunnels
from hasys.reconciler.network.migration_tunnels import TunnelService, find_planned_move
from hasys.resources.application.migration import Move
from hasys.resources.application.service_restart_supervisor import SupervisedDriver
from hasys.resources.driver import ResourceInstance
from hasys.v1 import objects_pb2 as pb
from tests.support.api.pki import CertificateAuthority, TlsFiles, node_config
from tests.support.ports import free_port

MOVE = Move("n1", "n2", 8)
INSTANCE = ResourceInstance("n1", "vm", "guest", 7)


def moving_group(**changes: object) -> pb.Group:
    fields = {"node": "n2", "epoch": 8, "previous_node": "n1", "previous_epoch": 7, **changes}
    return pb.Group(status=pb.GroupStatus(assignment=pb.Assignment(**fields)))  # type: ignore[arg-type]


class EchoReceiver(SupervisedDriver):
    """A group, its driver and its migrator in one. ``receive`` provides a socket that returns the first message."""

    def __init__(self, tasks: TaskGroup) -> None:
        self.moves: list[Move] = []
        self.migrator = self  # type: ignore[assignment]
        self._tasks = tasks

    def claim_for_migration(self, name: str, epoch: int) -> SupervisedDriver:
        return self

    async def receive(self, move: Move, socket_path: Path) -> None:
        self.moves.append(move)
        listener = await anyio.create_unix_listener(socket_path)

        async def echo() -> None:
            async with listener, await listener.accept() as stream:
                await stream.send(await stream.receive())
                await anyio.sleep_forever()

        self._tasks.start_soon(echo)


@asynccontextmanager
async def two_nodes(
    source: TlsFiles, destination: TlsFiles
) -> AsyncIterator[tuple[TunnelService, EchoReceiver, pb.Group]]:
    """Yield the service of the old node, and the receiver and the cached group of the new node."""
    port, cache = free_port(), ObjectCache()
    cache.groups["vm"] = moving_group()
    cache.nodes["n2"] = pb.Node(spec=pb.NodeSpec(addresses=["127.0.0.1"], lease_port=port))
    members = tuple(Member(name, "node", ("127.0.0.1",)) for name in ("n1", "n2"))
    with tempfile.TemporaryDirectory() as name:  # The path of a Unix socket must be short.
        directory = Path(name)
        await anyio.Path(directory, "run").mkdir()
        async with anyio.create_task_group() as tasks:

            def listen(accept: Callable[[socket.socket, str], None]) -> None:
                tasks.start_soon(ReplicationListener(directory, accept).serve, ["127.0.0.1"], port)

            receiver = EchoReceiver(tasks)
            config = node_config(directory, "n2", members, destination)
            TunnelService(config, cache, {"vm": receiver}, tasks, listen).listen()
            await anyio.wait_all_tasks_blocked()
            config = node_config(directory, "n1", members, source)
            yield TunnelService(config, cache, {}, tasks, listen), receiver, cache.groups["vm"]
            tasks.cancel_scope.cancel()


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.mark.anyio
async def test_tunnel_carries_data_until_the_move_ends(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path)
    async with two_nodes(ca.issue("n1", "node"), ca.issue("n2", "node")) as (service, receiver, group):
        async with service.open(INSTANCE, MOVE) as path, await anyio.connect_unix(path) as stream:
            assert path.parent.stat().st_mode & 0o777 == 0o700
            await stream.send(b"memory")
            assert await stream.receive() == b"memory"
            group.status.assignment.revoked = True
            with pytest.raises(anyio.EndOfStream):
                await stream.receive()
        assert receiver.moves == [MOVE]


@pytest.mark.anyio
@pytest.mark.parametrize(
    "case", ["another node", "an administrator", "another cluster", "an earlier epoch", "another destination"]
)
async def test_tunnel_is_refused(case: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(migration_tunnels, "READY_TIMEOUT_SECONDS", 0.1)
    ca = CertificateAuthority(tmp_path / "own")
    foreign = CertificateAuthority(tmp_path / "foreign").issue("n1", "node")
    source = {
        "another node": ca.issue("n3", "node"),
        "an administrator": ca.issue("n1", "admin"),
        "another cluster": TlsFiles(ca.ca, foreign.certificate, foreign.key),
    }.get(case) or ca.issue("n1", "node")
    destination = ca.issue("n3" if case == "another destination" else "n2", "node")
    move = Move("n1", "n2", 7) if case == "an earlier epoch" else MOVE
    async with two_nodes(source, destination) as (service, receiver, _):
        with pytest.raises(HasysError, match="n2"):
            async with service.open(INSTANCE, move):
                pass
        assert not receiver.moves


def test_only_a_move_that_no_fault_caused_is_planned() -> None:
    assert find_planned_move(moving_group()) == MOVE
    for changes in ({"revoked": True}, {"stopped": True}, {"node": ""}, {"node": "n1"}, {"previous_node": ""}):
        assert find_planned_move(moving_group(**changes)) is None
    group = moving_group()
    group.status.failures["n1"].epoch = 3
    assert find_planned_move(group) == MOVE
    group.status.failures["n1"].epoch = 7
    assert find_planned_move(group) is None
