"""The store's lease service, which receives keep-alives and sends grants as datagrams on every network.

All rules are in :class:`hasys.lease.grantor.Grantor`; this module has the sockets, timers and callbacks. Everything
runs in the engine's event loop and uses its clock (``loop.time()`` is CLOCK_MONOTONIC).

A follower relays keep-alives to the leader and grants back, so a guard that is cut off only from the leader keeps its
lease. The relaying store is not trusted: both ends verify each datagram, and a grant counts from the send time of the
keep-alive that it echoes, however long the path was.
"""

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field

from hasys.config import Member, NodeConfig
from hasys.lease import connectivity_probe, gateway_wire, wire
from hasys.lease.assignments import Assignments
from hasys.lease.grantor import Grantor
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.model.key_generation import bind_key
from hasys.model.timing import Timing
from hasys.store.interfaces import ConsensusEngine
from hasys.store.leader.duplicate_members import DuplicateDetector
from hasys.store.leader.guard_reachability import PathReportTracker
from hasys.store.leader.lease_sockets import DatagramSockets, Route
from hasys.store.shared_ports import SharedPorts
from hasys.util.files import read_regular

log = logging.getLogger(__name__)

_IDLE_FACTOR = 5
"""After evaluating all guards, the server waits this many times as long as the evaluation took before the next one."""
_BUCKET_PUSH_SECONDS = 0.005
"""Minimum interval between two pushes of buckets that farm nodes have released.

Buckets that many nodes release at once are passed on together, because each push makes the receiver update its kernel
packet filter.
"""


@dataclass(slots=True)
class _GuardPeer:
    """The datagram-level state of one node's guard."""

    member: Member
    key: bytes
    last_datagram: bytes = b""
    """The last verified keep-alive. Identical bytes are a duplicate of it from another network."""
    previous_datagram: bytes = b""
    """The keep-alive before that. A late duplicate of it needs no reply."""
    last_reply: bytes = b""
    routes: dict[int, Route] = field(default_factory=dict)
    """For each local socket's file descriptor, the route of the last keep-alive that arrived on it."""
    relay: Route | None = None
    """The route to the store that relayed the last keep-alive, or None if it arrived directly."""
    heard_at: float = -math.inf
    disk_failed: bool = False


