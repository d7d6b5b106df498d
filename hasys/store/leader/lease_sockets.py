"""The UDP sockets on which the lease server exchanges datagrams with the guards."""

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from hasys.lease.wire import MAX_DATAGRAM_BYTES
from hasys.portable import sockets
from hasys.store.shared_ports import SharedPorts

log = logging.getLogger(__name__)

BIND_RETRY_SECONDS = 1.0
"""Interval between attempts to bind an address that is not available yet."""
_MIN_READ_SECONDS, _MAX_READ_SECONDS = 0.002, 0.02
"""Bounds of the time for which a socket is read per wake-up. A flood is drained quickly without starving other work."""
_HEARTBEAT_FRACTION = 1 / 7
"""With slow timings, reading may take this fraction of a heartbeat interval instead.

The leader of a large cluster also has long event loop iterations.
"""

RECEIVE_BUFFER_BYTES = 2 * 1024 * 1024
"""Size of each socket's receive buffer. It is large so that a burst of garbage does not displace keep-alives."""

Route = tuple[socket.socket, tuple[Any, ...]]
"""The local socket and the peer's address as ``recvfrom`` returned it."""


class DatagramSockets:
    """One UDP socket for each address of this member, bound as soon as the address is available."""

    def __init__(
        self, addresses: Sequence[str], port: int, on_datagram: Callable[[bytes, Route], None], errors: Counter[str]
    ) -> None:
        """``on_datagram`` receives every datagram. ``errors`` counts failed reads and sends by reason."""
        self.bound: dict[str, socket.socket] = {}
        """The bound sockets by local address."""
        self._addresses = addresses
        self._port = port
        self._on_datagram = on_datagram
        self._errors = errors
        self._last_read_at = 0.0
        self._max_read_seconds = _MAX_READ_SECONDS

    def scale_read_limit_to_heartbeat(self, heartbeat: float) -> None:
        """Scale the read time limit to the heartbeat interval, given in seconds."""
        self._max_read_seconds = max(_MAX_READ_SECONDS, heartbeat * _HEARTBEAT_FRACTION)

    async def run(self) -> None:
        """Bind the sockets and serve them until cancelled."""
        unbound, warned = list(self._addresses), set[str]()
        try:
            while True:
                unbound = [address for address in unbound if not self._try_bind(address, warned)]
                if not unbound:
                    await asyncio.Event().wait()
                await asyncio.sleep(BIND_RETRY_SECONDS)
        finally:
            for sock in self.bound.values():
                asyncio.get_running_loop().remove_reader(sock)
                sock.close()
            self.bound.clear()

    async def run_shared(self, shared_ports: SharedPorts) -> None:
        """Serve the datagrams that arrive through ``shared_ports`` until cancelled."""
        self.bound.update(shared_ports.lease_sockets)
        shared_ports.on_datagram = self._on_datagram
        try:
            await asyncio.Event().wait()
        finally:
            shared_ports.on_datagram = None
            self.bound.clear()

    def _try_bind(self, address: str, warned: set[str]) -> bool:
        """Bind one address and return whether that succeeded. A failure is logged once per address."""
        try:
            sock = bind_socket(address, self._port)
        except OSError as e:
            if address not in warned:
                warned.add(address)
                log.warning("leases: cannot bind to %s yet: %s; retrying", address, e.strerror)
            return False
        self.bound[address] = sock
        asyncio.get_running_loop().add_reader(sock, self._on_readable, sock)
        return True

    def _on_readable(self, sock: socket.socket) -> None:
        """Read pending datagrams for a bounded time.

        Many guards can send at once, and each waits for its reply, so reading gets as much time as all other work has
        taken since the last read. The event loop calls again while more datagrams are pending.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + min(max(_MIN_READ_SECONDS, loop.time() - self._last_read_at), self._max_read_seconds)
        while True:
            try:
                datagram, source = sock.recvfrom(MAX_DATAGRAM_BYTES + 1)
            except BlockingIOError, InterruptedError:
                return
            except OSError as e:  # an ICMP error caused by an earlier reply
                self._errors[f"socket: {e.strerror}"] += 1
                return
            self._on_datagram(datagram, (sock, source))
            self._last_read_at = loop.time()
            if self._last_read_at >= deadline:
                return

    def send(self, route: Route, datagram: bytes) -> None:
        """Send a datagram. A failure is counted, not raised."""
        sock, address = route
        try:
            sock.sendto(datagram, address)
        except OSError as e:  # no route or full buffer: the next keep-alive retries
            self._errors[f"unsent: {e.strerror}"] += 1


def bind_socket(address: str, port: int) -> socket.socket:
    """Return a non-blocking UDP socket with a large receive buffer, bound to the address. Raises ``OSError``."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_DGRAM)
    try:
        sock.setblocking(False)
        sockets.allow_absent_address(sock)
        sockets.set_receive_buffer(sock, RECEIVE_BUFFER_BYTES)
        sock.bind((address, port))
    except OSError:
        sock.close()
        raise
    return sock
