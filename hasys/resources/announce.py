"""Tells neighbours where an address lives now: gratuitous ARP (RFC 5227) and unsolicited neighbour advertisements (RFC
4861 section 7.2.6), on Ethernet and on InfiniBand (RFC 4391). Frames are built here and sent through a packet socket,
so that no route or source address can send them elsewhere; the guard's gate drops them while the address is muted.
"""

from __future__ import annotations

import ipaddress
import socket
import struct
import weakref
from dataclasses import dataclass
from pathlib import Path

from hasys.model import arp
from hasys.model.icmp import checksum
from hasys.netlink import ETHERNET, INFINIBAND, Link
from hasys.procfs import read_value

BURST_OFFSETS_SECONDS = (0.0, 0.1, 0.4, 0.9, 2.0, 5.0, 10.0)
"""Seconds after a take-over at which to announce: at once, and again for neighbours that believe no second word within
a second, and for switch ports that do not forward yet."""
IPV6_SYSCTL_DIR = Path("/proc/sys/net/ipv6/conf")

_ETHERTYPE_IPV6 = 0x86DD
_ALL_NODES = ipaddress.IPv6Address("ff02::1").packed
_ICMPV6 = 58
_ROUTER_FLAG, _OVERRIDE_FLAG = 0x80000000, 0x20000000


def build_frames(address: str, link: Link, *, router: bool = False) -> tuple[bytes, ...]:
    """What announces ``address`` on a link, as a packet socket takes it; nothing where there are no neighbours.
    ``router``: this machine forwards there; without that word hosts would drop it from their routers."""
    if (link.hardware, len(link.mac)) not in ((ETHERNET, 6), (INFINIBAND, 20)):
        return ()
    ip = ipaddress.ip_address(address)
    if isinstance(ip, ipaddress.IPv6Address):
        return (
            _add_link_header(
                link, _all_nodes_address(link), _ETHERTYPE_IPV6, _build_advertisement(ip.packed, link.mac, router)
            ),
        )
    # Some systems update their tables from requests only, some from replies only: send both.
    packets = (
        arp.build_packet(arp.REQUEST, link.mac, ip.packed, ip.packed, hardware=link.hardware),
        arp.build_packet(arp.REPLY, link.mac, ip.packed, ip.packed, link.mac, hardware=link.hardware),
    )
    return tuple(_add_link_header(link, link.broadcast, arp.ETHERTYPE, packet) for packet in packets)


def _add_link_header(link: Link, destination: bytes, protocol: int, packet: bytes) -> bytes:
    """InfiniBand: the receiver's address, then RFC 4391's header (Linux: ``ipoib_hard_header``)."""
    sender = link.mac if link.hardware == ETHERNET else b""
    return destination + sender + struct.pack("!H", protocol) + (b"" if sender else bytes(2)) + packet


def _all_nodes_address(link: Link) -> bytes:
    """The hardware address of ff02::1. InfiniBand (RFC 4391 section 4): with the broadcast's scope and partition."""
    if link.hardware == ETHERNET:
        return b"\x33\x33" + _ALL_NODES[12:]
    scope, partition = link.broadcast[5] & 0xF, link.broadcast[8:10]
    return b"\x00\xff\xff\xff\xff" + bytes([0x10 | scope]) + b"\x60\x1b" + partition + _ALL_NODES[6:]


class Announcer:
    """Sends on one socket that stays open: the kernel waits some 15 ms when a packet socket is closed, and a failover
    of a hundred addresses must not wait for that each time. For one network namespace."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None

    def send(self, address: str, link: Link) -> None:
        """Tell a link where the address is. Raises OSError; does not block."""
        if self._socket is None:
            self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
            weakref.finalize(self, self._socket.close)
        router = ":" in address and read_value(IPV6_SYSCTL_DIR / link.name / "forwarding") not in ("", "0")
        for frame in build_frames(address, link, router=router):
            self._socket.sendto(frame, (link.name, 0))


def _build_advertisement(ip: bytes, mac: bytes, router: bool) -> bytes:
    option = bytes(-(2 + len(mac)) % 8) + mac  # its length counts in eights; InfiniBand's padding stands in front
    flags = _OVERRIDE_FLAG | (_ROUTER_FLAG if router else 0)
    body = struct.pack("!BBHI", 136, 0, 0, flags) + ip + bytes([2, (2 + len(option)) // 8]) + option
    pseudo_header = ip + _ALL_NODES + struct.pack("!IHBB", len(body), 0, 0, _ICMPV6)
    body = body[:2] + struct.pack("!H", checksum(pseudo_header + body)) + body[4:]
    return struct.pack("!IHBB", 0x60000000, len(body), _ICMPV6, 255) + ip + _ALL_NODES + body


@dataclass(slots=True)
class AnnouncementSchedule:
    """When to announce: a burst after each take-over, then every ``interval`` seconds. Pure; times in seconds."""

    interval: float
    started_at: float | None = None
    sent: int = 0

    def restart(self, now: float) -> None:
        """The address was taken over at ``now`` (again)."""
        self.started_at, self.sent = now, 0

    def next_due(self) -> float | None:
        """When the next announcement is due; None before :meth:`restart`."""
        if self.started_at is None:
            return None
        if self.sent < len(BURST_OFFSETS_SECONDS):
            return self.started_at + BURST_OFFSETS_SECONDS[self.sent]
        return (
            self.started_at + BURST_OFFSETS_SECONDS[-1] + (self.sent - len(BURST_OFFSETS_SECONDS) + 1) * self.interval
        )

    def consume_due(self, now: float) -> bool:
        """Is it time? If so it counts as sent; what a late caller missed is not made up for."""
        due_at = self.next_due()
        if due_at is None or now < due_at:
            return False
        self.sent += 1
        while (following := self.next_due()) is not None and following <= now:
            self.sent += 1
        return True
