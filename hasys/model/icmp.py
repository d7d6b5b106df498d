"""ICMP echo requests (RFC 792, RFC 4443) and the Internet checksum."""

import struct

_ECHO = struct.Struct("!BBHHHQ")


def checksum(data: bytes) -> int:
    """Return the Internet checksum of the data (RFC 1071)."""
    data += bytes(len(data) % 2)
    return _finalize_checksum(sum(struct.unpack(f"!{len(data) // 2}H", data)))


def _finalize_checksum(total: int) -> int:
    """Fold the carries of a sum of 16-bit words, and return its one's complement."""
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def build_echo_request(icmp_type: int, identifier: int, sequence: int, pseudo_header_sum: int = 0) -> bytes:
    """Build an echo request whose payload is its 64-bit sequence number.

    ``pseudo_header_sum`` is the sum of the 16-bit words of the pseudo header, which an ICMPv6 checksum also covers. It
    is not needed on an ICMPv6 socket, where the kernel computes the checksum.
    """
    total = (
        (icmp_type << 8) + identifier + 2 * (sequence & 0xFFFF) + (sequence >> 16 & 0xFFFF) + (sequence >> 32 & 0xFFFF)
    )
    total += (sequence >> 48) + pseudo_header_sum
    return _ECHO.pack(icmp_type, 0, _finalize_checksum(total), identifier, sequence & 0xFFFF, sequence)
