"""Test the API tunnel. To gRPC's TLS, an expired certificate looks the same as a clock that is ahead."""

import asyncio
import datetime
import shutil
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from hasys.api.client import Client, from_node_config
from hasys.api.client.tls import CHANNEL_OPTIONS, TlsIdentity
from hasys.api.client.tunnel import Tunnel
from hasys.api.schema.errors import Denied, NotAMember
from hasys.model.errors import Unavailable
from hasys.node.certificates import pki
from hasys.store.log.connections import TlsContexts
from hasys.store.log.peer_connection_acceptor import ConnectionAcceptor
from hasys.v1 import api_pb2 as api
from tests.proofs import proves
from tests.support import waiting
from tests.support.api.cluster import Cluster, running_cluster
from tests.support.api.pki import CertificateAuthority, TlsFiles
from tests.support.store.builders import group

pytestmark = [pytest.mark.anyio, proves("T76")]

EXPIRED = -datetime.timedelta(hours=1)
LIMIT = waiting.LIMIT_SECONDS


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    """Yield the API servers n1, which leads, n2 and n3, each with a consensus port that serves the tunnel."""
    async with running_cluster(tmp_path) as cluster:
        tasks: list[asyncio.Task[None]] = []
        for member in cluster.members.values():
            acceptor = ConnectionAcceptor(
                TlsContexts.load(member.config),
                lambda _: pytest.fail("this is not a consensus connection"),
                lambda job: tasks.append(asyncio.create_task(job)),
                accept_tunnel=member.server.tunnel.accept,
            )
            acceptor.listen(member.config.me.addresses[0], member.config.me.raft_port)
            cluster.stack.callback(acceptor.close)
        yield cluster
    await asyncio.gather(*tasks)


def expire(cluster: Cluster, name: str) -> None:
    files, config = cluster.authority.issue(name, "node", lifetime=EXPIRED), cluster.members[name].config
    files.key.replace(config.key)
    files.certificate.replace(config.certificate)


async def client_of(cluster: Cluster, files: TlsFiles, server: str = "n1") -> Client:
    """Return a client that has only this server, and that tries the tunnel like the client of a member."""
    context = replace(cluster.context(files, server), member=cluster.members[server].config, patience=None)
    return await cluster.stack.enter_async_context(Client(context))


def tunnel_of(cluster: Cluster, files: TlsFiles, server: str = "n1") -> Tunnel:
    config = cluster.members[server].config
    tunnel = Tunnel.to_member(TlsIdentity(files.ca, files.certificate, files.key), config, config.me)
    cluster.stack.callback(tunnel.close)
    return tunnel


async def list_nodes(channel: grpc.aio.Channel) -> grpc.StatusCode:
    try:
        request = api.ListRequest(kind="Node").SerializeToString()
        await channel.unary_unary("/hasys.v1.Resources/List")(request, timeout=LIMIT)
    except grpc.aio.AioRpcError as error:
        return error.code()
    return grpc.StatusCode.OK


async def call_through_tunnel(cluster: Cluster, files: TlsFiles) -> grpc.StatusCode:
    async with tunnel_of(cluster, files).open_channel(CHANNEL_OPTIONS) as channel:
        return await list_nodes(channel)


def install_as_own_administrator(cluster: Cluster, files: TlsFiles) -> None:
    directory = cluster.members["n1"].config.path.parent.parent / "client"
    directory.mkdir()
    shutil.copy(files.certificate, directory / "client.crt")


async def test_agent_reaches_its_store_whatever_the_date(cluster: Cluster) -> None:
    expire(cluster, "n1")
    context = from_node_config(cluster.members["n1"].config)
    async with Client(replace(context, servers=context.servers[:1])) as agent:
        assert len((await agent.list("Node", timeout=LIMIT)).objects) == 3
        with pytest.raises(Denied, match="agent/n1"):
            await agent.apply([group()], timeout=LIMIT)


async def test_client_with_a_valid_certificate_reaches_a_store_with_an_expired_one(cluster: Cluster) -> None:
    expire(cluster, "n1")
    client = await client_of(cluster, cluster.authority.issue("n2", "node"))
    assert (await client.list("Node", timeout=LIMIT)).objects


@pytest.mark.parametrize("expired", ["n1", "n2"])
async def test_follower_forwards_to_the_leader_whatever_the_date(cluster: Cluster, expired: str) -> None:
    client = await cluster.client("admin", "admin", "n2", follow_leader=False)
    await client.list("Node", stale=True, timeout=LIMIT)  # This connection outlives the certificate.
    expire(cluster, expired)
    await client.apply([group()], timeout=LIMIT)
    assert cluster.machine.group("web") is not None


async def test_store_passes_a_call_to_another_node_whatever_the_date(cluster: Cluster) -> None:
    expire(cluster, "n2")
    async with cluster.members["n1"].server._nodes._open_channel_to_node("n2") as channel:
        await channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=LIMIT)
        assert channel.get_state() is grpc.ChannelConnectivity.READY


