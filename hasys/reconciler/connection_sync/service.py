"""Connect the scanner, the senders, the receiver and the tickler to the agent."""

import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Ref
from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.model.coded_messages import msg
from hasys.model.farm_names import is_instance
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.connection_sync.kernel import Kernel
from hasys.reconciler.connection_sync.receiver import ListReceiver
from hasys.reconciler.connection_sync.scanner import ConnectionList, ConnectionScanner
from hasys.reconciler.connection_sync.sender import ListSender, Route
from hasys.reconciler.connection_sync.tickler import Tickler
from hasys.reconciler.connection_sync.wire import Credentials, Frame, Operation
from hasys.resources.spec_defaults import address_of
from hasys.resources.virtual_ip.connections import Connection, family_of, pack_address
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

EXPIRY_INTERVAL_SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class SharedAddress:
    """A virtual IP with tickle ACKs that this node and other nodes can hold."""

    ref: Ref
    peers: frozenset[str]


def find_shared_addresses(cache: ObjectCache, node: str) -> dict[str, SharedAddress]:
    """Return the addresses whose connection lists this node exchanges with others.

    A farm has none, because every node has connections of the address and keeps them when the relay moves.
    """
    found = {}
    for name, group in cache.groups.items():
        candidates = [candidate.name for candidate in group.spec.nodes]
        if node not in candidates or group.spec.mode == pb.GroupSpec.Farm or is_instance(name):
            continue
        for vip in cache.resources(name).values():
            if isinstance(vip, pb.VirtualIP) and not vip.spec.disable_tickle_acks:
                holders = frozenset(candidate for candidate in candidates if applies_to_node(vip.spec, candidate))
                if node in holders and len(holders) > 1:
                    ref = Ref("VirtualIP", name, vip.metadata.name)
                    found[_canonical(address_of(vip.spec))] = SharedAddress(ref, holders - {node})
    return found


def _canonical(address: str) -> str:
    """Return the address as the C library writes it, which differs from ``ipaddress`` for a few IPv6 addresses."""
    return socket.inet_ntop(family_of(address), pack_address(address))


class ConnectionSync:
    """Reports the connections of the addresses that this node holds, and resets those of their previous holders."""

    def __init__(
        self,
        node: str,
        own_addresses: Sequence[str],
        credentials: Credentials,
        cache: ObjectCache,
        tasks: TaskGroup,
        listen: Callable[[], None],
        record_event: Callable[[str, Ref, int, str], None],
        kernel: Kernel = Kernel(),  # noqa: B008
    ) -> None:
        """Create the service. ``listen`` opens the port, after which streams arrive through :meth:`accept`."""
        self._node, self._own_addresses, self._credentials = node, own_addresses, credentials
        self._cache, self._tasks, self._listen, self._record_event = cache, tasks, listen, record_event
        self._spec_version = -1
        self._shared: Mapping[str, SharedAddress] = {}
        self._held: dict[str, int] = {}
        """The epoch of each address that this node has announced and not yet removed."""
        self._reported: set[str] = set()
        """The held addresses whose takeover already has its event."""
        self._senders: dict[str, ListSender] = {}
        self._scanner = ConnectionScanner(kernel, self._wake_senders)
        self._receiver = ListReceiver(credentials, lambda name: name in cache.nodes, self._on_connections_received)
        self._tickler = Tickler(kernel, self._on_tickled)
        self._has_received = anyio.Event()

    async def run(self) -> None:
        """Run until cancelled."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._scanner.run)
            tasks.start_soon(self._tickler.run)
            while True:
                if not self._receiver.lists:
                    self._has_received = anyio.Event()
                    await self._has_received.wait()
                await anyio.sleep(EXPIRY_INTERVAL_SECONDS)
                self._receiver.lists.expire(anyio.current_time(), self._held)

    def on_cache_changed(self) -> None:
        """Follow the specs of the groups and their addresses."""
        if self._spec_version == self._cache.spec_version or not self._cache.synced:
            return
        self._spec_version, self._shared = self._cache.spec_version, find_shared_addresses(self._cache, self._node)
        if self._shared:
            self._listen()
        for address in self._held.keys() - self._shared.keys():
            self._tickler.cancel(address)
        self._scanner.track(self._held.keys() & self._shared.keys())
        self._wake_senders()

    def on_announced(self, address: str, epoch: int) -> None:
        """Record that this node serves the address. The first call after a takeover starts the tickles."""
        address = _canonical(address)
        is_takeover = address not in self._held
        self._held[address] = epoch
        if is_takeover and (shared := self._shared.get(address)) is not None:
            self._tickler.add(address, self._receiver.lists.connections(address, shared.peers))
            self._scanner.track(self._held.keys() & self._shared.keys())

    def on_removed(self, address: str) -> None:
        """Record that the address has left this node, so that it gets no further connections."""
        address = _canonical(address)
        if self._held.pop(address, None) is not None:
            self._reported.discard(address)
            self._tickler.cancel(address)
            self._scanner.track(self._held.keys() & self._shared.keys())

    def accept(self, sock: socket.socket) -> None:
        """Take ownership of a connection on which another node has sent the greeting."""
        self._tasks.start_soon(self._receiver.serve, sock)

    def add_metrics(self, metrics: mpb.NodeFigures) -> None:
        """Add the number of connections that this node knows for each address."""
        for address, shared in self._shared.items():
            own = self._scanner.lists.get(address) if address in self._held else None
            count = self._receiver.lists.count(address) if own is None else len(own.connections)
            metrics.connections.add(group=shared.ref.group, address=address, count=count)

    def _on_connections_received(self, node: str, frame: Frame, added: set[Connection]) -> None:
        self._has_received.set()
        shared = self._shared.get(frame.address)
        if shared is None or node not in shared.peers:
            return
        if frame.address in self._held:  # The last connections of a planned move arrive after the takeover.
            self._tickler.add(frame.address, added)
        elif frame.operation is Operation.REPLACE:
            self._tickler.abort_leftovers(frame.address)

    def _on_tickled(self, address: str, count: int) -> None:
        if (shared := self._shared.get(address)) is not None and address in self._held.keys() - self._reported:
            self._reported.add(address)
            cause = msg("virtual_ip.tickled", t"{count} TCP connection(s) to {address}")
            self._record_event("TickleAcksSent", shared.ref, self._held[address], cause)

    def _wake_senders(self) -> None:
        for sender in self._senders.values():
            sender.schedule_send()
        for address, entry in self._scanner.lists.items():
            if entry.connections and address in self._shared:
                for node in self._shared[address].peers - self._senders.keys():
                    self._senders[node] = ListSender(
                        node, self._credentials, partial(self._routes_to, node), partial(self._lists_for, node)
                    )
                    self._tasks.start_soon(self._run_sender, node)

    async def _run_sender(self, node: str) -> None:
        await self._senders[node].run()
        del self._senders[node]

    def _lists_for(self, node: str) -> dict[str, ConnectionList]:
        return {
            address: entry
            for address, entry in self._scanner.lists.items()
            if address in self._shared and node in self._shared[address].peers
        }

    def _routes_to(self, node: str) -> list[Route]:
        spec = self._cache.nodes.get(node, pb.Node()).spec
        return [(own, other, spec.lease_port) for own, other in zip(self._own_addresses, spec.addresses, strict=False)]
