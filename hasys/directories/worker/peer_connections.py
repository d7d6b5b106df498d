"""Connections between the workers of two nodes: mutual TLS, ordered messages, and no blocking of the event loop.

The client first names the group in one plain-text line (see :mod:`hasys.directories.replication_listener`); everything
after that is TLS. The messages of one event loop iteration are sent together at its end. Senders that can slow down
check :meth:`TlsLink.backlog`.
"""

import os
import socket
import ssl
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from hasys.directories import native
from hasys.directories.control_protocol import Settings, greeting
from hasys.directories.fuse.event_loop import READABLE, WRITABLE, EventLoop
from hasys.directories.protocol.environment_interfaces import Buffer
from hasys.directories.protocol.messages import Alive
from hasys.directories.protocol.wire import FrameDecoder, pack
from hasys.directories.storage.disk_stall_detector import DiskStallDetector
from hasys.directories.worker.rate_limiter import RateLimiter
from hasys.directories.worker.tls_socket import DECRYPT_BUFFER_BYTES, TLS_RECORD_BYTES, FastPathHooks, TlsSocket
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError

TIMEOUT_SECONDS = 3.0
"""The timeout for connecting, for the handshake, and for TCP acknowledgments."""
_PUSH_BYTES = 1 << 17
"""This much data is sent without waiting for the end of the iteration, so that the other end can start on it."""
_PUSH_DELAY_SECONDS = 0.005
"""How long frames for which no program waits may stay buffered, so that the other end wakes up once for many."""
_ALIVE_FRAME = b"".join(pack(Alive()))


class ConnectError(HasysError):
    """The connection could not be established. The message says why."""


def dial(addresses: Sequence[str], port: int, group: str, node: str, settings: Settings) -> TlsSocket:
    """Connect to the group's worker on another node. Blocks, and raises :class:`ConnectError`."""
    reason = msg("directory_worker.no_address", "the node has no address")
    for address in addresses:
        sock = None
        try:
            sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
            sock.settimeout(TIMEOUT_SECONDS)
            sock.connect((address, port))
            sock.sendall(greeting(group))
            return _start_tls(sock, settings, node, server=False)
        except (OSError, HasysError) as e:
            if sock is not None:
                sock.close()
            reason = msg(
                "directory_worker.connect_failed",
                "{address} port {port}: {cause}",
                address=address,
                port=port,
                cause=_describe_error(e),
            )
    raise ConnectError(reason)


def _describe_error(error: Exception) -> str:
    """Return a short description of a connection error for users."""
    if isinstance(error, TimeoutError):
        return msg("directory_worker.connect_timeout", "connection timed out")
    if isinstance(error, ssl.SSLEOFError | ConnectionResetError):
        return msg("directory_worker.peer_not_ready", "the directory worker on that node is not ready")
    return getattr(error, "strerror", None) or str(error)


def accept(sock: socket.socket, settings: Settings, nodes: Sequence[str]) -> TlsSocket:
    """Complete the handshake of an incoming connection.

    Blocks, and raises :class:`ConnectError`, also if the peer is not one of ``nodes``.
    """
    try:
        sock.settimeout(TIMEOUT_SECONDS)
        return _start_tls(sock, settings, *nodes, server=True)
    except (OSError, HasysError) as e:
        sock.close()
        raise ConnectError(str(e)) from e


