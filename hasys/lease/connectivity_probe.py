"""The datagrams that test which stores answer a guard, on which network, with small and with full-size packets.

Probes are separate from keep-alives, so leases do not depend on them. A guard probes every store on another machine,
and the store sends a reply of the same length. Each request lists the paths on which requests went unanswered. Any
store that the guard can reach therefore knows which stores it cannot reach, including the leader. The results serve
placement, names and messages; they never give or take away a right.

The layout is big-endian: the magic ``HSP1``, the kind, the length of the node name, the tag of the cluster ID (8
bytes), the number, the name, the JSON body, spaces up to the requested length, and an HMAC-SHA256 of all preceding
bytes, truncated to 16 bytes.
"""

import struct
from collections.abc import Callable
from typing import NamedTuple

from hasys.lease.wire import (
    MAC_LENGTH,
    MAX_DATAGRAM_BYTES,
    DatagramRefused,
    cluster_tag,
    compute_mac,
    encode_json,
    verify_signed,
)
from hasys.model.value_class import value_class

MAGIC = b"HSP1"
_HEADER = struct.Struct(">4sBB8sQ")
_REQUEST, _REPLY = 1, 2
_MAX_LOST_PATHS = 256
"""The maximum number of unanswered paths that one request reports."""


class NetworkPath(NamedTuple):
    """A path from one guard to a store on another machine."""

    store: str
    network: int
    """The index of the address in the store's address list."""
    large: bool = False
    """Whether the probe uses the largest packet that the network claims to carry."""


@value_class
class ProbeRequest:
    """A probe on one path. ``lost`` lists the paths on which the most recent probes went unanswered."""

    node: str
    number: int
    path: NetworkPath
    lost: frozenset[NetworkPath] = frozenset()


@value_class
class ProbeReply:
    """The reply to the request with the same number."""

    node: str
    number: int
    path: NetworkPath


def encode(message: ProbeRequest | ProbeReply, cluster: str, key: bytes, length: int = 0) -> bytes:
    """Return the signed datagram, padded to at least ``length`` bytes."""
    lost = [sorted(message.lost)[:_MAX_LOST_PATHS]] if isinstance(message, ProbeRequest) else []
    kind = _REQUEST if lost else _REPLY
    name = message.node.encode()
    signed = _HEADER.pack(MAGIC, kind, len(name), cluster_tag(cluster), message.number) + name
    signed += encode_json([message.path, *lost])
    signed = signed.ljust(min(length, MAX_DATAGRAM_BYTES) - MAC_LENGTH)
    return signed + compute_mac(key, signed)


def decode(datagram: bytes, cluster: str, key_of: Callable[[str], bytes | None]) -> ProbeRequest | ProbeReply:
    """Verify and decode a datagram. Raise only :class:`DatagramRefused`, whatever the input is."""
    if len(datagram) > MAX_DATAGRAM_BYTES or len(datagram) < _HEADER.size + 1 + MAC_LENGTH or datagram[:4] != MAGIC:
        raise DatagramRefused("not-ours")
    _, kind, length, tag, number = _HEADER.unpack_from(datagram)
    if tag != cluster_tag(cluster):
        raise DatagramRefused("foreign-cluster")
    node, body = verify_signed(datagram, _HEADER.size, length, key_of)
    try:
        path, *rest = body
        if kind == _REPLY and not rest:
            return ProbeReply(node, number, _parse_path(path))
        if kind == _REQUEST and len(rest) == 1 and len(rest[0]) <= _MAX_LOST_PATHS:
            return ProbeRequest(node, number, _parse_path(path), frozenset(map(_parse_path, rest[0])))
    except ValueError, TypeError:
        pass
    raise DatagramRefused("malformed", "invalid probe")


def _parse_path(raw: object) -> NetworkPath:
    """Parse a network path from JSON. Raise ``ValueError`` if it is malformed."""
    if isinstance(raw, list) and [type(part) for part in raw] == [str, int, bool]:
        store, network, large = raw
        if len(store) <= 255 and store.isprintable() and 0 <= network < 256:
            return NetworkPath(store, network, large)
    raise ValueError("invalid network path")
