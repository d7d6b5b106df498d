"""Frames on one TLS connection. A frame is a length (4 bytes, big endian) and a protobuf message.

The length is looked at before the body is read. Connections carry messages one way only, from who dialled to who
accepted: each member dials every other one on every network.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
import struct
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol, TypeVar, cast

from google.protobuf.message import DecodeError

from hasys.config import NodeConfig
from hasys.files import signature
from hasys.model.errors import ConfigRefused
from hasys.mutual import NotANodeCertificate, node_name, tls_context
from hasys.v1 import raft_pb2 as pb
from hasys.validity import is_clock_behind, wrong_clock_message

log = logging.getLogger(__name__)

MAX_FRAME_BYTES = 8 * 1024 * 1024
"""Longer frames are refused unread."""
WRITE_LOW_BYTES, WRITE_HIGH_BYTES = 32 * 1024, 128 * 1024
"""Bytes waiting in the process at which bulk may go on, and must wait: what an urgent message can stand behind."""
MAX_BULK_QUEUE_BYTES = 16 * 1024 * 1024
"""Bulk bytes waiting on one connection; more is dropped (the core repeats what matters)."""
MAX_URGENT_BACKLOG_BYTES = 1024 * 1024
"""With that much waiting on a connection urgent messages are dropped too: it is dead or hopelessly late."""
USER_TIMEOUT_MS = 3000
"""Unacknowledged for so long, by data or by the kernel's keep-alive probes: the connection ends."""
KEEPALIVE_SECONDS = 1
"""Seconds between the probes."""
MAX_UNSENT_BYTES = 64 * 1024
TCP_NOTSENT_LOWAT = 25
"""Linux; a Python that was built with older headers does not name it."""
PROTOCOL_VERSION = 1
_RETRANSMITS_OFFSET = 2
"""Place of ``tcpi_retransmits`` in ``struct tcp_info`` (linux/tcp.h): timeouts since the last acknowledgement."""
_VALIDITY_ERRORS = {9: "begins later", 10: "has ended"}
"""X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED, X509_STORE_CTX_get_error(3)."""
_EXPIRED_ALERT = "SSLV3_ALERT_CERTIFICATE_EXPIRED"
_LENGTH = struct.Struct(">I")
_M = TypeVar("_M", pb.Hello, pb.Message, pb.Refusal)
MAX_REFUSAL_BYTES = 1024
"""Bytes."""
REFUSAL_LINGER_SECONDS = 1.0
"""Seconds until a connection is closed whose dialler was told that it is no member, should it not close by itself."""


class PeerRejected(Exception):
    """What arrived is not from a member of this cluster, or is no frame."""


class NotAMember(PeerRejected):
    """The members that the log names do not include the one that dials."""


def encode_frame(message: pb.Message | pb.Hello | pb.Refusal) -> bytes:
    body = message.SerializeToString()
    return _LENGTH.pack(len(body)) + body


class FrameReader:
    """Cuts a stream of bytes into frame bodies. Keeps at most one frame's bytes beyond what was handed in."""

    def __init__(self, limit: int = MAX_FRAME_BYTES) -> None:
        self._buffer = bytearray()
        self._limit = limit

    def feed(self, data: bytes) -> list[bytes]:
        """The bodies that are complete now. Raises :class:`PeerRejected` for a frame over the limit."""
        buffer = self._buffer
        buffer += data
        bodies: list[bytes] = []
        offset = 0
        while len(buffer) - offset >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(buffer, offset)
            if length > self._limit:
                raise PeerRejected(f"a frame of {length} bytes, over the limit of {self._limit}")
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
    """Both ends of mutual TLS. Loading reads files; a renewed certificate is used from the next connection on."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    config: NodeConfig
    loaded_signature: tuple[object, ...] = ()
    """What the files looked like when they were read last."""

    @classmethod
    def load(cls, config: NodeConfig) -> TlsContexts:
        """Raises ConfigRefused naming the files."""
        files = (config.ca, config.certificate, config.key)
        current = cls.signature(config)
        if current[0]:
            log.warning("%s", wrong_clock_message(config.certificate))
        try:
            return cls(tls_context(*files, server=True), tls_context(*files, server=False), config, current)
        except OSError as e:
            names = ", ".join(str(file) for file in files)
            raise ConfigRefused(f"{names}: {e.strerror or e}: give this node the files that 'hasys init' wrote") from e

    @staticmethod
    def signature(config: NodeConfig) -> tuple[object, ...]:
        """Changes when one of the files was replaced, and when the clock was set."""
        files = (config.ca, config.certificate, config.key)
        return is_clock_behind(config.certificate), *map(signature, files)

    def reload_if_changed(self) -> None:
        """Take renewed files. What cannot be used yet (a renewal that is half done) leaves everything as it was."""
        current = self.signature(self.config)
        if current == self.loaded_signature:
            return
        self.loaded_signature = current
        try:
            reloaded = TlsContexts.load(self.config)
        except ConfigRefused as e:
            log.warning("the certificate stays the earlier one: %s", e)
            return
        self.server, self.client, self.loaded_signature = reloaded.server, reloaded.client, reloaded.loaded_signature


def describe_validity_error(error: Exception | None) -> str:
    """What to say when a connection failed for the date of a certificate: who is wrong, it or a clock, nobody knows."""
    if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code in _VALIDITY_ERRORS:
        return f"by this clock its certificate {_VALIDITY_ERRORS[error.verify_code]}: renew it, or set the clock that is wrong"
    if isinstance(error, ssl.SSLError) and error.reason == _EXPIRED_ALERT:
        return "by its clock this certificate has ended: renew it, or set the clock that is wrong"
    return ""


def peer_name(transport: asyncio.BaseTransport) -> str:
    """The node's name in the peer's certificate. Raises :class:`PeerRejected` when it is no node's certificate."""
    try:
        return node_name(transport.get_extra_info("peercert"))
    except NotANodeCertificate as e:
        raise PeerRejected(str(e)) from None


