"""The sockets for datagrams of the leases."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from hasys.lease.wire import MAX_DATAGRAM_BYTES

log = logging.getLogger(__name__)

BIND_RETRY_SECONDS = 1.0
"""Seconds between attempts to bind an address that is not there yet."""
_MIN_READ_SECONDS, _MAX_READ_SECONDS = 0.002, 0.02
"""Seconds for which a socket is read at one wake-up, at least and at most: a flood is read fast, and nothing else
starves."""
_HEARTBEAT_FRACTION = 1 / 7
"""With long timings it may take longer: the turns of a large cluster's leader are long too."""

RECEIVE_BUFFER_BYTES = 2 * 1024 * 1024
"""Bytes of unread datagrams that the kernel keeps per socket: a burst of garbage does not push keep-alives out."""
_RCVBUFFORCE = 33  # SO_RCVBUFFORCE, socket(7)
_FREEBIND = 15  # IP_FREEBIND, ip(7): an address may be bound before its interface is up

Route = tuple[socket.socket, tuple[Any, ...]]
"""(own socket, the other's address as recvfrom gave it)"""


class DatagramSockets:
    """One on each address of this member, as soon as the machine has it."""

    def __init__(
        self, addresses: Sequence[str], port: int, on_datagram: Callable[[bytes, Route], None], errors: Counter[str]
    ) -> None:
        """``on_datagram`` gets what comes; ``errors`` counts what could not be read or sent."""
        self.bound: dict[str, socket.socket] = {}
        """By own address."""
        self._addresses = addresses
        self._port = port
        self._on_datagram = on_datagram
        self._errors = errors
        self._last_read_at = 0.0
        self._max_read_seconds = _MAX_READ_SECONDS

    def set_heartbeat(self, heartbeat: float) -> None:
        self._max_read_seconds = max(_MAX_READ_SECONDS, heartbeat * _HEARTBEAT_FRACTION)

    async def run(self) -> None:
        """Until cancelled."""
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

    def _try_bind(self, address: str, warned: set[str]) -> bool:
        try:
            sock = bind_socket(address, self._port)
        except OSError as e:
            if address not in warned:
                warned.add(address)
                log.warning("leases: cannot use %s yet: %s; trying again", address, e.strerror)
            return False
        self.bound[address] = sock
        asyncio.get_running_loop().add_reader(sock, self._on_readable, sock)
        return True

    def _on_readable(self, sock: socket.socket) -> None:
        """What came. Many guards may speak at once, and each waits for its answer: they get as much time as all else
        has taken since they had any. The event loop calls again while there are more."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + min(max(_MIN_READ_SECONDS, loop.time() - self._last_read_at), self._max_read_seconds)
        while True:
            try:
                datagram, source = sock.recvfrom(MAX_DATAGRAM_BYTES + 1)
            except (BlockingIOError, InterruptedError):
                return
            except OSError as e:  # an ICMP error of an earlier answer
                self._errors[f"socket: {e.strerror}"] += 1
                return
            self._on_datagram(datagram, (sock, source))
            self._last_read_at = loop.time()
            if self._last_read_at >= deadline:
                return

    def send(self, route: Route, datagram: bytes) -> None:
        sock, address = route
        try:
            sock.sendto(datagram, address)
        except OSError as e:  # no route, buffer full: the next keep-alive asks again
            self._errors[f"unsent: {e.strerror}"] += 1


def bind_socket(address: str, port: int) -> socket.socket:
    """Bound there, and with room. Raises OSError."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        sock.setsockopt(socket.SOL_IP, _FREEBIND, 1)
        _enlarge_buffer(sock)
        sock.bind((address, port))
    except OSError:
        sock.close()
        raise
    return sock


def _enlarge_buffer(sock: socket.socket) -> None:
    try:
        sock.setsockopt(socket.SOL_SOCKET, _RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
    except PermissionError:  # without root: as much as the system allows
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
