"""The door: hands a member's folder to whoever knows its token. A process of its own, where ``hasys init``
ran; it ends when everybody came, or after an hour. It holds no authority's key.

Order of one visit: greeting and nonces, the newcomer's proof, ours, the folder, the newcomer's word that it is on its
disk. Only then does the folder go here. :mod:`hasys.joining.proof` says why nobody in between learns anything.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import ssl
import sys
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

from hasys import syscalls
from hasys.cli import doorlist
from hasys.cli.doorlist import MANAGER_SUFFIX, Invitation, InvitationList
from hasys.config.reading import load, read_yaml
from hasys.files import read_text
from hasys.joining import proof as join_protocol
from hasys.joining.proof import (
    CLIENT_SIDE,
    MAX_REQUEST_BYTES,
    SERVER_SIDE,
    JoinProtocolError,
    receive_message,
    send_message,
)
from hasys.model.errors import HasysError

HANDSHAKE_TIMEOUT_SECONDS = 5.0
"""Seconds for TLS; who says nothing is cut."""
CONNECTION_TIMEOUT_SECONDS = 60.0
"""Seconds for all of a visit: the newcomer writes the folder to its disk meanwhile."""
MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS = 64, 8
"""Visits at once, and of one address."""
MAX_FAILURES_PER_ADDRESS = 10
"""Wrong tokens from one address before it is not let in any more; a new invitation forgives."""
MAX_FAILURES = 1000
"""Wrong tokens from everywhere, after which the door closes."""
POLL_SECONDS = 1.0
"""Seconds between two looks whether anybody is still expected."""
LINGER_SECONDS = 60.0
"""Seconds that it stays after the last visit: an answer may have been lost."""


class JoinServer:
    """Serves the invitations of one home."""

    def __init__(self, cluster_dir: Path) -> None:
        self._cluster_dir = cluster_dir
        self._tls, self._fingerprint = _create_tls_context()
        self._connections: dict[asyncio.Task[None], str] = {}
        self._failures: Counter[str] = Counter()
        self._last_invitations = InvitationList()
        self._last_activity = time.monotonic()

    async def listen(self, listener: socket.socket) -> None:
        """Let newcomers in, for ever."""
        loop = asyncio.get_running_loop()
        while True:
            connection, peer = await loop.sock_accept(listener)
            if not self._can_accept(peer[0]):
                connection.close()
                continue
            task = asyncio.create_task(self._handle_connection(connection, peer[0]))
            self._connections[task] = peer[0]
            task.add_done_callback(self._connections.pop)

    def is_needed(self) -> bool:
        """Is there anybody who may still come, or may not have heard the last word?"""
        if self._failures.total() >= MAX_FAILURES:
            return False
        is_lingering = bool(self._connections) or time.monotonic() < self._last_activity + LINGER_SECONDS
        return is_lingering or any(invitation.is_usable() for invitation in self._reload_invitations().all)

    def _can_accept(self, address: str) -> bool:
        self._reload_invitations()
        from_address = sum(other == address for other in self._connections.values())
        return (
            len(self._connections) < MAX_CONNECTIONS
            and from_address < MAX_CONNECTIONS_PER_ADDRESS
            and self._failures[address] < MAX_FAILURES_PER_ADDRESS
        )

    def _reload_invitations(self) -> InvitationList:
        current = doorlist.read(self._cluster_dir)
        if len(current.all) != len(self._last_invitations.all) or current.all[-1:] != self._last_invitations.all[-1:]:
            self._failures.clear()
        self._last_invitations = current
        return current

    async def _handle_connection(self, connection: socket.socket, address: str) -> None:
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader(limit=MAX_REQUEST_BYTES)
        protocol = asyncio.StreamReaderProtocol(reader)
        try:
            transport, _ = await loop.connect_accepted_socket(
                lambda: protocol,
                connection,
                ssl=self._tls,
                ssl_handshake_timeout=HANDSHAKE_TIMEOUT_SECONDS,
                ssl_shutdown_timeout=1.0,
            )
        except OSError:
            connection.close()
            return
        writer = asyncio.StreamWriter(transport, protocol, reader, loop)
        try:
            async with asyncio.timeout(CONNECTION_TIMEOUT_SECONDS):
                await self._run_protocol(reader, writer, address)
        except (OSError, JoinProtocolError, HasysError) as e:  # TimeoutError is an OSError
            _log(f"{address}: {str(e) or 'took too long'}")
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    async def _run_protocol(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, address: str) -> None:
        client_nonce = join_protocol.parse_nonce((await receive_message(reader)).get("nonce"))
        server_nonce = secrets.token_bytes(join_protocol.NONCE_BYTES)
        await send_message(writer, {"hasys": join_protocol.VERSION, "nonce": server_nonce.hex()})
        request = await receive_message(reader)
        nonces = (client_nonce, server_nonce)
        invitation = self._find_invitation(request.get("proof"), nonces)
        if invitation is None:
            self._failures[address] += 1
            _log(f"{address}: a wrong token")
            await send_message(writer, {"refused": "unknown"})
            return
        self._last_activity = time.monotonic()
        response: dict[str, Any] = {
            "proof": join_protocol.compute_proof(invitation.secret, SERVER_SIDE, self._fingerprint, nonces)
        }
        client_id = str(request.get("newcomer"))[:64]
        try:
            if invitation.taken_by == client_id:  # it did not hear our last word
                await send_message(writer, {**response, "done": True})
            elif not invitation.is_usable():
                await send_message(writer, {**response, "refused": "used" if invitation.taken_by else "old"})
            else:
                await send_message(writer, {**response, **self._build_introduction(invitation.member)})
                await self._transfer_files(reader, writer, invitation, client_id)
        except (ConnectionError, TimeoutError):
            raise
        except (HasysError, OSError) as e:  # of this machine: its disk, its files
            await send_message(writer, {**response, "refused": "trouble", "why": str(e)[:500]})
            raise

    def _find_invitation(self, client_proof: object, nonces: tuple[bytes, bytes]) -> Invitation | None:
        """The invitation whose secret the newcomer has proven."""
        for invitation in reversed(self._reload_invitations().all):
            if join_protocol.is_valid_proof(
                client_proof, join_protocol.compute_proof(invitation.secret, CLIENT_SIDE, self._fingerprint, nonces)
            ):
                return invitation
        return None

    def _build_introduction(self, member: str) -> dict[str, Any]:
        """What the newcomer checks before it asks for secrets."""
        if member.endswith(MANAGER_SUFFIX):
            settings = read_yaml(read_text(self._cluster_dir / member / "client" / "client.yaml"))
            return {
                "cluster": settings["cluster"], "member": member.removesuffix(MANAGER_SUFFIX), "addresses": [], "ports": [],
                "time": time.time(), "manager": True,
            }  # fmt: skip
        config = load(self._cluster_dir / member)
        ports = [config.me.api_port, config.me.raft_port]
        return {
            "cluster": config.cluster, "member": member, "addresses": config.me.addresses, "ports": ports,
            "time": time.time(),
        }  # fmt: skip

    async def _transfer_files(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, invitation: Invitation, client_id: str
    ) -> None:
        if "give" not in await receive_message(reader):
            return
        await send_message(writer, {"files": _read_member_files(self._cluster_dir, invitation.member)})
        if "saved" not in await receive_message(reader):
            return
        with doorlist.locked(self._cluster_dir):
            current = doorlist.read(self._cluster_dir)
            if not any(entry.secret == invitation.secret and entry.is_usable() for entry in current.all):
                await send_message(writer, {"refused": "used"})  # by another one that came with the same token
                return
            doorlist.write(self._cluster_dir, current.with_used(invitation.secret, client_id))
            remove_member_dir(self._cluster_dir, invitation.member)
        self._last_activity = time.monotonic()
        _log(f"{invitation.member} has its folder; its keys are removed here")
        await send_message(writer, {"done": True})


def _member_files(cluster_dir: Path, member: str) -> dict[str, Path]:
    """Where the newcomer puts it, in its own home: where it lies here."""
    files = {f"{member}/{file.name}": file for file in (cluster_dir / member).iterdir() if file.is_file()}
    client_dir = cluster_dir / member / "client"
    if client_dir.is_dir():
        files |= {f"client/{file.name}": file for file in client_dir.iterdir() if file.is_file()}
    return files


def _read_member_files(cluster_dir: Path, member: str) -> dict[str, str]:
    return {name: file.read_text("utf-8") for name, file in _member_files(cluster_dir, member).items()}


def remove_member_dir(cluster_dir: Path, member: str) -> None:
    """The prepared folder of a member that has it. What did not come from us stays. Raises ``OSError``."""
    if (cluster_dir / member).is_dir():
        for file in _member_files(cluster_dir, member).values():
            file.unlink(missing_ok=True)
        for directory in (cluster_dir / member / "client", cluster_dir / member):
            with suppress(OSError):
                directory.rmdir()


def _create_tls_context() -> tuple[ssl.SSLContext, bytes]:
    """For this door alone, and on no disk."""
    from cryptography.hazmat.primitives.serialization import Encoding

    from hasys.cli.pki import CertificateAuthority

    issued = CertificateAuthority.create("door", "door").issue_node("door", [])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.minimum_version = ssl.TLSVersion.TLSv1_3
    with open(syscalls.memfd_create("door"), "wb", buffering=0) as file:
        file.write(issued.key_pem + issued.certificate_pem)
        tls.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return tls, join_protocol.fingerprint(issued.certificate.public_bytes(Encoding.DER))


def _close_inherited_fds(keep: set[int]) -> None:
    """Of every descriptor that the command had open by chance: somebody may wait for the end of a pipe."""
    for fd in os.listdir("/proc/self/fd"):
        if int(fd) not in keep:
            with suppress(OSError):  # that of the listing itself
                os.close(int(fd))


def _log(line: str) -> None:
    print(time.strftime("%Y-%m-%d %H:%M:%S"), line, file=sys.stderr, flush=True)


async def serve(cluster_dir: Path, lock_fd: int, listeners: list[socket.socket]) -> None:
    """Until nobody is expected. ``lock_fd``: what tells others that this door is open."""
    server = JoinServer(cluster_dir)
    accept_tasks = [asyncio.create_task(server.listen(listener)) for listener in listeners]
    while True:
        await asyncio.sleep(POLL_SECONDS)
        with doorlist.locked(cluster_dir):  # who invites now finds this door open, or the port free
            if server.is_needed():
                continue
            for task in accept_tasks:
                task.cancel()
            await asyncio.gather(*accept_tasks, return_exceptions=True)
            for listener in listeners:
                listener.close()
            os.close(lock_fd)
            return


def main(argv: list[str]) -> None:
    """``HOME LOCK SOCKET...``: the numbers are descriptors that :mod:`hasys.cli.dooropen` opened."""
    cluster_dir, lock_fd, *socket_fds = argv
    _close_inherited_fds({0, 1, 2, int(lock_fd), *map(int, socket_fds)})
    listeners = [socket.socket(fileno=int(fd)) for fd in socket_fds]
    for listener in listeners:
        listener.setblocking(False)
    os.chdir("/")
    try:
        asyncio.run(serve(Path(cluster_dir), int(lock_fd), listeners))
    except (HasysError, OSError) as e:  # above all: the home is gone
        _log(f"the door closes: {e}")


if __name__ == "__main__":
    main(sys.argv[1:])