class LeaseServer:
    """Grants leases to the guards while this store leads, and otherwise refers them to the leader.

    ``assignments`` returns the part of the applied state that grants depend on. It must return the same object while
    nothing in it has changed.
    """

    def __init__(
        self,
        config: NodeConfig,
        engine: ConsensusEngine,
        assignments: Callable[[], Assignments],
        timing: Timing,
        ttl_max: float = 0.0,
        *,
        key_generation: int = 0,
    ) -> None:
        secret = wire.parse_secret(read_regular(config.lease_secret))
        self.config = config
        self.refused: Counter[str] = Counter()
        """The number of refused datagrams by reason."""
        self.grantor = Grantor(
            config.cluster_id,
            config.name,
            [member.name for member in config.members if member.runs_groups],
            timing,
            ttl_max,
            policy=config.policy,
            seed_ttl=config.initial_cluster_timing().ttl,
        )
        self.probes = PathReportTracker()
        self.admit_guard: Callable[[wire.KeepAlive], bool] = lambda keepalive: True
        """Returns whether a keep-alive concerns this store, and not a competing survivor."""
        self._engine = engine
        self._assignments = assignments
        self._last_assignments: Assignments | None = None
        self._leader = ""
        self._secret, self._key_generation = secret, key_generation
        self._peers: dict[str, _GuardPeer] = {}
        self._by_datagram: dict[bytes, _GuardPeer] = {}
        """The peers, indexed by their last two keep-alives."""
        self._store_addresses: frozenset[tuple[str, int]] = frozenset()
        self._members: dict[str, Member] = {}
        self.set_members(config.members)
        self._sockets = DatagramSockets(config.me.addresses, config.me.lease_port, self._on_datagram, self.refused)
        self._sockets.scale_read_limit_to_heartbeat(timing.heartbeat)
        self._callbacks: list[Callable[[], None]] = []
        self._suspected: frozenset[str] = frozenset()
        self._duplicates, self._duplicated = DuplicateDetector(config.name), frozenset[str]()
        self._push_timer: asyncio.TimerHandle | None = None
        self._broadcast_timer: asyncio.TimerHandle | None = None
        self._next_broadcast_at = 0.0
        """The earliest time at which all guards may be evaluated again."""
        self._notify_pending = False
        self._bucket_receivers = set[str]()
        """The nodes that may receive buckets that other nodes have released."""
        self._bucket_timer: asyncio.TimerHandle | None = None
        self._last_bucket_push = 0.0
        """The time of the last push to those nodes."""
        self._suspicion_timer: asyncio.TimerHandle | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        engine.on_change(self._on_leadership_change)
        engine.on_applied(lambda _: self.push_assignment_changes())

    # ------------------------------------------------------------------ interface for the controllers and status
    def is_guard_heard(self, node: str) -> bool:
        """Return whether the node's guard sends keep-alives here. Without a leader, it sends them to every store."""
        return node in self._peers and self._now() - self._peers[node].heard_at < 2 * self.grantor.ttl_max

    def has_failed_disk(self, node: str) -> bool:
        """Return whether the node's guard reports here that its disk is not writable. This needs no leader."""
        return self.is_guard_heard(node) and self._peers[node].disk_failed

    def facts(self, now: float) -> Mapping[str, NodeFacts]:
        """Return what is known about each node's guard. The result is meaningful only while this store leads."""
        return self._duplicates.mark_duplicates(self.grantor.facts(now), now)

    def take_new_grants(self) -> list[tuple[str, str, int, float]]:
        """Return (group, node, epoch, time) for each grant of a group to a new holder since the last call."""
        grants = list(self.grantor.handovers)
        self.grantor.handovers.clear()
        return grants

    def set_timing(self, timing: Timing, ttl_max: float) -> None:
        self.grantor.set_timing(timing, ttl_max)
        self._sockets.scale_read_limit_to_heartbeat(timing.heartbeat)
        if self._loop is not None:
            self._check_overdue_keepalives()

    def set_members(self, members: Iterable[Member]) -> None:
        """Replace the members whose guards are served and to whose stores datagrams are relayed."""
        self._members = {m.name: m for m in members}
        self._store_addresses = frozenset(
            (a, m.lease_port) for m in self._members.values() if m.is_voter for a in m.addresses
        )
        for name in [n for n, p in self._peers.items() if self._members.get(n) != p.member]:
            removed = self._peers.pop(name)
            for datagram in (removed.last_datagram, removed.previous_datagram):
                self._by_datagram.pop(datagram, None)
        for member in self._members.values():
            if member.runs_groups and member.name not in self._peers:
                key = bind_key(wire.derive_key(self._secret, member.name), self._key_generation)
                self._peers[member.name] = _GuardPeer(member, key)
                self.grantor.add_member(member.name)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback that runs as soon as the leader's knowledge of the nodes' guards changes materially.

        That is when a guard appears, returns or exceeds the suspicion timeout, when its held or released groups or its
        health change, and when this store gains or loses the leadership.
        """
        self._callbacks.append(callback)

    def push_assignment_changes(self) -> None:
        """Push the grants and revocations that follow from changed assignments. This is cheap if nothing changed."""
        assignments = self._assignments()
        if assignments is not self._last_assignments:
            self._last_assignments = assignments
            self._push_grants_and_notify()

    # ------------------------------------------------------------------ lifecycle
    async def run(self, shared_ports: SharedPorts | None = None) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_leadership_change()
        try:
            await (self._sockets.run() if shared_ports is None else self._sockets.run_shared(shared_ports))
        finally:
            self._close()

    def _close(self) -> None:
        for timer in (self._push_timer, self._suspicion_timer, self._broadcast_timer, self._bucket_timer):
            if timer is not None:
                timer.cancel()
        for peer in self._peers.values():
            peer.routes.clear()

    def _now(self) -> float:
        return self._loop.time() if self._loop is not None else 0.0

    # ------------------------------------------------------------------ datagrams
    def _on_datagram(self, datagram: bytes, route: Route) -> None:
        try:
            self._dispatch_datagram(datagram, route, route[1][0])
        except wire.DatagramRefused as e:
            self._count_refusal(e.reason)

    def _dispatch_datagram(self, datagram: bytes, route: Route, address: str) -> None:
        """Handle a duplicate, a probe, a grant to relay or a new keep-alive. Raises ``DatagramRefused``."""
        if (sender := self._by_datagram.get(datagram)) is not None:
            if sender.last_datagram == datagram:
                self._on_duplicate_keepalive(sender, route, address)
            return
        if datagram[:4] == connectivity_probe.MAGIC:
            self._on_probe(datagram, route, address)
            return
        if datagram[:4] == gateway_wire.MAGIC:  # The guard has already received it on its packet socket.
            return
        message = wire.decode(datagram, self.config.cluster_id, self._get_node_key)
        peer = self._peers[message.node]
        if not isinstance(message, wire.KeepAlive) and route[1][:2] in self._store_addresses:
            if isinstance(message, wire.Grant):
                for guard_route in peer.routes.values():
                    self._sockets.send(guard_route, datagram)
            return
        if not isinstance(message, wire.KeepAlive):
            raise wire.DatagramRefused("not-a-keepalive")
        if not self.admit_guard(message):
            raise wire.DatagramRefused("other-survivor")
        relayed = route[1][:2] in self._store_addresses
        if self._engine.leadership_proof() is not None and not self._duplicates.accept_keepalive(
            message, self._now(), relayed=relayed
        ):
            return
        assignments = self._assignments()
        grant = self.grantor.on_keepalive(message, self._now(), self._engine.leadership_proof(), assignments)
        self._by_datagram.pop(peer.previous_datagram, None)
        peer.previous_datagram, peer.last_datagram = peer.last_datagram, datagram
        self._by_datagram[datagram], peer.heard_at = peer, self._now()
        peer.disk_failed = message.health.disk_failed
        self._suspected -= {message.node}
        if address in peer.member.addresses:
            peer.routes[route[0].fileno()] = route
            peer.relay = None
        elif route[1][:2] in self._store_addresses:
            peer.relay = route
        if grant is None:
            hint = self._leader_hint(message)
            self._reply(peer, route, wire.encode(hint, peer.key))
            if address in peer.member.addresses:
                self._relay_to_leader(datagram, message.node, hint.leader)
            return
        self._reply(peer, route, wire.encode(grant, peer.key))
        if grant.withheld and not grant.probe:
            self._schedule_push(
                self.grantor.next_grantable_at(self._now(), assignments, message.node), only_if_sooner=True
            )
        if self.grantor.pop_guard_state_changed():
            self._notify_pending = True
            self._push_grants_and_notify()
        if freed := self.grantor.pop_nodes_with_freed_buckets():
            self._bucket_receivers |= freed
            self._grant_released_hash_buckets()

    def _on_probe(self, datagram: bytes, route: Route, address: str) -> None:
        """Record a connectivity probe, and send a reply of the same size."""
        message = connectivity_probe.decode(datagram, self.config.cluster_id, self._get_node_key)
        peer = self._peers[message.node]
        if not isinstance(message, connectivity_probe.ProbeRequest) or address not in peer.member.addresses:
            raise wire.DatagramRefused("not-a-probe")
        self.probes.on_probe(message, self._now())
        reply = connectivity_probe.ProbeReply(message.node, message.number, message.path)
        self._sockets.send(route, connectivity_probe.encode(reply, self.config.cluster_id, peer.key, len(datagram)))

    def _on_duplicate_keepalive(self, peer: _GuardPeer, route: Route, address: str) -> None:
        """Handle a keep-alive that already arrived on another network, by sending the same reply on this route too."""
        if address in peer.member.addresses and peer.routes.get(route[0].fileno()) != route:
            peer.routes[route[0].fileno()] = route
        elif address not in peer.member.addresses and route[1][:2] not in self._store_addresses:
            raise wire.DatagramRefused("replayed")
        if peer.last_reply:
            self._sockets.send(route, peer.last_reply)

    def _relay_to_leader(self, datagram: bytes, node: str, leader: str) -> None:
        """Relay a keep-alive to the leader on every network.

        Keep-alives of this store's own node are not relayed, because its guard reaches everything that this store
        reaches. The caller relays only keep-alives that came directly from a guard, so that two stores never bounce one
        back and forth. Keep-alives that name the leader's own node are relayed although its real guard does not need
        that: a clone of that node cannot reach the leader, and is detected only through the relayed datagrams.
        """
        if leader in ("", self.config.name) or node == self.config.name:
            return
        target = self._members.get(leader)
        if target is None:
            return
        for local_address, remote_address in zip(self.config.me.addresses, target.addresses, strict=False):
            if local_address in self._sockets.bound:
                self._sockets.send((self._sockets.bound[local_address], (remote_address, target.lease_port)), datagram)

    def _reply(self, peer: _GuardPeer, route: Route, reply: bytes) -> None:
        peer.last_reply = reply
        self._sockets.send(route, reply)

    def _leader_hint(self, message: wire.KeepAlive) -> wire.LeaderHint:
        return wire.LeaderHint(message.cluster, message.node, message.seq, message.nonce, self._leader)

    def _get_node_key(self, node: str) -> bytes | None:
        peer = self._peers.get(node)
        return None if peer is None else peer.key

    def _count_refusal(self, reason: str) -> None:
        self.refused[reason] += 1
        if self.refused[reason] == 1:
            log.warning("leases: rejected a datagram: %s (further occurrences are only counted)", reason)

    # ------------------------------------------------------------------ pushes and callbacks
    def _push_grants_and_notify(self) -> None:
        """Push the grants that follow from a change, and notify the callbacks.

        This happens at once, but is rate-limited when many guards report changes at the same time, so that the leader
        keeps most of its time for other work. The cost then grows linearly with the number of guards, not
        quadratically.
        """
        if self._loop is None or self._broadcast_timer is not None:
            return
        started = self._now()
        if started < self._next_broadcast_at:
            self._broadcast_timer = self._loop.call_at(self._next_broadcast_at, self._on_broadcast_timer)
            return
        self._push_due_grants()
        if self._notify_pending:
            self._notify_pending = False
            self._notify_listeners()
        ended = self._now()
        self._next_broadcast_at = ended + _IDLE_FACTOR * (ended - started)

    def _on_broadcast_timer(self) -> None:
        self._broadcast_timer = None
        self._push_grants_and_notify()

    def _grant_released_hash_buckets(self) -> None:
        """Grant the client hash buckets that farm nodes have released to their next owners, and to no other nodes."""
        if self._loop is None or self._bucket_timer is not None:
            return
        if self._now() < self._last_bucket_push + _BUCKET_PUSH_SECONDS:
            self._bucket_timer = self._loop.call_at(
                self._last_bucket_push + _BUCKET_PUSH_SECONDS, self._on_bucket_timer
            )
            return
        receivers, self._bucket_receivers, self._last_bucket_push = self._bucket_receivers, set(), self._now()
        self._push_grants_to_nodes(receivers)

    def _on_bucket_timer(self) -> None:
        self._bucket_timer = None
        self._grant_released_hash_buckets()

    def _push_due_grants(self) -> None:
        """Send all grants and revocations that are due, and set the timer for the next ones."""
        if self._loop is None:
            return
        self._push_grants_to_nodes(None)
        self._schedule_push(self.grantor.next_grantable_at(self._now(), self._assignments()))

    def _push_grants_to_nodes(self, nodes: Collection[str] | None) -> None:
        for grant in self.grantor.due_grants(self._now(), self._engine.leadership_proof(), self._assignments(), nodes):
            if peer := self._peers.get(grant.node):  # otherwise the node was removed from the cluster
                peer.last_reply = wire.encode(grant, peer.key)
                for route in (*peer.routes.values(), *([peer.relay] if peer.relay else [])):
                    self._sockets.send(route, peer.last_reply)

    def _schedule_push(self, due: float | None, *, only_if_sooner: bool = False) -> None:
        """Schedule the next push for ``due``, unless an earlier one is pending.

        If ``due`` is None, cancel the pending push, except with ``only_if_sooner``.
        """
        assert self._loop is not None
        now = self._now()
        if due is None and only_if_sooner:
            return
        if self._push_timer is not None:
            if due is not None and not self._push_timer.cancelled() and now < self._push_timer.when() <= due:
                return
            self._push_timer.cancel()
            self._push_timer = None
        if due is not None:
            self._push_timer = self._loop.call_at(due, self._push_due_grants)

    def _on_leadership_change(self) -> None:
        self._leader = self._engine.status().leader or ""
        if self._loop is None:
            return
        for peer in self._peers.values():
            peer.last_reply = b""
        if self._engine.leadership_proof() is None:
            self.grantor.step_down()
            self._duplicates = DuplicateDetector(self.config.name)
        else:
            self._push_due_grants()
            self._check_overdue_keepalives()
        self.grantor.pop_guard_state_changed()
        self._notify_listeners()

    def _check_overdue_keepalives(self) -> None:
        """Notify the callbacks as soon as a guard's keep-alives are overdue, and schedule the next check.

        They are overdue once none has arrived for the suspicion timeout.
        """
        assert self._loop is not None
        if self._suspicion_timer is not None:
            self._suspicion_timer.cancel()
            self._suspicion_timer = None
        if self._engine.leadership_proof() is None:
            return
        suspicion = self.grantor.liveness_timing.suspicion_timeout
        silences = {name: facts.since_contact for name, facts in self.facts(self._now()).items()}
        suspected = frozenset(name for name, silence in silences.items() if silence >= suspicion)
        changed, self._suspected = suspected - self._suspected, suspected
        duplicated = self._duplicates.duplicated_nodes(self._now())
        changed, self._duplicated = changed | (duplicated ^ self._duplicated), duplicated
        delay = min(
            (suspicion - silence for name, silence in silences.items() if name not in suspected), default=suspicion
        )
        self._suspicion_timer = self._loop.call_later(max(delay, 0.001), self._check_overdue_keepalives)
        if changed:
            self._notify_listeners()

    def _notify_listeners(self) -> None:
        for callback in self._callbacks:
            callback()
