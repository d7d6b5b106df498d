"""The wire format of lease datagrams: keep-alives from guard to store, and grants and hints from store to guard.

The layout is big-endian: the magic ``HSL``, the format version 2, the kind, the length of the node name, the tag of the
cluster ID (8 bytes), the sequence number, the nonce, the name, the JSON body, and an HMAC-SHA256 of all preceding
bytes, truncated to 16 bytes. The fixed header has everything needed to decide whether a datagram is worth parsing. The
body is parsed only after the HMAC has been verified.
"""

import functools
import hashlib
import hmac
import json
import math
import operator
import struct
from collections.abc import Callable
from typing import Any, NoReturn

from hasys.model.errors import Refused
from hasys.model.farm_bucket_sets import from_hex, to_hex
from hasys.model.lease_secrets import derive_key as derive_key
from hasys.model.lease_secrets import parse_secret as parse_secret
from hasys.model.network_faults import FaultLevel, InterfaceFault, restore_link_fault_code
from hasys.model.value_class import value_class

MAX_DATAGRAM_BYTES = 60_000
"""Longer datagrams are refused before any parsing."""
MAC_LENGTH = 16
_HEADER = struct.Struct(">3sBBB8sQQ")
_MAGIC, _FORMAT = b"HSL", 2
_KEEPALIVE, _GRANT, _HINT = 1, 2, 3
_MIN_DATAGRAM_BYTES = _HEADER.size + 1 + MAC_LENGTH
_MAX_NETWORKS = 32
_NO_FARMS: list[Any] = [0, []]
_JSON_ENCODER = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, check_circular=False)

GroupEpoch = tuple[str, int]
"""A group name and an epoch."""
InstanceReport = tuple[str, int, int, bool]
"""A farm instance, its open buckets, its draining buckets, and whether its application is ready.

A bucket is draining if it was given away while clients had connections.
"""
BucketShare = tuple[str, int, int]
"""A farm instance, the buckets that it may open, and those of them in which no other live node has connections."""


DISK_FAILURE_PREFIX = "disk: "
"""The prefix of the message that a store leaves for its guard when it exits because its disk rejects writes."""
MAX_TEXT_CHARS = 1_000
"""The maximum length of a string in a datagram."""
MICROS_PER_SECOND = 1_000_000
"""Datagrams carry durations in microseconds."""
_MAX_GROUPS = 2_000


class DatagramRefused(Refused):
    """The only error that a bad datagram causes.

    ``reason`` is one of a few fixed keywords and is used as a counter key.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"lease datagram refused: {reason}{': ' if detail else ''}{detail}")
        self.reason = reason


@value_class
class GuardHealth:
    """A guard's report on its own health. It is used for display and placement, and never confers a right."""

    armed: bool = True
    """Whether the address filter and everything else that fencing needs are in place."""
    watchdog: str = "none"
    lag: float = 0.0
    """The guard's worst wake-up delay in the last minute, in seconds."""
    agent_connected: bool = False
    """Whether the agent is connected."""
    version: str = ""
    message: str = ""
    """Why the guard is not armed, or why it last fenced."""
    networks: tuple[InterfaceFault, ...] = ()
    """The unhealthy interfaces, as the agent reported them."""
    disk_failed: bool = False
    """Whether the store exited because its disk rejects writes. ``message`` then has the store's explanation."""
    takeover_groups: tuple[str, ...] | None = None
    """The groups that this guard would take over without a leader, or None if it does not report them."""

    @property
    def watchdog_timeout(self) -> float:
        """The timeout of the armed watchdog in seconds, parsed from the form ``NAME 10s``. It is 0 for ``none``."""
        timeout = self.watchdog.rpartition(" ")[2]
        try:
            return max(0.0, float(timeout.removesuffix("s"))) if timeout.endswith("s") else 0.0
        except ValueError:
            return 0.0


UNKNOWN_HEALTH = GuardHealth(armed=False)
"""The health of a guard that has not reported yet."""


