"""Build Ethernet frames that ask one machine, by MAC address, whether it holds an IP address, and parse its replies."""

import ipaddress
import socket
import struct
from dataclasses import dataclass, field

from hasys.model.icmp import build_echo_request, checksum

ARP, IPV4, IPV6 = 0x0806, 0x0800, 0x86DD
ARP_TAGS = 8
"""The number of distinct ARP tags.

An ARP reply has no payload, so the sender address of the request encodes the tag that matches the reply to it.
"""
_ECHO_FIELDS = struct.Struct("!HHQ")


@dataclass(frozen=True, slots=True)
class Asker:
    """Builds request frames from the MAC and IP addresses of the observer's interface, and parses the replies.

    Frames are cached, because about a thousand are sent per second.
    """

    mac: bytes
    ipv4: ipaddress.IPv4Address
    ipv6: ipaddress.IPv6Address
    ident: int
    _heads: dict[tuple[bytes, str], tuple[bytes, int, int]] = field(default_factory=dict, compare=False)
    """The headers that precede an echo request, its ICMP type, and the sum of its pseudo header, by MAC and address."""
    _arps: dict[tuple[bytes, str, int], bytes] = field(default_factory=dict, compare=False)

    def echo(self, target: bytes, address: str, number: int) -> bytes:
        """Return a frame for the MAC address ``target`` with an ICMP or ICMPv6 echo request for ``address``."""
        cached = self._heads.get((target, address))
        if cached is None:
            cached = self._heads[target, address] = self._build_headers(target, address)
        headers, icmp_type, pseudo_sum = cached
        return headers + build_echo_request(icmp_type, self.ident, number, pseudo_sum)

    def _build_headers(self, target: bytes, address: str) -> tuple[bytes, int, int]:
        destination, length = ipaddress.ip_address(address), len(build_echo_request(0, 0, 0))
        if isinstance(destination, ipaddress.IPv4Address):
            header = struct.pack("!BBHHHBBH", 0x45, 0, 20 + length, 0, 0, 64, socket.IPPROTO_ICMP, 0)
            header += self.ipv4.packed + destination.packed
            header = header[:10] + struct.pack("!H", checksum(header)) + header[12:]
            return target + self.mac + struct.pack("!H", IPV4) + header, 8, 0
        header = (
            struct.pack("!IHBB", 0x60000000, length, socket.IPPROTO_ICMPV6, 64) + self.ipv6.packed + destination.packed
        )
        pseudo = header[8:] + struct.pack("!II", length, socket.IPPROTO_ICMPV6)
        return target + self.mac + struct.pack("!H", IPV6) + header, 128, ~checksum(pseudo) & 0xFFFF

    def who_has(self, target: bytes, address: str, number: int) -> bytes:
        """Return an ARP request for ``address``, unicast to ``target`` and tagged with ``number`` modulo
        ``ARP_TAGS``.
        """
        tag = number % ARP_TAGS
        frame = self._arps.get((target, address, tag))
        if frame is None:
            body = struct.pack("!HHBBH", 1, IPV4, 6, 4, 1) + self.mac + (self.ipv4 - 1 - tag).packed
            body += bytes(6) + ipaddress.IPv4Address(address).packed
            frame = self._arps[target, address, tag] = target + self.mac + struct.pack("!H", ARP) + body
        return frame

    def echo_answer(self, frame: bytes) -> tuple[str, int] | None:
        """Return the sender address and the request number if ``frame`` is a reply to one of this object's echo
        requests.
        """
        ethertype = int.from_bytes(frame[12:14], "big")
        if ethertype == IPV4 and frame[23] == socket.IPPROTO_ICMP and frame[34] == 0:
            family, sender, start = socket.AF_INET, frame[26:30], 38
        elif ethertype == IPV6 and frame[20] == socket.IPPROTO_ICMPV6 and frame[54] == 129:
            family, sender, start = socket.AF_INET6, frame[22:38], 58
        else:
            return None
        ident, _, number = _ECHO_FIELDS.unpack_from(frame, start)
        return (socket.inet_ntop(family, sender), number) if ident == self.ident else None

    def arp_answer(self, frame: bytes) -> tuple[str, int] | None:
        """Return the sender address and the request tag if ``frame`` is a reply to one of this object's ARP
        requests.
        """
        if int.from_bytes(frame[12:14], "big") != ARP or frame[20:22] != b"\0\2" or frame[32:38] != self.mac:
            return None
        tag = int(self.ipv4) - 1 - int.from_bytes(frame[38:42], "big")
        return (socket.inet_ntop(socket.AF_INET, frame[28:32]), tag) if 0 <= tag < ARP_TAGS else None


def parse_mac(text: str) -> bytes:
    return bytes.fromhex(text.replace(":", ""))
