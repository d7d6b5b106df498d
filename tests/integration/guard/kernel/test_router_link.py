"""Test the packet socket of the policy ``gateway`` against a Linux router.

The tests pass their own time to ``maintain``, so none of them waits for an interval.
"""

import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count

import pytest

from hasys.config import LEASE_PORT, Member
from hasys.guard.event_loop import EventLoop
from hasys.guard.router_link import PacketRouterLink
from hasys.lab.machine import Machine
from hasys.lab.shell import in_netns, until
from hasys.lease.gateway_wire import MAGIC, NO_ROUTER, Echo, GatewayCodec
from hasys.linux.router_frames import ETH_P_IP, build_udp_packet
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Lab
from tests.support.lab.router import LAND_FILTER, ROUTER, Router, set_sysctl
from tests.support.messages import has_message

pytestmark = pytest.mark.lab

MEMBERS = tuple(Member(f"n{host}", "Voter", (f"10.78.0.{host}", f"10.77.0.{host}")) for host in (1, 2))
HEARTBEAT = MAGIC + bytes(60)
NONCES = count(1)


@dataclass(frozen=True)
class Config:
    me: Member
    router: str = ROUTER
    members: tuple[Member, ...] = MEMBERS


def new_echo() -> bytes:
    return GatewayCodec("demo", "n1", "n2", b"secret").encode_echo(Echo(next(NONCES)), 200)


class Node:
    """A link in the network namespace of a machine, and the datagrams that it has received."""

    def __init__(self, machine: Machine, config: Config) -> None:
        self.machine, self.loop = machine, EventLoop(time.monotonic)
        self.link = PacketRouterLink(config, self.loop)
        self.received: list[bytes] = []
        self._clock = count(step=60)
        in_netns(machine.netns, lambda: self.link.open(self.received.append))

    def read(self) -> list[bytes]:
        self.loop.call_at(0, lambda: None)
        self.loop.run_once()
        return self.received

    def maintain(self, *, may_change_router: bool = False) -> None:
        self.read()
        in_netns(self.machine.netns, lambda: self.link.maintain(next(self._clock), may_change_router=may_change_router))

    def maintain_until(self, condition: Callable[[], object], *, may_change_router: bool = False) -> None:
        def step() -> object:
            self.maintain(may_change_router=may_change_router)
            return condition()

        until(step, 10, "the state of the link")

    def wait_for(self, payload: bytes) -> None:
        until(lambda: payload in self.read(), 10, "a datagram")

    def wait_echo(self, *, may_change_router: bool = False) -> bytes:
        """Send echoes until one returns, and return it."""
        self.read().clear()

        def has_echo() -> bool:
            self.link.send_to_self(new_echo())
            return bool(self.read())

        self.maintain_until(has_echo, may_change_router=may_change_router)
        return self.received[0]

    def ip(self, *commands: str) -> None:
        self.machine.run("ip", "-batch", "-", feed="\n".join(commands) + "\n")

    def open_socket(self, family: int) -> socket.socket:
        return in_netns(self.machine.netns, lambda: socket.socket(family, socket.SOCK_DGRAM))


@dataclass
class Network:
    lab: Lab
    router: Router
    n1: Node
    n2: Node

    def pass_heartbeat(self) -> None:
        """Send a heartbeat from n2 through the router, and wait until n1 has read it and all earlier datagrams."""
        heartbeat = HEARTBEAT + new_echo()
        self.n2.maintain_until(lambda: self.n2.link.send_to_peer(heartbeat))
        self.n1.wait_for(heartbeat)


@pytest.fixture(scope="module")
def shared_router() -> Iterator[tuple[Lab, Router]]:
    with lab_or_skip() as lab:
        lab.machine("n1", 1)
        lab.machine("n2", 2)
        yield lab, Router(lab)


@pytest.fixture
def net(shared_router: tuple[Lab, Router]) -> Iterator[Network]:
    lab, router = shared_router
    nodes = [Node(lab.machines[member.name], Config(member)) for member in MEMBERS]
    yield Network(lab, router, *nodes)
    for node in nodes:
        node.link.close()
    router.restore()


@pytest.fixture
def rebuilt(net: Network) -> Iterator[Network]:
    """Reboot n1 after a test that changes its network configuration."""
    yield net
    net.lab.power_off("n1")
    net.lab.power_on("n1")


@pytest.mark.parametrize("rp_filter", [0, 1, 2])
def test_echo_and_heartbeat_pass_through_router(net: Network, rp_filter: int) -> None:
    set_sysctl(net.router.machine, "ipv4/conf/all/rp_filter", rp_filter)
    net.n1.wait_echo()
    net.pass_heartbeat()
    assert (net.n1.link.router_mac.hex(":"), net.n1.link.problem) == (net.router.machine.mac(), "")
    assert net.n2.read() == [], "a node receives neither its own heartbeats nor ICMP redirects"


