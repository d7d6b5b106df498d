"""Lease datagrams: keep-alives (guard to stores), grants and hints (store to guard).

Layout, big endian: magic ``HSL``, format 2, kind, length of the node's name, tag of the cluster id (8 bytes), sequence
number, nonce, name, JSON body, HMAC-SHA256 cut to 16 bytes over all before it. Everything that decides whether a
datagram is worth parsing stands in the fixed header; the body is parsed only after the HMAC was right.
"""

from __future__ import annotations

import functools
import hashlib
import hmac
import json
import math
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from hasys.lease.reading import MAX_TEXT_CHARS, MICROS_PER_SECOND, JsonDecoder
from hasys.lease.reading import DatagramRefused as DatagramRefused
from hasys.model.buckets import to_hex
from hasys.model.errors import Refused
from hasys.model.networks import InterfaceFault

MAX_DATAGRAM_BYTES = 60_000
"""Bytes; longer datagrams are refused before anything is read."""
MAC_LENGTH = 16
_HEADER = struct.Struct(">3sBBB8sQQ")
_MAGIC, _FORMAT = b"HSL", 2
_KEEPALIVE, _GRANT, _HINT = 1, 2, 3
_MIN_DATAGRAM_BYTES = _HEADER.size + 1 + MAC_LENGTH
_MAX_NETWORKS = 32
_NO_FARMS: list[Any] = [0, []]

GroupEpoch = tuple[str, int]
"""(group, epoch)"""
InstanceReport = tuple[str, int, int, bool]
"""(seat of a farm, its open buckets, those given away while clients had connections, whether its application works)"""
BucketShare = tuple[str, int, int]
"""(seat of a farm, buckets that it may open, those of them that no other living node has connections of)"""


DISK_FAILURE_PREFIX = "disk: "
"""How the note begins that a store leaves for its guard when it ended because its disk takes no writes."""


@dataclass(frozen=True, slots=True)
class GuardHealth:
    """What a guard says about itself; for display and placement, never for authority."""

    armed: bool = True
    """The gate and what else fencing needs are in place."""
    watchdog: str = "none"
    lag: float = 0.0
    """Seconds by which the guard woke late, worst of the last minute."""
    agent_connected: bool = False
    """The agent is connected."""
    version: str = ""
    message: str = ""
    """Why it is not armed, or why it last fenced."""
    networks: tuple[InterfaceFault, ...] = ()
    """Interfaces that are not well, as the agent told."""
    disk_failed: bool = False
    """The store ended because its disk takes no writes; ``message`` has its words."""

    @property
    def watchdog_timeout(self) -> float:
        """Seconds of the armed watchdog, which is told as ``NAME 10s``; 0 for ``none``."""
        timeout = self.watchdog.rpartition(" ")[2]
        try:
            return max(0.0, float(timeout.removesuffix("s"))) if timeout.endswith("s") else 0.0
        except ValueError:
            return 0.0


UNKNOWN_HEALTH = GuardHealth(armed=False)
"""Of a guard that said nothing yet."""


@dataclass(frozen=True, slots=True)
class KeepAlive:
    """ "I am here, this is what I hold, this is what I let go of." """

    cluster: str
    node: str
    boot: str
    """New for each start of the guard: orders ``seq``, and binds ``released`` to the guard that promised it."""
    seq: int
    """Grows by one with each keep-alive of this boot."""
    nonce: int
    """64 random bits; a grant that echoes them is counted from before this keep-alive was sent."""
    confirmed: tuple[int, int] | None
    """Newest grant received: (term, sequence number it echoed)."""
    confirmed_age: float | None
    """Seconds, on the guard's clock, since that grant arrived."""
    held: tuple[GroupEpoch, ...] = ()
    """Named by a grant that had not ended when this was sent."""
    released: tuple[GroupEpoch, ...] = ()
    """Floors: this guard never acts again for the group at this epoch or a lower one. Durable before it is said."""
    health: GuardHealth = UNKNOWN_HEALTH
    overrides: tuple[tuple[str, int, bool], ...] = ()
    """Held by an operator's oath, not by a grant (docs/decisions/0005): (group, epoch that no leader gave, whether it
    still renews itself because no leader has answered)."""
    retained: tuple[GroupEpoch, ...] | None = None
    """Where tokens decide (``hasys.lease.rights``): every group that this node may still act for, or may start again by
    itself, with its epoch. None: leases decide."""
    policy: str = ""
    """With ``retained``: the policy of two nodes that this guard follows; empty: safe."""
    lingering: tuple[tuple[str, int, bool], ...] = ()
    """What may still run or be mounted here, granted or not: (group, epoch, whether it is being given up)."""
    cannot_self_fence: bool = False
    """This machine does not end by itself when it can neither hear a leader nor let go of a disk."""
    instances: tuple[InstanceReport, ...] = ()
    share_seq: int = 0
    """``Grant.share_seq`` of the newest grant of buckets that was taken in the term of ``confirmed``; 0: none."""


