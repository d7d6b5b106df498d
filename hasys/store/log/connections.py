"""Framed messages on one TLS connection. A frame is a 4-byte big-endian length followed by a protobuf message.

The length is checked before the body is read. A connection carries messages in one direction only, from the member that
dialed to the member that accepted. Each member dials every other member on every network.
"""

import asyncio
import logging
import re
import socket
import ssl
import struct
from asyncio.sslproto import SSLProtocol
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Protocol, cast

from google.protobuf.message import DecodeError

from hasys.config import NodeConfig
from hasys.model.certificate_names import FIRST_CA, retired_identity_file
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.portable import sockets
from hasys.util.certificate_validity import (
    is_clock_behind,
    read_ca_ids,
    read_issuer_id,
    read_key_generation,
    wrong_clock_message,
)
from hasys.util.files import signature
from hasys.util.tls import NotANodeCertificate, cluster_protocol, node_name, peer_ca_id, tls_context
from hasys.v1 import raft_pb2 as pb

log = logging.getLogger(__name__)

MAX_FRAME_BYTES = 8 * 1024 * 1024
"""Longer frames are refused without being read."""
TLS_READ_BYTES = 64 * 1024
"""Size of the read buffer of each connection, which holds four TLS records."""
WRITE_LOW_BYTES, WRITE_HIGH_BYTES = 32 * 1024, 128 * 1024
"""Write buffer sizes at which bulk messages resume and pause. They bound what an urgent message can queue behind."""
MAX_BULK_QUEUE_BYTES = 16 * 1024 * 1024
"""Limit of the bulk messages queued on one connection. Further ones are dropped; the core resends what matters."""
MAX_URGENT_BACKLOG_BYTES = 1024 * 1024
"""With this much in the write buffer, urgent messages are dropped too: the connection is dead or far behind."""
USER_TIMEOUT_MS = 3000
"""A connection is closed when data or TCP keep-alive probes stay unacknowledged for this long."""
KEEPALIVE_SECONDS = 1
"""Interval between TCP keep-alive probes."""
MAX_UNSENT_BYTES = 64 * 1024
PROTOCOL_VERSION = 1
_UNKNOWN_CA_ERRORS = (19, 20)
"""X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN and X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY."""
_CERTIFICATE_ALERT = re.compile("ALERT_.*(CERTIFICATE|UNKNOWN_CA)")
UNEXPLAINED_REFUSAL = msg(
    "store_transport.refused",
    "it does not accept this node; compare the clocks of both, and see its log for the reason",
)
_CA_SERVER_NAME = re.compile(rb"([0-9a-f]{16})\.ca\.hasys")
_LENGTH = struct.Struct(">I")
MAX_REFUSAL_BYTES = 1024
"""Maximum size of a ``Refusal`` frame."""
REFUSAL_LINGER_SECONDS = 1.0
"""Time that a peer has to close the connection itself after it was told that it is not a member."""


def limit_tls_read_buffers() -> None:
    """Give the later TLS connections of this process a read buffer of :data:`TLS_READ_BYTES`.

    asyncio allocates and fills 256 KiB for each connection, even for one that only sends, and has no option for it.
    """
    SSLProtocol.max_size = TLS_READ_BYTES


class PeerRejected(Exception):
    """The peer is not a member of this cluster, or has sent something that is not a valid frame."""


class NotAMember(PeerRejected):
    """The membership in the log does not include the member that dialed."""


class RetiredCa(PeerRejected):
    """The certificate of the member that dialed is from a CA that has been replaced."""


class RevokedKeys(PeerRejected):
    """The peer has a later key generation, so it refuses this member's certificate."""


class LeftBehind(PeerRejected):
    """One of the two members has continued without the other. ``hello`` describes the accepting member."""

    def __init__(self, hello: pb.Hello) -> None:
        super().__init__(f"{hello.name} is in another cluster generation, because a survivor has continued alone")
        self.hello = hello


def encode_frame(message: pb.Message | pb.Hello | pb.Refusal) -> bytes:
    body = message.SerializeToString()
    return _LENGTH.pack(len(body)) + body


