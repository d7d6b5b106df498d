"""What the nodes of a farm say at its multicast address, so that each knows whether clients' frames would reach it."""

from __future__ import annotations

import errno
import ipaddress
import socket
import struct
from contextlib import suppress
from typing import NamedTuple

from hasys.model.farms import GREETING_PROTOCOL, multicast_mac
from hasys.model.icmp import checksum
from hasys.netlink import Link, filtered

ETHERTYPE = 0x88B5
"""For local experiments (IEEE 802): no other program waits for it."""
DUMMY = ipaddress.ip_address("192.0.0.8")
"""Source of an IPv4 packet that nobody answers (RFC 7600)."""
GREETING = b"hasys farm "
BOTH_WAYS = b"and by IP\n"
"""Behind the name of a node that speaks in both ways: what counts is whether its packets arrive."""
PERIOD, HURRY = 1.0, 0.1
"""Seconds between two frames, and between two looks while it is open whether anybody is heard."""
DEAF = 3.0
"""Seconds without any frame of the others."""
_TYPES = {4: 0x0800, 6: 0x86DD}
"""Of frames with IP packets."""
_SOL_PACKET, _IGNORE_OUTGOING, _ALL = 263, 23, 3


class Heard(NamedTuple):
    """One frame of another node."""

    node: bytes
    counts: bool
    """Clients' packets come as it did."""


class Frames:
    """Says who is here to all nodes of a farm, and hears them. Raises ``OSError``.

    Twice each time: by an IP packet for the farm's address, which a bridge with multicast snooping treats as it treats
    those of clients, and by a frame of another protocol, which it always passes and earlier versions understand.
    """

    def __init__(self, interface: str, address: str, node: str) -> None:
        self._to, self._ip, self._node = multicast_mac(address), ipaddress.ip_address(address), node.encode()
        self._sent = self._heard = float("-inf")
        """When it spoke last, and when another node was heard."""
        self._seen = dict[bytes, float]()
        """When a node said anything at all."""
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            filtered(self._socket, _greetings(self._to, self._ip.version))
            with suppress(OSError):  # before Linux 4.20 it hears itself
                self._socket.setsockopt(_SOL_PACKET, _IGNORE_OUTGOING, 1)
            self._socket.bind(
                (interface, _ALL)
            )  # this is before the gate, which a node that does not serve yet has closed
        except OSError:
            self._socket.close()
            raise

    @property
    def held_back(self) -> bool:
        """Whether frames of others come, but no packets as clients send them."""
        return max(self._seen.values(), default=float("-inf")) > self._heard + DEAF

    def exchange(self, link: Link, now: float) -> float:
        """Hear what came, say what is due; returns when another node was heard last."""
        new = False
        for node, counts in self._read():
            new |= self._seen.get(node, float("-inf")) < now - DEAF
            self._seen[node] = now
            self._heard = now if counts else self._heard
        if new or now >= self._sent + PERIOD - HURRY / 2:  # who is new hears it at once that it is not alone
            self._sent = now
            said = GREETING + self._node + b"\n"
            for kind, data in ((ETHERTYPE, said + BOTH_WAYS), (_TYPES[self._ip.version], self._packet(said))):
                self._socket.send((self._to + link.mac + kind.to_bytes(2, "big") + data).ljust(60, b"\0"))
        return self._heard

    def _packet(self, said: bytes) -> bytes:
        if isinstance(self._ip, ipaddress.IPv6Address):
            head = struct.pack("!IHBB", 0x60000000, len(said), GREETING_PROTOCOL, 1)
            return head + bytes(16) + self._ip.packed + said
        head = struct.pack("!BBHIBBH", 0x45, 0, 20 + len(said), 0, 1, GREETING_PROTOCOL, 0)
        head += DUMMY.packed + self._ip.packed
        return head[:10] + checksum(head).to_bytes(2, "big") + head[12:] + said

    def _read(self) -> list[Heard]:
        found: list[Heard] = []
        while True:
            try:
                data = self._socket.recv(2048)
            except OSError as e:
                if e.errno == errno.EAGAIN:
                    return found
                raise
            _, greeting, said = data.partition(GREETING)
            node, _, more = said.partition(b"\n")
            if greeting and node != self._node:
                found.append(Heard(node, not more.startswith(BOTH_WAYS)))

    def close(self) -> None:
        self._socket.close()


def _greetings(to: bytes, version: int) -> list[tuple[int, int, int, int]]:
    """The kernel shows no other frames: code, two jumps, constant (linux/filter.h)."""
    word, half, byte, equal, end = 0x20, 0x28, 0x30, 0x15, 0x06
    return [
        (word, 0, 0, 0),
        (equal, 0, 8, int.from_bytes(to[:4], "big")),
        (half, 0, 0, 4),
        (equal, 0, 6, int.from_bytes(to[4:], "big")),
        (half, 0, 0, 12),
        (equal, 3, 0, ETHERTYPE),
        (equal, 0, 3, _TYPES[version]),
        (byte, 0, 0, 23 if version == 4 else 20),
        (equal, 0, 1, GREETING_PROTOCOL),
        (end, 0, 0, 0xFFFF),
        (end, 0, 0, 0),
    ]