@dataclass(frozen=True, slots=True)
class Grant:
    """Authority for the groups it names, until ``send time of the echoed keep-alive - age + ttl`` (guard's clock)."""

    cluster: str
    leader: str
    term: int
    node: str
    seq: int
    """Of the keep-alive it echoes."""
    nonce: int
    version: int
    """Index of the leader's applied state."""
    age: float
    """Seconds from ``t_q`` to the making of this grant, on the leader's clock."""
    ttl: float
    groups: tuple[tuple[str, int, int], ...] = ()
    """(group, epoch, version of its resources) that this node may act for."""
    withheld: tuple[GroupEpoch, ...] = ()
    """Belong to this node, but may not be named now: what it holds of them stays until its own end."""
    probe: bool = False
    """Nothing is named because this node confirmed no grant for ``leader_fallback``: confirm this one at once."""
    keepalive: float = 0.0
    """Seconds between keep-alives that the leader's timing asks for; 0: as before."""
    fence_budget: float = 0.0
    """Seconds before the end at which the guard must begin to give up; 0: as before."""
    continued: tuple[GroupEpoch, ...] = ()
    """Sworn groups that the leader takes over: from now on they live by its grants alone. And earlier epochs of groups
    that it names: the node never left them, what runs goes on."""
    share_seq: int = 0
    """Grows with each grant of this term that speaks of buckets; 0: this one does not, what is open stays open."""
    shares: tuple[BucketShare, ...] = ()
    """What may be open of farms. Of any other seat nothing may."""

    @property
    def epoch(self) -> int:
        """Epoch of the node's lease: the term of the leader that grants it."""
        return self.term


@dataclass(frozen=True, slots=True)
class LeaderHint:
    """From a store that does not lead: who does, as far as it knows. Only makes the guard ask again sooner."""

    cluster: str
    node: str
    seq: int
    nonce: int
    leader: str
    """Empty: not known."""


LeaseMessage = KeepAlive | Grant | LeaderHint


def derive_key(cluster_secret: bytes, node: str) -> bytes:
    """The key of one node's datagrams, from the cluster's lease secret (32 bytes)."""
    return hmac.digest(cluster_secret, b"hasys lease key 1\0" + node.encode(), "sha256")


def parse_secret(content: bytes) -> bytes:
    """The content of lease.secret or node.secret: 64 hex digits. Raises :class:`hasys.model.errors.Refused`."""
    try:
        secret = bytes.fromhex(content.decode("ascii").strip())
    except ValueError:
        secret = b""
    if len(secret) != 32:
        raise Refused("secret: expected 64 hexadecimal digits, as 'hasys init' writes them")
    return secret


@functools.lru_cache(maxsize=8)
def cluster_tag(cluster: str) -> bytes:
    """Eight bytes that tell clusters apart before any key is looked up."""
    return hashlib.sha256(cluster.encode()).digest()[:8]


def encode(message: LeaseMessage, key: bytes) -> bytes:
    """The datagram. Raises :class:`DatagramRefused` (``too-long``) when it would exceed :data:`MAX_DATAGRAM_BYTES`."""
    kind, body = _encode_body(message)
    name = message.node.encode()
    header = _HEADER.pack(_MAGIC, _FORMAT, kind, len(name), cluster_tag(message.cluster), message.seq, message.nonce)
    signed = header + name + json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode()
    if len(signed) + MAC_LENGTH > MAX_DATAGRAM_BYTES:
        raise DatagramRefused("too-long", f"{len(signed) + MAC_LENGTH} bytes to send, at most {MAX_DATAGRAM_BYTES}")
    return signed + compute_mac(key, signed)