class FrameReader:
    """Splits a byte stream into frame bodies. It buffers at most one frame beyond the data that it was given."""

    def __init__(self, limit: int = MAX_FRAME_BYTES) -> None:
        self._buffer = bytearray()
        self._limit = limit

    def feed(self, data: bytes) -> list[bytes]:
        """Add data and return the bodies of all complete frames.

        Raises :class:`PeerRejected` for an oversized frame.
        """
        buffer = self._buffer
        buffer += data
        bodies: list[bytes] = []
        offset = 0
        while len(buffer) - offset >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(buffer, offset)
            if length > self._limit:
                raise PeerRejected(f"frame of {length} bytes exceeds the limit of {self._limit}")
            end = offset + _LENGTH.size + length
            if len(buffer) < end:
                break
            bodies.append(bytes(buffer[offset + _LENGTH.size : end]))
            offset = end
        if offset:
            del buffer[:offset]
        return bodies


@dataclass(slots=True)
class TlsContexts:
    """The server and client contexts for mutual TLS. A renewed certificate is used from the next connection on."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    config: NodeConfig
    loaded_signature: tuple[object, ...] = ()
    """The signature of the files when they were last read."""
    key_generation: int = 0
    """The key generation of the certificate. See :mod:`hasys.model.key_generation`."""
    own_ca: str = FIRST_CA
    trusted_cas: frozenset[str] = frozenset({FIRST_CA})
    _retired: dict[str, tuple[object, ssl.SSLContext]] = field(default_factory=dict)

    @property
    def server_name(self) -> str:
        """The name in the ClientHello that states this member's CA. The first has none, as in earlier versions."""
        return "" if self.own_ca == FIRST_CA else f"{self.own_ca}.ca.hasys"

    def find_retired_context(self, client_hello: bytes) -> ssl.SSLContext | None:
        """Return the context for a dialer that states a retired CA. Raises ``OSError``.

        Anyone may have that CA's key, so such a connection must only be refused.
        """
        ca = match[1].decode() if (match := _CA_SERVER_NAME.search(client_hello)) else FIRST_CA
        file = self.config.certificate.with_name(retired_identity_file(ca))
        if ca in self.trusted_cas or (version := signature(file)) is None:
            return None
        if ca not in self._retired or self._retired[ca][0] != version:
            self._retired[ca] = version, tls_context(file, file, file, server=True)
        return self._retired[ca][1]

    @classmethod
    def load(cls, config: NodeConfig) -> TlsContexts:
        """Read the certificate files. Raises ``ConfigRefused``, which names the files."""
        files = (config.ca, config.certificate, config.key)
        current = cls.signature(config)
        if is_clock_behind(config.certificate):
            log.warning("%s", wrong_clock_message(config.certificate))
        try:
            server, client = tls_context(*files, server=True), tls_context(*files, server=False)
        except OSError as e:
            names = ", ".join(str(file) for file in files)
            raise ConfigRefused(
                msg(
                    "store_transport.certificates_unreadable",
                    "{names}: {output}; install the files that 'hasys init' wrote",
                    names=names,
                    output=e.strerror or e,
                )
            ) from e
        client.set_alpn_protocols([cluster_protocol(config.cluster_id)])
        cas = read_issuer_id(config.certificate), read_ca_ids(config.ca)
        return cls(server, client, config, current, read_key_generation(config.certificate), *cas)

    @staticmethod
    def signature(config: NodeConfig) -> tuple[object, ...]:
        """Return a value that changes when one of the files is replaced."""
        return tuple(map(signature, (config.ca, config.certificate, config.key)))

    def reload_if_changed(self) -> None:
        """Load renewed files. If they are not usable yet, as during a renewal, keep the current contexts."""
        current = self.signature(self.config)
        if current == self.loaded_signature:
            return
        self.loaded_signature = current
        try:
            reloaded = TlsContexts.load(self.config)
        except ConfigRefused as e:
            log.warning("keeping the previous certificate: %s", e)
            return
        self.server, self.client, self.loaded_signature = reloaded.server, reloaded.client, reloaded.loaded_signature
        self.key_generation = reloaded.key_generation
        self.own_ca, self.trusted_cas = reloaded.own_ca, reloaded.trusted_cas


