"""Build and parse ARP packets (RFC 826) and the Ethernet frames that carry them."""

import ipaddress
import struct
from functools import lru_cache

from hasys.model.value_class import value_class

REQUEST, REPLY = 1, 2
ETHERTYPE = 0x0806
BROADCAST = b"\xff" * 6
PROBE_SENDER = bytes(4)
"""The sender address of an ARP probe, which must not update any ARP cache (RFC 5227, section 2.1.1)."""
_HEADER = struct.Struct("!HHBBH")
_ETHERNET_IPV4 = (1, 0x0800, 6, 4)


@value_class
class ArpClaim:
    """The claim of an ARP frame that an IP address belongs to a MAC address."""

    address: str
    mac: str


def build_frame(operation: int, mac: bytes, sender: bytes, target: bytes) -> bytes:
    """Build a broadcast Ethernet frame. ``sender`` and ``target`` are packed IPv4 addresses."""
    return BROADCAST + mac + struct.pack("!H", ETHERTYPE) + build_packet(operation, mac, sender, target)


def build_packet(
    operation: int, mac: bytes, sender: bytes, target: bytes, target_mac: bytes = b"", *, hardware: int = 1
) -> bytes:
    """Build an ARP packet without a link-layer header. ``hardware`` is a hardware type from linux/if_arp.h."""
    header = _HEADER.pack(hardware, 0x0800, len(mac), 4, operation)
    return header + mac + sender + (target_mac or bytes(len(mac))) + target


@lru_cache(maxsize=256)  # neighbors repeat a frame a few times per second
def parse_claim(data: bytes) -> ArpClaim | None:
    """Return the claim that a frame makes, or None if the frame is a probe or is not ARP for IPv4."""
    if len(data) < 42 or data[12:20] != struct.pack("!HHHBB", ETHERTYPE, *_ETHERNET_IPV4):
        return None
    sender = data[28:32]
    return None if sender == PROBE_SENDER else ArpClaim(str(ipaddress.IPv4Address(sender)), data[22:28].hex(":"))
