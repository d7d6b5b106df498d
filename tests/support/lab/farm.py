"""Three farm nodes on one switch, and a client with many addresses.

No hasys process runs: the test drives the address filter and the farm filter directly. Each node answers with its own
name.
"""

import itertools
import selectors
import socket
import struct
import threading
import time
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Protocol

from hasys.guard.address_filter import AddressFilter
from hasys.guard.farm.network_interface_setup import FarmInterfaces
from hasys.guard.farm.nftables_filter import NftFarmFilter
from hasys.guard.fence_plan_entries import FarmEntry, RelayEntry, SharedAddressEntry
from hasys.guard.nft import Nft
from hasys.guard.nft_elements import INET, NftElements
from hasys.linux.netlink import Netlink, Request, RouteNetlink
from hasys.model.farm_names import instance_name
from hasys.resources.virtual_ip.announce import Announcer
from tests.support.lab.guard_rig import Namespace

VIP4, VIP6 = "10.88.0.200", "fd88::200"
VIPS = (VIP4, VIP6)
PORT, SEED = 8088, 0x5EED1234
SECOND_UDP_PORT = 8089
TIMEOUT_SECONDS = 0.4
"""The time after which a request counts as unanswered."""
NODE_NAMES = ("n1", "n2", "n3")
THIRDS = tuple(sum(1 << b for b in range(256) if b % 3 == n) for n in range(3))
"""The bit mask of the buckets that each of the three nodes opens."""
ROTATED_THIRDS = THIRDS[1:] + THIRDS[:1]
"""An assignment in which every bucket is on a different node than in :data:`THIRDS`."""
HOLD_SECONDS = 600.0


class Closeable(Protocol):
    """An object with a ``close`` method."""

    def close(self) -> None: ...


class FarmNode:
    """One node, with its address filter and its farm filter."""

    def __init__(self, name: str, number: int, directory: Path) -> None:
        self.name, self.number, self.instance = name, number, instance_name("web", name)
        self.ns = Namespace()
        self.directory = directory / name
        self.directory.mkdir()
        self.plans: dict[str, list[FarmEntry]] = {}
        self._closeables: list[Closeable] = []

    def start(self) -> None:
        """Simulate the start of a guard. The kernel state of an earlier guard remains."""
        self.ns.call(self._start)

    def _start(self) -> None:
        self.stop()
        table = f"hasys_farm_{self.name}"
        nft, self.route, live, buckets = Nft(), RouteNetlink(), NftElements(table), NftElements(table, INET)
        interfaces = FarmInterfaces(self.route, self.directory / "carriers")
        self.address_filter = AddressFilter(nft, live, table, time.monotonic)
        self.address_filter.probe()
        self.filter = NftFarmFilter(nft, buckets, table, self.route, interfaces)
        self._closeables = [nft, self.route, live, buckets, interfaces]

    def stop(self) -> None:
        """Simulate the exit of the guard."""
        for closeable in self._closeables:
            closeable.close()
        self._closeables = []

    def set_plan(self, group: str, entries: Sequence[FarmEntry]) -> None:
        self.plans[group] = list(entries)
        if not entries:
            del self.plans[group]
        self.install()

    def install(self) -> None:
        filtered = {*VIPS, *(e.address for entries in self.plans.values() for e in entries)}
        self.ns.call(lambda: self.address_filter.install({"eth0"}, (), filtered))
        self.ns.call(lambda: self.filter.install(self.plans))

    def serve(
        self,
        owned: int,
        exclusive: int = 0,
        *,
        group: str = "",
        vips: Collection[str] = VIPS,
        seed: int = SEED,
        sticky: bool = False,
        balanced: bool = False,
        sticky_ports: tuple[int, ...] = (),
    ) -> None:
        """Run a farm instance on this node, with the ``owned`` buckets open."""
        group = group or self.instance
        self.ns.run("; ".join(f"ip addr replace {vip}/{128 if ':' in vip else 32} dev lo" for vip in vips))
        self.set_plan(
            group, [SharedAddressEntry("eth0", vip, "vip", seed, sticky, balanced, sticky_ports) for vip in vips]
        )
        self.address_filter.hold(group, vips, time.monotonic() + HOLD_SECONDS)
        self.filter.set_buckets(group, owned, exclusive)

    def open_buckets(self, owned: int, exclusive: int = 0) -> None:
        self.filter.set_buckets(self.instance, owned, exclusive)

    def become_relay(self, *, multicast: bool = False) -> None:
        """Make this node the relay, which answers for the addresses of the farm."""
        self.ns.run(f"ip addr replace {VIP4}/16 dev eth0; ip addr replace {VIP6}/64 dev eth0 nodad")
        self.set_plan("web", [RelayEntry("eth0", vip, "vip", multicast) for vip in VIPS])
        self.address_filter.hold("web", VIPS, time.monotonic() + HOLD_SECONDS, relays=True)
        (eth0,) = (link for link in self.route.links() if link.name == "eth0")
        announcer = self.ns.call(Announcer)
        for vip in VIPS:
            self.ns.call(lambda vip=vip: announcer.send(vip, eth0))  # type: ignore[misc]

    def is_serving(self, vip: str) -> bool:
        """Return whether the kernel currently allows the address to serve."""
        return vip in self.ns.run(f"nft list set netdev hasys_farm_{self.name} served{6 if ':' in vip else 4}")

    def leave(self) -> None:
        """Remove all addresses and plans of the farm from this node."""
        self.address_filter.drop([self.instance, "web"])
        self.ns.run(
            "; ".join(f"ip addr flush dev {link} to {vip}" for link, vip in itertools.product(("lo", "eth0"), VIPS))
        )
        self.plans.clear()
        self.install()

    def flush_conntrack(self) -> None:
        """Flush the connection tracking table, as ``conntrack -F`` does."""

        kernel = self.ns.call(lambda: Netlink(12))
        assert kernel.change([Request(1 << 8 | 2, 0, struct.pack("BBH", 0, 0, 0))]) == [0]
        kernel.close()