def decode(datagram: bytes, cluster: str, key_of: Callable[[str], bytes | None]) -> LeaseMessage:
    """The message, verified. ``key_of`` gives a node's key, or None for a node that is no member.

    Raises :class:`DatagramRefused` with reason ``too-long``, ``not-ours``, ``foreign-cluster``, ``unknown-node``,
    ``wrong-key`` or ``malformed``; nothing else, whatever the bytes are.
    """
    if len(datagram) > MAX_DATAGRAM_BYTES:
        raise DatagramRefused("too-long", f"{len(datagram)} bytes, at most {MAX_DATAGRAM_BYTES}")
    if len(datagram) < _MIN_DATAGRAM_BYTES or datagram[:4] != _MAGIC + bytes((_FORMAT,)):
        raise DatagramRefused("not-ours")
    _, _, kind, length, tag, seq, nonce = _HEADER.unpack_from(datagram)
    if tag != cluster_tag(cluster):
        raise DatagramRefused("foreign-cluster")
    node, body = verify_signed(datagram, _HEADER.size, length, key_of)
    return _BodyDecoder(cluster, node, seq, nonce, body).message(kind)


def verify_signed(datagram: bytes, start: int, length: int, key_of: Callable[[str], bytes | None]) -> tuple[str, Any]:
    """The node that signed a datagram, whose name of that length begins there, and the JSON that follows."""
    end = start + length
    if length == 0 or end + MAC_LENGTH > len(datagram):
        raise DatagramRefused("malformed", "length of the name")
    node = datagram[start:end].decode("utf-8", "replace")
    key = key_of(node)
    if key is None:
        raise DatagramRefused("unknown-node")
    if not hmac.compare_digest(compute_mac(key, datagram[:-MAC_LENGTH]), datagram[-MAC_LENGTH:]):
        raise DatagramRefused("wrong-key", node)
    try:
        return node, json.loads(datagram[end:-MAC_LENGTH])
    except (ValueError, RecursionError):
        raise DatagramRefused("malformed", "body is no JSON") from None


@functools.lru_cache(maxsize=256)
def _keyed_hmac(key: bytes) -> hmac.HMAC:
    """HMAC-SHA-256 (RFC 2104) that has taken the key in: to look the digest up anew is most of a cold one's cost."""
    return hmac.new(key, digestmod="sha256")


def compute_mac(key: bytes, signed: bytes) -> bytes:
    """The signature at the end of a datagram."""
    code = _keyed_hmac(key).copy()
    code.update(signed)
    return code.digest()[:MAC_LENGTH]


def _encode_body(message: LeaseMessage) -> tuple[int, list[Any]]:
    if isinstance(message, KeepAlive):
        h = message.health
        confirmed = (
            None if message.confirmed is None else [*message.confirmed, _ceil_micros(message.confirmed_age or 0.0)]
        )
        health: list[Any] = [
            h.armed,
            _sanitize(h.watchdog),
            _ceil_micros(h.lag),
            h.agent_connected,
            _sanitize(h.version),
            _sanitize(h.message),
        ]
        if h.networks or h.disk_failed:  # left out else: stores of a version that does not know it understand the rest
            health.append([_encode_fault(fault) for fault in h.networks[:_MAX_NETWORKS]])
        if h.disk_failed:
            health.append(True)
        optional: list[Any] = (
            []
            if message.retained is None
            else [message.retained, message.policy]
            if message.policy
            else [message.retained]
        )
        if message.lingering or message.cannot_self_fence:
            optional = [message.retained, message.policy, message.lingering, message.cannot_self_fence]
        if message.instances or message.share_seq:
            instances = [
                [instance, to_hex(opened), to_hex(draining), ready]
                for instance, opened, draining, ready in message.instances
            ]
            optional = [
                message.retained,
                message.policy,
                message.lingering,
                message.cannot_self_fence,
                [message.share_seq, instances],
            ]
        return _KEEPALIVE, [
            message.boot,
            confirmed,
            message.held,
            message.released,
            health,
            message.overrides,
            *optional,
        ]
    if isinstance(message, Grant):
        times = [
            _ceil_micros(message.age),
            _floor_micros(message.ttl),
            _ceil_micros(message.keepalive),
            _ceil_micros(message.fence_budget),
        ]
        shares = [[instance, to_hex(owned), to_hex(exclusive)] for instance, owned, exclusive in message.shares]
        farms = [[message.share_seq, shares]] if message.share_seq else []
        return _GRANT, [
            message.leader,
            message.term,
            message.version,
            times,
            message.groups,
            message.withheld,
            message.probe,
            message.continued,
            *farms,
        ]
    return _HINT, [message.leader]