def describe_refusal(error: Exception | None) -> str:
    """Return why a peer that responds has no connection with this member, or "" if no certificate is the cause."""
    is_unverified = isinstance(error, ssl.SSLCertVerificationError)
    if isinstance(error, RetiredCa) or (is_unverified and getattr(error, "verify_code", 0) in _UNKNOWN_CA_ERRORS):
        return msg(
            "store_transport.other_ca",
            "the peer's certificate is from another CA; if a member was off while the CA was replaced, run 'hasys "
            "cluster cert renew --member NODE' on the server that replaced it",
        )
    if isinstance(error, NotAMember | RevokedKeys):
        return msg("store_transport.former_member", "it reports that this node was removed or replaced")
    if is_unverified:
        return msg("store_transport.peer_certificate_invalid", "its certificate was not issued by this cluster's CA")
    is_alert = isinstance(error, ssl.SSLError) and _CERTIFICATE_ALERT.search(getattr(error, "reason", None) or "")
    return UNEXPLAINED_REFUSAL if is_alert else ""


def peer_name(transport: asyncio.BaseTransport) -> str:
    """Return the node name in the peer's certificate. Raises :class:`PeerRejected` if it is not a node certificate."""
    try:
        return node_name(transport.get_extra_info("peercert"))
    except NotANodeCertificate as e:
        raise PeerRejected(str(e)) from None


def set_socket_options(transport: asyncio.BaseTransport) -> None:
    """Send small messages at once, detect a dead network, and keep little unsent data in the kernel."""
    sock = transport.get_extra_info("socket")
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_KEEPIDLE"):  # Python omits both options before Windows 10 version 1709.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_SECONDS)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_SECONDS)
    sockets.limit_unacknowledged_data(sock, timeout_ms=USER_TIMEOUT_MS, unsent_bytes=MAX_UNSENT_BYTES)