@value_class
class KeepAlive:
    """A guard's periodic report that it is alive, which groups it holds, and which it has released."""

    cluster: str
    node: str
    boot: str
    """An ID that changes with each start of the guard. It scopes ``seq`` and ties ``released`` to that guard."""
    seq: int
    """The sequence number, which increases by one with each keep-alive of this boot."""
    nonce: int
    """64 random bits. A grant that echoes them is counted from just before this keep-alive was sent."""
    confirmed: tuple[int, int] | None
    """The term of the newest grant received, and the sequence number that it echoed."""
    confirmed_age: float | None
    """The seconds on the guard's clock since that grant arrived."""
    held: tuple[GroupEpoch, ...] = ()
    """The groups named by a grant that was still valid when this keep-alive was sent."""
    released: tuple[GroupEpoch, ...] = ()
    """The released epochs. This guard never again acts for a group at the given epoch or a lower one.

    Each entry is persisted before it is reported.
    """
    health: GuardHealth = UNKNOWN_HEALTH
    overrides: tuple[tuple[str, int, bool], ...] = ()
    """The groups held by a quorum override instead of a grant (docs/development/architecture/leases.md).

    Each entry has the group, an epoch that no leader assigned, and whether the override still renews itself because no
    leader has answered.
    """
    retained: tuple[GroupEpoch, ...] | None = None
    """Every group, with its epoch, that this node may still act for or may restart by itself.

    It is set only if the policy uses ownership tokens (``hasys.lease.group_hold_rules``), and is None if leases alone
    decide.
    """
    policy: str = ""
    """The two-node policy that this guard follows, if ``retained`` is set. An empty string means ``safe``."""
    lingering: tuple[tuple[str, int, bool], ...] = ()
    """The groups that may still be running or mounted on the node, whether or not they are granted.

    Each entry has the group, its epoch, and whether it is being given up.
    """
    cannot_self_fence: bool = False
    """Whether the machine does not reset itself when it can neither reach a leader nor release a disk."""
    instances: tuple[InstanceReport, ...] = ()
    share_seq: int = 0
    """The ``Grant.share_seq`` of the newest grant of buckets accepted in the term of ``confirmed``, or 0 if none."""
    frozen: tuple[str, ...] = ()
    """The groups whose programs are frozen (:mod:`hasys.lease.frozen_groups`). They are neither held nor lingering."""
    override_age: float | None = None
    """The seconds since this guard started or last had a quorum override or a takeover."""


@value_class
class Grant:
    """Permission for a node to act for the named groups.

    It is valid until ``send time of the echoed keep-alive - age + ttl`` on the guard's clock.
    """

    cluster: str
    leader: str
    term: int
    node: str
    seq: int
    """The sequence number of the echoed keep-alive."""
    nonce: int
    version: int
    """The index of the leader's applied state."""
    age: float
    """The seconds on the leader's clock from ``t_q`` until this grant was built."""
    ttl: float
    groups: tuple[tuple[str, int, int], ...] = ()
    """The group, epoch and resources version of each group that the node may act for."""
    withheld: tuple[GroupEpoch, ...] = ()
    """The groups that are assigned to the node, or that it has taken over, but that cannot be granted now.

    An existing right lasts until it expires.
    """
    probe: bool = False
    """Whether the grant names nothing because the node has confirmed no grant within ``leader_fallback``.

    The guard should confirm a probe immediately.
    """
    keepalive: float = 0.0
    """The keep-alive interval in seconds that the leader's timing requires, or 0 to leave it unchanged."""
    fence_budget: float = 0.0
    """The seconds before expiry at which the guard must start to give up, or 0 to leave it unchanged."""
    continued: tuple[GroupEpoch, ...] = ()
    """The epochs that the node may continue to run although ``groups`` does not name them.

    These are quorum overrides that the leader adopts, which from now on depend on its grants alone, and earlier epochs
    of named groups that the node never stopped running.
    """
    share_seq: int = 0
    """A number that increases with each grant of buckets in this term.

    It is 0 if this grant does not concern buckets, in which case open buckets stay open.
    """
    shares: tuple[BucketShare, ...] = ()
    """The buckets that each farm instance may have open. An instance that is not listed may have none open."""
    is_peer_off: bool = False
    """Whether the grant rests on a confirmation that the other of two nodes is off, instead of that node's report."""
    undisputed: float | None = None
    """The seconds, on the leader's clock, for which no other node has run a group on its own authority.

    It is set only for a guard with frozen groups.
    """
    replaceable: tuple[str, ...] = ()
    """The groups to fence if the agent is lost. A guard that omits ``override_age`` would refuse this field."""
    replaceable_after_crash: tuple[str, ...] = ()
    """Likewise, the groups to fence only if one of their programs has ended too."""

    @property
    def is_dismissal(self) -> bool:
        """Whether the receiver itself counts as off, and must give up every right. Other probes lack that flag."""
        return self.probe and self.is_peer_off

    @property
    def epoch(self) -> int:
        """The epoch of the node's lease, which is the term of the granting leader."""
        return self.term


