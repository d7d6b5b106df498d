"""Announce the new location of an address to its neighbors.

IPv4 uses gratuitous ARP (RFC 5227) and IPv6 uses unsolicited neighbor advertisements (RFC 4861 section 7.2.6), on
Ethernet and on InfiniBand (RFC 4391). The frames are built here and sent through a packet socket, so that no route or
source address can divert them. The guard's address filter drops them while the address is blocked.
"""

import ipaddress
import socket
import struct
import weakref
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from hasys.linux.netlink import ETHERNET, INFINIBAND, Link
from hasys.linux.procfs import read_value
from hasys.model import arp
from hasys.model.icmp import checksum

BURST_OFFSETS_SECONDS = (0.0, 0.1, 0.4, 0.9, 2.0, 5.0, 10.0)
"""The times after a takeover at which the address is announced.

The repetitions are for neighbors that ignore a second update within one second, and for switch ports that are not
forwarding yet.
"""
IPV6_SYSCTL_DIR = Path("/proc/sys/net/ipv6/conf")

_ETHERTYPE_IPV6 = 0x86DD
_ALL_NODES = ipaddress.IPv6Address("ff02::1").packed
_SOLICITED_NODE_PREFIX = ipaddress.IPv6Address("ff02::1:ff00:0").packed[:13]
_ICMPV6 = 58
_ROUTER_FLAG, _OVERRIDE_FLAG = 0x80000000, 0x20000000


def build_frames(address: str, link: Link, *, router: bool = False) -> tuple[bytes, ...]:
    """Return the raw frames that announce ``address`` on ``link``, or none if the link has no neighbors.

    Set ``router`` if this machine forwards packets on the link. Otherwise hosts would remove it from their router
    lists.
    """
    if (link.hardware, len(link.mac)) not in ((ETHERNET, 6), (INFINIBAND, 20)):
        return ()
    ip = ipaddress.ip_address(address)
    if isinstance(ip, ipaddress.IPv6Address):
        return (
            _add_link_header(
                link, _all_nodes_address(link), _ETHERTYPE_IPV6, _build_advertisement(ip.packed, link.mac, router)
            ),
        )
    # Some systems update their ARP tables only from requests and others only from replies, so send both.
    packets = (
        arp.build_packet(arp.REQUEST, link.mac, ip.packed, ip.packed, hardware=link.hardware),
        arp.build_packet(arp.REPLY, link.mac, ip.packed, ip.packed, link.mac, hardware=link.hardware),
    )
    return tuple(_add_link_header(link, link.broadcast, arp.ETHERTYPE, packet) for packet in packets)


def build_queries(address: str, link: Link, neighbors: Iterable[str]) -> list[bytes]:
    """Return the Ethernet frames in which ``address`` asks for each neighbor of the same IP version.

    A neighbor that answers must record the sender's MAC address (RFC 826, RFC 4861 section 7.2.3). This also updates
    routers that are configured to ignore unsolicited announcements.
    """
    if (link.hardware, len(link.mac)) != (ETHERNET, 6):
        return []
    ip, frames = ipaddress.ip_address(address), []
    for target in (n.packed for n in map(ipaddress.ip_address, neighbors) if n.version == ip.version and n != ip):
        if ip.version == 4:
            frames.append(arp.build_frame(arp.REQUEST, link.mac, ip.packed, target))
        else:
            group = _SOLICITED_NODE_PREFIX + target[13:]
            packet = _build_icmpv6(ip.packed, group, struct.pack("!BBHI", 135, 0, 0, 0) + target + b"\1\1" + link.mac)
            frames.append(_add_link_header(link, b"\x33\x33" + group[12:], _ETHERTYPE_IPV6, packet))
    return frames


def _add_link_header(link: Link, destination: bytes, protocol: int, packet: bytes) -> bytes:
    """Prepend the link-layer header to ``packet``.

    On InfiniBand this is the destination address followed by the RFC 4391 header (``ipoib_hard_header`` in Linux).
    """
    sender = link.mac if link.hardware == ETHERNET else b""
    return destination + sender + struct.pack("!H", protocol) + (b"" if sender else bytes(2)) + packet


