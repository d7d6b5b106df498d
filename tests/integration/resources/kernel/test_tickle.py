"""Test the listing and tickling of TCP connections on real kernels, between lab machines that run no hasys."""

import errno
import select
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass

import pytest

from hasys.lab.machine import Machine
from hasys.lab.shell import in_netns
from hasys.resources.virtual_ip.connections import (
    Connection,
    SynListener,
    abort_leftovers,
    family_of,
    list_connections,
    pack_address,
)
from hasys.resources.virtual_ip.tickle import send_tickles
from tests.proofs import proves
from tests.support.lab.environment import VIP, VIP6, lab_or_skip
from tests.support.lab.instrumented import Lab
from tests.support.lab.router import set_sysctl

pytestmark = [pytest.mark.lab, proves("J9")]

PORT, TRANSLATED_PORT = 7000, 7001
TIMEOUT_SECONDS = 10
STRICT_FIREWALL = """
table inet firewall {
    chain check {
        ct state established,related accept
        meta l4proto tcp ct state invalid drop
        tcp flags & (syn | ack) != syn drop
    }
    chain input { type filter hook input priority 0; jump check; }
    chain output { type filter hook output priority 0; jump check; }
}
"""
DNAT = f"""
table inet nat {{
    chain prerouting {{ type nat hook prerouting priority -100; tcp dport {TRANSLATED_PORT} redirect to :{PORT}; }}
}}
"""


@dataclass
class Network:
    """Two servers that listen on ``PORT``, and a client."""

    old: Machine
    new: Machine
    client: Machine
    address: str
    listeners: dict[str, socket.socket]
    stack: ExitStack

    def hold(self, server: Machine) -> None:
        """Put the address on one server, and point the client at it."""
        for machine in (self.old, self.new):
            machine.run("ip", "address", "flush", "dev", "eth0", "to", self.address)
        address = (f"{self.address}/64", "nodad") if ":" in self.address else (f"{self.address}/24",)
        server.run("ip", "address", "add", *address, "dev", "eth0")
        self.client.run("ip", "neigh", "replace", self.address, "lladdr", server.mac(), "dev", "eth0")

    def connect(self, server: Machine, port: int = PORT, source_port: int = 0) -> tuple[socket.socket, socket.socket]:
        """Return the client's and the server's socket of a new connection."""
        sock = self.stack.enter_context(in_netns(self.client.netns, lambda: socket.socket(family_of(self.address))))
        sock.settimeout(TIMEOUT_SECONDS)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(("", source_port))
        sock.connect((self.address, port))
        accepted = self.stack.enter_context(self.listeners[server.name].accept()[0])
        accepted.settimeout(TIMEOUT_SECONDS)
        for end in (sock, accepted):
            end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # Leave nothing behind.
        return sock, accepted

    def listed(self, server: Machine) -> set[Connection]:
        return in_netns(server.netns, lambda: list_connections([self.address]))[self.address]

    def tickle(self, connections: set[Connection]) -> int:
        return in_netns(self.new.netns, lambda: send_tickles(self.address, connections))

    def load(self, rules: str, *machines: Machine) -> None:
        for machine in machines:
            machine.run("nft", "-f", "-", feed=rules)
            self.stack.callback(machine.run, "nft", "flush", "ruleset")


@pytest.fixture(scope="module")
def machines() -> Iterator[Lab]:
    with lab_or_skip() as lab:
        for host, name in enumerate(("old", "new"), 1):
            set_sysctl(lab.machine(name, host), "netfilter/nf_conntrack_tcp_loose", 0)
        yield lab


@pytest.fixture(params=[VIP, VIP6])
def network(machines: Lab, request: pytest.FixtureRequest) -> Iterator[Network]:
    def listen() -> socket.socket:
        listener = socket.create_server(("::", PORT), family=socket.AF_INET6, dualstack_ipv6=True)
        listener.settimeout(TIMEOUT_SECONDS)
        return listener

    old, new = machines.machines["old"], machines.machines["new"]
    with ExitStack() as stack:
        listeners = {machine.name: stack.enter_context(in_netns(machine.netns, listen)) for machine in (old, new)}
        created = Network(old, new, machines.client, request.param, listeners, stack)
        created.hold(old)
        yield created


def connection_of(client: socket.socket) -> Connection:
    address, port = client.getsockname()[:2]
    return struct.pack("!HH", client.getpeername()[1], port) + pack_address(address)


def assert_reset(client: socket.socket) -> None:
    with pytest.raises(ConnectionResetError):
        client.recv(1)


