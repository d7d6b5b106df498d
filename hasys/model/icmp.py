"""Echo requests (RFC 792, RFC 4443), and the checksum of the Internet."""

from __future__ import annotations

import struct

_ECHO = struct.Struct("!BBHHHQ")


def checksum(data: bytes) -> int:
    """RFC 1071."""
    data += bytes(len(data) % 2)
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def build_echo_request(icmp_type: int, identifier: int, sequence: int, pseudo_header_sum: int = 0) -> bytes:
    """An echo request whose payload is the question's number. ``pseudo_header_sum``: the sum of the words of a pseudo header, that
    an ICMPv6 checksum covers too; through a socket for ICMPv6 that is the kernel's work."""
    total = (
        (icmp_type << 8) + identifier + 2 * (sequence & 0xFFFF) + (sequence >> 16 & 0xFFFF) + (sequence >> 32 & 0xFFFF)
    )
    total += (sequence >> 48) + pseudo_header_sum
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return _ECHO.pack(icmp_type, 0, ~total & 0xFFFF, identifier, sequence & 0xFFFF, sequence)
