"""ARP (RFC 826), made and read; frames are those of Ethernet."""

from __future__ import annotations

import ipaddress
import struct
from dataclasses import dataclass
from functools import lru_cache

REQUEST, REPLY = 1, 2
ETHERTYPE = 0x0806
BROADCAST = b"\xff" * 6
PROBE_SENDER = bytes(4)
"""Sender of a question that must not change anybody's table (RFC 5227 section 2.1.1)."""
_HEADER = struct.Struct("!HHBBH")
_ETHERNET_IPV4 = (1, 0x0800, 6, 4)


@dataclass(frozen=True, slots=True)
class ArpClaim:
    """What a frame claims: this address is at this MAC."""

    address: str
    mac: str


def build_frame(operation: int, mac: bytes, sender: bytes, target: bytes) -> bytes:
    """A broadcast frame; addresses are packed IPv4."""
    return BROADCAST + mac + struct.pack("!H", ETHERTYPE) + build_packet(operation, mac, sender, target)


def build_packet(
    operation: int, mac: bytes, sender: bytes, target: bytes, target_mac: bytes = b"", *, hardware: int = 1
) -> bytes:
    """What a frame carries, on any hardware (linux/if_arp.h)."""
    header = _HEADER.pack(hardware, 0x0800, len(mac), 4, operation)
    return header + mac + sender + (target_mac or bytes(len(mac))) + target


@lru_cache(maxsize=256)  # neighbours say the same a few times a second
def parse_claim(data: bytes) -> ArpClaim | None:
    """Who claims which address; None when the frame is no ARP for IPv4, or claims nothing."""
    if len(data) < 42 or data[12:20] != struct.pack("!HHHBB", ETHERTYPE, *_ETHERNET_IPV4):
        return None
    sender = data[28:32]
    return None if sender == PROBE_SENDER else ArpClaim(str(ipaddress.IPv4Address(sender)), data[22:28].hex(":"))
