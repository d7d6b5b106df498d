"""Test the packets of the policy ``gateway``, and the recognition of virtual routers."""

import pytest

from hasys.linux.router_frames import ETH_P_IP, build_udp_packet, parse_udp_payload, virtual_router_kind


@pytest.mark.parametrize(
    ("mac", "kind"),
    [
        ("00:00:5e:00:01:0a", "VRRP, CARP"),
        ("00:00:0c:07:ac:01", "HSRP"),
        ("00:00:0c:9f:f0:01", "HSRP"),
        ("00:07:b4:00:01:02", "GLBP"),
        ("03:bf:0a:00:00:01", "multicast"),
        ("00:00:0c:9f:00:01", ""),
        ("52:54:00:12:34:56", ""),
    ],
)
def test_virtual_router_is_recognized_by_its_mac(mac: str, kind: str) -> None:
    assert virtual_router_kind(bytes.fromhex(mac.replace(":", ""))) == kind


def test_payload_excludes_ethernet_padding_and_must_be_complete() -> None:
    packet = build_udp_packet(("10.0.0.1", 7413), ("10.0.0.2", 7413), b"payload")
    assert parse_udp_payload(ETH_P_IP, packet + bytes(9)) == b"payload"
    assert {parse_udp_payload(ETH_P_IP, packet[:size]) for size in range(len(packet))} == {b""}