async def test_tunnel_is_not_used_if_no_date_is_wrong(cluster: Cluster) -> None:
    tunnel = tunnel_of(cluster, cluster.authority.issue("n2", "node"))
    tunnel.is_needed = True
    await tunnel.probe()
    assert not tunnel.is_needed


async def test_removed_member_is_refused(cluster: Cluster) -> None:
    client = await client_of(cluster, cluster.authority.issue("n3", "node", lifetime=EXPIRED))
    await client.list("Node", timeout=LIMIT)
    cluster.members["n1"].server.set_members(cluster.specs[:2])
    with pytest.raises(NotAMember):
        await client.list("Node", timeout=LIMIT)


@pytest.mark.parametrize("role", ["person", "manager", "admin", "issuer"])
async def test_expired_certificate_of_a_client_is_refused(cluster: Cluster, role: str) -> None:
    install_as_own_administrator(cluster, cluster.authority.issue("admin", "admin"))
    files = cluster.authority.issue("admin", role, lifetime=EXPIRED)
    assert await call_through_tunnel(cluster, files) is grpc.StatusCode.UNAVAILABLE
    with pytest.raises(Unavailable):
        await (await client_of(cluster, files)).list("Node", timeout=0.5)


async def test_own_administrator_of_the_server_is_admitted(cluster: Cluster) -> None:
    files = cluster.authority.issue("admin", "admin", lifetime=EXPIRED)
    install_as_own_administrator(cluster, files)
    await (await client_of(cluster, files)).apply([group()], timeout=LIMIT)
    assert cluster.machine.group("web") is not None


async def test_own_administrator_is_refused_from_another_machine(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = cluster.authority.issue("admin", "admin", lifetime=EXPIRED)
    install_as_own_administrator(cluster, files)
    monkeypatch.setattr(socket.socket, "getpeername", lambda _: ("192.0.2.1", 1))
    assert await call_through_tunnel(cluster, files) is grpc.StatusCode.UNAVAILABLE


async def test_certificate_of_another_ca_is_refused(cluster: Cluster, tmp_path: Path) -> None:
    foreign = CertificateAuthority(tmp_path / "foreign").issue("n2", "node")
    files = replace(foreign, ca=cluster.authority.ca)
    assert await call_through_tunnel(cluster, files) is grpc.StatusCode.UNAVAILABLE


async def test_client_refuses_another_member_at_the_address(cluster: Cluster) -> None:
    config, files = cluster.members["n1"].config, cluster.authority.issue("n2", "node", lifetime=EXPIRED)
    identity = TlsIdentity(files.ca, files.certificate, files.key)
    for name in ("n1", "n3"):
        tunnel = Tunnel.to_member(identity, config, replace(config.me, name=name))
        await tunnel.probe()
        assert tunnel.is_needed == (name == "n1")


async def test_open_tunnel_ends_with_its_ca(cluster: Cluster, tmp_path: Path) -> None:
    async with tunnel_of(cluster, cluster.authority.issue("n2", "node")).open_channel(CHANNEL_OPTIONS) as channel:
        assert await list_nodes(channel) is grpc.StatusCode.OK
        (tmp_path / "next.crt").write_bytes(pki.CertificateAuthority.create("demo", "c0ffee").trusted_pem)
        (tmp_path / "next.crt").replace(cluster.authority.ca)
        await asyncio.wait_for(channel.wait_for_state_change(grpc.ChannelConnectivity.READY), LIMIT)
        assert await list_nodes(channel) is grpc.StatusCode.UNAVAILABLE


async def test_private_server_refuses_a_caller_without_a_tunnel(cluster: Cluster) -> None:
    assert await call_through_tunnel(cluster, cluster.authority.issue("n2", "node")) is grpc.StatusCode.OK
    path = cluster.members["n1"].server.tunnel._socket_path
    async with grpc.aio.insecure_channel(f"unix:{path}") as channel:
        assert await list_nodes(channel) is grpc.StatusCode.PERMISSION_DENIED


async def test_other_process_cannot_use_the_tunnel_of_a_client(cluster: Cluster) -> None:
    tunnel = tunnel_of(cluster, cluster.authority.issue("n2", "node"))
    script = (
        "import socket, sys; s = socket.socket(socket.AF_UNIX); s.connect('\\0' + sys.argv[1])\n"
        "try: s.sendall(b'PRI * HTTP/2.0\\r\\n\\r\\nSM\\r\\n\\r\\n'); print(len(s.recv(9)))\n"
        "except ConnectionError: print(0)"
    )
    async with tunnel.open_channel(CHANNEL_OPTIONS):
        command = [sys.executable, "-Sc", script, tunnel._socket_name]
        assert await asyncio.to_thread(subprocess.check_output, command, timeout=LIMIT) == b"0\n"
