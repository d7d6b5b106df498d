"""Check that the server behind ``hasys join`` discloses nothing to a client without a token or to a man in the
middle.
"""

import asyncio
import contextlib
import os
import re
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from hasys.api.join import protocol as join_proof
from hasys.api.join import token as join_token
from hasys.api.join.client import JoinHandler, JoinOffer, fetch_files
from hasys.api.join.token import JoinToken
from hasys.model.errors import HasysError, Refused, Unreached
from hasys.node import join_server
from hasys.node.creation.cluster_directory import write_cluster_directories
from hasys.node.creation.init_validation import parse_member, plan_cluster
from hasys.node.membership import invitations
from tests.proofs import proves
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@dataclass
class InvitedServer:
    """A join server on loopback with one invitation, for n2."""

    directory: Path
    token: JoinToken

    def invite(self) -> JoinToken:
        """Create and return a new token for n2."""
        self.token = join_token.create_token(self.token.address, self.token.port)
        invitations.write(self.directory, invitations.read(self.directory).with_invitation("n2", self.token.secret))
        return self.token

    @property
    def is_unclaimed(self) -> bool:
        """Whether the files of n2 are still on the server and the invitation is still usable."""
        return (self.directory / "n2" / "node.key").exists() and invitations.read(self.directory).all[-1].is_usable()