class Sender(asyncio.Protocol):
    """The dialing end of a connection, which writes.

    Urgent messages queue behind at most ``WRITE_HIGH_BYTES`` of bulk.
    """

    def __init__(
        self,
        expected_peer: str,
        build_hello: Callable[[], pb.Hello],
        on_open: Callable[[], None],
        check_keys: Callable[[str, asyncio.BaseTransport], None] = lambda name, transport: None,
    ) -> None:
        self._check_keys = check_keys
        self._peer_name = expected_peer
        self.peer_ca = ""
        self._build_hello, self._hello = build_hello, pb.Hello()
        self._on_open = on_open
        self._bulk_queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._paused = False
        self._transport: asyncio.Transport | None = None
        self._reader = FrameReader(MAX_REFUSAL_BYTES)
        self.closed: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        try:
            name = peer_name(transport)
            if name != self._peer_name:
                raise PeerRejected(f"{name} responded at the address of {self._peer_name}")
            self._check_keys(name, transport)
            self.peer_ca = peer_ca_id(transport.get_extra_info("peercert"))
        except PeerRejected as e:
            self._close(e)
            return
        set_socket_options(transport)
        self._transport.set_write_buffer_limits(high=WRITE_HIGH_BYTES, low=WRITE_LOW_BYTES)
        self._hello = self._build_hello()  # Only now, because a dial to a machine that is booting takes seconds.
        self._transport.write(encode_frame(self._hello))
        self._on_open()

    def send(self, data: bytes, *, bulk: bool) -> bool:
        """Send or queue a frame. Return False if it was dropped."""
        transport = self._transport
        if transport is None or transport.is_closing():
            return False
        if bulk and (self._paused or self._bulk_queue):
            if self._queued_bytes + len(data) > MAX_BULK_QUEUE_BYTES:
                return False
            self._bulk_queue.append(data)
            self._queued_bytes += len(data)
            return True
        if self._paused and transport.get_write_buffer_size() > MAX_URGENT_BACKLOG_BYTES:
            return False
        transport.write(data)
        return True

    @property
    def is_stalled(self) -> bool:
        """Whether the kernel is retransmitting data that was not acknowledged in time.

        All later data waits behind the retransmission: after an outage of one second, for up to another second.
        """
        sock = self._transport.get_extra_info("socket") if self._transport is not None else None
        if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
            return False
        with suppress(OSError):
            return sockets.is_retransmitting(sock)
        return True

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        while self._bulk_queue and not self._paused and self._transport is not None:
            data = self._bulk_queue.popleft()
            self._queued_bytes -= len(data)
            self._transport.write(data)

    def data_received(self, data: bytes) -> None:
        try:
            for body in self._reader.feed(data):
                refusal = _parse_frame(pb.Refusal, body)
                if refusal.HasField("survivor"):
                    raise LeftBehind(refusal.survivor)
                if refusal.retired_ca:
                    raise RetiredCa("the CA of this member has been replaced")
                if not refusal.no_member:
                    raise PeerRejected(
                        f"{self._peer_name} refused the connection for a reason that this version does not know"
                    )
                raise NotAMember(
                    f"{self._peer_name} reports that {self._hello.name} is no longer a member of the cluster"
                )
        except PeerRejected as e:
            self._close(e)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.closed.done():
            self.closed.set_result(exc)

    def abort(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.abort()

    def _close(self, error: Exception) -> None:
        if not self.closed.done():
            self.closed.set_result(error)
        self.abort()


class Receiver(asyncio.Protocol):
    """The accepting end of a connection, which reads. It closes the connection at the first protocol violation."""

    def __init__(self, owner: ReceiverOwner) -> None:
        self._owner = owner
        self._reader = FrameReader()
        self._transport: asyncio.Transport | None = None
        self.name = self.peer_ca = ""
        self.network: int | None = None
        self._refused = False
        self._early_data = b""
        """Data that arrived with the end of the handshake, before ``connection_made`` was called."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        try:
            self.name, self.peer_ca = peer_name(transport), peer_ca_id(transport.get_extra_info("peercert"))
            self._owner.check_member(self.name)
            self._owner.check_keys(self.name, transport)
            set_socket_options(transport)
        except PeerRejected as e:
            self._refuse(e)
        else:
            early, self._early_data = self._early_data, b""
            self.data_received(early)

    def data_received(self, data: bytes) -> None:
        if self._refused:
            return
        if self._transport is None:
            self._early_data += data
            return
        try:
            for body in self._reader.feed(data):
                if self.network is None:
                    self.network = self._owner.on_hello(self, _parse_frame(pb.Hello, body))
                else:
                    self._owner.on_message(self.name, _parse_frame(pb.Message, body), self.network)
        except PeerRejected as e:
            self._refuse(e)

    def on_hello_timeout(self) -> None:
        """Close the connection if the peer has not sent its ``Hello`` in time."""
        closing = self._transport is None or self._transport.is_closing()
        if self.network is None and not self._refused and not closing:
            self._refuse(PeerRejected(f"{self.name} did not send a hello in time"))

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if self.network is not None:
            self._owner.on_closed(self)

    def abort(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.abort()

    def _refuse(self, error: PeerRejected) -> None:
        self._refused = True
        self._owner.on_refused(self._transport, error)
        if isinstance(error, NotAMember | LeftBehind | RetiredCa) and self._transport is not None:
            refusal = pb.Refusal(
                no_member=isinstance(error, NotAMember),
                survivor=error.hello if isinstance(error, LeftBehind) else None,
                retired_ca=isinstance(error, RetiredCa),
            )
            self._transport.write(encode_frame(refusal))
            # let the peer close first: an abort could overtake the refusal
            asyncio.get_running_loop().call_later(REFUSAL_LINGER_SECONDS, self.abort)
        else:
            self.abort()


class ReceiverOwner(Protocol):
    """The object to which a :class:`Receiver` reports.

    ``check_member`` raises :class:`PeerRejected` if the name is not that of another member, and ``check_keys`` if
    the peer's certificate is of another key generation. ``on_hello`` raises it if the ``Hello`` is invalid, and
    otherwise returns the index of the connection's network.
    """

    def check_member(self, name: str) -> None: ...
    def check_keys(self, name: str, transport: asyncio.BaseTransport) -> None: ...
    def on_hello(self, receiver: Receiver, hello: pb.Hello) -> int: ...
    def on_message(self, peer: str, message: pb.Message, network: int) -> None: ...
    def on_closed(self, receiver: Receiver) -> None: ...
    def on_refused(self, transport: asyncio.BaseTransport | None, error: Exception) -> None: ...


def _parse_frame[M: (pb.Hello, pb.Message, pb.Refusal)](kind: type[M], body: bytes) -> M:
    try:
        return kind.FromString(body)
    except DecodeError:
        raise PeerRejected("frame is not a valid message") from None
