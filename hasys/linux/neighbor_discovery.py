"""Query the neighbors on one interface for their MAC addresses, and receive their address claims.

IPv4 uses ARP on a packet socket, and IPv6 uses neighbor solicitation on a raw ICMPv6 socket. The other machine's kernel
answers both, however busy its programs are, and neither leaves the link.
"""

import ipaddress
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import lru_cache

from hasys.model import arp
from hasys.model.arp import ArpClaim

_SO_BINDTODEVICE = 25
_ICMP6_FILTER, _SOL_ICMPV6 = 1, 58
_SOLICITATION, _ADVERTISEMENT = 135, 136
_SOURCE_MAC, _TARGET_MAC = 1, 2
_MAX_BATCH_FRAMES = 1024
"""The maximum number of frames read at a time.

It exceeds what the kernel buffers for a socket (208 KiB, about 270 frames), so one batch reads everything that arrived
before it, yet it ends even if more frames keep arriving.
"""


class ArpListener:
    """Sends and receives ARP for IPv4. The constructor raises ``OSError`` if the interface does not exist."""

    def __init__(self, interface: str) -> None:
        self.socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            self.socket.bind((interface, arp.ETHERTYPE))
        except OSError:
            self.socket.close()
            raise

    def query(self, target: str, sender: str, mac: bytes) -> None:
        """Ask which machine has ``target``. ``sender`` is a local address, or "" for none. May raise ``OSError``."""
        self.socket.send(_arp_request(target, sender, mac))

    def receive(self) -> Iterator[ArpClaim]:
        """Yield the ARP messages, received since the last call, in which a machine claims an IPv4 address.

        Raise ``OSError`` if the interface has disappeared.
        """
        for data in _receive_batch(lambda: self.socket.recv(2048)):
            claim = arp.parse_claim(data)
            if claim is not None:
                yield claim


class NdpListener:
    """Sends and receives IPv6 neighbor discovery from the interface's link-local address.

    It raises ``OSError`` if the interface has no such address.
    """

    def __init__(self, interface: str) -> None:
        self.socket = socket.socket(socket.AF_INET6, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMPV6)
        try:
            self.socket.setsockopt(socket.SOL_SOCKET, _SO_BINDTODEVICE, interface.encode() + b"\0")
            self.socket.setsockopt(_SOL_ICMPV6, _ICMP6_FILTER, _icmp6_filter(_ADVERTISEMENT))
            for option in (socket.IPV6_MULTICAST_HOPS, socket.IPV6_UNICAST_HOPS):
                self.socket.setsockopt(socket.IPPROTO_IPV6, option, 255)
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT, 1)
            self._scope = socket.if_nametoindex(interface)
        except OSError:
            self.socket.close()
            raise

    def query(self, target: str, sender: str, mac: bytes) -> None:
        """Ask which machine has ``target``. ``sender`` is a local link-local address. May raise ``OSError``."""
        packed = ipaddress.IPv6Address(target).packed
        group = str(ipaddress.IPv6Address(ipaddress.IPv6Address("ff02::1:ff00:0").packed[:13] + packed[13:]))
        option = struct.pack("!BB", _SOURCE_MAC, 1) + mac
        message = struct.pack("!BBHI", _SOLICITATION, 0, 0, 0) + packed + option  # the kernel adds the checksum
        source = struct.pack("=16sI", ipaddress.IPv6Address(sender).packed, self._scope)
        ancillary = [(socket.IPPROTO_IPV6, socket.IPV6_PKTINFO, source)]
        self.socket.sendmsg([message], ancillary, 0, (group, 0, 0, self._scope))

    def receive(self) -> Iterator[ArpClaim]:
        """Yield the neighbor advertisements, received since the last call, that claim an IPv6 address.

        May raise ``OSError``.
        """
        for data, ancillary, _, _ in _receive_batch(lambda: self.socket.recvmsg(2048, 64)):
            hops = [int.from_bytes(value[:1], "little") for _, kind, value in ancillary if kind == socket.IPV6_HOPLIMIT]
            claim = parse_advertisement(data) if hops == [255] else None  # RFC 4861 7.1.2: sent on this link
            if claim is not None:
                yield claim


NeighborListener = ArpListener | NdpListener


def parse_advertisement(data: bytes) -> ArpClaim | None:
    """Return the address claim in an ICMPv6 message, or None if it is not a neighbor advertisement."""
    if len(data) < 24 or data[0] != _ADVERTISEMENT:
        return None
    return ArpClaim(str(ipaddress.IPv6Address(data[8:24])), _target_mac(data[24:]))


@lru_cache(maxsize=1024)
def _arp_request(target: str, sender: str, mac: bytes) -> bytes:
    source = ipaddress.IPv4Address(sender).packed if sender else arp.PROBE_SENDER
    return arp.build_frame(arp.REQUEST, mac, source, ipaddress.IPv4Address(target).packed)


def _receive_batch[T](receive: Callable[[], T]) -> Iterator[T]:
    with suppress(BlockingIOError):
        for _ in range(_MAX_BATCH_FRAMES):
            yield receive()


def _icmp6_filter(kind: int) -> bytes:
    """Return an ICMPv6 filter (RFC 3542 3.2) that passes only one type. A set bit blocks its type."""
    words = [0xFFFFFFFF] * 8
    words[kind >> 5] &= ~(1 << (kind & 31)) & 0xFFFFFFFF
    return struct.pack("=8I", *words)


def _target_mac(options: bytes) -> str:
    while len(options) >= 8:
        kind, length = options[0], options[1] * 8
        if kind == _TARGET_MAC:
            return options[2:8].hex(":")
        if not length:
            break
        options = options[length:]
    return ""