class Farm:
    """The nodes, the switch and the client, which has the addresses 10.88.1.1 to 10.88.1.50."""

    def __init__(self, directory: Path) -> None:
        self.nodes = [FarmNode(name, number, directory) for number, name in enumerate(NODE_NAMES, 1)]
        self.switch, self.client = Namespace(), Namespace()
        self._ports = itertools.count(20_000)
        self._seeds = itertools.count(SEED)
        self.switch.run("ip link add br0 type bridge; ip link set br0 up")
        for number, ns in enumerate([node.ns for node in self.nodes] + [self.client], 1):
            self.switch.run(
                f"ip link add port{number} type veth peer name eth0 netns {ns.pid};"
                f"ip link set port{number} master br0 up"
            )
            ns.run(
                "ip link set lo up; sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up;"
                f"ip addr add 10.88.0.{number}/16 dev eth0; ip addr add fd88::{number}/64 dev eth0 nodad"
            )
        commands = (
            f"address add 10.88.1.{n}/16 dev eth0\naddress add fd88::1:{n}/64 dev eth0 nodad\n" for n in range(1, 51)
        )
        self.client.run(f"printf '{''.join(commands)}' | ip -batch -")
        for node in self.nodes:
            node.start()
            node.install()
        self._clients: list[socket.socket] = []
        self._stopping = False
        self._servers = selectors.DefaultSelector()
        for node in self.nodes:
            for sock in node.ns.call(_open_server_sockets):
                self._servers.register(sock, selectors.EVENT_READ, node.name.encode())
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def reset(
        self,
        *,
        exclusive: int = 0,
        seed: int = 0,
        sticky: bool = False,
        multicast: bool = False,
        sticky_ports: tuple[int, ...] = (),
    ) -> None:
        """Clear the state of earlier tests, give each node a third of the buckets, and make the first node the
        relay.
        """
        seed = seed or next(self._seeds)
        self.close_clients()
        self.switch.run("; ".join(f"ip link set port{node.number} up" for node in self.nodes))
        for node in self.nodes:
            node.leave()
        for node, third in zip(self.nodes, THIRDS, strict=True):
            node.serve(third, third & exclusive, seed=seed, sticky=sticky, sticky_ports=sticky_ports)
        self.nodes[0].become_relay(multicast=multicast)

    def disconnect(self, node: FarmNode) -> None:
        """Take down the switch port of a node, as if the node had died."""
        self.switch.run(f"ip link set port{node.number} down")

    def _serve(self) -> None:
        while not self._stopping:
            for key, _ in self._servers.select(0.1):
                sock = key.fileobj
                assert isinstance(sock, socket.socket)
                with suppress(OSError):
                    self._handle_socket(sock, key.data)

    def _handle_socket(self, sock: socket.socket, name: bytes) -> None:
        if sock.type is socket.SOCK_DGRAM:
            _, sender = sock.recvfrom(64)
            sock.sendto(name, sender)
        elif sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            connection, _ = sock.accept()
            self._servers.register(connection, selectors.EVENT_READ, name)
            connection.sendall(name)
        else:
            try:
                data = sock.recv(64)
            except OSError:
                data = b""
            if data:
                sock.sendall(name)
            else:
                self._servers.unregister(sock)
                sock.close()

    # ---- Client operations
    def connect(self, count: int, vip: str = VIP4, *, source: Namespace | None = None) -> list[FarmClient]:
        """Open ``count`` connections from the 50 client addresses, each from its own port."""
        ports = [next(self._ports) for _ in range(count)]
        clients = (source or self.client).call(
            lambda: [FarmClient(vip, port, any_source=source is not None) for port in ports]
        )
        self._clients += [client.sock for client in clients]
        return clients

    def count_by_node(self, count: int, vip: str = VIP4, *, source: Namespace | None = None) -> Counter[str]:
        """Open and close ``count`` connections, and count them by the node that answered (``""`` for none)."""
        return Counter(client.close() for client in self.connect(count, vip, source=source))

    def create_sockets(self, count: int, kind: socket.SocketKind, vip: str = VIP4) -> list[socket.socket]:
        """Return ``count`` unconnected sockets in the namespace of the client."""
        family = socket.AF_INET6 if ":" in vip else socket.AF_INET
        sockets = self.client.call(lambda: [socket.socket(family, kind) for _ in range(count)])
        self._clients += sockets
        return sockets

    def close_clients(self) -> None:
        """Close all client sockets."""
        for sock in self._clients:
            sock.close()
        self._clients.clear()

    def close(self) -> None:
        self.close_clients()
        self._stopping = True
        self._thread.join()
        for key in list(self._servers.get_map().values()):
            assert isinstance(key.fileobj, socket.socket)
            key.fileobj.close()
        self._servers.close()
        for node in self.nodes:
            node.stop()
        for ns in (*(node.ns for node in self.nodes), self.switch, self.client):
            ns.close()

    def __enter__(self) -> Farm:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class FarmClient:
    """One connection, and the name of the node that accepted it."""

    def __init__(self, vip: str, port: int, *, any_source: bool = False) -> None:
        """Connect to the farm. With ``any_source``, the kernel chooses the source address and port."""
        v6, number = ":" in vip, port % 50 + 1
        self.sock = socket.socket(socket.AF_INET6 if v6 else socket.AF_INET)
        self.sock.settimeout(TIMEOUT_SECONDS)
        if not any_source:
            self.sock.bind((f"fd88::1:{number}" if v6 else f"10.88.1.{number}", port))
        self.name = ""
        with suppress(OSError):
            self.sock.connect((vip, PORT))
            self.name = self.sock.recv(64).decode()

    def close(self) -> str:
        """Close the connection, and return the name of the node that had accepted it."""
        self.sock.close()
        return self.name


