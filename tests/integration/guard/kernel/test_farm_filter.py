"""Test with real packets how the kernels of a farm distribute its clients.

The tests include each sequence of events that could give a client two servers or none.
"""

import socket
import time
from collections.abc import Iterator

import pytest

from hasys.guard.fence_plan_entries import SharedAddressEntry
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.farm_names import multicast_mac
from hasys.model.icmp import build_echo_request
from hasys.resources.virtual_ip.multicast_probe import MulticastProbe
from tests.proofs import proves
from tests.support.lab.farm import (
    NODE_NAMES,
    PORT,
    SECOND_UDP_PORT,
    SEED,
    THIRDS,
    VIP4,
    VIP6,
    Farm,
    probe_connections,
    query_udp,
    rotate_buckets,
)
from tests.support.lab.guard_rig import until

pytestmark = [pytest.mark.lab, proves("S1a")]

ECHO_REQUEST4, ECHO_REQUEST6 = 8, 128
"""The ICMP types of an echo request. The types of the reply are 0 and 129."""
BOTH_VIPS = [VIP4, pytest.param(VIP6, marks=pytest.mark.deep)]


@pytest.fixture(scope="module")
def shared_farm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Farm]:
    with Farm(tmp_path_factory.mktemp("farm")) as farm:
        yield farm


@pytest.fixture
def farm(shared_farm: Farm) -> Farm:
    shared_farm.reset()
    return shared_farm


@pytest.mark.parametrize("vip", [VIP4, VIP6])
def test_connection_has_one_node_and_keeps_it_when_all_buckets_move(farm: Farm, vip: str) -> None:
    clients = farm.connect(60, vip)
    assert {client.name for client in clients} == set(NODE_NAMES)
    rotate_buckets(farm)
    assert probe_connections(clients) == {"same": 60}
    assert set(farm.count_by_node(30, vip)) == set(NODE_NAMES)


@pytest.mark.deep
def test_3000_connections_from_50_addresses_are_distributed_evenly(shared_farm: Farm) -> None:
    shared_farm.reset(seed=SEED)
    counts = shared_farm.count_by_node(3000)
    assert sum(counts[name] for name in NODE_NAMES) == 3000
    assert all(900 < counts[name] < 1100 for name in NODE_NAMES), counts


def test_all_connections_of_sticky_client_go_to_one_node(shared_farm: Farm) -> None:
    shared_farm.reset(sticky=True)
    by_address: dict[str, set[str]] = {}
    for client in shared_farm.connect(150):
        by_address.setdefault(client.sock.getsockname()[0], set()).add(client.name)
    assert all(len(names) == 1 for names in by_address.values())
    assert set().union(*by_address.values()) == set(NODE_NAMES)


@pytest.mark.parametrize("vip", BOTH_VIPS)
@pytest.mark.parametrize("ports", [(443, PORT), (443,)])
def test_only_the_listed_ports_are_sticky(shared_farm: Farm, vip: str, ports: tuple[int, ...]) -> None:
    shared_farm.reset(sticky_ports=ports)
    clients, sockets = shared_farm.connect(100, vip), shared_farm.create_sockets(30, socket.SOCK_DGRAM, vip)
    served = {(client.sock.getsockname()[0], client.name) for client in clients}
    served |= {(sock.getsockname()[0], name) for sock, (name,) in zip(sockets, query_udp(sockets, vip), strict=True)}
    assert (len(served) == len(dict(served))) == (PORT in ports)
    assert {name for _, name in served} == set(NODE_NAMES)
    rotate_buckets(shared_farm)
    assert probe_connections(clients) == {"same": 100}


@pytest.mark.parametrize("vip", BOTH_VIPS)
def test_client_reaches_one_node_at_all_sticky_ports_even_with_fragments(shared_farm: Farm, vip: str) -> None:
    shared_farm.reset(sticky_ports=(PORT, SECOND_UDP_PORT))
    sockets = shared_farm.create_sockets(10, socket.SOCK_DGRAM, vip)
    replies = query_udp(sockets, vip) + query_udp(sockets, vip, b"?" * 3000, SECOND_UDP_PORT)
    assert replies in [[[name]] * 20 for name in NODE_NAMES]


def test_isolated_node_stops_answering_established_connections(farm: Farm) -> None:
    """The node's lease expires in the kernel before another node opens its buckets."""
    n2 = farm.nodes[1]
    clients = [client for client in farm.connect(60) if client.name == "n2"]
    n2.address_filter.hold(n2.instance, {VIP4, VIP6}, time.monotonic() + 0.3)
    until(lambda: not n2.is_serving(VIP4), "end of the lease")
    assert probe_connections(clients) == {"": len(clients)}


