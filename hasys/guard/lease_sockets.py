"""Send and receive lease datagrams on every network.

There is one UDP socket for each address of this node, so that a datagram travels on the intended network. While the
granting store answers on one network, keep-alives use only that network. When an answer is missing, they use all
networks (docs/development/architecture/leases.md). A store always sends on all networks.
"""

import socket
from collections.abc import Callable, Iterable

from hasys.config import NodeConfig
from hasys.guard.event_loop import EventLoop
from hasys.guard.protocol import StoreEndpoint
from hasys.lease.wire import MAX_DATAGRAM_BYTES

_IP_MTU, _IPV6_MTU = 14, 24
"""The Linux options for the path MTU of a connected socket. See ip(7) and ipv6(7)."""
_IPV4_UDP_HEADER_BYTES, _IPV6_UDP_HEADER_BYTES = 20 + 8, 40 + 8
REBIND_SECONDS = 0.5
"""The interval between attempts to bind a missing address, such as that of an interface that is down at startup."""


class LeaseSockets:
    """Sends datagrams to stores by name, and passes each received datagram to ``on_datagram``.

    The callback also learns whether another machine sent the datagram. If it returns True, the network of that datagram
    becomes the preferred one. No method blocks or raises.
    """

    def __init__(self, config: NodeConfig, loop: EventLoop, on_datagram: Callable[[bytes, bool], bool]) -> None:
        self._own_addresses = config.me.addresses
        self._stores = {m.name: StoreEndpoint(m.name, m.addresses, m.lease_port) for m in config.voters}
        self._loop = loop
        self._on_datagram = on_datagram
        self._sockets: dict[str, socket.socket] = {}
        self._rebind_at: dict[str, float] = {}
        self._preferred_address = ""
        """The local address on which the last accepted datagram arrived."""

    def open(self, now: float) -> None:
        """Bind every address that is available. Call this again later until all addresses are bound."""
        for address in self._own_addresses:
            if address in self._sockets or now < self._rebind_at.get(address, 0.0):
                continue
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
            try:
                sock.bind((address, 0))
            except OSError:
                sock.close()
                self._rebind_at[address] = now + REBIND_SECONDS
                continue
            self._sockets[address] = sock
            self._loop.add_reader(sock.fileno(), lambda s=sock, a=address: self._on_readable(s, a))  # type: ignore[misc]

    def send(self, stores: Iterable[str], datagram: bytes, now: float, *, all_networks: bool = True) -> None:
        """Send the datagram to each store on every network.

        Without ``all_networks``, send only on the preferred network, unless that send fails.
        """
        if len(self._sockets) < len(self._own_addresses):
            self.open(now)
        for name in stores:
            store = self._stores[name]
            destinations = dict(zip(self._own_addresses, store.addresses, strict=False))
            if not all_networks and self._preferred_address in destinations:
                if self._send(self._preferred_address, (destinations[self._preferred_address], store.port), datagram):
                    continue
                del destinations[self._preferred_address]
            for local, remote in destinations.items():
                self._send(local, (remote, store.port), datagram)

    def _send(self, local: str, destination: tuple[str, int], datagram: bytes) -> bool:
        sock = self._sockets.get(local)
        try:
            if sock is not None:
                sock.sendto(datagram, destination)
                return True
        except OSError:  # no route, or a port-unreachable error for an earlier datagram
            pass
        return False

    def store_addresses(self) -> list[str]:
        return [address for store in self._stores.values() for address in store.addresses]

    def paths(self) -> list[tuple[str, int]]:
        """Return the name and network index of each store on another machine that a bound address can reach."""
        return [
            (name, network)
            for name, store in self._stores.items()
            if not set(store.addresses) & set(self._own_addresses)
            for network, (own, _) in enumerate(zip(self._own_addresses, store.addresses, strict=False))
            if own in self._sockets
        ]

    def send_on_path(self, store: str, network: int, datagram: bytes) -> None:
        """Send the datagram to one store on one network only."""
        endpoint = self._stores[store]
        self._send(self._own_addresses[network], (endpoint.addresses[network], endpoint.port), datagram)

    def max_payload(self, store: str, network: int) -> int:
        """Return the payload size that fills one packet on this path at the current MTU, or 0 if there is no route."""
        address = self._stores[store].addresses[network]
        v6 = ":" in address
        try:
            with socket.socket(socket.AF_INET6 if v6 else socket.AF_INET, socket.SOCK_DGRAM) as sock:
                sock.connect((address, 1))
                if v6:
                    return sock.getsockopt(socket.IPPROTO_IPV6, _IPV6_MTU) - _IPV6_UDP_HEADER_BYTES
                return sock.getsockopt(socket.IPPROTO_IP, _IP_MTU) - _IPV4_UDP_HEADER_BYTES
        except OSError:
            return 0

    def set_stores(self, stores: Iterable[StoreEndpoint]) -> None:
        """Replace the stores that datagrams are sent to."""
        self._stores = {store.name: store for store in stores}

    def close(self) -> None:
        for sock in self._sockets.values():
            self._loop.remove(sock.fileno())
            sock.close()
        self._sockets.clear()

    def _on_readable(self, sock: socket.socket, local: str) -> None:
        """Read one datagram. The loop calls this again while there are more."""
        try:
            data, sender = sock.recvfrom(MAX_DATAGRAM_BYTES + 1)
        except OSError:
            return  # nothing to read, or an earlier datagram was rejected
        if self._on_datagram(data, sender[0] not in self._own_addresses):
            self._preferred_address = local
