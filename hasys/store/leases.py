"""The lease service of a store: keep-alives in, grants out, by datagrams on every network of this member.

All rules are in :class:`hasys.lease.granting.Granter`; here are sockets, timers and callbacks. Everything runs in the
event loop that runs the engine, and on its clock (``loop.time()`` is CLOCK_MONOTONIC).

A store that does not lead passes keep-alives on to the leader, and grants back: a guard that is cut from the leader
alone keeps its lease. Nothing trusts the store between: both ends verify, and a grant is counted from the sending of
the keep-alive that it echoes, however long the way was.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field

from hasys.config import Member, NodeConfig
from hasys.lease import probing, wire
from hasys.lease.assignments import Assignments
from hasys.lease.facts import NodeFacts
from hasys.lease.granting import Granter
from hasys.model.timing import Timing
from hasys.store.datagrams import Route, Sockets
from hasys.store.hearing import Hearing
from hasys.store.port import Engine
from hasys.store.twins import Twins

log = logging.getLogger(__name__)

_REST = 5
"""After all guards were judged, so many times as long passes before the next time."""
_TOGETHER = 0.005
"""Seconds between two pushes of clients that nodes of a farm gave up: what many give up at once goes on together, for
who gets it changes its kernel's filter each time."""


@dataclass(slots=True)
class _Peer:
    """One node's guard, as datagrams know it."""

    member: Member
    key: bytes
    datagram: bytes = b""
    """Last verified keep-alive; the same bytes again are its copy from another network."""
    before: bytes = b""
    """The one before: its copy may come late, and needs no answer any more."""
    answer: bytes = b""
    routes: dict[int, Route] = field(default_factory=dict)
    """Own socket's number -> where the last keep-alive came from."""
    relay: Route | None = None
    """The store that passed the last keep-alive on; None: it came directly."""


