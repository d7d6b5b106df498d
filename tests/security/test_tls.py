"""Tests for the connections that both TCP ports reject: old TLS versions, missing certificates and idle clients."""

import asyncio
import contextlib
import ssl
from collections.abc import Callable

import pytest

from hasys.store.log import peer_connection_acceptor
from tests.proofs import proves
from tests.support.api.cluster import Cluster
from tests.support.certs import issue
from tests.support.raft import engine_cluster as raft

pytestmark = pytest.mark.anyio


def client_context(max_version: ssl.TLSVersion) -> ssl.SSLContext:
    """Return a client context that allows every TLS version up to ``max_version``, including insecure ones."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.minimum_version = ssl.TLSVersion.MINIMUM_SUPPORTED
    context.maximum_version = max_version
    context.set_alpn_protocols(["h2"])
    return context


async def handshake(host: str, port: int, tls: ssl.SSLContext) -> None:
    _, writer = await asyncio.open_connection(host, port, ssl=tls)
    writer.transport.abort()


@proves("T9")
@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
async def test_api_refuses_tls_below_1_2(api_cluster: Cluster) -> None:
    files = api_cluster.authority.issue("admin", "admin")
    host, _, port = api_cluster.context(files, "n1").servers[0].rpartition(":")
    old, good = client_context(ssl.TLSVersion.TLSv1_1), client_context(ssl.TLSVersion.TLSv1_2)
    for context in (old, good):
        context.load_cert_chain(files.certificate, files.key)
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await handshake(host, int(port), old)
    await handshake(host, int(port), good)


@proves("T18")
async def test_consensus_refuses_tls_below_1_3(raft_cluster: raft.Cluster) -> None:
    files = issue(raft_cluster.ca, raft_cluster.directory / "probe", "n2")
    old, good = client_context(ssl.TLSVersion.TLSv1_2), client_context(ssl.TLSVersion.TLSv1_3)
    for context in (old, good):
        context.load_cert_chain(files.certificate, files.key)
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await handshake("127.0.0.1", raft_cluster.members[0].raft_port, old)
    await handshake("127.0.0.1", raft_cluster.members[0].raft_port, good)


async def expect_disconnect(
    host: str, port: int, *, tls: ssl.SSLContext | None, payload: bytes, timeout: float
) -> None:
    """Connect, send ``payload`` and nothing more, and wait for the server to close the connection."""
    reader, writer = await asyncio.open_connection(host, port, ssl=tls)
    writer.write(payload)
    async with asyncio.timeout(timeout):
        with contextlib.suppress(OSError):
            while await reader.read(4096):
                pass
    writer.close()


@proves("T11")
async def test_idle_connection_to_api_is_closed(api_cluster: Cluster) -> None:
    host, _, port = api_cluster.context(api_cluster.authority.issue("admin", "admin"), "n1").servers[0].rpartition(":")
    await asyncio.gather(
        expect_disconnect(host, int(port), tls=None, payload=b"", timeout=12.0),
        # An incomplete ClientHello.
        expect_disconnect(host, int(port), tls=None, payload=b"\x16\x03\x01\x40\x00", timeout=12.0),
    )


SetTimeout = Callable[[str, float], None]


@pytest.fixture
def set_timeout(monkeypatch: pytest.MonkeyPatch) -> SetTimeout:
    return lambda name, value: monkeypatch.setattr(peer_connection_acceptor, name, value)


@proves("T21")
async def test_idle_connection_to_consensus_is_closed(raft_cluster: raft.Cluster, set_timeout: SetTimeout) -> None:
    set_timeout("HANDSHAKE_TIMEOUT_SECONDS", 0.3)
    port = raft_cluster.members[0].raft_port
    await expect_disconnect("127.0.0.1", port, tls=None, payload=b"", timeout=5.0)
    await expect_disconnect("127.0.0.1", port, tls=None, payload=b"\x16\x03\x01\x40\x00", timeout=5.0)


@proves("T22")
@pytest.mark.parametrize("payload", [b"", b"\0\0\0\x20part of a greeting"])
async def test_member_that_never_sends_hello_is_disconnected(
    raft_cluster: raft.Cluster, set_timeout: SetTimeout, payload: bytes
) -> None:
    set_timeout("HELLO_TIMEOUT_SECONDS", 0.3)
    intruder = raft.client_tls_context(raft_cluster, raft_cluster.ca, "n2")
    await expect_disconnect("127.0.0.1", raft_cluster.members[0].raft_port, tls=intruder, payload=payload, timeout=5.0)
    assert (await raft_cluster.running["n1"].engine.propose(b"continues", timeout=5)).index