def _start_tls(sock: socket.socket, settings: Settings, *nodes: str, server: bool) -> TlsSocket:
    """Set the TCP options, perform the TLS handshake, and check that the peer is one of ``nodes``."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(TIMEOUT_SECONDS * 1000))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    tls = TlsSocket(sock, settings, server)
    name = tls.handshake(TIMEOUT_SECONDS)
    if name not in nodes:
        raise ConnectError(
            msg("directory_worker.peer_not_allowed", "{node} is not allowed to write to this replica", node=name)
            if server
            else msg(
                "directory_worker.wrong_peer", "{node} responded instead of {expected}", node=name, expected=nodes[0]
            )
        )
    return tls


class TlsLink:
    """Implements :class:`hasys.directories.protocol.environment_interfaces.Link` over TLS.

    The native fast path accesses ``open``, ``pipe``, ``is_idle``, ``push_timer_running``, :meth:`send`, :meth:`push`,
    :meth:`push_soon`, :meth:`fail`, :meth:`ready` and :meth:`on_native_read` by name.
    """

    def __init__(
        self,
        loop: EventLoop,
        sock: TlsSocket,
        on_message: Callable[[TlsLink, int, Any], None],
        on_idle: Callable[[TlsLink], None],
        on_broken: Callable[[TlsLink, str], None],
        on_drained: Callable[[], None] = lambda: None,
        hooks: FastPathHooks = FastPathHooks(),  # noqa: B008
    ) -> None:
        """Register an established connection with the event loop.

        ``on_idle`` is called when there is nothing more to read for now. ``on_broken`` is called when the connection
        ends other than by :meth:`close`. ``on_drained`` is called when the network has accepted part of the backlog.
        """
        self._loop = loop
        self._sock = sock
        self._fd = sock.fileno()
        self._on_message, self._on_idle, self._on_broken, self._on_drained = on_message, on_idle, on_broken, on_drained
        self._decoder = FrameDecoder()
        self.open = True
        """Whether messages can be sent and received."""
        self.was_losing_packets = False
        """Whether the kernel was retransmitting in vain when the connection ended."""
        self.rate_limiter: RateLimiter | None = None
        """Limits the send rate, to leave bandwidth on a WAN link for other traffic."""
        self._lock = threading.Lock()
        """Protects the TLS state, because :meth:`send_keepalive` is called from another thread."""
        self.is_idle = False
        self._failed = False
        self._push_scheduled = self._awaiting_writable = False
        """Whether a push is scheduled for the end of this iteration, and whether the socket's send buffer is full."""
        self.push_timer_running = False
        self.pipe = None if native.DISABLED_REASON else sock.pipe(self._lock, hooks, loop.syncs)
        self._io_handler = self.ready
        if self.pipe is not None:
            self.pipe.set_handler(self, on_message)
            self._io_handler = self.pipe.ready
        loop.watch(self._fd, self._io_handler)
        loop.call_soon(self._read)  # the first messages may have come with the last bytes of the handshake

    # ------------------------------------------------------------ Link interface
    def send(self, parts: Sequence[Buffer]) -> None:
        if not self.open or self._failed:
            return None
        if len(parts) > 1 and len(parts[1]) < TLS_RECORD_BYTES // 2:
            parts = (b"".join(parts),)  # an extra TLS record costs more than a copy
        try:
            with self._lock:  # held until the whole frame is encrypted
                self.is_idle = False
                if self.pipe is not None:
                    self.pipe.encrypt_gathered()  # these frames come first
                for part in parts:
                    for piece in (part,) if len(part) <= _PUSH_BYTES else _split_into_chunks(part):
                        self._sock.encrypt(piece)
                        if self._sock.bytes_since_last_push >= _PUSH_BYTES:
                            self._flush_socket_with_lock_held()
        except OSError as e:
            return self.fail(e)
        if not self._push_scheduled:
            self._push_scheduled = True
            self._loop.call_soon(self.push)
        return None

    def fail(self, error: OSError) -> None:
        """Break the connection after a frame was sent only in part.

        A receiver that misses a frame must not get the next.
        """
        if not self._failed:
            self._failed, self.pipe, text = True, None, str(error)
            self._loop.call_soon(lambda: self._close_and_report_broken(text))

    def backlog(self) -> int:
        return self._sock.waiting if self.open else 0

    def close(self, reason: str) -> None:
        if self.open:
            self.push()
            # break the reference cycle with the fast path
            self.open, self.pipe, self._io_handler = False, None, self.ready
            self._loop.unwatch(self._fd)
            self.was_losing_packets = _is_retransmitting(self._fd)
            with self._lock, suppress(OSError):
                self._sock.close()

    # ------------------------------------------------------------ sending
    def send_keepalive(self) -> None:
        """Send a keepalive if nothing was sent since the previous call.

        Any thread may call this, because the event loop may be blocked on a disk.
        """
        with self._lock, suppress(OSError):  # the event loop notices the error too
            if self.open and self.is_idle and not self._sock.unsent_bytes:
                self._sock.encrypt(_ALIVE_FRAME)
                self._sock.push()
                if self._sock.unsent_bytes:
                    self._loop.call_soon(self.push)
            self.is_idle = True

    def shut_down(self) -> None:
        """Shut the socket down, so that the other end notices at once.

        Any thread may call this, because the event loop may be blocked on a disk.
        """
        with self._lock, suppress(OSError):
            if self.open:
                with socket.socket(fileno=os.dup(self._fd)) as duplicate:
                    duplicate.shutdown(socket.SHUT_RDWR)

    def push(self) -> None:
        """Send everything that was queued in this event loop iteration."""
        self._push_scheduled = False
        if not self.open:
            return
        with self._lock:
            self._flush_socket_with_lock_held()
        if self._awaiting_writable != bool(self._sock.unsent_bytes):
            self._awaiting_writable = not self._awaiting_writable
            self._loop.watch(self._fd, self._io_handler, READABLE | WRITABLE if self._awaiting_writable else READABLE)

    def push_soon(self) -> None:
        """Send the queued frames within a few milliseconds, or now if they are enough for an efficient send."""
        if self._sock.bytes_since_last_push >= _PUSH_BYTES:
            self.push()
        elif not self.push_timer_running:
            self.push_timer_running = True
            self._loop.call_later(_PUSH_DELAY_SECONDS, self._on_push_timer)

    def _on_push_timer(self) -> None:
        self.push_timer_running = False
        self.push()

    def _flush_socket_with_lock_held(self) -> None:
        try:
            if self.pipe is not None:
                self.pipe.encrypt_gathered()
            self._sock.push()
        except OSError as e:
            self.fail(e)

    # ------------------------------------------------------------ receiving
    def ready(self, events: int) -> None:
        """Handle the socket becoming readable or writable."""
        if events & WRITABLE:
            self.push()
            self._on_drained()
        if events & ~WRITABLE and self.open:
            self._read()

    def _read(self) -> None:
        """Read and deliver everything that has arrived."""
        if not self.open or self._failed:
            return
        reason, delivered = "", True
        try:
            if not (self.pipe or self._sock).take():
                reason = msg("directory_worker.connection_closed", "the peer closed the connection")
        except BlockingIOError:
            pass
        except OSError as e:
            reason = str(e)
        try:
            delivered = self._deliver()
        except (HasysError, OSError) as e:
            reason = reason or str(e)
        if delivered and self.open:
            self._on_idle(self)
        if reason:
            self._close_and_report_broken(reason)

    def on_native_read(self, error: Exception | None = None) -> None:
        """Finish a read that the native fast path has performed, or handle the error that it got."""
        if error is not None and not isinstance(error, HasysError | OSError):
            raise error
        if self.open:
            self._on_idle(self)
        if error is not None:
            self._close_and_report_broken(str(error))

    def _deliver(self) -> bool:
        """Deliver the messages that are complete. Return False if the native fast path has handled all of them."""
        if self.pipe is not None:
            return self.pipe.process(self, self._on_message)
        buffer = self._decoder.get_buffer(DECRYPT_BUFFER_BYTES)
        with self._lock:
            size = self._sock.decrypt(buffer)
        del buffer  # a buffer without views can be reused
        for number, message in self._decoder.decode(size):
            self._on_message(self, number, message)
            if not self.open:
                break
        return True

    def _close_and_report_broken(self, reason: str) -> None:
        if self.open:
            self.close(reason)
            self._on_broken(self, reason)