@value_class
class LeaderHint:
    """The reply of a store that is not the leader, naming the leader if it is known.

    Its only effect is that the guard sends its next keep-alive sooner.
    """

    cluster: str
    node: str
    seq: int
    nonce: int
    leader: str
    """The name of the leader, or "" if it is unknown."""


LeaseMessage = KeepAlive | Grant | LeaderHint


@functools.lru_cache(maxsize=256)
def cluster_tag(cluster: str) -> bytes:
    """Return eight bytes that identify the cluster, so that foreign datagrams are rejected before any key lookup."""
    return hashlib.sha256(cluster.encode()).digest()[:8]


def encode_json(body: object) -> bytes:
    """Return the compact JSON of a datagram's body. ``json.dumps`` would create an encoder for each datagram."""
    return _JSON_ENCODER.encode(body).encode()


def encode(message: LeaseMessage, key: bytes) -> bytes:
    """Return the signed datagram. Raise :class:`DatagramRefused` (``too-long``) above :data:`MAX_DATAGRAM_BYTES`."""
    kind, body = _encode_body(message)
    name = message.node.encode()
    header = _HEADER.pack(_MAGIC, _FORMAT, kind, len(name), cluster_tag(message.cluster), message.seq, message.nonce)
    signed = header + name + encode_json(body)
    if len(signed) + MAC_LENGTH > MAX_DATAGRAM_BYTES:
        raise DatagramRefused("too-long", f"{len(signed) + MAC_LENGTH} bytes to send, at most {MAX_DATAGRAM_BYTES}")
    return signed + compute_mac(key, signed)


