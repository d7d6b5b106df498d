"""Tests that built ARP frames parse back to their claim, and that other data yields no claim."""

import ipaddress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.model import arp
from hasys.model.arp import PROBE_SENDER, REPLY, REQUEST, ArpClaim
from tests.proofs import proves

MAC, IP = bytes.fromhex("020000000001"), ipaddress.IPv4Address("10.0.0.9").packed


@given(st.sampled_from([REQUEST, REPLY]), st.binary(min_size=6, max_size=6), st.ip_addresses(v=4))
def test_frame_claims_sender_address(operation: int, mac: bytes, sender: ipaddress.IPv4Address) -> None:
    claim = arp.parse_claim(arp.build_frame(operation, mac, sender.packed, IP))
    assert claim == (None if sender.packed == PROBE_SENDER else ArpClaim(str(sender), mac.hex(":")))


@given(st.binary(max_size=100))
def test_parser_accepts_arbitrary_bytes(data: bytes) -> None:
    arp.parse_claim(data)


FRAME = arp.build_frame(REPLY, MAC, IP, IP)


@proves("T48")
@pytest.mark.parametrize(
    "data",
    [
        FRAME[:41],
        FRAME[:12] + b"\x08\x00" + FRAME[14:],
        FRAME[:14] + b"\x00\x06" + FRAME[16:],
        FRAME[:18] + b"\x08" + FRAME[19:],
        arp.build_frame(REQUEST, MAC, PROBE_SENDER, IP),
    ],
    ids=["truncated", "not ARP", "not Ethernet", "long addresses", "probe"],
)
def test_malformed_frame_or_probe_yields_no_claim(data: bytes) -> None:
    assert arp.parse_claim(data) is None
