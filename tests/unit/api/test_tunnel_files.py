"""Test that a connection of the API tunnel reads no file on the event loop, which a hung disk would stall."""

import asyncio
import datetime
import shutil
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from hasys.api.client.tls import TlsIdentity
from hasys.api.client.tunnel import Tunnel
from hasys.api.server import tunnel_server
from hasys.api.server.client_certificates import TrustedIssuers
from hasys.util.tls import tls_context
from tests.support import waiting
from tests.support.api.pki import CLUSTER_ID, CertificateAuthority, node_config

pytestmark = pytest.mark.anyio


class Ends:
    """The store of n1, and a caller on its machine whose certificate has expired."""

    def __init__(self, directory: Path, role: str) -> None:
        authority = CertificateAuthority(directory)
        own, files = authority.issue("n1", "node"), authority.issue("x", role, lifetime=-datetime.timedelta(hours=1))
        (directory / "client").mkdir()
        shutil.copy(files.certificate, directory / "client" / "client.crt")
        self.server = tunnel_server.TunnelServer(node_config(directory, "n1", (), own), TrustedIssuers(own.ca), Mock())
        self._tls = tls_context(own.ca, own.certificate, own.key, server=True)
        self._client = Tunnel(TlsIdentity(files.ca, files.certificate, files.key), CLUSTER_ID, (), 0, "n1")

    async def connect(self) -> bool:
        """Return whether the caller is admitted, and told that it needs the tunnel."""
        ours, theirs = socket.socketpair()
        accepting = asyncio.create_task(self.server.accept(theirs, self._tls))
        reader, writer = await asyncio.open_connection(sock=ours)
        try:
            with suppress(OSError, EOFError):
                return await self._client._handshake(reader, writer)
            return False
        finally:
            writer.transport.abort()
            with suppress(ConnectionError):
                await accepting
            await self.server.close(0)


@pytest.fixture(autouse=True)
def is_local(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tunnel_server, "_is_from_this_machine", lambda _: True)


def before_reads(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    def wrap(read: Callable[..., Any]) -> Callable[..., Any]:
        return lambda *arguments, **options: (action(), read(*arguments, **options))[1]

    reads = {
        Path: ("open", "read_bytes", "read_text"),
        ssl.SSLContext: ("load_cert_chain", "load_verify_locations"),
        tunnel_server: ("read_regular",),
    }
    for owner, names in reads.items():
        for name in names:
            monkeypatch.setattr(owner, name, wrap(getattr(owner, name)))


@pytest.mark.parametrize("role", ["node", "admin"])
async def test_no_file_is_read_on_the_loop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, role: str) -> None:
    ends, threads = Ends(tmp_path, role), set[int]()
    with monkeypatch.context() as patch:
        before_reads(patch, lambda: threads.add(threading.get_ident()))
        assert await ends.connect()
    assert threading.get_ident() not in threads


@pytest.mark.parametrize(("role", "is_admitted"), [("node", True), ("admin", False), ("person", False)])
async def test_hung_disk_keeps_out_no_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, role: str, is_admitted: bool
) -> None:
    ends, has_recovered, loop_thread = Ends(tmp_path, role), threading.Event(), threading.get_ident()

    def hang() -> None:
        assert threading.get_ident() != loop_thread
        has_recovered.wait(waiting.LIMIT_SECONDS)

    with monkeypatch.context() as patch:
        patch.setattr(tunnel_server, "READ_SECONDS", 0)
        before_reads(patch, hang)
        try:
            assert await ends.connect() == is_admitted
        finally:
            has_recovered.set()


async def test_administrator_of_another_server_is_refused(tmp_path: Path) -> None:
    ends = Ends(tmp_path, "admin")
    shutil.copy(tmp_path / "ca.crt", tmp_path / "client" / "client.crt")
    assert not await ends.connect()