def rotate_buckets(farm: Farm) -> None:
    """Move every bucket to another node. All buckets are closed before any is opened."""
    for node in farm.nodes:
        node.open_buckets(0)
    for node, third in zip(farm.nodes, ROTATED_THIRDS, strict=True):
        node.open_buckets(third)


def probe_connections(clients: Iterable[FarmClient]) -> Counter[str]:
    """Send a request on each open connection, and count the outcomes.

    An outcome is ``"same"`` if the accepting node answered, the name of another node, ``"closed"``, ``"reset"``, or
    ``""`` for a timeout.
    """
    counts, connections = Counter[str](), list(clients)
    for client in connections:
        with suppress(OSError):
            client.sock.sendall(b"?")
    deadline = time.monotonic() + TIMEOUT_SECONDS
    for client in connections:
        client.sock.settimeout(max(0.01, deadline - time.monotonic()))
        try:
            answer = client.sock.recv(64).decode()
            counts["same" if answer == client.name else answer or "closed"] += 1
        except ConnectionError:
            counts["reset"] += 1
        except TimeoutError:
            counts[""] += 1
    return counts


def query_udp(
    clients: Iterable[socket.socket], vip: str = VIP4, payload: bytes = b"?", port: int = PORT
) -> list[list[str]]:
    """Send one datagram from each socket, and return for each the names of the nodes that answered."""
    sockets = list(clients)
    for sock in sockets:
        sock.sendto(payload, (vip, port))
    time.sleep(TIMEOUT_SECONDS)
    return [_drain_replies(sock) for sock in sockets]


def _drain_replies(sock: socket.socket) -> list[str]:
    replies = []
    with suppress(OSError):
        while True:
            replies.append(sock.recv(64, socket.MSG_DONTWAIT).decode())
    return replies


def _open_server_sockets() -> list[socket.socket]:
    sockets = [socket.create_server(("::", PORT), family=socket.AF_INET6, dualstack_ipv6=True, backlog=512)]
    for vip, port in itertools.product((VIP4, VIP6), (PORT, SECOND_UDP_PORT)):
        sock = socket.socket(socket.AF_INET6 if ":" in vip else socket.AF_INET, socket.SOCK_DGRAM)
        # IP_FREEBIND: the address is added later, and replies must come from it.
        sock.setsockopt(socket.IPPROTO_IP, 15, 1)
        sock.bind((vip, port))
        sockets.append(sock)
    return sockets