def set_socket_options(transport: asyncio.BaseTransport) -> None:
    """Small messages leave at once; a dead network is noticed; little waits unsent in the kernel."""
    sock = transport.get_extra_info("socket")
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_SECONDS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_SECONDS)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, USER_TIMEOUT_MS)
    sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, MAX_UNSENT_BYTES)


class Sender(asyncio.Protocol):
    """The dialling end: writes. Urgent messages stand behind at most WRITE_HIGH bytes of bulk."""

    def __init__(self, expected_peer: str, hello: pb.Hello, on_open: Callable[[], None]) -> None:
        self._peer_name = expected_peer
        self._hello = hello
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
                raise PeerRejected(f"{name} answers at the address of {self._peer_name}")
        except PeerRejected as e:
            self._close(e)
            return
        set_socket_options(transport)
        self._transport.set_write_buffer_limits(high=WRITE_HIGH_BYTES, low=WRITE_LOW_BYTES)
        self._transport.write(encode_frame(self._hello))
        self._on_open()

    def send(self, data: bytes, *, bulk: bool) -> bool:
        """False: dropped."""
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
        """Is the kernel sending again what was not acknowledged in time? All else waits behind it, after a silence of a
        second for up to another one."""
        sock = self._transport.get_extra_info("socket") if self._transport is not None else None
        if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
            return False
        with suppress(OSError):
            return bool(
                sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _RETRANSMITS_OFFSET + 1)[_RETRANSMITS_OFFSET]
            )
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
                if not _parse(pb.Refusal, body).no_member:
                    raise PeerRejected(f"{self._peer_name} refuses for a reason that this version does not know")
                raise NotAMember(f"{self._peer_name} says that {self._hello.name} is no member of the cluster any more")
        except PeerRejected as e:
            self._close(e)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.closed.done():
            self.closed.set_result(exc)

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _close(self, error: Exception) -> None:
        if not self.closed.done():
            self.closed.set_result(error)
        self.abort()


class Receiver(asyncio.Protocol):
    """The accepting end: reads. Closes at the first thing that is not right."""

    def __init__(self, owner: ReceiverOwner) -> None:
        self._owner = owner
        self._reader = FrameReader()
        self._transport: asyncio.Transport | None = None
        self.name = ""
        self.network: int | None = None
        self._refused = False
        self._early_data = b""
        """What came with the end of the handshake, before the connection was handed to us."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        try:
            self.name = peer_name(transport)
            self._owner.check_member(self.name)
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
                    self.network = self._owner.on_hello(self, _parse(pb.Hello, body))
                else:
                    self._owner.on_message(self.name, _parse(pb.Message, body), self.network)
        except PeerRejected as e:
            self._refuse(e)

    def on_hello_timeout(self) -> None:
        """The time for it is over."""
        closing = self._transport is None or self._transport.is_closing()
        if self.network is None and not self._refused and not closing:
            self._refuse(PeerRejected(f"{self.name} did not greet"))

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if self.network is not None:
            self._owner.on_closed(self)

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _refuse(self, error: PeerRejected) -> None:
        self._refused = True
        self._owner.on_refused(self._transport, error)
        if isinstance(error, NotAMember) and self._transport is not None:
            self._transport.write(
                encode_frame(pb.Refusal(no_member=True))
            )  # and let it close: our end could overtake the word
            asyncio.get_running_loop().call_later(REFUSAL_LINGER_SECONDS, self.abort)
        else:
            self.abort()


class ReceiverOwner(Protocol):
    """What a :class:`Receiver` reports to. The first two raise :class:`PeerRejected`: when that is no other voter, or greets
    as none does; ``on_hello`` tells the connection's network."""

    def check_member(self, name: str) -> None: ...
    def on_hello(self, receiver: Receiver, hello: pb.Hello) -> int: ...
    def on_message(self, peer: str, message: pb.Message, network: int) -> None: ...
    def on_closed(self, receiver: Receiver) -> None: ...
    def on_refused(self, transport: asyncio.BaseTransport | None, error: Exception) -> None: ...


def _parse(kind: type[_M], body: bytes) -> _M:
    try:
        return kind.FromString(body)
    except DecodeError:
        raise PeerRejected("a frame that is no message") from None
