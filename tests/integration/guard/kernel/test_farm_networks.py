"""Test a farm against network behavior beyond plain frame forwarding.

The scenarios come from the experience of users who share an address by other means.
"""

import socket
import struct
import sys
from collections.abc import Iterator

import pytest

from hasys.resources.virtual_ip.multicast_probe import MulticastProbe
from tests.proofs import proves
from tests.support.lab.farm import (
    NODE_NAMES,
    VIP4,
    VIP6,
    Farm,
    FarmClient,
    probe_connections,
    query_udp,
    rotate_buckets,
)
from tests.support.lab.guard_rig import Namespace, until

pytestmark = [pytest.mark.lab, proves("S1a")]


@pytest.fixture
def farm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Farm]:
    with Farm(tmp_path_factory.mktemp("farm")) as new_farm:
        new_farm.reset()
        yield new_farm


def test_second_interface_in_same_subnet_does_not_answer_arp_for_farm(farm: Farm) -> None:
    """Otherwise, all clients that accept the reply would go to one node and bypass its filter (ARP flux)."""
    relay = farm.nodes[0]
    farm.switch.run(f"ip link add more type veth peer name eth1 netns {relay.ns.pid}; ip link set more master br0 up")
    relay.ns.run("ip link set eth1 up; ip addr add 10.88.0.101/16 dev eth1")
    for _ in range(5):
        farm.client.run("ip neigh flush dev eth0")
        assert set(farm.count_by_node(30)) == set(NODE_NAMES)
        assert relay.ns.mac() in farm.client.run(f"ip neigh show {VIP4}")


def test_unicast_flooding_gives_no_client_two_replies(farm: Farm) -> None:
    """A switch that has forgotten a MAC address floods its frames, so every node receives every frame."""
    farm.switch.run(
        "; ".join(f"bridge link set dev port{n} learning off" for n in range(1, 5)) + "; bridge fdb flush dev br0"
    )
    for vip in (VIP4, VIP6):
        assert set(farm.count_by_node(60, vip)) == set(NODE_NAMES)
    assert {len(responders) for responders in query_udp(farm.create_sockets(30, 2))} == {1}


@pytest.mark.deep
def test_multicast_probe_detects_snooping_that_blocks_clients(farm: Farm) -> None:
    """Once a querier is active, a bridge withholds IP multicast from non-members but still forwards other frames."""
    links = [next(link for link in node.route.links() if link.name == "eth0") for node in farm.nodes]
    probes = [
        node.ns.call(lambda node=node, vip=vip: MulticastProbe("eth0", vip, node.name))  # type: ignore[misc]
        for vip in (VIP4, VIP6)
        for node in farm.nodes
    ]

    def exchange_probes(now: float) -> list[bool]:
        for probe, link in zip(probes, links * 2, strict=True):
            probe.exchange(link, now)
        return [probe.exchange(link, now) == now for probe, link in zip(probes, links * 2, strict=True)]

    try:
        exchange_probes(10)
        assert (exchange_probes(11), [probe.is_ip_blocked for probe in probes]) == ([True] * 6, [False] * 6)
        farm.switch.run("ip link set br0 type bridge mcast_snooping 1 mcast_query_response_interval 10")
        farm.switch.run("ip addr add fe80::1/64 dev br0 nodad")  # The IPv6 querier needs a usable address.
        farm.switch.run("ip link set br0 type bridge mcast_querier 1")
        until(
            lambda: "" in farm.count_by_node(12) and "" in farm.count_by_node(12, VIP6), "clients that no node serves"
        )
        assert (exchange_probes(20), [probe.is_ip_blocked for probe in probes]) == ([False] * 6, [True] * 6)
    finally:
        for probe in probes:
            probe.close()


@pytest.mark.deep
@pytest.mark.parametrize("vip", [VIP4, VIP6])
def test_fragmented_datagram_gets_one_reply(farm: Farm, vip: str) -> None:
    """Only the first fragment has the port that selects the node (RADIUS with certificates, SIP, large DNS)."""
    responders = query_udp(farm.create_sockets(30, socket.SOCK_DGRAM, vip), vip, bytes(4000))
    assert ({len(names) for names in responders}, {name for names in responders for name in names}) == (
        {1},
        {*NODE_NAMES},
    )


@pytest.mark.deep
@pytest.mark.parametrize("moved", [False, True])
def test_rebooted_client_is_served_again_from_same_source_port(farm: Farm, *, moved: bool) -> None:
    """Industrial controllers always use the same source port.

    One node still has the old connection, and that node may no longer own the client's bucket.
    """
    old_clients = farm.connect(30)
    ports = [client.sock.getsockname()[1] for client in old_clients]
    farm.client.run(
        "nft add table ip t; nft 'add chain ip t o { type filter hook output priority 0; }';"
        "nft add rule ip t o tcp flags '&' '(fin|rst)' != 0 drop"
    )
    for client in old_clients:
        # Discard the connection immediately.
        client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
    farm.client.run("nft delete table ip t")
    if moved:
        rotate_buckets(farm)
    new_clients = farm.client.call(lambda: [FarmClient(VIP4, port) for port in ports])
    changed_node = [old.name != new.name for old, new in zip(old_clients, new_clients, strict=True)]
    assert (probe_connections(new_clients), changed_node) == ({"same": 30}, [moved] * 30)
    for client in new_clients:
        client.close()


SERVER_SCRIPT = """
import socket
with socket.create_server(("0.0.0.0", 8099)) as server:
    while True:
        connection, _ = server.accept()
        connection.sendall(bytes(200_000))
        connection.close()
"""
CLIENT_SCRIPT = """
import socket
for _ in range(60):  # Clients are hashed to the three nodes, and each node must get one.
    with socket.create_connection(("10.88.0.200", 8099), 5) as connection:
        size = 0
        while data := connection.recv(65536):
            size += len(data)
        assert size == 200_000, size
"""


def test_path_mtu_discovery_works_on_every_node(farm: Farm) -> None:
    """The router sends its ICMP error to the farm's address, and the node that sent the packet must receive it."""
    router, remote = Namespace(), Namespace()
    servers = [node.ns.spawn(sys.executable, "-c", SERVER_SCRIPT) for node in farm.nodes]
    try:
        farm.switch.run(
            f"ip link add port9 type veth peer name eth0 netns {router.pid}; ip link set port9 master br0 up"
        )
        router.run(
            f"ip link add eth1 type veth peer name eth0 netns {remote.pid};"
            "ip link set eth0 up; ip link set eth1 up mtu 1280;"
            "ip addr add 10.88.0.9/16 dev eth0; ip addr add 10.99.0.1/24 dev eth1; sysctl -qw net.ipv4.ip_forward=1"
        )
        remote.run(
            "ip link set lo up; ip link set eth0 up;"
            "ip addr add 10.99.0.2/24 dev eth0; ip route add default via 10.99.0.1"
        )
        for node in farm.nodes:
            node.ns.run("ip route add 10.99.0.0/24 via 10.88.0.9")
            until(lambda node=node: "8099" in node.ns.run("ss -ltn"), "a server")
        remote.run(f"{sys.executable} -c '{CLIENT_SCRIPT}'")
        nodes_with_mtu = [node.name for node in farm.nodes if "mtu 1280" in node.ns.run("ip route get 10.99.0.2")]
        assert nodes_with_mtu == list(NODE_NAMES)
    finally:
        for server in servers:
            server.kill()
            server.wait()
        router.close()
        remote.close()