def _is_retransmitting(fd: int) -> bool:
    """Return whether a retransmission has timed out since the last progress (``tcpi_retransmits``)."""
    try:
        with socket.socket(fileno=os.dup(fd)) as duplicate:
            return duplicate.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 3)[2] > 0
    except OSError:
        return False


def _split_into_chunks(data: Buffer) -> Iterator[memoryview]:
    view = memoryview(data)
    return (view[start : start + _PUSH_BYTES] for start in range(0, len(view), _PUSH_BYTES))


class KeepaliveSender:
    """Sends keepalives from its own thread, because the event loop may be blocked on a disk."""

    def __init__(self, timeout: float, disks: Sequence[DiskStallDetector] = ()) -> None:
        """Start the thread.

        The other end drops this replica after ``timeout`` seconds without a keepalive. If a disk stalls for that long,
        the connections are shut down instead.
        """
        self.links: tuple[TlsLink, ...] = ()
        self._timeout = timeout
        self._disks = disks
        self._stopped = threading.Event()
        threading.Thread(target=self._run, name="signs", daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def _run(self) -> None:
        while not self._stopped.wait(self._timeout / 4):
            stalled = max((disk.seconds_stalled() for disk in self._disks), default=0.0) >= self._timeout
            for link in self.links:
                if stalled:
                    link.shut_down()
                else:
                    link.send_keepalive()
