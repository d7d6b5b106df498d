"""The join server, which hands a member's directory to the client that proves it knows the join token.

The server is a separate process on the machine on which ``hasys init`` ran. It exits when all invited members have
joined, or after an hour. It does not hold the CA key.

A connection has these steps: greeting and nonces, the client's proof, the server's proof, the files, and the client's
confirmation that the files are on its disk. Only then does the server delete its own copy.
:mod:`hasys.api.join.protocol` explains why a man in the middle learns nothing.
"""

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

from hasys.api.join import protocol as join_protocol
from hasys.api.join.protocol import (
    CLIENT_SIDE,
    MAX_REQUEST_BYTES,
    SERVER_SIDE,
    JoinProtocolError,
    receive_message,
    send_message,
)
from hasys.config.node_yaml_parser import load, read_yaml
from hasys.linux import syscalls
from hasys.linux.virtual_platform import find_virtual_platform
from hasys.model.coded_messages import encode_codes
from hasys.model.errors import HasysError
from hasys.node.membership import invitations
from hasys.node.membership.invitations import MANAGER_SUFFIX, Invitation, InvitationList
from hasys.util.files import lock_directory, read_text

HANDSHAKE_TIMEOUT_SECONDS = 5.0
"""Time limit for the TLS handshake. A client that stays silent is disconnected."""
CONNECTION_TIMEOUT_SECONDS = 60.0
"""Time limit for a whole connection, during which the client also writes the files to its disk."""
MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS = 64, 8
"""Limits on concurrent connections, in total and from one address."""
MAX_FAILURES_PER_ADDRESS = 10
"""An address is blocked after this many invalid tokens. A new invitation resets the counts."""
MAX_FAILURES = 1000
"""The server exits after this many invalid tokens from all addresses together."""
POLL_SECONDS = 1.0
"""Interval between two checks whether any client is still expected."""
LINGER_SECONDS = 60.0
"""Time for which the server keeps running after the last connection, in case its response was lost."""


