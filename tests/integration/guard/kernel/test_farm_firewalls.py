"""Test that a farm keeps its connections and distributes its clients under common host firewall settings."""

import time
from collections.abc import Iterator

import pytest

from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.resources.virtual_ip.multicast_probe import MulticastProbe
from tests.support.lab.farm import (
    NODE_NAMES,
    PORT,
    ROTATED_THIRDS,
    THIRDS,
    VIP4,
    VIPS,
    Farm,
    FarmNode,
    probe_connections,
)

pytestmark = pytest.mark.lab

RAW_PREROUTING_CHAIN = "chain before {{ type filter hook prerouting priority raw; {0}; }};"
RAW_OUTPUT_CHAIN = "chain out {{ type filter hook output priority raw; {0}; }};"
STATEFUL_INPUT_CHAIN = f"""chain in {{ type filter hook input priority 0; policy drop; ct state invalid drop;
    ct state established,related accept; meta l4proto {{ icmp, icmpv6 }} accept;
    tcp dport {PORT} tcp flags & (syn|ack) == syn accept; meta l4proto tcp reject with tcp reset; }};"""
FIREWALLS = {
    "stateful": STATEFUL_INPUT_CHAIN,
    "notrack": RAW_PREROUTING_CHAIN.format(f"tcp dport {PORT} notrack")
    + RAW_OUTPUT_CHAIN.format(f"tcp sport {PORT} notrack"),
    "notrack for incoming packets": RAW_PREROUTING_CHAIN.format(f"tcp dport {PORT} notrack"),
}


@pytest.fixture(scope="module")
def shared_farm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Farm]:
    with Farm(tmp_path_factory.mktemp("farm")) as farm:
        yield farm


@pytest.fixture
def farm(shared_farm: Farm) -> Iterator[Farm]:
    shared_farm.reset(exclusive=ALL_BUCKETS)
    yield shared_farm
    for node in shared_farm.nodes:
        node.ns.run("nft 'add table inet host; delete table inet host'")


def assign_buckets(farm: Farm, shares: tuple[int, ...]) -> None:
    """Move the buckets as the leader does: a bucket is exclusive unless another node reports connections in it."""
    for node in farm.nodes:
        node.open_buckets(0)
    draining = {node.name: node.filter.draining_buckets(node.instance) for node in farm.nodes}
    for node, share in zip(farm.nodes, shares, strict=True):
        exclusive = share
        for other in draining.keys() - {node.name}:
            exclusive &= ~draining[other]
        node.open_buckets(share, exclusive)


def flush_and_repair(node: FarmNode) -> None:
    node.ns.run("nft flush ruleset")
    assert node.ns.call(node.filter.repair)
    node.ns.call(lambda: node.address_filter.repair({"eth0"}, (), time.monotonic()))


@pytest.mark.parametrize("firewall", FIREWALLS)
def test_connections_survive_when_their_buckets_move(farm: Farm, firewall: str) -> None:
    for node in farm.nodes:
        node.ns.run(f"nft 'table inet host {{ {FIREWALLS[firewall]} }}'")
    clients = [client for vip in VIPS for client in farm.connect(30, vip)]
    assert {client.name for client in clients} == set(NODE_NAMES)
    assign_buckets(farm, ROTATED_THIRDS)
    assert probe_connections(clients) == {"same": 60}
    assert set(farm.count_by_node(60)) == set(NODE_NAMES)
    assert probe_connections(clients) == {"same": 60}


@pytest.mark.parametrize("moved_first", [True, False], ids=["move, then flush", "flush, then move"])
def test_connections_survive_ruleset_flush(farm: Farm, moved_first: bool) -> None:
    clients = farm.connect(45)
    assign_buckets(farm, ROTATED_THIRDS if moved_first else THIRDS)
    for node in farm.nodes:
        flush_and_repair(node)
    assign_buckets(farm, ROTATED_THIRDS)
    assert probe_connections(clients) == {"same": 45}


def test_connections_in_open_buckets_survive_conntrack_flush_during_drain(farm: Farm) -> None:
    for node, third in zip(farm.nodes, THIRDS, strict=True):
        node.open_buckets(third, exclusive=0)
    clients = farm.connect(45)
    for node in farm.nodes:
        node.flush_conntrack()
    assert probe_connections(clients) == {"same": 45}


def test_closed_port_is_refused_during_drain(farm: Farm) -> None:
    for node, third in zip(farm.nodes, THIRDS, strict=True):
        node.open_buckets(third, exclusive=0)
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
        farm.reset(exclusive=ALL_BUCKETS)
        for vip in VIPS:
            clients = farm.connect(30, vip)
            assert {client.name for client in clients} == set(NODE_NAMES)
            assert probe_connections(clients) == {"same": 30}
            assert all_nodes_receive_probes(farm, vip)


def all_nodes_receive_probes(farm: Farm, vip: str) -> bool:
    links = [next(link for link in node.route.links() if link.name == "eth0") for node in farm.nodes]
    probes = [node.ns.call(lambda node=node: MulticastProbe("eth0", vip, node.name)) for node in farm.nodes]  # type: ignore[misc]
    try:
        for probe, link in zip(probes, links, strict=True):
            probe.exchange(link, 10)
        return all(probe.exchange(link, 10) == 10 for probe, link in zip(probes, links, strict=True))
    finally:
        for probe in probes:
            probe.close()