@pytest.mark.parametrize("vip", BOTH_VIPS)
def test_datagram_gets_one_reply_before_and_after_bucket_move(farm: Farm, vip: str) -> None:
    clients = farm.create_sockets(30, socket.SOCK_DGRAM, vip)
    before = query_udp(clients, vip)
    rotate_buckets(farm)
    after = query_udp(clients, vip)
    assert all(len(responders) == 1 for responders in (*before, *after))
    assert all(old != new for old, new in zip(before, after, strict=True))


def ping(vip: str, client: str) -> list[int]:
    """Ping ``vip`` from ``client``, and return the ICMP types of the echo replies."""
    v6 = ":" in vip
    family, protocol = (socket.AF_INET6, socket.IPPROTO_ICMPV6) if v6 else (socket.AF_INET, socket.IPPROTO_ICMP)
    with socket.socket(family, socket.SOCK_RAW, protocol) as sock:
        sock.bind((client, 0))
        sock.sendto(build_echo_request(ECHO_REQUEST6 if v6 else ECHO_REQUEST4, 1, 1), (vip, 0))
        sock.settimeout(0.1)
        icmp_types = []
        while True:
            try:
                icmp_types.append(sock.recv(256)[0 if v6 else 20])
            except TimeoutError:
                return [icmp_type for icmp_type in icmp_types if icmp_type in (ECHO_REQUEST6 + 1, 0)]


@pytest.mark.parametrize("vip", BOTH_VIPS)
def test_ping_gets_exactly_one_reply(farm: Farm, vip: str) -> None:
    clients = [f"fd88::1:{n}" if ":" in vip else f"10.88.1.{n}" for n in range(1, 13)]
    replies = farm.client.call(lambda: [ping(vip, client) for client in clients])
    assert replies == [[ECHO_REQUEST6 + 1 if ":" in vip else 0]] * len(clients)


def test_adjacent_addresses_expire_independently(farm: Farm) -> None:
    """Adjacent addresses in an nftables set must not be merged into one element with one timeout."""
    node = farm.nodes[0]
    first, second = ({"10.88.0.210"}, {"10.88.0.211"})
    for group, vips in (("a@n1", first), ("b@n1", second)):
        node.set_plan(group, [SharedAddressEntry("eth0", vip, "vip", SEED) for vip in vips])
    node.address_filter.hold("a@n1", first, time.monotonic() + 0.2)
    node.address_filter.hold("b@n1", second, time.monotonic() + 60)
    until(lambda: not node.is_serving("10.88.0.210"), "end of the first")
    assert node.is_serving("10.88.0.211")
    node.address_filter.drop(["a@n1", "b@n1"])


def test_lost_syn_ack_and_bucket_move_reset_no_connection(farm: Farm) -> None:
    """The client retransmits and the new node answers. The old node, which waits for the client, sends nothing."""
    farm.client.run(
        "nft add table ip t; nft 'add chain ip t i { type filter hook input priority 0; }';"
        "nft add rule ip t i tcp flags '&' '(syn|ack)' == '(syn|ack)' drop"
    )
    clients = farm.create_sockets(30, socket.SOCK_STREAM)
    for client in clients:
        client.setblocking(False)
        client.connect_ex((VIP4, PORT))
    time.sleep(0.1)
    rotate_buckets(farm)
    farm.client.run("nft delete table ip t")
    for client in clients:
        client.settimeout(3)
    assert {client.recv(64).decode() for client in clients} == set(NODE_NAMES)


@pytest.mark.parametrize("vip", BOTH_VIPS)
def test_relay_does_not_have_to_serve_clients(farm: Farm, vip: str) -> None:
    n1, n2, _ = farm.nodes
    n1.address_filter.drop([n1.instance])
    n1.set_plan(n1.instance, [])
    n1.ns.run(f"ip addr flush dev lo to {VIP4}; ip addr flush dev lo to {VIP6}")
    n2.open_buckets(THIRDS[0] | THIRDS[1])
    assert set(farm.count_by_node(30, vip)) == {"n2", "n3"}


@pytest.mark.parametrize("vip", BOTH_VIPS)
def test_client_on_farm_node_is_served_locally(farm: Farm, vip: str) -> None:
    for node in farm.nodes[:2]:
        assert farm.count_by_node(30, vip, source=node.ns) == {node.name: 30}


