"""Exchange messages between members over every network that they share, with mutual TLS and bounded buffers.

No network is preferred. A message uses the network on which its receiver was last heard, and the core requests all
networks when a response is missing. The loss of a network therefore costs one heartbeat interval, and its return costs
nothing.
"""

import asyncio
import logging
import secrets
import socket
import ssl
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from hasys.api.join.certificate_channel import ChannelServer
from hasys.api.schema import max_supported_cluster_level
from hasys.config import Member, NodeConfig
from hasys.model import cluster_level, key_generation
from hasys.store.interfaces import ServiceClaim, TunnelAcceptor
from hasys.store.log import connections
from hasys.store.log.former_members import RetiredCaRefuser
from hasys.store.log.peer_connection_acceptor import ConnectionAcceptor
from hasys.store.log.peers import Peer, PeerPath, create_peer, open_socket
from hasys.store.log.shutdown_reasons import NodeReplaced
from hasys.store.raft.state import OutgoingMessage
from hasys.store.shared_ports import SharedPorts
from hasys.util.files import signature
from hasys.util.tls import peer_key_generation
from hasys.v1 import raft_pb2 as pb

log = logging.getLogger(__name__)

MIN_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 0.05, 1.0
CONNECT_TIMEOUT_SECONDS = 3.0
"""Timeout for connecting, including the TLS handshake, which can be slow on a busy machine."""
PEER_ACTIVE_SECONDS = 1.0
"""Time after its last message during which a peer's process counts as alive, provided that its connections are open."""
BACKOFF_RESET_SECONDS = 2.0
"""The backoff is reset after a connection that lasted this long."""
PATH_TIMEOUT_SECONDS = 1.5
"""A path is dialed again if nothing has been received on it for this long after a message was sent."""
REFUSAL_SECONDS, REFUSAL_COUNT = 1.0, 6
"""A peer refuses this member if it closes this many connections in a row, each within this time."""
PATH_CHECK_SECONDS = 0.5
TRUST_CHECK_SECONDS = 1.0
PATH_STABLE_SECONDS = 2.0
"""Time for which a network must stay lost or restored before that is reported, so that a restart is not."""


@dataclass(frozen=True, slots=True)
class TransportCallbacks:
    """The callbacks through which the transport reports to and queries its owner. They run in the event loop."""

    on_message: Callable[[str, pb.Message, int], None]
    on_connected: Callable[[str], None]
    on_disconnected: Callable[[str], None]
    on_peer_closed: Callable[[str], None]
    """Called when a peer has closed all of its connections to this member."""
    on_failure: Callable[[BaseException], None]
    on_paths_change: Callable[[], None] = lambda: None
    """Called when the result of :meth:`Transport.unreachable_addresses` has changed."""
    get_log_identity: Callable[[], tuple[int, bool]] = lambda: (0, True)
    """Returns the generation ID of the local log, and whether the log is empty."""
    has_membership: Callable[[], bool] = lambda: False
    """Returns whether the local log defines the membership."""
    get_generation: Callable[[], int] = lambda: 0
    """Returns the number of the local log's cluster generation."""
    get_survivor_term: Callable[[str], int] = lambda peer: 0
    """Returns ``Membership.survivor_term_for`` of the local log."""
    get_service_claim: Callable[[str], ServiceClaim] = lambda peer: ServiceClaim()
    is_serving: Callable[[], bool] = lambda: True
    """Returns whether there is a leader that may let groups run."""
    on_other_generation: Callable[[str, pb.Hello], None] = lambda peer, hello: None
    """Called when a peer's log belongs to another cluster generation."""
    get_all_members: Callable[[], Sequence[Member]] = tuple
    """Returns all members, including those without a store. It is called from other threads."""
    accept_tunnel: TunnelAcceptor | None = None
    """Takes over a connection of the API tunnel. Without it, such a connection is refused."""
    get_allowed_silence: Callable[[], float] = lambda: 0.0
    """Returns the seconds for which the cluster's timing lets a peer be silent. No path is dialed again earlier."""


