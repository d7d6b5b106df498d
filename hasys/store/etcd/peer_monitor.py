"""Monitor which other members are reachable, and which members they can reach.

Nothing here decides who leads; etcd does. The stores keep the same connections as with the Raft engine, and exchange a
report at every heartbeat.
"""

import asyncio
from collections.abc import Callable, Container, Iterable, Mapping, Sequence

from hasys.config import Member, NodeConfig
from hasys.model.timing import Timing
from hasys.store.interfaces import TunnelAcceptor
from hasys.store.log.connections import TlsContexts
from hasys.store.log.transport import Transport, TransportCallbacks
from hasys.store.raft.state import OutgoingMessage
from hasys.v1 import raft_pb2 as pb

_OVERDUE_HEARTBEATS = 1.25
"""The number of heartbeat intervals without a heartbeat after which a peer is tried on every network."""


def quorum_critical_members(
    endpoints: Iterable[str], failing: Container[str], members: Iterable[Member]
) -> frozenset[str]:
    """Return the members whose machines run an etcd server that etcd's majority depends on.

    ``endpoints`` lists all etcd servers as ``host:port``. Several endpoints on one machine count as one server.
    """
    owners = _members_by_address(members)
    is_up: dict[str, bool] = {}
    for endpoint in endpoints:
        owner = owners.get(_host_of(endpoint), endpoint)
        is_up[owner] = is_up.get(owner, False) or endpoint not in failing
    live = {owner for owner, up in is_up.items() if up}
    return frozenset(live & {*owners.values()}) if 2 * (len(live) - 1) <= len(is_up) else frozenset()


def server_errors(endpoints: Sequence[str], failing: Mapping[str, str], members: Iterable[Member]) -> list[str]:
    """Return the error messages of the etcd servers that fail.

    A server that responds at another address counts as healthy, because its member reports the lost network.
    """
    owners = _members_by_address(members)
    healthy = {owners.get(_host_of(endpoint), endpoint) for endpoint in endpoints if endpoint not in failing}
    return [
        failing[endpoint] for endpoint in sorted(failing) if owners.get(_host_of(endpoint), endpoint) not in healthy
    ]


def _members_by_address(members: Iterable[Member]) -> dict[str, str]:
    return {address: member.name for member in members for address in member.addresses}


def _host_of(endpoint: str) -> str:
    return endpoint.rpartition(":")[0].strip("[]")


class PeerMonitor:
    """Exchanges heartbeats with the other members that run a store, and tracks which of them are reachable."""

    def __init__(
        self,
        config: NodeConfig,
        get_report: Callable[[], bytes],
        on_change: Callable[[], None],
        on_report: Callable[[bytes], None] = lambda report: None,
        get_all_members: Callable[[], Sequence[Member]] = tuple,
        accept_tunnel: TunnelAcceptor | None = None,
    ) -> None:
        self._accept_tunnel = accept_tunnel
        self._on_report, self._get_all_members = on_report, get_all_members
        self._config, self._get_report, self._on_change = config, get_report, on_change
        self._members = config.store_members
        self.transport: Transport | None = None
        self.reports: dict[str, tuple[float, pb.Sight]] = {}
        """For each peer, the arrival time and content of its latest report."""
        self._peer_rounds: dict[str, int] = {}
        """For each peer, its newest round that was received here.

        A round number is the sender's clock in milliseconds.
        """
        self._echoed_rounds: dict[str, int] = {}
        """For each peer, this member's newest round that the peer has confirmed."""
        self._started_ms = _now_ms()

    async def run(self, get_timing: Callable[[], Timing]) -> None:
        """Serve until cancelled. Raises :class:`ListenError` or ``ConfigRefused``."""
        contexts = await asyncio.to_thread(TlsContexts.load, self._config)
        failure: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def on_failure(error: BaseException) -> None:
            if not failure.done():
                failure.set_exception(error)

        callbacks = TransportCallbacks(
            on_message=self.on_message,
            on_connected=lambda peer: self._on_change(),
            on_disconnected=lambda peer: self._on_change(),
            on_peer_closed=lambda peer: None,
            on_failure=on_failure,
            on_paths_change=self._on_change,
            get_all_members=self._get_all_members,
            accept_tunnel=self._accept_tunnel,
            get_allowed_silence=lambda: get_timing().leader_fallback,
        )
        self.transport = transport = Transport(self._config, contexts, callbacks)
        transport.set_members(self._members)
        try:
            await transport.start()
            while not failure.done():
                interval = get_timing().heartbeat
                self.send_heartbeats(transport, interval)
                await asyncio.wait([failure], timeout=interval)
            await failure
        finally:
            self.transport = None
            await transport.stop()

    def set_members(self, members: tuple[Member, ...]) -> None:
        """Replace the set of members that run a store."""
        self._members = members
        if self.transport is not None:
            self.transport.set_members(members)
        for name in self._echoed_rounds.keys() - {member.name for member in members}:
            del self._echoed_rounds[name]
            self.reports.pop(name, None)

    def send_heartbeats(self, transport: Transport, interval: float) -> None:
        """Send one heartbeat to each peer, and use every network for a peer whose own heartbeat is overdue.

        A connection counts as working until it has to retransmit. If the other networks stayed idle, an isolated leader
        would be reported as reachable for so long that its last leases could expire before it is replaced.
        """
        report = pb.Sight(reached=transport.writable_peers(), told=self._get_report())
        due_at = asyncio.get_running_loop().time() - _OVERDUE_HEARTBEATS * interval
        for name in transport.peers:
            is_overdue = name in self.reports and self.reports[name][0] < due_at
            transport.send(OutgoingMessage(name, self.build_heartbeat(name, report), all_networks=is_overdue))

    def build_heartbeat(self, peer: str, report: pb.Sight) -> pb.Message:
        """Return the heartbeat for a peer, which acknowledges the newest heartbeat received from that peer."""
        answer = pb.HeartbeatAnswer(round=_now_ms(), match=self._peer_rounds.get(peer, 0), sight=report)
        return pb.Message(heartbeat_answer=answer)

    def on_message(self, peer: str, message: pb.Message, network: int = 0) -> None:
        if message.HasField("heartbeat_answer"):
            heartbeat = message.heartbeat_answer
            self.reports[peer] = asyncio.get_running_loop().time(), heartbeat.sight
            self._peer_rounds[peer], self._echoed_rounds[peer] = heartbeat.round, heartbeat.match
            self._on_report(heartbeat.sight.told)

    def responsive_peers(self, within: float) -> frozenset[str]:
        """Return the peers that have confirmed a heartbeat that was sent in the last ``within`` seconds."""
        cutoff = _now_ms() - 1000 * within
        return frozenset(name for name, echoed in self._echoed_rounds.items() if echoed >= cutoff)

    def members_cut_off_from_leader(self, leader: str, within: float) -> frozenset[str]:
        """Return this member and its responsive peers if none of them reaches ``leader``, else an empty set."""
        responsive = self.responsive_peers(within)
        if self._started_ms > _now_ms() - 1000 * within:
            return frozenset()  # the connections are still being established
        if leader in responsive or any(leader in self.reports[name][1].reached for name in responsive):
            return frozenset()
        return responsive | {self._config.name}


def _now_ms() -> int:
    return int(1000 * asyncio.get_running_loop().time())
