"""What the nodes of a farm say at its multicast address, so that each knows whether clients' frames would reach it."""

from __future__ import annotations

import errno
import ipaddress
import socket
import struct
from contextlib import suppress
from typing import NamedTuple

from hasys.model.farms import MULTICAST_PROBE_PROTOCOL, multicast_mac
from hasys.model.icmp import checksum
from hasys.netlink import Link, attach_filter

ETHERTYPE = 0x88B5
"""For local experiments (IEEE 802): no other program waits for it."""
DUMMY_SOURCE = ipaddress.ip_address("192.0.0.8")
"""Source of an IPv4 packet that nobody answers (RFC 7600)."""
PROBE_PREFIX = b"hasys farm "
IP_PROBE_MARKER = b"and by IP\n"
"""Behind the name of a node that speaks in both ways: what counts is whether its packets arrive."""
PROBE_SECONDS, FAST_POLL_SECONDS = 1.0, 0.1
"""Seconds between two frames, and between two looks while it is open whether anybody is heard."""
PROBE_TIMEOUT_SECONDS = 3.0
"""Seconds without any frame of the others."""
_IP_ETHERTYPES = {4: 0x0800, 6: 0x86DD}
"""Of frames with IP packets."""
_SOL_PACKET, _IGNORE_OUTGOING, _ETH_P_ALL = 263, 23, 3


class ReceivedProbe(NamedTuple):
    """One frame of another node."""

    node: bytes
    proves_delivery: bool
    """Clients' packets come as it did."""


class MulticastProbe:
    """Says who is here to all nodes of a farm, and hears them. Raises ``OSError``.

    Twice each time: by an IP packet for the farm's address, which a bridge with multicast snooping treats as it treats
    those of clients, and by a frame of another protocol, which it always passes and earlier versions understand.
    """

    def __init__(self, interface: str, address: str, node: str) -> None:
        self._multicast_mac, self._ip, self._node = multicast_mac(address), ipaddress.ip_address(address), node.encode()
        self._sent_at = self._received_at = float("-inf")
        """When it spoke last, and when another node was heard."""
        self._last_seen = dict[bytes, float]()
        """When a node said anything at all."""
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            attach_filter(self._socket, _probe_filter(self._multicast_mac, self._ip.version))
            with suppress(OSError):  # before Linux 4.20 it hears itself
                self._socket.setsockopt(_SOL_PACKET, _IGNORE_OUTGOING, 1)
            self._socket.bind(
                (interface, _ETH_P_ALL)
            )  # this is before the gate, which a node that does not serve yet has closed
        except OSError:
            self._socket.close()
            raise

    @property
    def is_ip_blocked(self) -> bool:
        """Whether frames of others come, but no packets as clients send them."""
        return max(self._last_seen.values(), default=float("-inf")) > self._received_at + PROBE_TIMEOUT_SECONDS

    def exchange(self, link: Link, now: float) -> float:
        """Hear what came, say what is due; returns when another node was heard last."""
        has_new_node = False
        for node, proves_delivery in self._receive():
            has_new_node |= self._last_seen.get(node, float("-inf")) < now - PROBE_TIMEOUT_SECONDS
            self._last_seen[node] = now
            self._received_at = now if proves_delivery else self._received_at
        if (
            has_new_node or now >= self._sent_at + PROBE_SECONDS - FAST_POLL_SECONDS / 2
        ):  # who is new hears it at once that it is not alone
            self._sent_at = now
            payload = PROBE_PREFIX + self._node + b"\n"
            for ethertype, data in (
                (ETHERTYPE, payload + IP_PROBE_MARKER),
                (_IP_ETHERTYPES[self._ip.version], self._build_ip_packet(payload)),
            ):
                self._socket.send(
                    (self._multicast_mac + link.mac + ethertype.to_bytes(2, "big") + data).ljust(60, b"\0")
                )
        return self._received_at

    def _build_ip_packet(self, payload: bytes) -> bytes:
        if isinstance(self._ip, ipaddress.IPv6Address):
            header = struct.pack("!IHBB", 0x60000000, len(payload), MULTICAST_PROBE_PROTOCOL, 1)
            return header + bytes(16) + self._ip.packed + payload
        header = struct.pack("!BBHIBBH", 0x45, 0, 20 + len(payload), 0, 1, MULTICAST_PROBE_PROTOCOL, 0)
        header += DUMMY_SOURCE.packed + self._ip.packed
        return header[:10] + checksum(header).to_bytes(2, "big") + header[12:] + payload

    def _receive(self) -> list[ReceivedProbe]:
        probes: list[ReceivedProbe] = []
        while True:
            try:
                data = self._socket.recv(2048)
            except OSError as e:
                if e.errno == errno.EAGAIN:
                    return probes
                raise
            _, prefix, payload = data.partition(PROBE_PREFIX)
            node, _, trailer = payload.partition(b"\n")
            if prefix and node != self._node:
                probes.append(ReceivedProbe(node, not trailer.startswith(IP_PROBE_MARKER)))

    def close(self) -> None:
        self._socket.close()


def _probe_filter(mac: bytes, version: int) -> list[tuple[int, int, int, int]]:
    """The kernel shows no other frames: code, two jumps, constant (linux/filter.h)."""
    load_word, load_half, load_byte, jump_eq, ret = 0x20, 0x28, 0x30, 0x15, 0x06
    return [
        (load_word, 0, 0, 0),
        (jump_eq, 0, 8, int.from_bytes(mac[:4], "big")),
        (load_half, 0, 0, 4),
        (jump_eq, 0, 6, int.from_bytes(mac[4:], "big")),
        (load_half, 0, 0, 12),
        (jump_eq, 3, 0, ETHERTYPE),
        (jump_eq, 0, 3, _IP_ETHERTYPES[version]),
        (load_byte, 0, 0, 23 if version == 4 else 20),
        (jump_eq, 0, 1, MULTICAST_PROBE_PROTOCOL),
        (ret, 0, 0, 0xFFFF),
        (ret, 0, 0, 0),
    ]
