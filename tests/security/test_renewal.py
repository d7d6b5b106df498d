"""Check that new connections use a renewed certificate, without restarting a process or closing a connection."""

import asyncio
import contextlib
import os
import shutil
import ssl
from pathlib import Path

import pytest

from hasys.api.client import Client
from hasys.api.client.tls import TlsIdentity
from hasys.model.errors import ConfigRefused
from hasys.store.log.connections import TlsContexts
from tests.support.api.cluster import Cluster, second_address
from tests.support.api.pki import TlsFiles
from tests.support.certs import issue, make_ca
from tests.support.raft import engine_cluster as raft

pytestmark = pytest.mark.anyio


def install_renewed(old: TlsFiles, new: TlsFiles) -> None:
    """Replace the old files with the new ones, as ``hasys cluster cert renew`` does."""
    for source, destination in ((new.key, old.key), (new.certificate, old.certificate)):
        temporary = destination.with_suffix(".draft")
        shutil.copy(source, temporary)
        os.replace(temporary, destination)


async def fetch_server_certificate(host: str, port: int, client_files: TlsFiles, ca: Path) -> bytes:
    """Return the DER certificate that a server presents to a new connection."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(ca)
    context.load_cert_chain(client_files.certificate, client_files.key)
    context.set_alpn_protocols(["h2"])
    _, writer = await asyncio.open_connection(host, port, ssl=context)
    certificate: bytes = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.transport.abort()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
    return certificate


async def test_api_presents_renewed_certificate_to_new_connections_on_every_network(api_cluster: Cluster) -> None:
    client_files = api_cluster.authority.issue("admin", "admin")
    host, _, port = api_cluster.context(client_files, "n1").servers[0].rpartition(":")
    hosts = (host, second_address(host))
    async with Client(api_cluster.context(client_files, "n1")) as client:
        await client.list("Node")
        before = [
            await fetch_server_certificate(address, int(port), client_files, api_cluster.authority.ca)
            for address in hosts
        ]
        config = api_cluster.members["n1"].server._config
        install_renewed(TlsFiles(config.ca, config.certificate, config.key), api_cluster.authority.issue("n1", "node"))
        after = [
            await fetch_server_certificate(address, int(port), client_files, api_cluster.authority.ca)
            for address in hosts
        ]
        assert after[0] not in before
        assert after == [ssl.PEM_cert_to_DER_cert(config.certificate.read_text())] * 2
        assert len((await client.list("Node")).objects) == 3  # This uses the connection from before the renewal.


async def test_consensus_dials_and_accepts_with_renewed_certificate(raft_cluster: raft.Cluster) -> None:
    client_files = issue(raft_cluster.ca, raft_cluster.directory / "probe", "n2")
    files = TlsFiles(client_files.ca, client_files.certificate, client_files.key)
    port = raft_cluster.members[0].raft_port
    before = await fetch_server_certificate("127.0.0.1", port, files, client_files.ca)
    issue(raft_cluster.ca, raft_cluster.directory / "n1", "n1")
    after = await fetch_server_certificate("127.0.0.1", port, files, client_files.ca)
    assert after != before
    assert after == ssl.PEM_cert_to_DER_cert((raft_cluster.directory / "n1" / "node.crt").read_text())
    assert (await raft_cluster.running["n1"].engine.propose(b"continues", timeout=5)).index


async def test_client_presents_its_renewed_certificate(api_cluster: Cluster) -> None:
    """The old certificate has no role and the new one does, so the same client is admitted once its files are
    renewed.
    """
    client_files = api_cluster.authority.issue("guest", "stranger")
    async with Client(api_cluster.context(client_files, "n1")) as client:
        with pytest.raises(Exception, match="no role"):
            await client.list("Node")
        install_renewed(client_files, api_cluster.authority.issue("admin", "admin"))
        assert len((await client.list("Node")).objects) == 3


def test_mismatched_key_and_certificate_are_not_reloaded(tmp_path: Path) -> None:
    """Between the two renames of a renewal, the key is new and the certificate is old."""
    ca = make_ca()
    old, new = issue(ca, tmp_path / "old", "n1"), issue(ca, tmp_path / "new", "n1")
    identity = TlsIdentity(old.ca, old.certificate, old.key)
    first = identity.version
    shutil.copy(new.key, old.key)
    identity.reload()
    assert identity.version == first
    shutil.copy(new.certificate, old.certificate)
    identity.reload()
    assert identity.version == first + 1


def test_key_of_another_certificate_is_refused_at_startup(tmp_path: Path) -> None:
    ca = make_ca()
    files, other_files = issue(ca, tmp_path / "one", "n1"), issue(ca, tmp_path / "other", "n1")
    with pytest.raises(ConfigRefused, match=r"node\.key"):
        TlsIdentity(files.ca, files.certificate, other_files.key)


def test_consensus_keeps_its_certificate_while_files_are_corrupt(tmp_path: Path) -> None:
    cluster = raft.Cluster(tmp_path)
    contexts = TlsContexts.load(cluster.config("n1"))
    server = contexts.server
    (tmp_path / "n1" / "node.crt").write_text("-----BEGIN CERTIFICATE-----\n")
    contexts.reload_if_changed()
    assert contexts.server is server
    issue(cluster.ca, tmp_path / "n1", "n1")
    contexts.reload_if_changed()
    assert contexts.server is not server