def _all_nodes_address(link: Link) -> bytes:
    """Return the hardware address of ff02::1.

    On InfiniBand it includes the scope and partition of the broadcast address (RFC 4391 section 4).
    """
    if link.hardware == ETHERNET:
        return b"\x33\x33" + _ALL_NODES[12:]
    scope, partition = link.broadcast[5] & 0xF, link.broadcast[8:10]
    return b"\x00\xff\xff\xff\xff" + bytes([0x10 | scope]) + b"\x60\x1b" + partition + _ALL_NODES[6:]


class Announcer:
    """A sender of address announcements for one network namespace.

    The packet socket stays open, because closing one takes the kernel about 15 ms. A failover of a hundred addresses
    must not pay that cost for each of them.
    """

    def __init__(
        self,
        get_gateways: Callable[[str], Iterable[str]] = lambda interface: (),
        get_mark: Callable[[str], int] = lambda interface: 0,
    ) -> None:
        """Create the sender. ``get_gateways`` returns the routers on an interface, which are also queried.

        If ``get_mark`` returns a packet mark for an interface, the address filter cannot see the frames that a packet
        socket sends there. They are then sent to ``lo`` with that mark, and the filter checks and forwards them.
        """
        self._get_gateways, self._get_mark = get_gateways, get_mark
        self._mark = 0
        self._socket: socket.socket | None = None

    def send(self, address: str, link: Link) -> None:
        """Announce ``address`` on ``link`` without blocking. Raise ``OSError`` on failure."""
        if self._socket is None:
            self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
            weakref.finalize(self, self._socket.close)
        router = ":" in address and read_value(IPV6_SYSCTL_DIR / link.name / "forwarding") not in ("", "0")
        queries = build_queries(address, link, self._get_gateways(link.name))
        mark = self._get_mark(link.name) if link.hardware == ETHERNET else 0  # lo carries only Ethernet frames.
        if mark != self._mark:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, struct.pack("=I", mark))
            self._mark = mark
        for frame in (*build_frames(address, link, router=router), *queries):
            self._socket.sendto(frame, ("lo" if mark else link.name, 0))


def _build_advertisement(ip: bytes, mac: bytes, router: bool) -> bytes:
    option = bytes(-(2 + len(mac)) % 8) + mac  # The length is in units of 8 bytes. InfiniBand pads in front.
    flags = _OVERRIDE_FLAG | (_ROUTER_FLAG if router else 0)
    body = struct.pack("!BBHI", 136, 0, 0, flags) + ip + bytes([2, (2 + len(option)) // 8]) + option
    return _build_icmpv6(ip, _ALL_NODES, body)


def _build_icmpv6(source: bytes, destination: bytes, body: bytes) -> bytes:
    """Return the IPv6 packet for a neighbor discovery message whose checksum field is zero."""
    pseudo_header = source + destination + struct.pack("!IHBB", len(body), 0, 0, _ICMPV6)
    body = body[:2] + struct.pack("!H", checksum(pseudo_header + body)) + body[4:]
    return struct.pack("!IHBB", 0x60000000, len(body), _ICMPV6, 255) + source + destination + body


@dataclass(slots=True)
class AnnouncementSchedule:
    """The announcement times of an address: a burst after each takeover, then one every ``interval`` seconds.

    The class does no I/O. All times are in seconds.
    """

    interval: float
    started_at: float | None = None
    sent: int = 0

    def restart(self, now: float) -> None:
        """Restart the schedule for a takeover at ``now``."""
        self.started_at, self.sent = now, 0

    def next_due(self) -> float | None:
        """Return the time of the next announcement, or None before :meth:`restart` is called."""
        if self.started_at is None:
            return None
        if self.sent < len(BURST_OFFSETS_SECONDS):
            return self.started_at + BURST_OFFSETS_SECONDS[self.sent]
        return (
            self.started_at + BURST_OFFSETS_SECONDS[-1] + (self.sent - len(BURST_OFFSETS_SECONDS) + 1) * self.interval
        )

    def consume_due(self, now: float) -> bool:
        """Return whether an announcement is due, and if so count it as sent. Missed announcements are skipped."""
        due_at = self.next_due()
        if due_at is None or now < due_at:
            return False
        self.sent += 1
        while (following := self.next_due()) is not None and following <= now:
            self.sent += 1
        return True