def decode(datagram: bytes, cluster: str, key_of: Callable[[str], bytes | None]) -> LeaseMessage:
    """Verify and decode a datagram. ``key_of`` returns a node's key, or None if the node is not a member.

    Raise :class:`DatagramRefused` with the reason ``too-long``, ``not-ours``, ``foreign-cluster``, ``unknown-node``,
    ``wrong-key`` or ``malformed``. No input causes any other exception.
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
    """Verify the signature of a datagram, and return the signing node and the parsed JSON body.

    The node name has ``length`` bytes and begins at offset ``start``. The body follows it.
    """
    end = start + length
    if length == 0 or end + MAC_LENGTH > len(datagram):
        raise DatagramRefused("malformed", "invalid name length")
    node = datagram[start:end].decode("utf-8", "replace")
    key = key_of(node)
    if key is None:
        raise DatagramRefused("unknown-node")
    if not hmac.compare_digest(compute_mac(key, datagram[:-MAC_LENGTH]), datagram[-MAC_LENGTH:]):
        raise DatagramRefused("wrong-key", node)
    try:
        return node, json.loads(datagram[end:-MAC_LENGTH].decode())
    except ValueError, RecursionError:
        raise DatagramRefused("malformed", "body is not valid JSON") from None


@functools.lru_cache(maxsize=256)
def _keyed_hmac(key: bytes) -> hmac.HMAC:
    """Return a cached HMAC-SHA-256 (RFC 2104) object for the key.

    Looking up the digest is most of the cost of computing an HMAC from scratch.
    """
    return hmac.new(key, digestmod="sha256")


def compute_mac(key: bytes, signed: bytes) -> bytes:
    """Return the signature that ends a datagram."""
    code = _keyed_hmac(key).copy()
    code.update(signed)
    return code.digest()[:MAC_LENGTH]


def _encode_body(message: LeaseMessage) -> tuple[int, list[Any]]:
    """Return the kind and the JSON body of a message."""
    if isinstance(message, KeepAlive):
        h = message.health
        confirmed = (
            None if message.confirmed is None else [*message.confirmed, _ceil_micros(message.confirmed_age or 0.0)]
        )
        health: list[Any] = [
            h.armed,
            _sanitize_text(h.watchdog),
            _ceil_micros(h.lag),
            h.agent_connected,
            _sanitize_text(h.version),
            _sanitize_text(h.message),
        ]
        faults = [_encode_fault(fault) for fault in h.networks[:_MAX_NETWORKS]]
        # Trailing fields are omitted if they are empty, so that older stores understand the rest.
        if h.takeover_groups is not None:
            health += [faults, h.disk_failed, h.takeover_groups]
        elif h.disk_failed:
            health += [faults, True]
        elif faults:
            health.append(faults)
        optional: list[Any] = (
            []
            if message.retained is None
            else [message.retained, message.policy]
            if message.policy
            else [message.retained]
        )
        if message.lingering or message.cannot_self_fence:
            optional = [message.retained, message.policy, message.lingering, message.cannot_self_fence]
        if message.instances or message.share_seq or message.override_age is not None:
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
        if message.override_age is not None:
            optional += [message.frozen, _floor_micros(message.override_age)]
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
        newer: list[Any] = [True] if message.is_peer_off else []
        if message.undisputed is not None or message.replaceable or message.replaceable_after_crash:
            undisputed = None if message.undisputed is None else _floor_micros(message.undisputed)
            newer = [message.is_peer_off, undisputed, message.replaceable, message.replaceable_after_crash]
        farms = [[message.share_seq, shares]] if message.share_seq or newer else []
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
            *newer,
        ]
    return _HINT, [message.leader]


def _sanitize_text(text: str) -> str:
    """Return free text in the form that a receiver accepts: one printable line of bounded length."""
    if len(text) <= MAX_TEXT_CHARS and text.isprintable():
        return text
    return "".join(c if c.isprintable() else " " for c in text[:MAX_TEXT_CHARS])


def _encode_fault(fault: InterfaceFault) -> list[Any]:
    return [_sanitize_text(fault.interface), int(fault.fault), _sanitize_text(fault.text), fault.unheard, fault.gateway]


def _ceil_micros(seconds: float) -> int:
    """Convert an age or a delay to microseconds, rounding up so that the error never favors the guard."""
    return math.ceil(seconds * MICROS_PER_SECOND)


def _floor_micros(seconds: float) -> int:
    """Convert a lifetime to microseconds, rounding down so that the error never favors the guard."""
    return math.floor(seconds * MICROS_PER_SECOND)


class JsonDecoder:
    """Validates JSON values strictly, with exact lengths, exact types and bounded numbers.

    Each method returns the decoded value or raises :class:`DatagramRefused`.
    """

    def refuse(self, detail: str) -> NoReturn:
        raise DatagramRefused("malformed", detail)

    def fixed_length_list(self, value: object, count: int, *defaults: object) -> list[Any]:
        """Return a list of exactly ``count`` values. ``defaults`` supplies the trailing values that may be omitted."""
        omitted = count - len(value) if isinstance(value, list) else -1
        if not isinstance(value, list) or not 0 <= omitted <= len(defaults):
            self.refuse(f"expected {count} values")
        return [*value, *defaults[len(defaults) - omitted :]] if omitted else value

    def bounded_list(self, value: object) -> list[Any]:
        if not isinstance(value, list) or len(value) > _MAX_GROUPS:
            self.refuse("expected a list of groups")
        return value

    def rows(self, value: object, *columns: Callable[[object], Any]) -> tuple[Any, ...]:
        """Decode a list of rows, each of which has a group name followed by one value per decoder in ``columns``."""
        if value == []:
            return ()
        rows = []
        for entry in self.bounded_list(value):
            group, *values = self.fixed_length_list(entry, 1 + len(columns))
            rows.append((self.text(group), *map(operator.call, columns, values, strict=False)))
        return tuple(rows)

    def interface_faults(self, value: object) -> tuple[InterfaceFault, ...]:
        faults = []
        for entry in self.bounded_list(value):
            interface, level, text, unreachable, gateway = self.fixed_length_list(entry, 5)
            if type(level) is not int or level not in tuple(FaultLevel):
                self.refuse("expected a fault")
            names = tuple(self.text(name) for name in self.bounded_list(unreachable))
            text = restore_link_fault_code(self.text(interface), self.text(text))
            faults.append(InterfaceFault(interface, FaultLevel(level), text, names, self.flag(gateway)))
        return tuple(faults)

    def text(self, value: object) -> str:
        if not isinstance(value, str) or len(value) > MAX_TEXT_CHARS or not value.isprintable():
            self.refuse("expected a short printable text")
        return value

    def number(self, value: object) -> int:
        if type(value) is not int or not 0 <= value < 1 << 64:
            self.refuse("expected a number")
        return value

    def buckets(self, value: object) -> int:
        try:
            return from_hex(self.text(value))
        except ValueError:
            self.refuse("expected buckets")

    def seconds(self, value: object) -> float:
        return self.number(value) / MICROS_PER_SECOND

    def flag(self, value: object) -> bool:
        if not isinstance(value, bool):
            self.refuse("expected true or false")
        return value


class _BodyDecoder(JsonDecoder):
    """Decodes the JSON body of one datagram into a message."""

    def __init__(self, cluster: str, node: str, seq: int, nonce: int, body: object) -> None:
        self.cluster, self.node, self.seq, self.nonce, self.body = cluster, node, seq, nonce, body

    def message(self, kind: int) -> LeaseMessage:
        if kind == _KEEPALIVE:
            return self.keepalive()
        if kind == _GRANT:
            return self.grant()
        if kind == _HINT:
            (leader,) = self.fixed_length_list(self.body, 1)
            return LeaderHint(self.cluster, self.node, self.seq, self.nonce, self.text(leader))
        return self.refuse("kind")

    def keepalive(self) -> KeepAlive:
        """Decode a keep-alive. Trailing fields that older versions omit get the values that those versions imply."""
        values = self.fixed_length_list(self.body, 13, None, "", [], False, _NO_FARMS, [], None)
        boot, confirmed, held, released, health, overrides = values[:6]
        retained, policy, lingering, cannot_self_fence, farms, frozen, override_age = values[6:]
        share_seq, instances = self.fixed_length_list(farms, 2)
        armed, watchdog, lag, agent, version, message, networks, disk_failed, takeover_groups = self.fixed_length_list(
            health, 9, [], False, None
        )
        term, seq, micros = (0, 0, 0) if confirmed is None else map(self.number, self.fixed_length_list(confirmed, 3))
        return KeepAlive(
            self.cluster, self.node, self.text(boot), self.seq, self.nonce,
            None if confirmed is None else (term, seq), None if confirmed is None else micros / MICROS_PER_SECOND,
            self.rows(held, self.number), self.rows(released, self.number),
            GuardHealth(
                self.flag(armed), self.text(watchdog), self.seconds(lag), self.flag(agent), self.text(version),
                self.text(message), self.interface_faults(networks), self.flag(disk_failed),
                None if takeover_groups is None else tuple(map(self.text, self.bounded_list(takeover_groups))),
            ),
            self.rows(overrides, self.number, self.flag),
            None if retained is None else self.rows(retained, self.number),
            self.text(policy), self.rows(lingering, self.number, self.flag), self.flag(cannot_self_fence),
            self.rows(instances, self.buckets, self.buckets, self.flag), self.number(share_seq),
            tuple(map(self.text, self.bounded_list(frozen))),
            None if override_age is None else self.seconds(override_age),
        )  # fmt: skip

    def grant(self) -> Grant:
        values = self.fixed_length_list(self.body, 13, _NO_FARMS, False, None, [], [])
        leader, term, version, times, groups, withheld, probe, continued = values[:8]
        farms, is_peer_off, undisputed, replaceable, after_crash = values[8:]
        share_seq, shares = self.fixed_length_list(farms, 2)
        age, ttl, keepalive, fence_budget = map(self.seconds, self.fixed_length_list(times, 4))
        return Grant(
            self.cluster, self.text(leader), self.number(term), self.node, self.seq, self.nonce, self.number(version),
            age, ttl, self.rows(groups, self.number, self.number), self.rows(withheld, self.number), self.flag(probe),
            keepalive, fence_budget, self.rows(continued, self.number),
            self.number(share_seq), self.rows(shares, self.buckets, self.buckets), self.flag(is_peer_off),
            None if undisputed is None else self.seconds(undisputed),
            tuple(map(self.text, self.bounded_list(replaceable))),
            tuple(map(self.text, self.bounded_list(after_crash))),
        )  # fmt: skip
