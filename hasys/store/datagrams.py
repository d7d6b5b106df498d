"""The sockets for datagrams of the leases."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from hasys.lease.wire import LARGEST

log = logging.getLogger(__name__)

BIND_RETRY = 1.0
"""Seconds between attempts to bind an address that is not there yet."""
_STRETCH, _LONGEST = 0.002, 0.02
"""Seconds for which a socket is read at one wake-up, at least and at most: a flood is read fast, and nothing else
starves."""
_OF_HEARTBEAT = 1 / 7
"""With long timings it may take longer: the turns of a large cluster's leader are long too."""

ROOM = 2 * 1024 * 1024
"""Bytes of unread datagrams that the kernel keeps per socket: a burst of garbage does not push keep-alives out."""
_RCVBUFFORCE = 33  # SO_RCVBUFFORCE, socket(7)
_FREEBIND = 15  # IP_FREEBIND, ip(7): an address may be bound before its interface is up

Route = tuple[socket.socket, tuple[Any, ...]]
"""(own socket, the other's address as recvfrom gave it)"""


class Sockets:
    """One on each address of this member, as soon as the machine has it."""

    def __init__(
        self, addresses: Sequence[str], port: int, take: Callable[[bytes, Route], None], refused: Counter[str]
    ) -> None:
        """``take`` gets what comes; ``refused`` counts what could not be read or sent."""
        self.bound: dict[str, socket.socket] = {}
        """By own address."""
        self._addresses = addresses
        self._port = port
        self._take = take
        self._refused = refused
        self._read_at = 0.0
        self._longest = _LONGEST

    def retime(self, heartbeat: float) -> None:
        self._longest = max(_LONGEST, heartbeat * _OF_HEARTBEAT)

    async def run(self) -> None:
        """Until cancelled."""
        waiting, said = list(self._addresses), set[str]()
        try:
            while True:
                waiting = [address for address in waiting if not self._bind(address, said)]
                if not waiting:
                    await asyncio.Event().wait()
                await asyncio.sleep(BIND_RETRY)
        finally:
            for sock in self.bound.values():
                asyncio.get_running_loop().remove_reader(sock)
                sock.close()
            self.bound.clear()

    def _bind(self, address: str, said: set[str]) -> bool:
        try:
            sock = listening(address, self._port)
        except OSError as e:
            if address not in said:
                said.add(address)
                log.warning("leases: cannot use %s yet: %s; trying again", address, e.strerror)
            return False
        self.bound[address] = sock
        asyncio.get_running_loop().add_reader(sock, self._readable, sock)
        return True

    def _readable(self, sock: socket.socket) -> None:
        """What came. Many guards may speak at once, and each waits for its answer: they get as much time as all else
        has taken since they had any. The event loop calls again while there are more."""
        loop = asyncio.get_running_loop()
        until = loop.time() + min(max(_STRETCH, loop.time() - self._read_at), self._longest)
        while True:
            try:
                datagram, source = sock.recvfrom(LARGEST + 1)
            except (BlockingIOError, InterruptedError):
                return
            except OSError as e:  # an ICMP error of an earlier answer
                self._refused[f"socket: {e.strerror}"] += 1
                return
            self._take(datagram, (sock, source))
            self._read_at = loop.time()
            if self._read_at >= until:
                return

    def send(self, route: Route, datagram: bytes) -> None:
        sock, address = route
        try:
            sock.sendto(datagram, address)
        except OSError as e:  # no route, buffer full: the next keep-alive asks again
            self._refused[f"unsent: {e.strerror}"] += 1


def listening(address: str, port: int) -> socket.socket:
    """Bound there, and with room. Raises OSError."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        sock.setsockopt(socket.SOL_IP, _FREEBIND, 1)
        _roomy(sock)
        sock.bind((address, port))
    except OSError:
        sock.close()
        raise
    return sock


def _roomy(sock: socket.socket) -> None:
    try:
        sock.setsockopt(socket.SOL_SOCKET, _RCVBUFFORCE, ROOM)
    except PermissionError:  # without root: as much as the system allows
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, ROOM)
