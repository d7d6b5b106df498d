"""The store's end of the API tunnel (:mod:`hasys.api.client.tunnel`).

It ends the TLS connection and relays the bytes to a private gRPC server without TLS. Each relay connects from a socket
with a random name, by which a call is matched with the certificate of its tunnel.
"""

import asyncio
import ipaddress
import os
import secrets
import socket
import ssl
import tempfile
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from typing import Any

import grpc

from hasys.api.client.caller_certificate_identity import ADMIN, NODE
from hasys.api.client.tls import TlsIdentity
from hasys.api.client.tunnel import (
    DATES_ACCEPTED,
    DATES_REFUSED,
    HANDSHAKE_SECONDS,
    Stream,
    has_date_problem,
    peer_certificate,
    relay,
)
from hasys.api.server.client_certificates import TrustedIssuers
from hasys.config import NodeConfig
from hasys.model.certificate_names import FIXED
from hasys.model.errors import HasysError
from hasys.portable import IS_WINDOWS, sockets
from hasys.util.certificate_validity import LIFETIME_POLICY, read_attribute
from hasys.util.files import read_regular
from hasys.util.tls import peer_role

MAX_PER_CERTIFICATE = 64
"""The number of tunnels that one caller may have. Further ones are closed."""
READ_SECONDS = 2.0
"""The time for reading the certificate of the server's own administrator. Meanwhile, a handshake's slot is taken."""
_SHORT_NAMES = {"organizationName": "O", "organizationalUnitName": "OU", "commonName": "CN"}

AuthContext = Mapping[str, tuple[bytes]]


class TunnelServer:
    """Admits members, and this server's own administrator, whatever the date. Each call is still authorized."""

    def __init__(
        self, config: NodeConfig, issuers: TrustedIssuers, create_server: Callable[[], grpc.aio.Server]
    ) -> None:
        self._config, self._issuers, self._create_server = config, issuers, create_server
        self._identity = TlsIdentity(config.ca, config.certificate, config.key)
        self._server: grpc.aio.Server | None = None
        self._socket_path = ""
        self._directory = ExitStack()
        self._is_closed = False
        self._lock = asyncio.Lock()
        self._relays: dict[asyncio.Task[None], bytes] = {}
        """The task of each tunnel, with the caller's certificate."""
        self._callers: dict[str, AuthContext] = {}

    def auth_context(self, context: Any) -> AuthContext:
        """Return the caller's certificate in the form of gRPC's ``auth_context``. It is empty for a stranger."""
        return self._callers.get(context.peer(), {})

    async def accept(self, connection: socket.socket, tls: ssl.SSLContext) -> None:
        """Take over a connection, and return after its handshake. Raise ``OSError`` if the caller is refused."""
        loop, reader = asyncio.get_running_loop(), asyncio.StreamReader()
        is_local = _is_from_this_machine(connection)
        transport, protocol = await loop.connect_accepted_socket(
            lambda: asyncio.StreamReaderProtocol(reader), connection, ssl=tls, ssl_handshake_timeout=HANDSHAKE_SECONDS
        )
        writer = asyncio.StreamWriter(transport, protocol, reader, loop)
        try:
            pem, certificate = peer_certificate(writer), writer.get_extra_info("peercert")
            await self._admit(pem, peer_role(certificate), is_local=is_local)
        except (OSError, HasysError) as error:
            transport.abort()
            raise ConnectionError(str(error)) from None
        except BaseException:
            transport.abort()
            raise
        subject = _format_subject(certificate)
        self._identity.reload()
        writer.write(DATES_REFUSED if has_date_problem(self._identity, pem) else DATES_ACCEPTED)
        task = loop.create_task(self._serve((reader, writer), {"x509_subject": (subject,), "x509_pem_cert": (pem,)}))
        self._relays[task] = pem
        task.add_done_callback(self._relays.pop)
        task.add_done_callback(lambda _: transport.abort())

    async def close(self, grace: float) -> None:
        """End all tunnels, and refuse further ones."""
        self._is_closed = True
        await self.stop(grace)

    async def stop(self, grace: float) -> None:
        """End all tunnels. The next one starts the private server again."""
        async with self._lock:
            server, self._server = self._server, None
            if server is not None:
                await server.stop(grace)
            self._directory.close()
            for task in self._relays:
                task.cancel()
        await asyncio.gather(*self._relays, return_exceptions=True)

    async def _admit(self, pem: bytes, role: str, *, is_local: bool) -> None:
        """Raise the reason to refuse a caller. Only an administrator needs the disk, which may hang."""
        is_allowed = role == NODE
        if role == ADMIN and is_local:
            async with asyncio.timeout(READ_SECONDS):
                is_allowed = await asyncio.to_thread(self._is_own_administrator, pem)
        self._issuers.check(pem)  # The CA may have been retired during the handshake.
        if IS_WINDOWS or self._is_closed:
            raise ConnectionError("this store has no API tunnel")
        if not is_allowed:
            raise ConnectionError("the API tunnel is only for members and for this server's own administrator")
        if list(self._relays.values()).count(pem) >= MAX_PER_CERTIFICATE:
            raise ConnectionError("too many API tunnels")

    def _is_own_administrator(self, pem: bytes) -> bool:
        """A certificate with a fixed lifetime must end on its date, wherever it is installed."""
        file = self._config.path.parent.parent / "client" / "client.crt"
        return read_regular(file).split() == pem.split() and read_attribute(file, LIFETIME_POLICY) != FIXED

    async def _serve(self, remote: Stream, caller: AuthContext) -> None:
        name = f"hasys-caller-{secrets.token_hex(16)}"
        with suppress(OSError), sockets.bind_abstract(name) as local:
            async with asyncio.timeout(HANDSHAKE_SECONDS):
                if not (first := await remote[0].read(1)):  # A probe sends nothing.
                    return
            await self._start_server()
            local.connect(self._socket_path)
            self._callers[f"unix-abstract:{name}"] = caller
            try:
                await relay(remote, local, first)
            finally:  # This precedes the close, after which another process could bind the name.
                del self._callers[f"unix-abstract:{name}"]

    async def _start_server(self) -> None:
        async with self._lock:
            if self._server is None:
                path, server = f"{self._create_directory()}/api.sock", self._create_server()
                server.add_insecure_port(f"unix:{path}")
                await server.start()
                self._server, self._socket_path = server, path

    def _create_directory(self) -> str:
        """Create a directory that no other user can enter. Return a path to it that fits a socket's 108 bytes."""
        self._directory.close()  # An earlier start may have failed.
        self._config.run_dir.mkdir(parents=True, exist_ok=True)
        directory = tempfile.TemporaryDirectory(prefix="tunnel-", dir=self._config.run_dir, ignore_cleanup_errors=True)
        descriptor = os.open(self._directory.enter_context(directory), os.O_RDONLY)
        self._directory.callback(os.close, descriptor)
        return f"/proc/self/fd/{descriptor}"


def _is_from_this_machine(connection: socket.socket) -> bool:
    with suppress(OSError):  # The handshake reports that the connection has ended.
        source = connection.getpeername()[0]
        return source == connection.getsockname()[0] or ipaddress.ip_address(source).is_loopback
    return False


def _format_subject(certificate: Mapping[str, Any]) -> bytes:
    """Return the subject of a certificate from ``getpeercert`` in the form of RFC 2253, with every byte escaped."""

    def format_attribute(key: str, value: str) -> str:
        return f"{_SHORT_NAMES.get(key, key)}=" + "".join(f"\\{byte:02X}" for byte in value.encode())

    return ",".join("+".join(format_attribute(*pair) for pair in part) for part in certificate["subject"]).encode()
