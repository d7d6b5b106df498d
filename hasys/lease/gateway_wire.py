"""The datagrams that the two guards send under the ``gateway`` policy (docs/development/architecture/pairs.md).

A datagram must fit into one packet, because a packet socket does not reassemble fragments. Groups are therefore
identified by a hash of their name.

======  =====================================================================================================
Bytes   Content
======  =====================================================================================================
4       :data:`MAGIC`
8       the hash of the cluster ID
8       the hash of the sender's name
1       the kind: 1 for a heartbeat, 2 for an echo
n       a heartbeat: its fixed fields, then 8 bytes per group; an echo: its nonce, then padding
16      the beginning of the HMAC-SHA256 of all preceding bytes
======  =====================================================================================================
"""

import hashlib
import hmac
import struct
from collections.abc import Mapping
from dataclasses import field
from enum import IntFlag
from functools import lru_cache

from hasys.lease.wire import DatagramRefused
from hasys.model import key_generation
from hasys.model.gateway_limits import MAX_GROUPS
from hasys.model.node_fault import NodeFault
from hasys.model.value_class import value_class

MAGIC = b"HSGW"
MAX_TTL_SECONDS = 3_600.0
_HEADER = struct.Struct("!4s8s8sB")
_HEARTBEAT = struct.Struct("!QQQQQd6sBB")
_GROUP = struct.Struct("!7sB")
_ECHO = struct.Struct("!Q")
_HEARTBEAT_KIND, _ECHO_KIND = 1, 2
_SIGNATURE_BYTES = 16
_HAS_LEASE, _HAS_ECHOES, _TRUNCATED, _LOSSY = 1, 2, 4, 64
_FAULT_SHIFT, _FAULT_MASK = 3, 7
NO_ROUTER = bytes(6)
"""The MAC address that a node reports while it does not know its router."""


class GroupState(IntFlag):
    """What the sender of a heartbeat has to do with a group."""

    RETAINED = 1
    """It has a token or a record, or holds the group or is fencing it."""
    RECORD = 2
    """It has a sole-owner record."""
    RUNNING = 4
    """It has permitted the group's resources to run."""
    TAKEN_OVER = 8
    """It holds the group by a takeover or a quorum override that no leader has adopted."""
    OFFERED = 16
    """It is the Active, and lets the receiver take the group over."""
    WANTED = 32
    """It is the Standby, and could take the group over."""
    STANDALONE = 64
    """Its replica may have acknowledged writes that the receiver's replica lacks."""
    YIELD = 128
    """With ``WANTED``, it accepts the group from a receiver that has a fault. With ``RETAINED``, it has yielded it."""


ACCEPTED, YIELDED = GroupState.WANTED | GroupState.YIELD, GroupState.RETAINED | GroupState.YIELD


@value_class
class Heartbeat:
    """One guard's message to the other. A nonce of 0 means that there is none."""

    boot: int
    """A random number that is different for each start of the guard."""
    seq: int
    nonce: int
    quoted: int
    """The nonce of the last heartbeat that the sender received."""
    answered: int
    """The nonce of the last heartbeat that the sender applied."""
    ttl: float
    """The duration of the lease that the sender derives from an answer to this heartbeat."""
    router: bytes
    """The MAC address of the sender's router."""
    has_lease: bool
    has_echoes: bool
    groups: Mapping[bytes, GroupState] = field(default_factory=dict)
    """The state of each group, by :func:`group_key`."""
    is_truncated: bool = False
    """Whether the sender retains groups that are not listed."""
    fault: NodeFault = NodeFault.NONE
    is_lossy: bool = False

    def state_of(self, group: str) -> GroupState:
        """Return the sender's state of a group. It may retain a group that a truncated heartbeat omits."""
        return self.groups.get(group_key(group), GroupState.RETAINED if self.is_truncated else GroupState(0))


@value_class
class Echo:
    """A guard's message to itself through the router."""

    nonce: int


@lru_cache(maxsize=4 * MAX_GROUPS)
def group_key(group: str) -> bytes:
    """Return the seven bytes that identify a group in a heartbeat."""
    return _name_hash(group)[:7]


def is_echo(data: bytes) -> bool:
    """Return whether a datagram claims to be an echo. This does not verify it."""
    return len(data) >= _HEADER.size and data[_HEADER.size - 1] == _ECHO_KIND


def _name_hash(name: str) -> bytes:
    return hashlib.sha256(name.encode()).digest()[:8]