def test_node_inheriting_bucket_resets_no_connection_of_live_node(farm: Farm) -> None:
    """A connection stays on n1 while its bucket moves to n2. Then n2 dies, and n3 inherits the bucket."""
    n1, n2, n3 = farm.nodes
    clients = [client for client in farm.connect(60) if client.name == "n1"]
    n1.open_buckets(0)
    n2.open_buckets(THIRDS[0] | THIRDS[1])
    draining = n1.filter.draining_buckets(n1.instance)
    assert draining
    assert draining & ~THIRDS[0] == 0
    farm.disconnect(n2)
    n3.open_buckets(ALL_BUCKETS, ALL_BUCKETS & ~draining)
    assert probe_connections(clients) == {"same": len(clients)}


def test_clients_of_dead_node_are_reset_and_reconnect_immediately(farm: Farm) -> None:
    _, n2, n3 = farm.nodes
    clients = [client for client in farm.connect(60) if client.name == "n2"]
    farm.disconnect(n2)
    n3.open_buckets(THIRDS[1] | THIRDS[2], THIRDS[1])
    assert probe_connections(clients) == {"reset": len(clients)}
    assert set(farm.count_by_node(30)) == {"n1", "n3"}


def test_connections_on_other_nodes_survive_loss_of_relay(farm: Farm) -> None:
    n1, n2, _ = farm.nodes
    clients = [client for client in farm.connect(60) if client.name != "n1"]
    farm.disconnect(n1)
    n2.become_relay()
    assert probe_connections(clients) == {"same": len(clients)}


def test_multicast_probe_detects_node_that_receives_no_farm_frames(farm: Farm) -> None:
    """The switch stops forwarding the farm's frames, which the node could not notice without the probe."""
    links = [next(link for link in node.route.links() if link.name == "eth0") for node in farm.nodes]
    probes = [node.ns.call(lambda node=node: MulticastProbe("eth0", VIP4, node.name)) for node in farm.nodes]  # type: ignore[misc]

    def exchange_probes(now: float) -> list[bool]:
        for probe, link in zip(probes, links, strict=True):
            probe.exchange(link, now)
        return [probe.exchange(link, now) == now for probe, link in zip(probes, links, strict=True)]

    try:
        assert exchange_probes(10) == [True, True, True]
        farm.switch.run("bridge link set dev port3 mcast_flood off")
        assert exchange_probes(20) == [True, True, False]
    finally:
        farm.switch.run("bridge link set dev port3 mcast_flood on")
        for probe in probes:
            probe.close()


@pytest.mark.parametrize("vip", BOTH_VIPS)
def test_node_with_flushed_ruleset_answers_nothing_until_repaired(farm: Farm, vip: str) -> None:
    """The node neither answers nor disturbs the clients of other nodes."""
    n3 = farm.nodes[2]
    n3.ns.run("nft flush ruleset")
    responders = query_udp(farm.create_sockets(60, socket.SOCK_DGRAM, vip), vip)
    assert all(len(names) <= 1 for names in responders)
    assert {name for names in responders for name in names} == {"n1", "n2"}
    assert set(farm.count_by_node(18, vip)) == {"n1", "n2", ""}
    assert n3.ns.call(n3.filter.repair)
    n3.ns.call(lambda: n3.address_filter.repair({"eth0"}, (), time.monotonic()))
    assert "n3" not in farm.count_by_node(6, vip), "what was open is closed until it is opened again"
    n3.open_buckets(THIRDS[2])
    assert set(farm.count_by_node(30, vip)) == set(NODE_NAMES)
    assert not n3.ns.call(n3.filter.repair)


def test_connections_survive_conntrack_flush(shared_farm: Farm) -> None:
    shared_farm.reset(exclusive=ALL_BUCKETS)
    clients = shared_farm.connect(45)
    for node in shared_farm.nodes:
        node.flush_conntrack()
    assert probe_connections(clients) == {"same": 45}


def test_node_serves_address_without_announcing_it(farm: Farm) -> None:
    """This is the setup behind a load balancer, which knows the addresses of its servers."""
    for node in farm.nodes:
        node.leave()
    n2 = farm.nodes[1]
    n2.serve(0, balanced=True)
    farm.client.run("ip neigh flush dev eth0")
    assert farm.count_by_node(1) == {"": 1}
    farm.client.run(f"ip neigh replace {VIP4} lladdr {n2.ns.mac()} dev eth0 nud permanent")
    try:
        assert farm.count_by_node(20) == {"n2": 20}
    finally:
        farm.client.run(f"ip neigh del {VIP4} dev eth0")


