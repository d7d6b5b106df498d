"""Which stores answer a guard, over which network, with small packets and with the largest: questions and echoes.

Beside the keep-alives, so that nothing of them depends on it. A guard asks every store of another machine; the store
sends the question back, as long as it came. Each question tells which others went unanswered: so a store that hears a
guard knows what that guard does not hear, its own leader's silence included. This is for placement, names and messages;
nothing here gives or takes authority.

Layout, big endian: magic ``HSP1``, kind, length of the node's name, tag of the cluster id (8 bytes), number, name, JSON
body, spaces up to the wanted length, HMAC-SHA256 cut to 16 bytes over all before it.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from hasys.lease.wire import MAC_LENGTH, MAX_DATAGRAM_BYTES, DatagramRefused, cluster_tag, compute_mac, verify_signed

MAGIC = b"HSP1"
_HEADER = struct.Struct(">4sBB8sQ")
_REQUEST, _REPLY = 1, 2
_MAX_LOST_PATHS = 256
"""Unanswered questions that are told."""


class NetworkPath(NamedTuple):
    """To a store of another machine, as one guard goes."""

    store: str
    network: int
    """Place of the address in the store's list."""
    large: bool = False
    """With a packet as long as the network is said to carry."""


@dataclass(frozen=True, slots=True)
class ProbeRequest:
    """Asked on one way; ``lost``: the ways on which the last questions had no answer."""

    node: str
    number: int
    path: NetworkPath
    lost: frozenset[NetworkPath] = frozenset()


@dataclass(frozen=True, slots=True)
class ProbeReply:
    """The answer to the question with that number."""

    node: str
    number: int
    path: NetworkPath


def encode(message: ProbeRequest | ProbeReply, cluster: str, key: bytes, length: int = 0) -> bytes:
    """The datagram, at least ``length`` bytes long."""
    lost = [sorted(message.lost)[:_MAX_LOST_PATHS]] if isinstance(message, ProbeRequest) else []
    kind = _REQUEST if lost else _REPLY
    name = message.node.encode()
    signed = _HEADER.pack(MAGIC, kind, len(name), cluster_tag(cluster), message.number) + name
    signed += json.dumps([message.path, *lost], separators=(",", ":")).encode()
    signed = signed.ljust(min(length, MAX_DATAGRAM_BYTES) - MAC_LENGTH)
    return signed + compute_mac(key, signed)


def decode(datagram: bytes, cluster: str, key_of: Callable[[str], bytes | None]) -> ProbeRequest | ProbeReply:
    """The message, verified. Raises :class:`DatagramRefused` and nothing else, whatever the bytes are."""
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
    except (ValueError, TypeError):
        pass
    raise DatagramRefused("malformed", "a probe")


def _parse_path(raw: object) -> NetworkPath:
    """Raises ValueError."""
    if isinstance(raw, list) and [type(part) for part in raw] == [str, int, bool]:
        store, network, large = raw
        if len(store) <= 255 and store.isprintable() and 0 <= network < 256:
            return NetworkPath(store, network, large)
    raise ValueError("no way")