class JoinServer:
    """Sends each invited member its configuration and keys once it proves that it knows its join token.

    One server handles the invitations of one cluster directory.
    """

    def __init__(self, cluster_dir: Path) -> None:
        self._cluster_dir = cluster_dir
        self._tls, self._fingerprint = _create_tls_context()
        self._connections: dict[asyncio.Task[None], str] = {}
        self._failures: Counter[str] = Counter()
        self._last_invitations = InvitationList()
        self._last_activity = time.monotonic()

    async def listen(self, listener: socket.socket) -> None:
        """Accept connections on ``listener`` until the task is canceled."""
        loop = asyncio.get_running_loop()
        while True:
            connection, peer = await loop.sock_accept(listener)
            if not self._is_within_connection_limits(peer[0]):
                connection.close()
                continue
            task = asyncio.create_task(self._handle_connection(connection, peer[0]))
            self._connections[task] = peer[0]
            task.add_done_callback(self._connections.pop)

    def is_expecting_clients(self) -> bool:
        """Return whether a client may still connect, either to join or because it missed the final confirmation."""
        if self._failures.total() >= MAX_FAILURES or not invitations.invitations_path(self._cluster_dir).exists():
            return False
        is_lingering = bool(self._connections) or time.monotonic() < self._last_activity + LINGER_SECONDS
        return is_lingering or any(invitation.is_usable() for invitation in self._reload_invitations().all)

    def _is_within_connection_limits(self, address: str) -> bool:
        """Return whether a new connection from ``address`` is within the connection and failure limits."""
        self._reload_invitations()
        from_address = sum(other == address for other in self._connections.values())
        return (
            len(self._connections) < MAX_CONNECTIONS
            and from_address < MAX_CONNECTIONS_PER_ADDRESS
            and self._failures[address] < MAX_FAILURES_PER_ADDRESS
        )

    def _reload_invitations(self) -> InvitationList:
        """Read the invitations from disk, and reset the failure counts if they have changed."""
        current = invitations.read(self._cluster_dir)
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
                await self._authenticate_and_send_files(reader, writer, address)
        except (OSError, JoinProtocolError, HasysError) as e:  # This includes TimeoutError.
            _log(f"{address}: {str(e) or 'timed out'}")
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    async def _authenticate_and_send_files(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, address: str
    ) -> None:
        """Authenticate the client by its token, then send its files or the reason for a refusal."""
        client_nonce = join_protocol.parse_nonce((await receive_message(reader)).get("nonce"))
        server_nonce = secrets.token_bytes(join_protocol.NONCE_BYTES)
        await send_message(writer, {"hasys": join_protocol.VERSION, "nonce": server_nonce.hex()})
        request = await receive_message(reader)
        nonces = (client_nonce, server_nonce)
        invitation = self._find_invitation_by_proof(request.get("proof"), nonces)
        if invitation is None:
            self._failures[address] += 1
            _log(f"{address}: invalid token")
            await send_message(writer, {"refused": "unknown"})
            return
        self._last_activity = time.monotonic()
        response: dict[str, Any] = {
            "proof": join_protocol.compute_proof(invitation.secret, SERVER_SIDE, self._fingerprint, nonces)
        }
        client_id = str(request.get("newcomer"))[:64]
        try:
            if invitation.taken_by == client_id:  # The client missed the final confirmation.
                await send_message(writer, {**response, "done": True})
            elif not invitation.is_usable():
                await send_message(writer, {**response, "refused": "used" if invitation.taken_by else "old"})
            else:
                await send_message(writer, {**response, **self._build_introduction(invitation.member)})
                await self._transfer_files(reader, writer, invitation, client_id)
        except ConnectionError, TimeoutError:
            raise
        except (HasysError, OSError) as e:  # A problem with the disk or the files of this machine.
            reason = str(e)[:500]
            await send_message(writer, {**response, "refused": "trouble", "why": reason, "codes": encode_codes(reason)})
            raise

    def _find_invitation_by_proof(self, client_proof: object, nonces: tuple[bytes, bytes]) -> Invitation | None:
        """Return the invitation whose secret the client has proven to know, or None."""
        for invitation in reversed(self._reload_invitations().all):
            if join_protocol.is_valid_proof(
                client_proof, join_protocol.compute_proof(invitation.secret, CLIENT_SIDE, self._fingerprint, nonces)
            ):
                return invitation
        return None

    def _build_introduction(self, member: str) -> dict[str, Any]:
        """Return the cluster name, addresses and other facts that a joining machine checks before it gets keys."""
        if member.endswith(MANAGER_SUFFIX):
            settings = read_yaml(read_text(self._cluster_dir / member / "client" / "client.yaml"))
            return {
                "cluster": settings["cluster"], "member": member.removesuffix(MANAGER_SUFFIX), "addresses": [],
                "ports": [], "time": time.time(), "manager": True,
            }  # fmt: skip
        config = load(self._cluster_dir / member)
        ports = [config.me.api_port, config.me.raft_port]
        return {
            "cluster": config.cluster, "member": member, "addresses": config.me.addresses, "ports": ports,
            "time": time.time(), "runsGroups": config.me.runs_groups, "fromVirtual": bool(find_virtual_platform()),
        }  # fmt: skip

    async def _transfer_files(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, invitation: Invitation, client_id: str
    ) -> None:
        """Send the files and, once the client has saved them, mark the invitation as used and delete them here."""
        if "give" not in await receive_message(reader):
            return
        await send_message(writer, {"files": _read_member_files(self._cluster_dir, invitation.member)})
        if "saved" not in await receive_message(reader):
            return
        with lock_directory(self._cluster_dir):
            current = invitations.read(self._cluster_dir)
            if not any(entry.secret == invitation.secret and entry.is_usable() for entry in current.all):
                await send_message(writer, {"refused": "used"})  # Another client used the same token first.
                return
            invitations.write(self._cluster_dir, current.with_invitation_used(invitation.secret, client_id))
            remove_member_dir(self._cluster_dir, invitation.member)
        self._last_activity = time.monotonic()
        _log(f"{invitation.member} received its directory; its keys were removed from this machine")
        await send_message(writer, {"done": True})