class GatewayCodec:
    """Encodes and verifies the datagrams of one node. ``secret`` is the lease secret, which both nodes have."""

    def __init__(self, cluster: str, node: str, peer: str, secret: bytes) -> None:
        self._cluster, self._node, self._peer = _name_hash(cluster), _name_hash(node), _name_hash(peer)
        self._key = hmac.digest(secret, b"hasys gateway heartbeats", "sha256")
        self._first_generation = cluster, self._key

    def set_key_generation(self, generation: int) -> None:
        """Use this key generation. Heartbeats of any other one belong to another cluster, and are no sign of life."""
        cluster, key = self._first_generation
        self._cluster = _name_hash(f"{cluster}/{generation}" if generation else cluster)
        self._key = key_generation.bind_key(key, generation)

    def encode_heartbeat(self, heartbeat: Heartbeat) -> bytes:
        flags = (
            _HAS_LEASE * heartbeat.has_lease + _HAS_ECHOES * heartbeat.has_echoes + _TRUNCATED * heartbeat.is_truncated
        )
        flags |= heartbeat.fault << _FAULT_SHIFT | _LOSSY * heartbeat.is_lossy
        body = _HEARTBEAT.pack(
            heartbeat.boot, heartbeat.seq, heartbeat.nonce, heartbeat.quoted, heartbeat.answered, heartbeat.ttl,
            heartbeat.router, flags, len(heartbeat.groups),
        )  # fmt: skip
        return self._sign(_HEARTBEAT_KIND, body + b"".join(_GROUP.pack(*entry) for entry in heartbeat.groups.items()))

    def encode_echo(self, echo: Echo, size: int) -> bytes:
        """Encode an echo of ``size`` bytes, so that a path that drops the heartbeat for its size drops the echo too."""
        return self._sign(_ECHO_KIND, _ECHO.pack(echo.nonce).ljust(size - _HEADER.size - _SIGNATURE_BYTES, b"\0"))

    def decode(self, data: bytes) -> Heartbeat | Echo:
        """Return a heartbeat of the peer or an echo of this node, or raise :class:`DatagramRefused`.

        The reason is ``peer-key`` for a heartbeat that names the peer as its sender but cannot be verified.
        """
        if len(data) < _HEADER.size + _ECHO.size + _SIGNATURE_BYTES:
            raise DatagramRefused("malformed")
        magic, cluster, sender, kind = _HEADER.unpack_from(data)
        if (magic, cluster) != (MAGIC, self._cluster):
            raise DatagramRefused("other-cluster")
        if (kind, sender) not in ((_HEARTBEAT_KIND, self._peer), (_ECHO_KIND, self._node)):
            raise DatagramRefused("unknown-node")
        signed, signature = data[:-_SIGNATURE_BYTES], data[-_SIGNATURE_BYTES:]
        if not hmac.compare_digest(signature, self._signature(signed)):
            raise DatagramRefused("peer-key" if kind == _HEARTBEAT_KIND else "malformed")
        body = signed[_HEADER.size :]
        return Echo(_ECHO.unpack_from(body)[0]) if kind == _ECHO_KIND else _decode_heartbeat(body)

    def _sign(self, kind: int, body: bytes) -> bytes:
        signed = _HEADER.pack(MAGIC, self._cluster, self._node, kind) + body
        return signed + self._signature(signed)

    def _signature(self, signed: bytes) -> bytes:
        return hmac.digest(self._key, signed, "sha256")[:_SIGNATURE_BYTES]


def _decode_heartbeat(body: bytes) -> Heartbeat:
    """Decode the body of a heartbeat. Bytes after the groups are ignored, so that a later version can add fields."""
    try:
        boot, seq, nonce, quoted, answered, ttl, router, flags, count = _HEARTBEAT.unpack_from(body)
        entries = [_GROUP.unpack_from(body, _HEARTBEAT.size + index * _GROUP.size) for index in range(count)]
    except struct.error:
        raise DatagramRefused("malformed") from None
    if not 0 < ttl <= MAX_TTL_SECONDS:
        raise DatagramRefused("malformed")
    return Heartbeat(
        boot, seq, nonce, quoted, answered, ttl, router, bool(flags & _HAS_LEASE), bool(flags & _HAS_ECHOES),
        {key: GroupState(state) for key, state in entries}, bool(flags & _TRUNCATED),
        NodeFault(flags >> _FAULT_SHIFT & _FAULT_MASK), bool(flags & _LOSSY),
    )  # fmt: skip
