"""A farm keeps its connections and shares its clients under common settings of the host's firewall."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from hasys.model.buckets import ALL
from hasys.resources.greetings import Frames
from tests.lab.farm import NAMES, PORT, THIRDS, TURNED, VIP4, VIPS, Farm, Node, outcomes

pytestmark = pytest.mark.lab

BEFORE_TRACKING = "chain before {{ type filter hook prerouting priority raw; {0}; }};"
OUTPUT = "chain out {{ type filter hook output priority raw; {0}; }};"
STATEFUL = f"""chain in {{ type filter hook input priority 0; policy drop; ct state invalid drop;
    ct state established,related accept; meta l4proto {{ icmp, icmpv6 }} accept;
    tcp dport {PORT} tcp flags & (syn|ack) == syn accept; meta l4proto tcp reject with tcp reset; }};"""
FIREWALLS = {
    "stateful": STATEFUL,
    "notrack": BEFORE_TRACKING.format(f"tcp dport {PORT} notrack") + OUTPUT.format(f"tcp sport {PORT} notrack"),
    "notrack for incoming packets": BEFORE_TRACKING.format(f"tcp dport {PORT} notrack"),
}


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Farm]:
    with Farm(tmp_path_factory.mktemp("farm")) as farm:
        yield farm


@pytest.fixture
def farm(made: Farm) -> Iterator[Farm]:
    made.begin(whole=ALL)
    yield made
    for node in made.nodes:
        node.ns.run("nft 'add table inet host; delete table inet host'")


def assign(farm: Farm, shares: tuple[int, ...]) -> None:
    """Move the buckets as a leader does: a bucket is whole unless another node reports connections in it."""
    for node in farm.nodes:
        node.share(0)
    left = {node.name: node.filter.left(node.seat) for node in farm.nodes}
    for node, mine in zip(farm.nodes, shares, strict=True):
        whole = mine
        for other in left.keys() - {node.name}:
            whole &= ~left[other]
        node.share(mine, whole)


def flush_and_repair(node: Node) -> None:
    node.ns.run("nft flush ruleset")
    assert node.ns.inside(node.filter.repair)
    node.ns.inside(lambda: node.gate.repair({"eth0"}, (), time.monotonic()))


@pytest.mark.parametrize("firewall", FIREWALLS)
def test_connections_survive_when_their_buckets_move(farm: Farm, firewall: str) -> None:
    for node in farm.nodes:
        node.ns.run(f"nft 'table inet host {{ {FIREWALLS[firewall]} }}'")
    clients = [client for vip in VIPS for client in farm.connect(30, vip)]
    assert {client.name for client in clients} == set(NAMES)
    assign(farm, TURNED)
    assert outcomes(clients) == {"same": 60}
    assert set(farm.shares(60)) == set(NAMES)
    assert outcomes(clients) == {"same": 60}


@pytest.mark.parametrize("moved_first", [True, False], ids=["move, then flush", "flush, then move"])
def test_connections_survive_a_flush_of_the_ruleset(farm: Farm, moved_first: bool) -> None:
    clients = farm.connect(45)
    assign(farm, TURNED if moved_first else THIRDS)
    for node in farm.nodes:
        flush_and_repair(node)
    assign(farm, TURNED)
    assert outcomes(clients) == {"same": 45}


def test_connections_in_open_buckets_survive_a_flush_of_connection_tracking_during_a_drain(farm: Farm) -> None:
    for node, third in zip(farm.nodes, THIRDS, strict=True):
        node.share(third, whole=0)
    clients = farm.connect(45)
    for node in farm.nodes:
        node.forget_connections()
    assert outcomes(clients) == {"same": 45}


def test_a_closed_port_is_refused_during_a_drain(farm: Farm) -> None:
    for node, third in zip(farm.nodes, THIRDS, strict=True):
        node.share(third, whole=0)
    assert "refused" in farm.client.run(f"timeout 5 bash -c ': </dev/tcp/{VIP4}/9' 2>&1 || true")


def test_all_nodes_serve_on_bridges_with_br_netfilter(tmp_path_factory: pytest.TempPathFactory) -> None:
    with Farm(tmp_path_factory.mktemp("farm")) as farm:
        for node in farm.nodes:
            node.ns.run(
                "ip link set eth0 down; ip addr flush dev eth0; ip link set eth0 name port up;"
                f"ip link add eth0 address 02:00:00:00:00:0{node.number} type bridge mcast_snooping 0;"
                "sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set port master eth0; ip link set eth0 up;"
                f"ip addr add 10.88.0.{node.number}/16 dev eth0; ip addr add fd88::{node.number}/64 dev eth0 nodad;"
                "sysctl -qw net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1;"
                "nft flush ruleset"
            )
            node.start()
            node.install()
        farm.begin(whole=ALL)
        for vip in VIPS:
            clients = farm.connect(30, vip)
            assert {client.name for client in clients} == set(NAMES)
            assert outcomes(clients) == {"same": 30}
            assert all_hear_greetings(farm, vip)


def all_hear_greetings(farm: Farm, vip: str) -> bool:
    links = [next(link for link in node.route.links() if link.name == "eth0") for node in farm.nodes]
    frames = [node.ns.inside(lambda node=node: Frames("eth0", vip, node.name)) for node in farm.nodes]  # type: ignore[misc]
    try:
        for one, link in zip(frames, links, strict=True):
            one.exchange(link, 10)
        return all(one.exchange(link, 10) == 10 for one, link in zip(frames, links, strict=True))
    finally:
        for one in frames:
            one.close()