def _member_files(cluster_dir: Path, member: str) -> dict[str, Path]:
    """Return the local files of a member, keyed by their path relative to the client's cluster directory."""
    files = {f"{member}/{file.name}": file for file in (cluster_dir / member).iterdir() if file.is_file()}
    client_dir = cluster_dir / member / "client"
    if client_dir.is_dir():
        files |= {f"client/{file.name}": file for file in client_dir.iterdir() if file.is_file()}
    return files


def _read_member_files(cluster_dir: Path, member: str) -> dict[str, str]:
    return {name: file.read_text("utf-8") for name, file in _member_files(cluster_dir, member).items()}


def remove_member_dir(cluster_dir: Path, member: str) -> None:
    """Remove the prepared directory of a member that has received it.

    Anything that was not part of the transfer is left in place. Raises ``OSError``.
    """
    if (cluster_dir / member).is_dir():
        for file in _member_files(cluster_dir, member).values():
            file.unlink(missing_ok=True)
        for directory in (cluster_dir / member / "client", cluster_dir / member):
            with suppress(OSError):
                directory.rmdir()


def _create_tls_context() -> tuple[ssl.SSLContext, bytes]:
    """Return a TLS context with a throwaway certificate that never touches a disk, and the certificate's
    fingerprint.
    """
    from cryptography.hazmat.primitives.serialization import Encoding

    from hasys.node.certificates.pki import CertificateAuthority

    issued = CertificateAuthority.create("door", "door").issue_node_certificate("door", [])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.minimum_version = ssl.TLSVersion.TLSv1_3
    with open(syscalls.memfd_create("door"), "wb", buffering=0) as file:
        file.write(issued.key_pem + issued.certificate_pem)
        tls.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return tls, join_protocol.fingerprint(issued.certificate.public_bytes(Encoding.DER))


def _close_inherited_fds(keep: set[int]) -> None:
    """Close all file descriptors except ``keep``.

    The launching command may have leaked the write end of a pipe, whose reader would otherwise wait for this process.
    """
    for fd in os.listdir("/proc/self/fd"):
        if int(fd) not in keep:
            with suppress(OSError):  # The descriptor of the listing itself is already closed.
                os.close(int(fd))


def _log(line: str) -> None:
    print(time.strftime("%Y-%m-%d %H:%M:%S"), line, file=sys.stderr, flush=True)


async def serve(cluster_dir: Path, lock_fd: int, listeners: list[socket.socket]) -> None:
    """Run the join server until no invited machine is expected to connect any longer.

    ``lock_fd`` holds the lock that tells other processes that a join server is running.
    """
    server = JoinServer(cluster_dir)
    accept_tasks = [asyncio.create_task(server.listen(listener)) for listener in listeners]
    while True:
        await asyncio.sleep(POLL_SECONDS)
        with lock_directory(cluster_dir):  # A concurrent invitation finds either a running server or a free port.
            if server.is_expecting_clients():
                continue
            for task in accept_tasks:
                task.cancel()
            await asyncio.gather(*accept_tasks, return_exceptions=True)
            for listener in listeners:
                listener.close()
            os.close(lock_fd)
            return


def main(argv: list[str]) -> None:
    """Run the join server with the arguments ``CLUSTER_DIR LOCK_FD SOCKET_FD...``.

    The descriptors are opened by :mod:`hasys.node.membership.join_server_launcher` and inherited from it.
    """
    cluster_dir, lock_fd, *socket_fds = argv
    _close_inherited_fds({0, 1, 2, int(lock_fd), *map(int, socket_fds)})
    listeners = [socket.socket(fileno=int(fd)) for fd in socket_fds]
    for listener in listeners:
        listener.setblocking(False)
    os.chdir("/")
    try:
        asyncio.run(serve(Path(cluster_dir), int(lock_fd), listeners))
    except (HasysError, OSError) as e:  # Typically, the cluster directory was removed.
        _log(f"the join server is shutting down: {e}")


if __name__ == "__main__":
    main(sys.argv[1:])
