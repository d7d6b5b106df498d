"""Test with real packets that held connections wait, and that all other traffic of a held address passes."""

import errno
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest

from hasys.guard.nft import Nft
from hasys.reconciler.network import connection_hold_filter
from hasys.reconciler.network.connection_hold_filter import Hold, HoldFilter, HoldMode, hold_table_name
from hasys.resources.virtual_ip.busy_connections import Activity, read_activity
from tests.proofs import proves
from tests.support.lab.guard_rig import Namespace, until

pytestmark = [pytest.mark.lab, proves("J9")]

VIP4, VIP6, PORT = "192.0.2.100", "2001:db8::100", 80
TCP_REPAIR = 19
EACH_FAMILY = pytest.mark.parametrize("address", [VIP4, VIP6])


class Network:
    """A server with the virtual IPs and a client, each in a network namespace."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self.server, self.client = (stack.enter_context(closing(Namespace())) for _ in range(2))
        self.server.run(
            f"ip link set lo up; ip link add eth0 type veth peer eth0 netns {self.client.pid}; ip link set eth0 up;"
            f"ip address add {VIP4}/24 dev eth0; ip address add {VIP6}/64 dev eth0 nodad"
        )
        self.client.run(
            "ip link set eth0 up; ip address add 192.0.2.1/24 dev eth0; ip address add 2001:db8::1/64 dev eth0 nodad"
        )
        self.nft = stack.enter_context(closing(self.server.call(Nft)))
        self._filter = stack.enter_context(closing(HoldFilter(hold_table_name("demo-n1"))))

    def apply(self, *holds: Hold) -> None:
        self.server.call(lambda: self._filter.apply(holds))

    def add_container(self) -> Namespace:
        """Add a namespace behind the server, to which a NAT rule can forward connections."""
        container = self._stack.enter_context(closing(Namespace()))
        self.server.run(
            f"ip link add inner type veth peer eth0 netns {container.pid}; ip link set inner up;"
            "ip address add 198.51.100.1/24 dev inner; echo 1 >/proc/sys/net/ipv4/ip_forward"
        )
        container.run("ip link set eth0 up; ip address add 198.51.100.2/24 dev eth0")
        container.run("ip route add default via 198.51.100.1")
        return container

    def listen(self, namespace: Namespace | None = None) -> socket.socket:
        create = lambda: socket.create_server(("::", PORT), family=socket.AF_INET6, dualstack_ipv6=True)  # noqa: E731
        return self._stack.enter_context((namespace or self.server).call(create))

    def connect(self, address: str, namespace: Namespace | None = None) -> socket.socket:
        """Begin to connect, from the client by default."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        sock = self._stack.enter_context((namespace or self.client).call(lambda: socket.socket(family)))
        sock.setblocking(False)
        sock.connect_ex((address, PORT))
        return sock


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Iterator[Network]:
    monkeypatch.setattr(connection_hold_filter, "ELEMENT_TIMEOUT_SECONDS", 600.0)
    with ExitStack() as stack:
        yield Network(stack)


def outcome(sock: socket.socket) -> int:
    """Wait for the end of a connection attempt, and return its error number, or 0."""
    assert select.select([], [sock], [], 30)[1]
    return sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)


def wait_for_second_syn(sock: socket.socket) -> None:
    """Wait until the client has sent its SYN again, which proves that the first one got no reply."""
    until(lambda: sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 3)[2] > 0, "a retransmission")


def test_connections_wait_until_a_program_listens(network: Network) -> None:
    network.apply((HoldMode.REFUSED, VIP4), (HoldMode.REFUSED, VIP6))
    clients = [network.connect(address) for address in (VIP4, VIP6)]
    assert [outcome(network.connect(address, network.server)) for address in (VIP4, VIP6)] == [errno.ECONNREFUSED] * 2
    for client in clients:
        wait_for_second_syn(client)
    network.listen()
    assert list(map(outcome, clients)) == [0, 0]


def test_stopping_address_admits_only_local_clients_and_keeps_its_connections(network: Network) -> None:
    listener, established = network.listen(), network.connect(VIP4)
    assert outcome(established) == 0
    network.apply((HoldMode.ALL, VIP4), (HoldMode.ALL, VIP6))
    clients = [network.connect(address) for address in (VIP4, VIP6)]
    established.send(b"x")
    with listener.accept()[0] as accepted:
        assert accepted.recv(1) == b"x"
    assert [outcome(network.connect(address, network.server)) for address in (VIP4, VIP6)] == [0, 0]
    for client in clients:
        wait_for_second_syn(client)
    network.apply()
    assert list(map(outcome, clients)) == [0, 0]


@EACH_FAMILY
def test_dead_connection_is_still_reset(network: Network, address: str) -> None:
    listener, client = network.listen(), network.connect(address)
    assert outcome(client) == 0
    with listener.accept()[0] as accepted:
        accepted.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)  # The socket then closes without sending anything.
    network.apply((HoldMode.REFUSED, address))
    client.settimeout(30)
    client.send(b"x")
    with pytest.raises(ConnectionResetError):
        client.recv(1)


def test_connection_waits_for_the_nat_rule_and_the_program_of_a_container(network: Network) -> None:
    container = network.add_container()
    network.nft.run(
        "add table ip nat; add chain ip nat published { type nat hook prerouting priority -100; };"
        "add rule ip nat published tcp dport 81 dnat to 198.51.100.2"
    )
    network.apply((HoldMode.REFUSED, VIP4))
    before_rule = network.connect(VIP4)
    wait_for_second_syn(before_rule)
    network.nft.run(f"add rule ip nat published tcp dport {PORT} dnat to 198.51.100.2")
    before_program = network.connect(VIP4)
    wait_for_second_syn(before_program)
    network.listen(container)
    assert (outcome(before_rule), outcome(before_program)) == (0, 0)


def test_kernel_ends_a_hold_that_is_not_renewed(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_hold_filter, "ELEMENT_TIMEOUT_SECONDS", 0.1)
    network.apply((HoldMode.REFUSED, VIP4))
    assert outcome(network.connect(VIP4)) == errno.ECONNREFUSED


def test_hold_returns_after_a_firewall_reload_and_a_saved_ruleset_loads(network: Network) -> None:
    holds = (HoldMode.REFUSED, VIP4), (HoldMode.ALL, VIP6)
    network.apply(*holds)
    saved = network.nft.run("list ruleset")
    network.nft.run("flush ruleset")
    network.apply(*holds)
    assert [address in network.nft.run("list ruleset") for address in (VIP4, VIP6)] == [True, True]
    network.nft.run(f"flush ruleset\n{saved}")
    network.nft.run(saved)
    network.apply()
    assert [outcome(network.connect(address)) for address in (VIP4, VIP6)] == [errno.ECONNREFUSED] * 2


def test_thousand_addresses_can_be_held_at_once(network: Network) -> None:
    network.apply(*((HoldMode.REFUSED, f"2001:db8::1:{n:x}") for n in range(1000)))
    assert network.nft.run("list ruleset").count("2001:db8::1:") == 1000


@EACH_FAMILY
def test_activity_follows_a_connection_from_the_accept_queue_until_it_is_idle(network: Network, address: str) -> None:
    def activity() -> Activity:
        return network.server.call(lambda: read_activity([VIP4, VIP6]))[address]

    listener = network.listen()
    assert activity() is Activity.IDLE
    network.connect(address)
    until(lambda: activity() is Activity.UNACCEPTED, "the connection to be in the accept queue")
    with listener.accept()[0]:
        until(lambda: activity() is Activity.IDLE, "the connection to be idle")
