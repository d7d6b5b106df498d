"""The SNMP channel: one SNMPv2c trap per event. docs/reference/HASYS-MIB.txt describes the traps."""

import itertools
import socket
import time
from collections.abc import Iterator

from hasys.manager.notifications.message_format import Message
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg

DEFAULT_PORT = 162
ROOT_OID = (1, 3, 6, 1, 4, 1, 8072, 9999, 9999, 7443)
"""An OID in the subtree that Net-SNMP provides for projects without their own enterprise number."""
EVENT_OID = (*ROOT_OID, 0, 1)
SEVERITY_VALUES = {"Normal": 1, "Warning": 2, "Critical": 3}
_SYS_UPTIME_OID, _SNMP_TRAP_OID = (1, 3, 6, 1, 2, 1, 1, 3, 0), (1, 3, 6, 1, 6, 3, 1, 1, 4, 1, 0)
_INTEGER, _OCTET_STRING, _OBJECT_ID, _SEQUENCE, _TIME_TICKS, _TRAP_V2 = 0x02, 0x04, 0x06, 0x30, 0x43, 0xA7
_VERSION_2C = 1
_MAX_STRING_BYTES = 255
"""Longer texts are truncated."""
_request_ids = itertools.count(1)


def send(contact: pb.Contact, message: Message) -> str:
    channel = contact.trap
    address = (channel.server, channel.port or DEFAULT_PORT)
    family = socket.getaddrinfo(*address, type=socket.SOCK_DGRAM)[0][0]
    with socket.socket(family, socket.SOCK_DGRAM) as udp:
        for trap in build_traps(message, channel.community.value or "public"):
            udp.sendto(trap, address)
    return msg("delivery.trap_sent", "sent; SNMP traps are not acknowledged")


def build_traps(message: Message, community: str) -> Iterator[bytes]:
    """Yield one trap for each event of the message, or a single trap if the message has no incidents."""
    for incident in message.incidents:
        for event in incident.events:
            location = (incident.cluster_name, event.regarding.group or incident.group, event.node)
            yield encode_trap(community, event.type, (*location, event.reason, event.message))
    if not message.incidents:
        yield encode_trap(community, message.severity, ("", "", "", "", message.subject))


def encode_trap(community: str, severity: str, texts: tuple[str, ...]) -> bytes:
    """Encode one trap. ``texts`` are the cluster, the group, the node, the reason and the message."""
    ticks = int(time.monotonic() * 100) % 2**32
    values = [
        (_SYS_UPTIME_OID, _tlv(_TIME_TICKS, _integer_bytes(ticks))),
        (_SNMP_TRAP_OID, _encode_oid(EVENT_OID)),
        ((*ROOT_OID, 1, 1, 0), _tlv(_INTEGER, _integer_bytes(SEVERITY_VALUES.get(severity, 3)))),
        *(((*ROOT_OID, 1, number, 0), _encode_string(text)) for number, text in enumerate(texts, 2)),
    ]
    bindings = _tlv(_SEQUENCE, b"".join(_tlv(_SEQUENCE, _encode_oid(oid) + value) for oid, value in values))
    header = (next(_request_ids) % 2**31, 0, 0)  # request-id, error-status, error-index
    trap = _tlv(_TRAP_V2, b"".join(_tlv(_INTEGER, _integer_bytes(number)) for number in header) + bindings)
    return _tlv(_SEQUENCE, _tlv(_INTEGER, _integer_bytes(_VERSION_2C)) + _tlv(_OCTET_STRING, community.encode()) + trap)


# ------------------------------------------------------------ BER encoding
def _tlv(tag: int, content: bytes) -> bytes:
    """Encode a value as tag, length and content."""
    size = len(content)
    if size < 0x80:
        return bytes((tag, size)) + content
    length = size.to_bytes((size.bit_length() + 7) // 8, "big")
    return bytes((tag, 0x80 | len(length))) + length + content


def _integer_bytes(value: int) -> bytes:
    """Encode a non-negative integer. The encoding leaves space for the sign bit, or large values would be negative."""
    return value.to_bytes(value.bit_length() // 8 + 1, "big")


def _encode_string(value: str) -> bytes:
    return _tlv(_OCTET_STRING, value.encode("utf-8", "replace")[:_MAX_STRING_BYTES].decode("utf-8", "ignore").encode())


def _encode_oid(oid: tuple[int, ...]) -> bytes:
    """Encode an OID. The first two arcs share one byte, and each other arc uses seven bits per byte."""
    encoded = bytearray((oid[0] * 40 + oid[1],))
    for arc in oid[2:]:
        groups = [arc & 0x7F]
        while arc := arc >> 7:
            groups.append(0x80 | arc & 0x7F)
        encoded += bytes(reversed(groups))
    return _tlv(_OBJECT_ID, bytes(encoded))