class Transport:
    """Listens on every local address, and dials every other member on each of its addresses."""

    def __init__(self, config: NodeConfig, contexts: connections.TlsContexts, callbacks: TransportCallbacks) -> None:
        self._config = config
        self._callbacks = callbacks
        self._tls = contexts
        self.peers: dict[str, Peer] = {}
        self._listening = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._process_id = secrets.randbits(64)
        self._stopping = False
        self.rejected_by: frozenset[str] = frozenset()
        """The peers that say that this member is no longer a member."""
        certificates = ChannelServer(config, callbacks.get_all_members)
        refuser = RetiredCaRefuser(self, self._build_hello)
        self._acceptor = ConnectionAcceptor(
            contexts,
            lambda is_retired: connections.Receiver(refuser if is_retired else self),
            self._spawn,
            certificates.accept,
            callbacks.accept_tunnel,
        )

    # ------------------------------------------------------------ lifecycle
    async def start(self, shared_ports: SharedPorts | None = None) -> None:
        """Start listening and dialing. Raises :class:`ListenError`."""
        connections.limit_tls_read_buffers()
        if shared_ports is not None:
            shared_ports.on_peer_connection = self._on_shared_port_connection
        else:
            for address in self._config.me.addresses:
                self._acceptor.listen(address, self._config.me.raft_port)
        self._listening = True
        for peer in self.peers.values():
            self._start_dialing(peer)
        self._spawn(self._monitor_paths())
        self._spawn(self._close_connections_of_retired_cas())

    def _on_shared_port_connection(self, connection: socket.socket, source: str) -> None:
        if self._stopping:
            connection.close()
        else:
            self._acceptor.on_accepted(connection, source)

    async def stop(self) -> None:
        self._stopping = True
        self._acceptor.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for peer in self.peers.values():
            for receiver in list(peer.receivers):
                receiver.abort()
            for path in peer.paths:
                if path.sender is not None:
                    path.sender.abort()
        await asyncio.sleep(0)  # let the aborted connections report their end

    def set_members(self, members: Iterable[Member]) -> None:
        """Dial and accept exactly these members from now on."""
        desired = {m.name: m for m in members if m.name != self._config.name}
        self._acceptor.member_addresses = {address for m in desired.values() for address in m.addresses} | set(
            self._config.me.addresses
        )
        for name, peer in list(self.peers.items()):
            if desired.get(name) != peer.member:
                self._remove_peer(peer)
        for name, member in desired.items():
            if name not in self.peers:
                self.peers[name] = create_peer(member)
                if self._listening:
                    self._start_dialing(self.peers[name])

    def _start_dialing(self, peer: Peer) -> None:
        for network, path in enumerate(peer.paths):
            path.changed_at = asyncio.get_running_loop().time()
            peer.dial_tasks.append(self._spawn(self._dial_loop(peer, network, path)))

    def _remove_peer(self, peer: Peer) -> None:
        was_reachable = peer.is_reachable
        self.rejected_by -= {peer.name}
        del self.peers[peer.name]
        for task in peer.dial_tasks:
            task.cancel()
        for path in peer.paths:
            path.is_open = False
            if path.sender is not None:
                path.sender.abort()
        for receiver in list(peer.receivers):
            receiver.abort()
        if was_reachable:
            self._callbacks.on_disconnected(peer.name)

    def _spawn(self, job: Coroutine[object, object, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(job)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._callbacks.on_failure(error)

    # ------------------------------------------------------------ receiver callbacks
    def check_member(self, name: str) -> None:
        if name not in self.peers:
            raise (connections.NotAMember if self._callbacks.has_membership() else connections.PeerRejected)(
                f"{name} is not a peer of this store"
            )

    def check_keys(self, name: str, transport: asyncio.BaseTransport) -> None:
        """Reject a peer of another key generation. A later one tells a two-node member that it has been replaced."""
        generation = peer_key_generation(transport.get_extra_info("peercert"))
        if generation < self._tls.key_generation:
            raise connections.PeerRejected(f"the keys of this {name} were revoked when {name} was replaced")
        if generation > self._tls.key_generation:
            if self._config.policy:
                self._callbacks.on_failure(NodeReplaced(key_generation.describe_replaced(self._config.name)))
            raise connections.RevokedKeys(f"{name} has a later key generation, so the keys of this node are revoked")

    def on_hello(self, receiver: connections.Receiver, hello: pb.Hello) -> int:
        """Validate a peer's ``Hello``, register its connection, and return the index of the connection's network."""
        if receiver.name in self.peers:
            self.peers[receiver.name].hello_count += 1
        if hello.protocol != connections.PROTOCOL_VERSION:
            raise connections.PeerRejected(
                f"{receiver.name} uses protocol version {hello.protocol}, but this member uses "
                f"{connections.PROTOCOL_VERSION}"
            )
        if hello.cluster_id != self._config.cluster_id or hello.name != receiver.name:
            raise connections.PeerRejected(
                f"{receiver.name} identifies itself as {hello.name} of cluster {hello.cluster_id}"
            )
        self.check_member(receiver.name)
        peer = self.peers[receiver.name]
        peer.is_too_old = hello.level < cluster_level.BASE_LEVEL
        if peer.is_too_old:
            raise connections.PeerRejected(cluster_level.describe_too_old(peer.name))
        self._reject_other_generation(hello)
        self._reject_duplicate_peer_process(peer, hello.process)
        self._reject_second_survivor(peer, hello)
        network = min(hello.network, len(peer.paths) - 1)
        superseded = [r for r in peer.receivers if r.network == network]
        peer.receivers.add(receiver)
        for path in peer.paths:
            path.refusal = ""
        peer.level = hello.level
        self._redial_if_peer_restarted(peer, hello.process)
        if not peer.paths[network].is_open:
            peer.paths[network].redial.set()
        for old in superseded:  # its other end is gone, even without a close
            old.abort()
        return network

    def _reject_duplicate_peer_process(self, peer: Peer, process_id: int) -> None:
        """Reject a new process of a peer while its previous process is still connected and sending.

        A process that was replaced has closed its connections and is silent, so the new one must be a clone.
        """
        last_received = max(path.received_at for path in peer.paths)
        if (
            peer.process_id not in (0, process_id)
            and peer.receivers
            and asyncio.get_running_loop().time() - last_received < PEER_ACTIVE_SECONDS
        ):
            raise connections.PeerRejected(
                f"another process is already connected as {peer.name}: two machines share one node "
                "directory, or one is a clone"
            )

    def _reject_second_survivor(self, peer: Peer, hello: pb.Hello) -> None:
        """Keep two survivors from both filling an empty log, which accepts any generation."""
        peer.survivor_generation = hello.history if hello.survivor_term else 0
        connected = {other.survivor_generation for other in self.peers.values() if other.receivers}
        if peer.survivor_generation and connected - {0, peer.survivor_generation}:
            raise connections.PeerRejected(f"{peer.name} competes with the survivor that this member follows")

    def _reject_other_generation(self, hello: pb.Hello) -> None:
        """Reject a peer whose log is of another cluster generation, because the two logs would overwrite each other."""
        generation_id, is_blank = self._callbacks.get_log_identity()
        if not is_blank and not hello.blank and generation_id != hello.history:
            own = self._build_hello(hello.name, hello.network)
            if hello.survivor_term and own.served_alone and not own.survivor_term:
                # This store is about to restart. Only a refusal of its own dial proves that the survivor knows why.
                for path in self.peers[hello.name].paths:
                    path.redial.set()
                raise connections.LeftBehind(own)
            self._callbacks.on_other_generation(hello.name, hello)
            if own.survivor_term:  # It must learn that before it can elect a leader.
                raise connections.LeftBehind(own)
            raise connections.PeerRejected(
                f"{hello.name} and this member have logs of different cluster generations; if another site "
                "has taken over, see 'hasys cluster site yield'; if one log predates a restore, stop that "
                "member and move its data directory away"
            )

    def _redial_if_peer_restarted(self, peer: Peer, process_id: int) -> None:
        """Dial a restarted peer again.

        Connections to its old process are dead, which goes unnoticed while they are idle.
        """
        previous, peer.process_id = peer.process_id, process_id
        if previous not in (0, process_id):
            for path in peer.paths:
                path.redial.set()
                if path.is_open and path.sender is not None:
                    path.sender.abort()

    def on_message(self, peer: str, message: pb.Message, network: int) -> None:
        sender = self.peers.get(peer)
        if sender is None:
            return
        path = sender.paths[min(network, len(sender.paths) - 1)]
        path.received_at = asyncio.get_running_loop().time()
        path.unanswered_since = 0.0
        self._callbacks.on_message(peer, message, network)

    def on_closed(self, receiver: connections.Receiver) -> None:
        peer = self.peers.get(receiver.name)
        if peer is None or receiver not in peer.receivers:
            return
        peer.receivers.discard(receiver)
        if not peer.receivers:
            peer.level = 0
        if not peer.receivers and not self._stopping:
            self._callbacks.on_peer_closed(peer.name)

    def on_refused(self, transport: asyncio.BaseTransport | None, error: Exception) -> None:
        source = transport.get_extra_info("peername") if transport is not None else None
        self._acceptor.record_refusal(source[0] if source else "?", error)

    @property
    def refused_connection_count(self) -> int:
        """The number of connections that were closed because they were not from a member or sent no valid frames."""
        return self._acceptor.refusals

    # ------------------------------------------------------------ dialing
    async def _dial_loop(self, peer: Peer, network: int, path: PeerPath) -> None:
        """Keep one path connected, with exponential backoff between attempts."""
        backoff, closes, hello_count = MIN_BACKOFF_SECONDS, 0, peer.hello_count
        while True:
            path.redial.clear()
            sender = connections.Sender(
                peer.name,
                lambda: self._build_hello(peer.name, network),
                lambda: self._on_path_opened(peer, path),
                self.check_keys,
            )
            started = asyncio.get_running_loop().time()
            has_responded = await self._dial(path, sender)
            opened = asyncio.get_running_loop().time()
            error = await sender.closed if has_responded else None
            # A peer that refuses this member's certificate in TLS gives no reason. It closes the connection right
            # after the handshake, and its own connections never get as far as a hello.
            is_closed_at_once = has_responded and asyncio.get_running_loop().time() - opened < REFUSAL_SECONDS
            is_unexplained = not isinstance(error, connections.PeerRejected) and hello_count == peer.hello_count
            closes, hello_count = closes + 1 if is_closed_at_once and is_unexplained else 0, peer.hello_count
            if has_responded:
                suspicion = connections.UNEXPLAINED_REFUSAL if closes >= REFUSAL_COUNT and not peer.receivers else ""
                path.refusal = connections.describe_refusal(error) or suspicion
            if isinstance(error, connections.NotAMember):
                self._on_rejected_by_peer(peer, error)
            if isinstance(error, connections.LeftBehind):
                self._callbacks.on_other_generation(peer.name, error.hello)
            self._on_path_closed(peer, path)
            if isinstance(error, connections.NotAMember):
                path.refusal = ""  # It says that the peer is running, and no further dial would notice its end.
                await path.redial.wait()  # a peer that accepts this member again dials first
                self.rejected_by -= {peer.name}
                backoff = MIN_BACKOFF_SECONDS
                continue
            if asyncio.get_running_loop().time() - started > BACKOFF_RESET_SECONDS or path.redial.is_set():
                backoff = MIN_BACKOFF_SECONDS
                path.redial.clear()
            if isinstance(error, connections.PeerRejected):
                log.warning("%s: %s", peer.name, error)
                backoff = MAX_BACKOFF_SECONDS
            with suppress(TimeoutError):
                async with asyncio.timeout(backoff):
                    await path.redial.wait()
            backoff = min(2 * backoff, MAX_BACKOFF_SECONDS)

    def _on_rejected_by_peer(self, peer: Peer, error: connections.NotAMember) -> None:
        if peer.name not in self.rejected_by:
            self.rejected_by |= {peer.name}
            log.warning("%s; stop hasys on this node and move its directory away, or add the node again", error)

    def _build_hello(self, peer: str, network: int) -> pb.Hello:
        generation_id, is_blank = self._callbacks.get_log_identity()
        claim = self._callbacks.get_service_claim(peer)
        return pb.Hello(
            cluster_id=self._config.cluster_id,
            name=self._config.name,
            network=network,
            protocol=connections.PROTOCOL_VERSION,
            process=self._process_id,
            history=generation_id,
            blank=is_blank,
            level=max_supported_cluster_level.LEVEL,
            number=self._callbacks.get_generation(),
            serves=self._callbacks.is_serving(),
            survivor_term=self._callbacks.get_survivor_term(peer),
            served_alone=claim.served_without_peer or claim.holds_data,
            never_served=claim.is_unused,
            data_time=claim.data_time,
            older_data_times=claim.older_data_times,
            generation_time=claim.generation_time,
        )

    async def _dial(self, path: PeerPath, sender: connections.Sender) -> bool:
        loop = asyncio.get_running_loop()
        try:
            path.sender = sender
            self._tls.reload_if_changed()
            async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS):
                sock = await open_socket(path.address, path.port)
                await loop.create_connection(
                    lambda: sender, sock=sock, ssl=self._tls.client, server_hostname=self._tls.server_name
                )
        except (OSError, TimeoutError) as e:
            self._log_dial_error(path, e)
            path.refusal = connections.describe_refusal(e)
            sender.abort()
            return False
        return True

    def _log_dial_error(self, path: PeerPath, error: Exception) -> None:
        """Log why a peer cannot be reached, once per reason."""
        reason = str(error) or "no response"
        if reason != path.last_error:
            path.last_error = reason
            level = logging.WARNING if isinstance(error, ssl.SSLError) else logging.INFO
            log.log(level, "cannot reach %s port %d: %s", path.address, path.port, reason)

    def _on_path_opened(self, peer: Peer, path: PeerPath) -> None:
        was_reachable = peer.is_reachable
        path.is_open = True
        path.changed_at = asyncio.get_running_loop().time()
        path.last_error = ""
        path.unanswered_since = 0.0
        if not was_reachable:
            self._callbacks.on_connected(peer.name)

    def _on_path_closed(self, peer: Peer, path: PeerPath) -> None:
        was_open, path.is_open = path.is_open, False
        if was_open:
            path.changed_at = asyncio.get_running_loop().time()
        if was_open and not peer.is_reachable and not self._stopping and self.peers.get(peer.name) is peer:
            self._callbacks.on_disconnected(peer.name)

    # ------------------------------------------------------------ sending
    def send(self, outgoing: OutgoingMessage) -> None:
        """Send a message on the best path or on all paths. A message that cannot be sent is dropped.

        A heartbeat that requests no response does not start the path's timeout.
        """
        peer = self.peers.get(outgoing.peer)
        if peer is None:
            return
        data = connections.encode_frame(outgoing.message)
        now = asyncio.get_running_loop().time()
        for path in self._select_paths(peer, outgoing):
            sent = path.sender is not None and path.sender.send(data, bulk=outgoing.bulk)
            if sent and not path.unanswered_since and not outgoing.message.heartbeat.quiet:
                path.unanswered_since = now

    def _select_paths(self, peer: Peer, outgoing: OutgoingMessage) -> list[PeerPath]:
        usable = [p for p in peer.paths if p.is_open]
        if outgoing.all_networks or len(usable) <= 1:
            return usable
        if outgoing.network is not None and outgoing.network < len(peer.paths) and peer.paths[outgoing.network].is_open:
            return [peer.paths[outgoing.network]]
        return [max(usable, key=lambda p: p.received_at)]

    def unreachable_addresses(self) -> dict[str, tuple[str, ...]]:
        """Return the unreachable addresses of each reachable peer whose paths have not changed recently.

        The entry for this member lists its own addresses on the networks where no peer is reachable.
        """
        now = asyncio.get_running_loop().time()
        stable = [
            peer
            for peer in self.peers.values()
            if peer.is_reachable and all(now - p.changed_at >= PATH_STABLE_SECONDS for p in peer.paths)
        ]
        unreachable = {peer.name: tuple(p.address for p in peer.paths if not p.is_open) for peer in stable}
        if stable:
            used = {network for peer in stable for network, p in enumerate(peer.paths) if p.is_open}
            shared = {network for peer in stable for network in range(len(peer.paths))}
            own = self._config.me.addresses
            unreachable[self._config.name] = tuple(a for n, a in enumerate(own) if n in shared - used)
        return unreachable

    def writable_peers(self) -> list[str]:
        """Return the peers that receive what this member sends: those with an open path that is not retransmitting."""
        open_senders = {
            name: [p.sender for p in peer.paths if p.is_open and p.sender] for name, peer in self.peers.items()
        }
        return [name for name, senders in open_senders.items() if not all(sender.is_stalled for sender in senders)]

    def levels(self) -> dict[str, int]:
        """Return the feature level that this member and each connected peer supports."""
        peer_levels = {peer.name: peer.level for peer in self.peers.values() if peer.level}
        return {**peer_levels, self._config.name: max_supported_cluster_level.LEVEL}

    async def _close_connections_of_retired_cas(self) -> None:
        """TLS checks the CA only in the handshake. One connection ends at a time, so that a majority stays in touch."""
        version = signature(self._config.ca)
        while True:
            await asyncio.sleep(TRUST_CHECK_SECONDS)
            if version != (version := signature(self._config.ca)):
                self._tls.reload_if_changed()
            ends: list[connections.Sender | connections.Receiver] = []
            for peer in self.peers.values():
                ends += peer.receivers
                ends += (path.sender for path in peer.paths if path.is_open and path.sender is not None)
            if outdated := [end for end in ends if end.peer_ca not in self._tls.trusted_cas]:
                outdated[0].abort()

    async def _monitor_paths(self) -> None:
        """Report changes of the unreachable addresses, and redial paths on which nothing is received.

        After an outage, the old connection would recover only slowly.
        """
        reported: dict[str, tuple[str, ...]] = {}
        while True:
            await asyncio.sleep(PATH_CHECK_SECONDS)
            if (unreachable := self.unreachable_addresses()) != reported:
                reported = unreachable
                self._callbacks.on_paths_change()
            now = asyncio.get_running_loop().time()
            timeout = max(PATH_TIMEOUT_SECONDS, self._callbacks.get_allowed_silence())
            for peer in self.peers.values():
                for path in peer.paths:
                    if (
                        path.is_open
                        and path.unanswered_since
                        and now - path.unanswered_since > timeout
                        and path.sender is not None
                    ):
                        path.sender.abort()
