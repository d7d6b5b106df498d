"""Test the frames that announce an address, and their schedule."""

import ipaddress
import struct
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.linux.netlink import INFINIBAND, Link
from hasys.resources.virtual_ip import announce
from hasys.resources.virtual_ip.announce import BURST_OFFSETS_SECONDS, AnnouncementSchedule

MAC = bytes.fromhex("020000000001")
ETH0 = Link("eth0", 2, MAC, True, True)
GUID = bytes(range(1, 21))
IB0 = Link(
    "ib0", 3, GUID, True, True, hardware=INFINIBAND,
    broadcast=bytes.fromhex("00ffffff ff12401b 80010000 00000000 ffffffff"),
)  # fmt: skip


def test_ipv4_is_announced_as_request_and_as_reply() -> None:
    request, reply = announce.build_frames("10.0.0.9", ETH0)
    sender = bytes([10, 0, 0, 9])
    assert request == b"\xff" * 6 + MAC + bytes.fromhex("0806 0001 0800 06 04 0001") + MAC + sender + b"\0" * 6 + sender
    assert reply == b"\xff" * 6 + MAC + bytes.fromhex("0806 0001 0800 06 04 0002") + MAC + sender + MAC + sender


@given(st.integers(0, 2**128 - 1).map(lambda n: str(ipaddress.IPv6Address(n))), st.binary(min_size=6, max_size=6))
def test_advertisement_has_valid_checksum_and_hop_limit_255(address: str, mac: bytes) -> None:
    (frame,) = announce.build_frames(address, replace(ETH0, mac=mac))
    head, body = frame[14:54], frame[54:]
    assert head[7] == 255
    assert struct.unpack("!H", head[4:6])[0] == len(body) == 32
    data = head[8:40] + struct.pack("!II", len(body), 58) + body
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    assert total == 0xFFFF
    assert body[8:24] == ipaddress.IPv6Address(address).packed


def test_forwarding_machine_sets_router_flag() -> None:
    flags = [announce.build_frames("fd00::9", ETH0, router=router)[0][58] for router in (False, True)]
    assert flags == [0x20, 0xA0]


def test_ipv4_on_infiniband_is_announced_to_full_20_byte_broadcast_address() -> None:
    request, reply = announce.build_frames("10.0.0.9", IB0)
    sender = bytes([10, 0, 0, 9])
    head = IB0.broadcast + bytes.fromhex("0806 0000 0020 0800 14 04")
    assert request == head + b"\0\1" + GUID + sender + bytes(20) + sender
    assert reply == head + b"\0\2" + GUID + sender + GUID + sender


def test_ipv6_on_infiniband_is_announced_to_all_nodes_of_partition() -> None:
    (frame,) = announce.build_frames("fd00::9", IB0)
    assert frame[:24] == bytes.fromhex("00ffffff ff12601b 80010000 00000000 00000001 86dd 0000")
    assert frame[24 + 40 + 24 :] == bytes.fromhex("0203 0000") + GUID


@pytest.mark.parametrize("link", [Link("lo", 1, bytes(6), True, True, hardware=772), Link("tun0", 4, b"", True, True)])
def test_link_without_neighbors_gets_no_announcement(link: Link) -> None:
    assert announce.build_frames("10.0.0.9", link) == ()


def test_takeover_is_announced_in_burst_and_then_every_interval() -> None:
    schedule = AnnouncementSchedule(30)
    assert schedule.next_due() is None
    schedule.restart(100)
    sent = []
    for _ in range(len(BURST_OFFSETS_SECONDS) + 2):
        due_at = schedule.next_due()
        assert due_at is not None
        assert not schedule.consume_due(due_at - 0.001)
        assert schedule.consume_due(due_at)
        sent.append(round(due_at - 100, 6))
    assert sent == [*BURST_OFFSETS_SECONDS, BURST_OFFSETS_SECONDS[-1] + 30, BURST_OFFSETS_SECONDS[-1] + 60]


def test_announcements_missed_while_suspended_are_skipped() -> None:
    schedule = AnnouncementSchedule(1)
    schedule.restart(0)
    assert schedule.consume_due(100)
    due_at = schedule.next_due()
    assert due_at is not None
    assert 100 < due_at <= 101