def _sanitize(text: str) -> str:
    """Free text as a receiver accepts it: one printable, bounded line."""
    return "".join(c if c.isprintable() else " " for c in text[:MAX_TEXT_CHARS])


def _encode_fault(fault: InterfaceFault) -> list[Any]:
    return [_sanitize(fault.interface), int(fault.fault), _sanitize(fault.text), fault.unheard, fault.gateway]


def _ceil_micros(seconds: float) -> int:
    """Microseconds, rounded against the guard: an age, a delay."""
    return math.ceil(seconds * MICROS_PER_SECOND)


def _floor_micros(seconds: float) -> int:
    """Microseconds, rounded against the guard: a life."""
    return math.floor(seconds * MICROS_PER_SECOND)


class _BodyDecoder(JsonDecoder):
    """Makes the message of one JSON body."""

    def __init__(self, cluster: str, node: str, seq: int, nonce: int, body: object) -> None:
        self.cluster, self.node, self.seq, self.nonce, self.body = cluster, node, seq, nonce, body

    def message(self, kind: int) -> LeaseMessage:
        if kind == _KEEPALIVE:
            return self.keepalive()
        if kind == _GRANT:
            return self.grant()
        if kind == _HINT:
            (leader,) = self.fixed_list(self.body, 1)
            return LeaderHint(self.cluster, self.node, self.seq, self.nonce, self.text(leader))
        return self.refuse("kind")

    def keepalive(self) -> KeepAlive:
        """What older versions leave out at the end is as it was with them."""
        boot, confirmed, held, released, health, overrides, retained, policy, lingering, cannot_self_fence, farms = (
            self.fixed_list(self.body, 11, None, "", [], False, _NO_FARMS)
        )
        share_seq, instances = self.fixed_list(farms, 2)
        armed, watchdog, lag, agent, version, message, networks, disk_failed = self.fixed_list(health, 8, [], False)
        term, seq, micros = (0, 0, 0) if confirmed is None else map(self.number, self.fixed_list(confirmed, 3))
        return KeepAlive(
            self.cluster, self.node, self.text(boot), self.seq, self.nonce,
            None if confirmed is None else (term, seq), None if confirmed is None else micros / MICROS_PER_SECOND,
            self.rows(held, self.number), self.rows(released, self.number),
            GuardHealth(
                self.flag(armed), self.text(watchdog), self.seconds(lag), self.flag(agent), self.text(version),
                self.text(message), self.interface_faults(networks), self.flag(disk_failed),
            ),
            self.rows(overrides, self.number, self.flag), None if retained is None else self.rows(retained, self.number),
            self.text(policy), self.rows(lingering, self.number, self.flag), self.flag(cannot_self_fence),
            self.rows(instances, self.buckets, self.buckets, self.flag), self.number(share_seq),
        )  # fmt: skip

    def grant(self) -> Grant:
        leader, term, version, times, groups, withheld, probe, continued, farms = self.fixed_list(
            self.body, 9, _NO_FARMS
        )
        share_seq, shares = self.fixed_list(farms, 2)
        age, ttl, keepalive, fence_budget = (self.seconds(t) for t in self.fixed_list(times, 4))
        return Grant(
            self.cluster, self.text(leader), self.number(term), self.node, self.seq, self.nonce, self.number(version),
            age, ttl, self.rows(groups, self.number, self.number), self.rows(withheld, self.number), self.flag(probe),
            keepalive, fence_budget, self.rows(continued, self.number),
            self.number(share_seq), self.rows(shares, self.buckets, self.buckets),
        )  # fmt: skip