class LeaseServer:
    """Answers the guards while this store leads; hints at the leader otherwise.

    ``assignments`` gives the applied state's part in grants: the same object while nothing changed in it.
    """

    def __init__(
        self,
        config: NodeConfig,
        engine: Engine,
        assignments: Callable[[], Assignments],
        timing: Timing,
        ttl_max: float = 0.0,
    ) -> None:
        secret = wire.parse_secret(config.lease_secret.read_bytes())
        self.config = config
        self.refused: Counter[str] = Counter()
        """Datagrams that were refused, by reason."""
        self.granter = Granter(
            config.cluster_id,
            config.name,
            [m.name for m in config.members if m.runs_groups],
            timing,
            ttl_max,
            policy=config.policy,
            seed_ttl=config.seed_timing().ttl,
        )
        self.hearing = Hearing()
        self._engine = engine
        self._assignments = assignments
        self._seen: Assignments | None = None
        self._leader = ""
        self._secret = secret
        self._peers: dict[str, _Peer] = {}
        self._recent: dict[bytes, _Peer] = {}
        """By their last two keep-alives."""
        self._stores: frozenset[tuple[str, int]] = frozenset()
        self._members: dict[str, Member] = {}
        self.set_members(config.members)
        self._sockets = Sockets(config.me.addresses, config.me.lease_port, self._take, self.refused)
        self._sockets.retime(timing.heartbeat)
        self._callbacks: list[Callable[[], None]] = []
        self._silent: frozenset[str] = frozenset()
        self._twins, self._doubled = Twins(config.name), frozenset[str]()
        self._push_timer: asyncio.TimerHandle | None = None
        self._spread_timer: asyncio.TimerHandle | None = None
        self._rested = 0.0
        """When all guards may be judged again."""
        self._to_tell = False
        self._freed = set[str]()
        """Nodes that may get clients which others gave up."""
        self._share_timer: asyncio.TimerHandle | None = None
        self._shared = 0.0
        """When they were looked at last."""
        self._silence_timer: asyncio.TimerHandle | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        engine.on_change(self._authority_changed)
        engine.on_applied(lambda _: self.look())

    # ------------------------------------------------------------------ for controllers and status
    def facts(self, now: float) -> Mapping[str, NodeFacts]:
        """What the leader knows of each node's guard; meaningful while this store leads."""
        return self._twins.mark(self.granter.facts(now), now)

    def handed(self) -> list[tuple[str, str, int, float]]:
        """Group, node, epoch and time of every grant since the last call that named a group for a new holder."""
        found = list(self.granter.handed)
        self.granter.handed.clear()
        return found

    def retime(self, timing: Timing, ttl_max: float) -> None:
        self.granter.retime(timing, ttl_max)
        self._sockets.retime(timing.heartbeat)
        if self._loop is not None:
            self._watch_silence()

    def set_members(self, members: Iterable[Member]) -> None:
        """Serve the guards of these nodes from now on, and no others; pass on to these stores."""
        self._members = {m.name: m for m in members}
        self._stores = frozenset((a, m.lease_port) for m in self._members.values() if m.votes for a in m.addresses)
        for name in [n for n, p in self._peers.items() if self._members.get(n) != p.member]:
            gone = self._peers.pop(name)
            for datagram in (gone.datagram, gone.before):
                self._recent.pop(datagram, None)
        for member in self._members.values():
            if member.runs_groups and member.name not in self._peers:
                self._peers[member.name] = _Peer(member, wire.derive_key(self._secret, member.name))
                self.granter.add_member(member.name)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call back at once when facts change materially: a guard is new, back, or silent beyond suspicion; it
        released or holds other groups; its health changed; this store began or ceased to lead."""
        self._callbacks.append(callback)

    def look(self) -> None:
        """Push what the assignments now allow or revoke. Cheap when they are the same object as before."""
        assignments = self._assignments()
        if assignments is not self._seen:
            self._seen = assignments
            self._spread()

    # ------------------------------------------------------------------ life
    async def run(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._authority_changed()
        try:
            await self._sockets.run()
        finally:
            self._close()

    def _close(self) -> None:
        for timer in (self._push_timer, self._silence_timer, self._spread_timer, self._share_timer):
            if timer is not None:
                timer.cancel()
        for peer in self._peers.values():
            peer.routes.clear()

    def _now(self) -> float:
        return self._loop.time() if self._loop is not None else 0.0

    # ------------------------------------------------------------------ datagrams
    def _take(self, datagram: bytes, route: Route) -> None:
        try:
            self._received(datagram, route, route[1][0])
        except wire.DatagramRefused as e:
            self._refuse(e.reason)

    def _received(self, datagram: bytes, route: Route, address: str) -> None:
        if (known := self._recent.get(datagram)) is not None:
            if known.datagram == datagram:
                self._copy(known, route, address)
            return
        if datagram[:4] == probing.MAGIC:
            self._asked(datagram, route, address)
            return
        message = wire.decode(datagram, self.config.cluster_id, self._key)
        peer = self._peers[message.node]
        if not isinstance(message, wire.KeepAlive) and route[1][:2] in self._stores:
            if isinstance(message, wire.Grant):
                for back in peer.routes.values():
                    self._sockets.send(back, datagram)
            return
        if not isinstance(message, wire.KeepAlive):
            raise wire.DatagramRefused("not-a-keepalive")
        passed_on = route[1][:2] in self._stores
        if self._engine.authority() is not None and not self._twins.listens(message, self._now(), passed_on=passed_on):
            return
        assignments = self._assignments()
        grant = self.granter.heard(message, self._now(), self._engine.authority(), assignments)
        self._recent.pop(peer.before, None)
        peer.before, peer.datagram = peer.datagram, datagram
        self._recent[datagram] = peer
        self._silent -= {message.node}
        if address in peer.member.addresses:
            peer.routes[route[0].fileno()] = route
            peer.relay = None
        elif route[1][:2] in self._stores:
            peer.relay = route
        if grant is None:
            hint = self._hint(message)
            self._answer(peer, route, wire.encode(hint, peer.key))
            if address in peer.member.addresses:
                self._pass_on(datagram, message.node, hint.leader)
            return
        self._answer(peer, route, wire.encode(grant, peer.key))
        if grant.withheld and not grant.probe:
            self._arm_push(self.granter.next_due(self._now(), assignments, message.node), sooner=True)
        if self.granter.take_news():
            self._to_tell = True
            self._spread()
        if freed := self.granter.take_freed():
            self._freed |= freed
            self._share()

    def _asked(self, datagram: bytes, route: Route, address: str) -> None:
        """Whether it is heard here: the answer is as long as the question."""
        message = probing.decode(datagram, self.config.cluster_id, self._key)
        peer = self._peers[message.node]
        if not isinstance(message, probing.Question) or address not in peer.member.addresses:
            raise wire.DatagramRefused("not-a-probe")
        self.hearing.said(message, self._now())
        echo = probing.Echo(message.node, message.number, message.way)
        self._sockets.send(route, probing.encode(echo, self.config.cluster_id, peer.key, len(datagram)))

    def _copy(self, peer: _Peer, route: Route, address: str) -> None:
        """The same keep-alive from the other network: the same answer goes back that way too."""
        if address in peer.member.addresses and peer.routes.get(route[0].fileno()) != route:
            peer.routes[route[0].fileno()] = route
        elif address not in peer.member.addresses and route[1][:2] not in self._stores:
            raise wire.DatagramRefused("replayed")
        if peer.answer:
            self._sockets.send(route, peer.answer)

    def _pass_on(self, datagram: bytes, node: str, leader: str) -> None:
        """To the leader, on each network. Not for the own node: its guard reaches what this store reaches; and only
        what came from the guard itself, so that no two stores pass it to and fro. The leader's own guard needs none of
        this, but who copied its folder does not reach the leader, and is known by what is passed on."""
        if leader in ("", self.config.name) or node == self.config.name:
            return
        to = self._members.get(leader)
        if to is None:
            return
        for own, theirs in zip(self.config.me.addresses, to.addresses, strict=False):
            if own in self._sockets.bound:
                self._sockets.send((self._sockets.bound[own], (theirs, to.lease_port)), datagram)

    def _answer(self, peer: _Peer, route: Route, answer: bytes) -> None:
        peer.answer = answer
        self._sockets.send(route, answer)

    def _hint(self, message: wire.KeepAlive) -> wire.Hint:
        return wire.Hint(message.cluster, message.node, message.seq, message.nonce, self._leader)

    def _key(self, node: str) -> bytes | None:
        peer = self._peers.get(node)
        return None if peer is None else peer.key

    def _refuse(self, reason: str) -> None:
        self.refused[reason] += 1
        if self.refused[reason] == 1:
            log.warning("leases: refused a datagram: %s (counted, said once)", reason)

    # ------------------------------------------------------------------ pushes and callbacks
    def _spread(self) -> None:
        """Push what follows from news, and tell of them: at once, but of many guards' news at the same time only as
        often as leaves the leader most of its time. So the work grows with the guards, not with their square."""
        if self._loop is None or self._spread_timer is not None:
            return
        begun = self._now()
        if begun < self._rested:
            self._spread_timer = self._loop.call_at(self._rested, self._spread_late)
            return
        self._push()
        if self._to_tell:
            self._to_tell = False
            self._tell()
        ended = self._now()
        self._rested = ended + _REST * (ended - begun)

    def _spread_late(self) -> None:
        self._spread_timer = None
        self._spread()

    def _share(self) -> None:
        """Push what nodes of farms gave up to those who should have it, and to nobody else."""
        if self._loop is None or self._share_timer is not None:
            return
        if self._now() < self._shared + _TOGETHER:
            self._share_timer = self._loop.call_at(self._shared + _TOGETHER, self._share_late)
            return
        freed, self._freed, self._shared = self._freed, set(), self._now()
        self._push_to(freed)

    def _share_late(self) -> None:
        self._share_timer = None
        self._share()

    def _push(self) -> None:
        """Send the grants that became possible, or that revoke; arm the timer for the next ones."""
        if self._loop is None:
            return
        self._push_to(None)
        self._arm_push(self.granter.next_due(self._now(), self._assignments()))

    def _push_to(self, nodes: Collection[str] | None) -> None:
        for grant in self.granter.due(self._now(), self._engine.authority(), self._assignments(), nodes):
            if peer := self._peers.get(grant.node):  # else it was removed from the cluster
                peer.answer = wire.encode(grant, peer.key)
                for route in (*peer.routes.values(), *([peer.relay] if peer.relay else [])):
                    self._sockets.send(route, peer.answer)

    def _arm_push(self, due: float | None, *, sooner: bool = False) -> None:
        """Push again at this time; ``sooner``: if that is before the time that is set."""
        assert self._loop is not None
        now = self._now()
        if due is None and sooner:
            return
        if self._push_timer is not None:
            if due is not None and not self._push_timer.cancelled() and now < self._push_timer.when() <= due:
                return
            self._push_timer.cancel()
            self._push_timer = None
        if due is not None:
            self._push_timer = self._loop.call_at(due, self._push)

    def _authority_changed(self) -> None:
        self._leader = self._engine.status().leader or ""
        if self._loop is None:
            return
        for peer in self._peers.values():
            peer.answer = b""
        if self._engine.authority() is None:
            self.granter.step_down()
            self._twins = Twins(self.config.name)
        else:
            self._push()
            self._watch_silence()
        self.granter.take_news()
        self._tell()

    def _watch_silence(self) -> None:
        """Notice at once when a guard has been silent beyond suspicion."""
        assert self._loop is not None
        if self._silence_timer is not None:
            self._silence_timer.cancel()
            self._silence_timer = None
        if self._engine.authority() is None:
            return
        suspicion = self.granter.patience.suspicion
        quiet = {name: f.silent_for for name, f in self.facts(self._now()).items()}
        silent = frozenset(name for name, s in quiet.items() if s >= suspicion)
        newly, self._silent = silent - self._silent, silent
        doubled = self._twins.found(self._now())
        newly, self._doubled = newly | (doubled ^ self._doubled), doubled
        wait = min((suspicion - s for name, s in quiet.items() if name not in silent), default=suspicion)
        self._silence_timer = self._loop.call_later(max(wait, 0.001), self._watch_silence)
        if newly:
            self._tell()

    def _tell(self) -> None:
        for callback in self._callbacks:
            callback()