def test_direct_heartbeats_arrive_and_other_datagrams_do_not(net: Network) -> None:
    for family, address in ((socket.AF_INET, "10.78.0.1"), (socket.AF_INET6, "fd78::1")):
        with net.n2.open_socket(family) as sock:
            sock.sendto(b"other" + HEARTBEAT, (address, LEASE_PORT))
            sock.sendto(HEARTBEAT + b"port", (address, LEASE_PORT + 1))
            sock.sendto(HEARTBEAT + address.encode(), (address, LEASE_PORT))
        net.n1.wait_for(HEARTBEAT + address.encode())
    assert len(net.n1.received) == 2


@proves("gateway-4")
def test_host_firewall_drops_nothing(rebuilt: Network) -> None:
    chains = [f"chain {hook} {{ type filter hook {hook} priority 0; policy drop; }}" for hook in ("input", "output")]
    rebuilt.n1.machine.run("nft", "-f", "-", feed="table inet firewall {\n" + "\n".join(chains) + "\n}\n")
    rebuilt.n1.wait_echo()
    rebuilt.pass_heartbeat()


def test_egress_filter_makes_send_fail(rebuilt: Network) -> None:
    rebuilt.n1.wait_echo()
    chain = "chain out { type filter hook egress device eth0 priority 0; ip daddr 10.77.0.2 drop; }"
    rebuilt.n1.machine.run("nft", "-f", "-", feed=f"table netdev firewall {{\n{chain}\n}}\n")
    assert not rebuilt.n1.link.send_to_peer(HEARTBEAT)
    assert has_message(rebuilt.n1.link.problem, "router.send_failed")


def test_echo_counts_only_if_router_forwarded_it(net: Network) -> None:
    net.router.filter(LAND_FILTER)
    net.n1.maintain_until(lambda: not net.n1.link.problem)
    echo = new_echo()
    net.n1.link.send_to_self(echo)
    with net.n2.open_socket(socket.AF_PACKET) as sock:
        mac = bytes.fromhex(net.n1.machine.mac().replace(":", ""))
        for payload in (echo, HEARTBEAT):
            packet = build_udp_packet(("10.77.0.1", LEASE_PORT), ("10.77.0.1", LEASE_PORT), payload)
            sock.sendto(packet, ("eth0", ETH_P_IP, 0, 0, mac))
    net.n1.wait_for(HEARTBEAT)
    assert echo not in net.n1.received


def test_echo_after_overflow_of_receive_queue_is_lost(net: Network) -> None:
    net.n1.wait_echo()
    net.pass_heartbeat()
    with net.n2.open_socket(socket.AF_INET) as sock:
        for _ in range(4000):
            sock.sendto(HEARTBEAT + bytes(1200), ("10.77.0.1", LEASE_PORT))
    until(lambda: len(net.n1.received) == len(net.n1.read()), 10, "an empty queue")
    echo = new_echo()
    net.n1.link.send_to_self(echo)
    net.pass_heartbeat()
    assert echo not in net.n1.received
    assert net.n1.wait_echo() != echo


def test_router_changes_only_when_allowed(net: Network) -> None:
    net.n1.wait_echo()
    pinned = net.n1.link.router_mac
    net.router.set_mac("02:00:00:00:00:99")
    for _ in range(3):
        net.n1.maintain()
        net.pass_heartbeat()
    assert net.n1.link.router_mac == pinned
    net.n1.wait_echo(may_change_router=True)
    assert net.n1.link.router_mac.hex(":") == "02:00:00:00:00:99"


def test_virtual_router_is_refused(net: Network) -> None:
    net.router.set_mac("00:00:5e:00:01:07")
    net.n1.maintain_until(lambda: has_message(net.n1.link.problem, "router.virtual", mac="00:00:5e:00:01:07"))
    assert net.n1.link.router_mac == NO_ROUTER
    assert not net.n1.link.send_to_peer(HEARTBEAT)
    net.router.restore()
    net.n1.wait_echo()


def test_link_follows_its_address_to_another_interface(rebuilt: Network) -> None:
    """The address is missing at first, and then appears on a bridge, which makes every frame arrive twice."""
    n1 = rebuilt.n1
    n1.ip("addr flush dev eth0")
    n1.maintain_until(lambda: has_message(n1.link.problem, "router.outside_subnet"))
    bridge = (
        f"link add br0 address {n1.machine.mac()} type bridge", "link set eth0 master br0",
        "addr add 10.77.0.1/24 dev br0", "link set br0 up",
    )  # fmt: skip
    for _ in range(2):
        n1.ip(*bridge)
        echo = n1.wait_echo()
        rebuilt.pass_heartbeat()
        assert (n1.link.interface, n1.received.count(echo)) == ("br0", 1)
        n1.ip("link del br0")


def test_arp_request_carries_current_mac_of_interface(rebuilt: Network) -> None:
    """A bond can change its MAC address when it fails over. A stale one would divert the node's whole traffic."""
    rebuilt.n1.wait_echo()
    rebuilt.pass_heartbeat()
    rebuilt.n1.ip("link set eth0 address 02:00:00:00:00:77")
    rebuilt.router.machine.run("ip", "neigh", "flush", "dev", "eth0")
    rebuilt.n1.maintain()
    entry = until(lambda: rebuilt.router.machine.run("ip", "neigh", "show", "10.77.0.1"), 10, "an ARP entry")
    assert "02:00:00:00:00:77" in entry
