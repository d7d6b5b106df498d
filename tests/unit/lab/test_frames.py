"""Tests that the watcher's request frames are well-formed and that only matching replies are accepted."""

import ipaddress
import struct

import pytest

from hasys.lab.frames import ARP_TAGS, Asker, parse_mac
from hasys.model.icmp import checksum

NODE_MAC = parse_mac("02:68:00:01:01:00")
BUILDER = Asker(
    parse_mac("02:68:00:01:fa:00"), ipaddress.IPv4Address("10.77.0.250"), ipaddress.IPv6Address("fd77::fa"), ident=77
)


def arp_reply(tag: int, address: str = "10.77.0.100", operation: int = 2) -> bytes:
    body = struct.pack("!HHBBH", 1, 0x0800, 6, 4, operation) + NODE_MAC + ipaddress.IPv4Address(address).packed
    body += BUILDER.mac + (BUILDER.ipv4 - 1 - tag).packed
    return BUILDER.mac + NODE_MAC + struct.pack("!H", 0x0806) + body


def echo_reply(request: bytes) -> bytes:
    """Return a correct host's reply to an IPv4 echo request, except for the checksums, which the parser ignores."""
    head = request[14:34]
    return BUILDER.mac + NODE_MAC + request[12:14] + head[:12] + head[16:20] + head[12:16] + b"\0" + request[35:]


@pytest.mark.parametrize("number", [0, 5, 70_000, 2**48 + 2**33 - 1])
def test_ipv4_request_has_valid_checksums(number) -> None:
    frame = BUILDER.echo(NODE_MAC, "10.77.0.100", number)
    assert checksum(frame[14:34]) == 0
    assert checksum(frame[34:]) == 0


@pytest.mark.parametrize("number", [0, 70_000])
def test_ipv6_request_checksum_covers_pseudo_header(number) -> None:
    frame = BUILDER.echo(NODE_MAC, "fd77::100", number)
    message = frame[54:]
    assert checksum(frame[22:54] + struct.pack("!II", len(message), 58) + message) == 0


def test_echo_reply_identifies_its_request() -> None:
    reply = echo_reply(BUILDER.echo(NODE_MAC, "10.77.0.100", 70_000))
    assert BUILDER.echo_answer(reply) == ("10.77.0.100", 70_000)


def test_reply_to_another_sender_is_ignored() -> None:
    other = Asker(BUILDER.mac, BUILDER.ipv4, BUILDER.ipv6, ident=78)
    assert BUILDER.echo_answer(echo_reply(other.echo(NODE_MAC, "10.77.0.100", 1))) is None


def test_arp_reply_carries_tag_of_its_request() -> None:
    for tag in range(ARP_TAGS):
        assert BUILDER.arp_answer(arp_reply(tag)) == ("10.77.0.100", tag)


def test_arp_request_is_not_taken_for_a_reply() -> None:
    assert BUILDER.arp_answer(arp_reply(0, operation=1)) is None
