"""The client's end of the API tunnel, which carries gRPC to a store if gRPC's own TLS fails because of a date.

The tunnel is mutual TLS on the consensus port, and ignores validity periods. The store sends one byte, which says
whether its clock would fail gRPC's handshake. Everything after that is HTTP/2.
See docs/development/architecture/access.md.
"""

import asyncio
import ipaddress
import logging
import math
import secrets
import socket
import ssl
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from pathlib import Path

import grpc

from hasys.api.client.context import Context
from hasys.api.client.tls import TlsIdentity
from hasys.config import Member, NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.certificate_names import TUNNEL_SERVER_NAME
from hasys.model.errors import HasysError
from hasys.portable import IS_WINDOWS, sockets
from hasys.util.certificate_validity import is_out_of_date, is_same_cluster
from hasys.util.tls import cluster_protocol, peer_role

log = logging.getLogger(__name__)

DATES_ACCEPTED, DATES_REFUSED = b"0", b"1"
CONNECT_SECONDS, HANDSHAKE_SECONDS = 1.0, 3.0
PROBE_INTERVAL_SECONDS = 2.0
_OPTIONS = {"grpc.http2.ping_timeout_ms": 3_000, "grpc.min_reconnect_backoff_ms": 4_000}
"""Pings and the connection attempt pass through two event loops, which are slower than gRPC's own threads."""
_COPY_BYTES = 64 * 1024

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Tunnel:
    """The tunnel to one store. It finds out whether it is needed, and opens channels through itself."""

    def __init__(self, identity: TlsIdentity, cluster_id: str, addresses: Sequence[str], port: int, name: str) -> None:
        """The store's certificate must list ``name``, which is its member's name or one of its addresses."""
        self.is_needed = False
        """Whether, at the last contact, the clock of either end would have failed gRPC's handshake."""
        self._identity, self._cluster_id = identity, cluster_id
        self._addresses, self._port, self._name = addresses, port, name
        self._socket_name = f"hasys-tunnel-{secrets.token_hex(16)}"
        self._listener: socket.socket | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._probe: asyncio.Task[None] | None = None
        self._probed_at = -math.inf

    @classmethod
    def to_member(cls, identity: TlsIdentity, config: NodeConfig, member: Member) -> Tunnel:
        return cls(identity, config.cluster_id, member.addresses, member.raft_port, member.name)

    @classmethod
    def to_server(cls, identity: TlsIdentity, context: Context, target: str) -> Tunnel | None:
        """Return the tunnel to an API address, or None if the client does not belong to a member."""
        if (config := context.member or _find_member(context.certificate, context.ca)) is None:
            return None
        address = target.rpartition(":")[0].strip("[]")
        # node.yaml does not list the members that were added later. They normally have the same ports.
        member = next((member for member in config.members if target in member.api_endpoints), config.me)
        return cls(identity, config.cluster_id, (address,), member.raft_port, address)

    def probe(self, interval: float = PROBE_INTERVAL_SECONDS) -> asyncio.Task[None]:
        """Begin to update :attr:`is_needed` unless that was done within ``interval``, and return the latest attempt."""
        now = asyncio.get_running_loop().time()
        if self._probe is None or (self._probe.done() and now - self._probed_at >= interval):
            self._probe, self._probed_at = self._spawn(self._greet()), now
        return self._probe

    def open_channel(self, options: Sequence[tuple[str, int | str]]) -> grpc.aio.Channel:
        """Return a channel through the tunnel. gRPC cannot adopt a socket, so it connects to one of this process."""
        if self._listener is None:
            self._listener = sockets.bind_abstract(self._socket_name)
            self._listener.listen()
            asyncio.get_running_loop().add_reader(self._listener, self._accept, self._listener)
        return grpc.aio.insecure_channel(f"unix-abstract:{self._socket_name}", list((dict(options) | _OPTIONS).items()))

    def close(self) -> None:
        """End the tunnel's connections."""
        if self._listener is not None:
            asyncio.get_running_loop().remove_reader(self._listener)
            self._listener.close()
            self._listener = None
        for task in self._tasks:
            task.cancel()

    def _spawn(self, job: Coroutine[object, object, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(job)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            connection, _ = listener.accept()
            # Every user can connect to an abstract socket, and would then call with this process's certificate.
            if sockets.is_from_this_process(connection):
                self._spawn(self._carry(connection)).add_done_callback(lambda _: connection.close())
            else:
                connection.close()

    async def _carry(self, connection: socket.socket) -> None:
        if (remote := await self._connect()) is not None:
            await relay(remote, connection)

    async def _greet(self) -> None:
        if not IS_WINDOWS and (remote := await self._connect()) is not None:  # Windows has no abstract sockets.
            remote[1].transport.abort()

    async def _connect(self) -> Stream | None:
        """Return a connection to the first address that responds, and update :attr:`is_needed`."""
        for address in self._addresses:
            try:
                async with asyncio.timeout(CONNECT_SECONDS):
                    reader, writer = await asyncio.open_connection(address, self._port)
            except OSError:
                continue
            try:
                async with asyncio.timeout(HANDSHAKE_SECONDS):
                    is_needed = await self._handshake(reader, writer)
            except (OSError, EOFError) as error:
                log.debug("no tunnel to %s: %r", self._name, error)
                writer.transport.abort()
                self.is_needed = False  # It may have a version without the tunnel.
                continue
            except BaseException:
                writer.transport.abort()
                raise
            if is_needed and not self.is_needed:
                log.info("using the tunnel to %s, because a clock is wrong or a certificate has expired", self._name)
            self.is_needed = is_needed
            return reader, writer
        return None

    async def _handshake(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Authenticate the store, and return whether the tunnel is needed."""
        context = self._identity.tunnel_context
        context.set_alpn_protocols([cluster_protocol(self._cluster_id)])
        await writer.start_tls(context, server_hostname=TUNNEL_SERVER_NAME)
        verdict = await reader.readexactly(1)
        certificate = writer.get_extra_info("peercert") or {}
        names = {_normalize(name) for _, name in certificate.get("subjectAltName", ())}
        if peer_role(certificate) != "node" or _normalize(self._name) not in names:
            raise ConnectionError("another machine has responded")
        return verdict == DATES_REFUSED or has_date_problem(self._identity, peer_certificate(writer))


def peer_certificate(writer: asyncio.StreamWriter) -> bytes:
    """Return the peer's certificate in PEM format. Raise ``OSError`` if the connection has ended."""
    if (tls := writer.get_extra_info("ssl_object")) is None:
        raise ConnectionResetError
    return ssl.DER_cert_to_PEM_cert(tls.getpeercert(binary_form=True)).encode()


def has_date_problem(identity: TlsIdentity, peer: bytes) -> bool:
    """Return whether this machine's clock is outside the validity period of a certificate of the connection."""
    return identity.is_out_of_date() or is_out_of_date(peer)


async def relay(remote: Stream, local: socket.socket, first: bytes = b"") -> None:
    """Copy bytes in both directions until either end closes, and then close ``remote``.

    ``first`` has already been read from ``remote``.
    """
    loop, (reader, writer) = asyncio.get_running_loop(), remote

    async def copy_in() -> None:
        with suppress(OSError):
            await loop.sock_sendall(local, first)
            while data := await reader.read(_COPY_BYTES):
                await loop.sock_sendall(local, data)

    async def copy_out() -> None:
        with suppress(OSError):
            while data := await loop.sock_recv(local, _COPY_BYTES):
                writer.write(data)
                await writer.drain()

    local.setblocking(False)
    copies = [loop.create_task(copy_in()), loop.create_task(copy_out())]
    try:
        await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
    finally:
        writer.transport.abort()
        for copy in copies:
            copy.cancel()
        await asyncio.wait(copies)


def _find_member(certificate: Path, ca: Path) -> NodeConfig | None:
    """Return the member of a server's own administrator, whose directory ``client`` is next to the member's."""
    directory = certificate.parent
    for path in sorted(directory.parent.glob("*/node.yaml")) if directory.name == "client" else ():
        with suppress(HasysError, OSError):
            if is_same_cluster((config := load(path)).ca, ca):
                return config
    return None


def _normalize(name: str) -> str:
    """An IPv6 address has several spellings."""
    with suppress(ValueError):
        return str(ipaddress.ip_address(name.strip()))
    return name