def test_shrinking_one_share_drains_only_removed_buckets(farm: Farm) -> None:
    n1 = farm.nodes[0]
    clients, smaller_share = farm.connect(90), THIRDS[0] & (1 << 128) - 1
    n1.open_buckets(smaller_share)
    draining = n1.filter.draining_buckets(n1.instance)
    assert draining
    assert draining & (smaller_share | ~THIRDS[0]) == 0
    assert probe_connections(clients) == {"same": 90}
    for client in clients:
        client.close()
    until(lambda: not n1.filter.draining_buckets(n1.instance), "end of the connections that stayed")


@pytest.mark.deep
def test_two_farms_distribute_clients_independently(farm: Farm) -> None:
    other_vip = "10.88.0.201"
    for node, third in zip(farm.nodes, THIRDS, strict=True):
        node.serve(third, group=f"db@{node.name}", vips=[other_vip], seed=77)
    n1 = farm.nodes[0]
    n1.ns.run(f"ip addr add {other_vip}/16 dev eth0")
    n1.address_filter.hold("db", [other_vip], time.monotonic() + 60, relays=True)
    try:
        for node in farm.nodes:
            node.open_buckets(0)
        assert farm.count_by_node(3) == {"": 3}
        assert set(farm.count_by_node(30, other_vip)) == set(NODE_NAMES)
    finally:
        n1.address_filter.drop(["db"])
        for node in farm.nodes:
            node.address_filter.drop([f"db@{node.name}"])
            node.ns.run(f"ip addr flush dev eth0 to {other_vip}; ip addr flush dev lo to {other_vip}")


@pytest.mark.parametrize("vip", BOTH_VIPS)
def test_multicast_mode_advertises_farm_mac_address(shared_farm: Farm, vip: str) -> None:
    shared_farm.reset(multicast=True)
    shared_farm.client.run("ip neigh flush dev eth0")
    assert set(shared_farm.count_by_node(30, vip)) == set(NODE_NAMES)
    assert multicast_mac(vip).hex(":") in shared_farm.client.run(f"ip neigh show {vip}")
    # The relay announces the address again, with its own MAC address.
    shared_farm.nodes[0].become_relay(multicast=True)
    assert set(shared_farm.count_by_node(30, vip)) == set(NODE_NAMES)
    assert multicast_mac(vip).hex(":") in shared_farm.client.run(f"ip neigh show {vip}")


def test_restarted_guard_adopts_open_buckets(farm: Farm) -> None:
    node = farm.nodes[1]
    node.start()
    deadlines = node.address_filter.adopt({node.instance: [VIP4, VIP6]})
    assert deadlines[node.instance] > time.monotonic() + 60
    node.install()
    assert set(farm.count_by_node(30)) == set(NODE_NAMES)
    node.open_buckets(0)
    assert "n2" not in farm.count_by_node(9)


READ_SYSCTLS = (
    "cat /proc/sys/net/ipv4/conf/eth0/arp_announce /proc/sys/net/ipv4/conf/eth0/arp_ignore"
    " /proc/sys/net/ipv4/conf/eth0/drop_unicast_in_l2_multicast"
    " /proc/sys/net/ipv6/conf/eth0/drop_unicast_in_l2_multicast"
)


def test_removing_last_farm_restores_interface_settings(farm: Farm) -> None:
    node = farm.nodes[2]
    node.leave()
    node.ns.run("sysctl -qw net.ipv4.conf.eth0.arp_ignore=2 net.ipv4.conf.eth0.arp_announce=1")
    before, multicast_addresses = node.ns.run(READ_SYSCTLS).split(), node.ns.run("ip maddr show dev eth0")
    node.serve(THIRDS[2])
    assert node.ns.run(READ_SYSCTLS).split() == ["2", "1", "1", "1"]
    assert multicast_mac(VIP6).hex(":") in node.ns.run("ip maddr show dev eth0")
    node.start()  # A new guard reads the original settings from the file.
    node.leave()
    assert node.ns.run(READ_SYSCTLS).split() == before
    assert node.ns.run("ip maddr show dev eth0") == multicast_addresses
    assert "farm" not in node.ns.run("nft list tables inet")
    node.ns.run("sysctl -qw net.ipv4.conf.eth0.arp_ignore=0 net.ipv4.conf.eth0.arp_announce=0")
