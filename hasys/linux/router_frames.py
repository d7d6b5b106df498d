"""Build and parse the packets that the ``gateway`` policy exchanges with a router, and recognize virtual routers.

The packets begin with the network header, as on a packet socket of type ``SOCK_DGRAM``. See packet(7).
"""

import socket
import struct

from hasys.model import arp

ETH_P_ALL, ETH_P_IP, ETH_P_ARP, ETH_P_IPV6 = 0x0003, 0x0800, 0x0806, 0x86DD

_IPV4 = struct.Struct("!BBHHHBBH4s4s")
_UDP = struct.Struct("!HHHH")
_ARP = struct.Struct("!HHBBH6s4s6s4s")
_IPV6_HEADER_BYTES = 40
_DONT_FRAGMENT, _HOP_LIMIT = 0x4000, 64

_VIRTUAL_ROUTERS = {
    "00:00:5e:00:01": "VRRP, CARP",
    "00:00:5e:00:02": "VRRP",
    "02:e0:52": "VRRP-E",
    "00:00:0c:07:ac": "HSRP",
    "00:00:0c:9f:f": "HSRP",
    "00:05:73:a0:0": "HSRP",
    "00:07:b4:0": "GLBP",
    "00:22:bd:f8:19:ff": "Cisco ACI",
    "00:09:0f:09": "FortiGate HA",
    "00:1b:17:00": "Palo Alto HA",
    "00:10:db:ff": "Juniper chassis cluster",
    "00:1c:7f:00": "Check Point ClusterXL",
    "44:38:39:ff": "Cumulus VRR",
    "02:50:56:56:44:52": "VMware NSX",
    "12:34:56:78:9a:bc": "Azure",
    "42:01": "Google Cloud",
    "ee:ee:ee:ee:ee:ee": "Calico",
}
"""The prefixes of MAC addresses that several routers share, and the protocol or product that uses each."""


def virtual_router_kind(mac: bytes) -> str:
    """Return the protocol or product under which several routers share ``mac``, or "" if none is known."""
    if mac[0] & 1:
        return "multicast"
    text = mac.hex(":")
    return next((kind for prefix, kind in _VIRTUAL_ROUTERS.items() if text.startswith(prefix)), "")


def build_udp_packet(source: tuple[str, int], destination: tuple[str, int], payload: bytes) -> bytes:
    """Return an IPv4 packet that must not be fragmented. It has no UDP checksum, because the payload is signed."""
    udp = _UDP.pack(source[1], destination[1], _UDP.size + len(payload), 0) + payload
    before = 0x45, 0, _IPV4.size + len(udp), 0, _DONT_FRAGMENT, _HOP_LIMIT, socket.IPPROTO_UDP
    addresses = socket.inet_aton(source[0]), socket.inet_aton(destination[0])
    checksum = -sum(struct.unpack("!10H", _IPV4.pack(*before, 0, *addresses))) % 0xFFFF
    return _IPV4.pack(*before, checksum, *addresses) + udp


def parse_udp_payload(protocol: int, packet: bytes) -> bytes:
    """Return the payload of a UDP packet that :func:`receive_filter` has passed, or b"" if it is incomplete."""
    start = _IPV6_HEADER_BYTES if protocol == ETH_P_IPV6 else 4 * (int.from_bytes(packet[:1], "big") & 0x0F)
    end = start + int.from_bytes(packet[start + 4 : start + 6], "big")
    return packet[start + _UDP.size : end] if end <= len(packet) else b""


def build_arp_request(mac: bytes, address: str, target: str) -> bytes:
    return arp.build_packet(arp.REQUEST, mac, socket.inet_aton(address), socket.inet_aton(target))


def parse_arp_reply(packet: bytes, address: str) -> bytes | None:
    """Return the MAC address that an ARP reply gives for ``address``, or None for any other packet."""
    if len(packet) < _ARP.size:
        return None
    *_, operation, mac, sender, _, _ = _ARP.unpack_from(packet)
    return mac if (operation, sender) == (arp.REPLY, socket.inet_aton(address)) and any(mac) else None


_LOAD_WORD, _LOAD_HALF, _LOAD_BYTE, _LOAD_WORD_AFTER_X, _LOAD_HALF_AFTER_X = 0x20, 0x28, 0x30, 0x40, 0x48
_SET_X, _SET_X_TO_IPV4_HEADER_LENGTH, _IF_EQUAL, _IF_ANY_BIT, _RETURN = 0x01, 0xB1, 0x15, 0x45, 0x06
_PROTOCOL, _PACKET_TYPE = 0xFFFFF000, 0xFFFFF004
"""The offsets at which a filter reads these properties of a packet (``SKF_AD_*`` in linux/filter.h)."""


def receive_filter(router: str, port: int, magic: bytes) -> list[tuple[int, int, int, int]]:
    """Return a classic BPF program that passes two kinds of packets, if they are addressed to this machine.

    These are the ARP messages of ``router``, and the UDP datagrams for ``port`` that begin with the four bytes
    ``magic``. A TCP segment is rejected after seven instructions.
    """
    # Each step has a label, an opcode, a constant, and the labels to jump to if the test is true and if it is false.
    steps = [
        ("", _LOAD_WORD, _PACKET_TYPE, "", ""),
        ("", _IF_EQUAL, socket.PACKET_HOST, "", "reject"),
        ("", _LOAD_WORD, _PROTOCOL, "", ""),
        ("", _IF_EQUAL, ETH_P_IP, "", "ipv6"),
        ("", _LOAD_BYTE, 9, "", ""),
        ("", _IF_EQUAL, socket.IPPROTO_UDP, "", "reject"),
        ("", _LOAD_HALF, 6, "", ""),
        ("", _SET_X_TO_IPV4_HEADER_LENGTH, 0, "", ""),
        ("", _IF_ANY_BIT, 0x3FFF, "reject", "udp"),  # a fragment
        ("ipv6", _IF_EQUAL, ETH_P_IPV6, "", "arp"),
        ("", _SET_X, _IPV6_HEADER_BYTES, "", ""),
        ("", _LOAD_BYTE, 6, "", ""),
        ("", _IF_EQUAL, socket.IPPROTO_UDP, "", "reject"),
        ("udp", _LOAD_HALF_AFTER_X, 2, "", ""),
        ("", _IF_EQUAL, port, "", "reject"),
        ("", _LOAD_WORD_AFTER_X, _UDP.size, "", ""),
        ("", _IF_EQUAL, int.from_bytes(magic, "big"), "accept", "reject"),
        ("arp", _IF_EQUAL, ETH_P_ARP, "", "reject"),
        ("", _LOAD_WORD, 14, "", ""),
        ("", _IF_EQUAL, int.from_bytes(socket.inet_aton(router), "big"), "accept", "reject"),
        ("accept", _RETURN, 0xFFFF, "", ""),
        ("reject", _RETURN, 0, "", ""),
    ]
    positions = {step[0]: position for position, step in enumerate(steps)}

    def distance(position: int, label: str) -> int:
        return positions[label] - position - 1 if label else 0

    return [
        (opcode, distance(position, if_true), distance(position, if_false), constant)
        for position, (_, opcode, constant, if_true, if_false) in enumerate(steps)
    ]