@contextlib.asynccontextmanager
async def listening(serve: Callable[[socket.socket], Any]) -> AsyncIterator[int]:
    """Run ``serve`` on a loopback listener for the duration of the context, and yield the port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        task = asyncio.create_task(serve(listener))
        yield listener.getsockname()[1]
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[InvitedServer]:
    members = [parse_member(f"n{i}=127.0.0.{i}", "Voter") for i in (1, 2, 3)]
    write_cluster_directories(plan_cluster("demo", members, "default"), tmp_path)
    async with listening(join_server.JoinServer(tmp_path).listen) as port:
        invited = InvitedServer(tmp_path, join_token.create_token("127.0.0.1", port))
        invited.invite()
        yield invited


class SavedFiles(dict[str, str]):
    """The files that a joining node has received, keyed by name."""

    def handler(self, joiner_id: str = "1") -> JoinHandler:
        return JoinHandler(joiner_id, lambda offer: None, self._save)

    def _save(self, offer: JoinOffer, files: dict[str, str]) -> None:
        self.update(files)


async def test_token_holder_receives_files_of_one_member_and_nothing_of_ca(server: InvitedServer) -> None:
    expected = {f"n2/{file.name}": file.read_text() for file in (server.directory / "n2").iterdir()}
    saved = SavedFiles()
    await fetch_files(server.token, saved.handler())
    assert saved == expected
    assert not server.is_unclaimed


@proves("T35")
async def test_man_in_the_middle_can_neither_obtain_nor_supply_files(server: InvitedServer) -> None:
    """The intermediary presents its own certificate and relays every message in both directions."""
    tls, _ = join_server._create_tls_context()
    relayed = bytearray()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        insecure_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        insecure_tls.check_hostname, insecure_tls.verify_mode = False, ssl.CERT_NONE
        upstream_reader, upstream_writer = await asyncio.open_connection(
            "127.0.0.1", server.token.port, ssl=insecure_tls
        )

        async def pipe(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            while data := await source.read(4096):
                relayed.extend(data)
                target.write(data)
            target.close()

        with contextlib.suppress(OSError):
            await asyncio.gather(pipe(reader, upstream_writer), pipe(upstream_reader, writer))

    async with await asyncio.start_server(relay, "127.0.0.1", 0, ssl=tls) as proxy:
        port = proxy.sockets[0].getsockname()[1]
        saved = SavedFiles()
        with pytest.raises(Refused, match=pattern("join_client.unknown_token")):
            await fetch_files(JoinToken("127.0.0.1", port, server.token.secret), saved.handler())
    assert (dict(saved), server.is_unclaimed) == ({}, True)
    assert b"proof" in relayed
    assert server.token.secret.encode() not in relayed


@proves("T36")
async def test_server_that_does_not_know_secret_is_rejected(server: InvitedServer) -> None:
    tls, _ = join_server._create_tls_context()

    async def impostor(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await join_proof.receive_message(reader)
        await join_proof.send_message(writer, {"nonce": "00" * 32})
        request = await join_proof.receive_message(reader)
        await join_proof.send_message(writer, {"proof": request["proof"], "member": "n2", "cluster": "x", "files": {}})
        writer.close()

    async with await asyncio.start_server(impostor, "127.0.0.1", 0, ssl=tls) as fake_server:
        port = fake_server.sockets[0].getsockname()[1]
        saved = SavedFiles()
        with pytest.raises(Refused, match=pattern("join_client.invalid_proof")):
            await fetch_files(JoinToken("127.0.0.1", port, server.token.secret), saved.handler())
    assert not saved


async def connect(server: InvitedServer) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    insecure_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    insecure_tls.check_hostname, insecure_tls.verify_mode = False, ssl.CERT_NONE
    return await asyncio.open_connection("127.0.0.1", server.token.port, ssl=insecure_tls)


@proves("T37")
async def test_replayed_proof_is_rejected(server: InvitedServer) -> None:
    """The certificate, the client's nonce and its proof are the same as before, but the server's nonce is different."""
    proof = ""
    for _ in range(2):
        reader, writer = await connect(server)
        fingerprint = join_proof.fingerprint(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))
        await join_proof.send_message(writer, {"nonce": "11" * 32})
        server_nonce = bytes.fromhex((await join_proof.receive_message(reader))["nonce"])
        proof = proof or join_proof.compute_proof(
            server.token.secret, join_proof.CLIENT_SIDE, fingerprint, (bytes.fromhex("11" * 32), server_nonce)
        )
        await join_proof.send_message(writer, {"proof": proof, "newcomer": "x"})
        response = await join_proof.receive_message(reader)
        writer.close()
    assert response == {"refused": "unknown"}


@proves("T38")
async def test_wrong_tokens_are_limited_per_address_until_new_invitation(server: InvitedServer) -> None:
    wrong = join_token.create_token("127.0.0.1", server.token.port)
    for _ in range(join_server.MAX_FAILURES_PER_ADDRESS):
        with pytest.raises(Refused, match=pattern("join_client.unknown_token")):
            await fetch_files(wrong, SavedFiles().handler())
    with pytest.raises(Unreached, match=pattern("join_client.connection_closed")):
        await fetch_files(server.token, SavedFiles().handler())
    saved = SavedFiles()
    await fetch_files(server.invite(), saved.handler())
    assert saved


@proves("T39")
async def test_only_one_of_two_machines_with_same_token_joins(server: InvitedServer) -> None:
    """Both machines fetch the files before either has confirmed that it saved them."""
    both_fetched, saved = asyncio.Event(), [SavedFiles(), SavedFiles()]
    loop, fetched = asyncio.get_running_loop(), []

    def make_handler(number: int) -> JoinHandler:
        def save(offer: JoinOffer, files: dict[str, str]) -> None:
            fetched.append(number)
            if len(fetched) == 2:
                loop.call_soon_threadsafe(both_fetched.set)
            asyncio.run_coroutine_threadsafe(both_fetched.wait(), loop).result(10)
            saved[number].update(files)

        return JoinHandler(str(number), lambda offer: None, save)

    results = await asyncio.gather(
        *(fetch_files(server.token, make_handler(n)) for n in (0, 1)), return_exceptions=True
    )
    assert sorted(type(result).__name__ for result in results) == ["NoneType", "TokenUsed"]


async def test_server_error_is_reported_to_joining_machine_and_token_stays_valid(
    server: InvitedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def raise_disk_full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(invitations, "write", raise_disk_full)
        with pytest.raises(
            Refused,
            match=pattern(
                "join_client.server_error", address="127.0.0.1", cause=re.compile(".*No space left on device")
            ),
        ):
            await fetch_files(server.token, SavedFiles().handler())
    assert server.is_unclaimed
    await fetch_files(server.token, SavedFiles().handler())


@proves("T42")
async def test_idle_or_oversized_connection_is_closed(server: InvitedServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join_server, "HANDSHAKE_TIMEOUT_SECONDS", 0.2)
    reader, writer = await asyncio.open_connection("127.0.0.1", server.token.port)
    async with asyncio.timeout(5):
        with contextlib.suppress(ConnectionError):
            assert await reader.read(1) == b""
    writer.close()
    reader, writer = await connect(server)
    async with asyncio.timeout(5):
        with contextlib.suppress(OSError):
            for _ in range(100):
                writer.write(b"x" * join_proof.MAX_REQUEST_BYTES)
                await writer.drain()
        with contextlib.suppress(OSError):
            assert await reader.read(1) == b""
    writer.close()
    monkeypatch.setattr(join_server, "CONNECTION_TIMEOUT_SECONDS", 0.2)
    reader, writer = await connect(server)
    async with asyncio.timeout(5):
        assert await reader.read(1) == b""
    writer.close()
    assert server.is_unclaimed


@proves("T42")
async def test_connections_per_address_are_limited(server: InvitedServer) -> None:
    idle = [
        await asyncio.open_connection("127.0.0.1", server.token.port)
        for _ in range(join_server.MAX_CONNECTIONS_PER_ADDRESS + 1)
    ]
    async with asyncio.timeout(5):
        with contextlib.suppress(ConnectionError):
            assert await idle[-1][0].read(1) == b""
    for _, writer in idle:
        writer.close()


@proves("T43")
async def test_tls_below_1_3_is_refused(server: InvitedServer) -> None:
    old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    old.check_hostname, old.verify_mode, old.maximum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_2
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await asyncio.open_connection("127.0.0.1", server.token.port, ssl=old)


@proves("T44")
@pytest.mark.parametrize(
    "name", ["../n2/node.yaml", "n2/../../x", "/etc/passwd", "n3/node.yaml", "n2/a/b", "ca/ca.key"]
)
async def test_file_name_outside_member_directory_is_refused(
    server: InvitedServer, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setattr(join_server, "_read_member_files", lambda home, member: {"n2/node.yaml": "", name: "x"})
    saved = SavedFiles()
    with pytest.raises(HasysError, match=pattern("join_client.unexpected_files")):
        await fetch_files(server.token, saved.handler())
    assert not saved


async def test_invitations_file_is_readable_only_by_owner(server: InvitedServer) -> None:
    assert invitations.invitations_path(server.directory).stat().st_mode & 0o777 == 0o600


async def test_server_exits_without_open_invitations_and_can_restart_immediately(
    server: InvitedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(join_server, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(join_server, "LINGER_SECONDS", 0.1)
    lock = invitations.acquire_server_lock(server.directory)
    assert lock is not None
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        listener.setblocking(False)
        server_task = asyncio.create_task(join_server.serve(server.directory, lock, [listener]))
        saved = SavedFiles()
        await fetch_files(JoinToken("127.0.0.1", port, server.token.secret), saved.handler())
        assert saved
        assert invitations.acquire_server_lock(server.directory) is None, (
            "it stays a while, should its last word be lost"
        )
        async with asyncio.timeout(10):
            await server_task
    new_lock = invitations.acquire_server_lock(server.directory)
    assert new_lock is not None
    os.close(new_lock)
    socket.create_server(("127.0.0.1", port)).close()
