"""Exchange probes on a farm's multicast address, so that each node knows whether client frames would reach it."""

import errno
import ipaddress
import socket
import struct
from contextlib import suppress
from typing import NamedTuple

from hasys.linux.netlink import Link, attach_filter
from hasys.model.farm_names import MULTICAST_PROBE_PROTOCOL, multicast_mac
from hasys.model.icmp import checksum

ETHERTYPE = 0x88B5
"""The EtherType for local experiments (IEEE 802). No other program listens for it."""
DUMMY_SOURCE = ipaddress.ip_address("192.0.0.8")
"""The source address for an IPv4 packet that must not be answered (RFC 7600)."""
PROBE_PREFIX = b"hasys farm "
IP_PROBE_MARKER = b"and by IP\n"
"""Follows the node name if the sender also probes by IP. In that case only its IP probes count."""
PROBE_SECONDS, FAST_POLL_SECONDS = 1.0, 0.1
"""The interval between probes, and the polling interval while it is not yet known whether probes arrive."""
PROBE_TIMEOUT_SECONDS = 3.0
"""The time without any probe from another node after which multicast is considered broken."""
_IP_ETHERTYPES = {4: 0x0800, 6: 0x86DD}
"""The EtherType for each IP version."""
_SOL_PACKET, _IGNORE_OUTGOING, _ETH_P_ALL = 263, 23, 3


class ReceivedProbe(NamedTuple):
    """A packet that another node sent to the farm's multicast address to test whether frames are delivered."""

    node: bytes
    proves_delivery: bool
    """Whether the probe took the same path as client packets."""


class MulticastProbe:
    """A socket that sends probes to all nodes of a farm and receives theirs. Its methods raise ``OSError``.

    Each probe is sent twice. One is an IP packet for the farm's address, which a bridge with multicast snooping treats
    like client traffic. The other is a non-IP frame, which such a bridge always forwards and which earlier versions
    understand.
    """

    def __init__(self, interface: str, address: str, node: str) -> None:
        self._multicast_mac, self._ip, self._node = multicast_mac(address), ipaddress.ip_address(address), node.encode()
        self._sent_at = self._received_at = float("-inf")
        """The times at which a probe was last sent, and at which one that proves delivery was last received."""
        self._last_seen = dict[bytes, float]()
        """The time of the last probe of any kind from each node."""
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            attach_filter(self._socket, _probe_filter(self._multicast_mac, self._ip.version))
            with suppress(OSError):  # Before Linux 4.20 it receives its own frames.
                self._socket.setsockopt(_SOL_PACKET, _IGNORE_OUTGOING, 1)
            self._socket.bind(
                (interface, _ETH_P_ALL)
            )  # This bypasses the address filter, which is closed until the node serves.
        except OSError:
            self._socket.close()
            raise

    @property
    def is_ip_blocked(self) -> bool:
        """Whether frames from other nodes arrive, but IP packets like those of clients do not."""
        return max(self._last_seen.values(), default=float("-inf")) > self._received_at + PROBE_TIMEOUT_SECONDS

    def exchange(self, link: Link, now: float) -> float:
        """Read incoming probes, send one if due, and return when one last arrived by the path of client packets."""
        has_new_node = False
        for node, proves_delivery in self._receive():
            has_new_node |= self._last_seen.get(node, float("-inf")) < now - PROBE_TIMEOUT_SECONDS
            self._last_seen[node] = now
            self._received_at = now if proves_delivery else self._received_at
        if has_new_node or now >= self._sent_at + PROBE_SECONDS - FAST_POLL_SECONDS / 2:  # Answer a new node at once.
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
    """Return a BPF program that accepts only probes.

    Each instruction has an opcode, two jump offsets and a constant (linux/filter.h).
    """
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