@pytest.mark.parametrize("firewalls", [(), ("new",), ("client",), ("new", "client")], ids="+".join)
def test_waiting_client_is_reset(network: Network, firewalls: tuple[str, ...]) -> None:
    network.load(STRICT_FIREWALL, *(getattr(network, name) for name in firewalls))
    client, _ = network.connect(network.old)
    listed = network.listed(network.old)
    assert connection_of(client) in listed
    network.hold(network.new)
    network.connect(network.new)  # As on a real node, the connection tracking table is not empty.
    assert network.tickle({connection_of(client)}) == 1
    assert_reset(client)


def test_translated_connection_is_listed_and_its_port_can_be_reused_at_once(network: Network) -> None:
    network.load(DNAT + STRICT_FIREWALL, network.old, network.new)
    client, _ = network.connect(network.old, TRANSLATED_PORT)
    connection, source_port = connection_of(client), client.getsockname()[1]
    assert connection in network.listed(network.old)
    network.hold(network.new)
    network.connect(network.new)
    network.tickle({connection})
    assert_reset(client)
    network.tickle({connection})
    network.connect(network.new, TRANSLATED_PORT, source_port)


@pytest.mark.parametrize("port", [PORT, TRANSLATED_PORT])
def test_tickle_does_not_harm_a_connection_of_the_new_holder(network: Network, port: int) -> None:
    network.load(DNAT + STRICT_FIREWALL, network.new)
    network.load(STRICT_FIREWALL, network.client)
    network.hold(network.new)
    client, server = network.connect(network.new, port)
    for _ in range(3):
        network.tickle({connection_of(client)})
        client.sendall(b"?")
        assert server.recv(1) == b"?"
        server.sendall(b"!")
        assert client.recv(1) == b"!"


def test_client_on_the_new_holder_is_reset_unless_it_is_connected_there(network: Network) -> None:
    def connect() -> socket.socket:
        sock = in_netns(network.new.netns, lambda: socket.socket(family_of(network.address)))
        sock.settimeout(TIMEOUT_SECONDS)
        sock.bind((network.new.address6() if ":" in network.address else network.new.address(), 0))
        sock.connect((network.address, PORT))
        return network.stack.enter_context(sock)

    dead = connect()
    network.hold(network.new)
    valid = connect()
    network.tickle({connection_of(dead), connection_of(valid)})
    with pytest.raises((ConnectionResetError, ConnectionAbortedError)):
        dead.recv(1)
    with network.listeners["new"].accept()[0] as server:
        server.sendall(b"!")
        assert valid.recv(1) == b"!"


def test_client_that_reuses_its_port_is_reset_when_the_address_returns(network: Network) -> None:
    def abort() -> None:
        in_netns(network.old.netns, lambda: abort_leftovers([network.address]))

    first, _ = network.connect(network.old)
    connection, source_port = connection_of(first), first.getsockname()[1]
    abort()
    assert connection in network.listed(network.old), "the address is still here"
    network.hold(network.new)
    network.tickle({connection})
    assert_reset(first)
    second, _ = network.connect(network.new, PORT, source_port)
    abort()
    network.hold(network.old)
    in_netns(network.old.netns, lambda: send_tickles(network.address, {connection}))
    assert_reset(second)


def test_unreachable_clients_do_not_delay_the_others(network: Network) -> None:
    client, _ = network.connect(network.old)
    network.hold(network.new)
    prefix = pack_address(network.address)[:-1]
    absent = [struct.pack("!HH", PORT, port) + prefix + bytes([50 + port % 8]) for port in range(1, 3000)]
    in_netns(network.new.netns, lambda: send_tickles(network.address, [*absent, connection_of(client)]))
    assert_reset(client)


def test_nothing_is_sent_from_an_address_that_is_not_here(network: Network) -> None:
    client, _ = network.connect(network.old)
    with pytest.raises(OSError, match=f"Errno {errno.EADDRNOTAVAIL}"):
        network.tickle({connection_of(client)})


def test_listener_wakes_only_for_a_syn_to_a_watched_address(network: Network) -> None:
    def is_readable(timeout: float = 0) -> bool:
        return bool(select.select([listener], [], [], timeout)[0])

    with closing(in_netns(network.old.netns, lambda: SynListener(family_of(network.address)))) as listener:
        listener.watch(["10.77.0.101", "fd77::101"])
        listener.clear()
        client, server = network.connect(network.old)
        listener.watch(["10.77.0.101", VIP, "fd77::101", VIP6])
        client.sendall(b"?")
        assert server.recv(1) == b"?"
        assert not is_readable()
        network.connect(network.old)
        assert is_readable(TIMEOUT_SECONDS)
        listener.clear()
        assert not is_readable()
