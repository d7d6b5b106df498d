"""Test that clients which wait for a response, and send nothing, are reset when their address moves."""

import itertools
import json
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

import pytest

from hasys.lab.cluster import READY, address_manifest, application_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import in_netns, until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, VIP6, cluster_or_skip, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.router import GATEWAY_OPTIONS, ROUTER, Router, set_sysctl

pytestmark = [pytest.mark.lab, proves("J9")]

PORT = 7000
SERVER = f"""
import socket
listener, held = socket.create_server(("::", {PORT}), family=socket.AF_INET6, dualstack_ipv6=True), []
while True:
    held.append(listener.accept()[0])
"""
MANIFEST = (
    group_manifest(GROUP)
    + address_manifest(f"{VIP}/24")
    + address_manifest(f"{VIP6}/64", name="web-ip6")
    + application_manifest([sys.executable, "-c", SERVER])
)
_counts = itertools.count(2)
"""Each test opens more connections than the one before, so that no outdated metric ends its wait."""


class WaitingClients:
    """Connections to the group that send nothing."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self.cluster, self._stack = cluster, stack
        self.active = cluster.settle(GROUP)
        self.standby = next(name for name in cluster.nodes if name != self.active)
        self.sockets: list[socket.socket] = []
        self._count = next(_counts)
        self._expected = dict.fromkeys((VIP, VIP6), 0)

    def connect(self, machine: Machine, addresses: Sequence[str] = (VIP, VIP6)) -> None:
        def try_connect(address: str) -> socket.socket | None:
            try:
                return in_netns(machine.netns, lambda: socket.create_connection((address, PORT), READY))
            except ConnectionRefusedError:  # The server does not listen yet.
                return None

        for address in list(addresses) * self._count:
            sock = until(lambda address=address: try_connect(address), READY, "the server to listen")  # type: ignore[misc]
            self.sockets.append(self._stack.enter_context(sock))
            self._expected[address] += 1

    def wait_until_known(self) -> None:
        for address, count in self._expected.items():
            self.cluster.wait_known_connections(self.standby, address, count)

    def assert_all_reset(self) -> None:
        for sock in self.sockets:
            with pytest.raises((ConnectionResetError, ConnectionAbortedError)):
                sock.recv(1)


def start(cluster: Cluster, manifest: str = MANIFEST) -> Cluster:
    cluster.start()
    cluster.wait_ready(2 * READY)
    cluster.apply(manifest)
    return cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with cluster_or_skip() as created:
        yield start(created)


@pytest.fixture
def clients(cluster: Cluster) -> Iterator[WaitingClients]:
    with ExitStack() as stack:
        yield WaitingClients(cluster, stack)


def test_power_loss_resets_clients_on_the_network_and_on_the_standby(cluster: Cluster, clients: WaitingClients) -> None:
    clients.connect(cluster.lab.client)
    clients.connect(cluster.machine(clients.standby))
    clients.wait_until_known()
    cluster.lab.power_off(clients.active)
    clients.assert_all_reset()
    cluster.wait_running(GROUP, clients.standby)
    until(
        lambda: any(e["reason"] == "TickleAcksSent" for e in json.loads(cluster.hasys("events", "-o", "json"))),
        READY,
        "the event",
    )


@pytest.mark.deep
def test_loss_of_the_leader_after_a_restart_of_both_agents(cluster: Cluster, clients: WaitingClients) -> None:
    cluster.make_leader(clients.active, GROUP)
    clients.connect(cluster.lab.client)
    clients.wait_until_known()
    for name in (clients.standby, clients.active):
        cluster.machine(name).kill("agent")
        clients.connect(cluster.lab.client)
        clients.wait_until_known()
    assert cluster.wait_settled(GROUP) == clients.active
    cluster.lab.power_off(clients.active)
    clients.assert_all_reset()


@pytest.mark.deep
def test_clients_of_an_isolated_active_are_reset(cluster: Cluster, clients: WaitingClients) -> None:
    clients.connect(cluster.lab.client)
    clients.wait_until_known()
    cluster.machine(clients.active).drop()
    clients.assert_all_reset()


@pytest.mark.deep
def test_clients_of_a_fenced_active_that_still_reaches_the_standby_are_reset(
    cluster: Cluster, clients: WaitingClients
) -> None:
    clients.connect(cluster.lab.client)
    for sock in clients.sockets:
        sock.sendall(b"?")  # With unread data, the kill removes the server's sockets at once.
    clients.wait_until_known()
    active = cluster.machine(clients.active)
    rules = "table inet leases { chain input { type filter hook input priority 0; udp sport 7413 drop; }; }"
    active.run("nft", "-f", "-", feed=rules)
    try:
        clients.assert_all_reset()
    finally:
        active.run("nft", "delete", "table", "inet", "leases")


@pytest.mark.deep
def test_switchover_resets_clients_that_missed_the_resets_of_the_old_active(
    cluster: Cluster, clients: WaitingClients
) -> None:
    clients.connect(cluster.lab.client)
    active = cluster.machine(clients.active)
    rules = f"table inet lossy {{ chain output {{ type filter hook output priority 0; tcp sport {PORT} drop; }}; }}"
    active.run("nft", "-f", "-", feed=rules)
    try:
        cluster.hasys("switchover", GROUP)
        clients.assert_all_reset()
    finally:
        active.run("nft", "delete", "table", "inet", "lossy")


@pytest.mark.deep
def test_two_nodes_without_a_majority_reset_clients_behind_a_router() -> None:
    with lab_or_skip() as lab, ExitStack() as stack:
        router, remote = Router(lab), lab.client
        pair = start(Cluster(lab, witness=None, options=GATEWAY_OPTIONS))
        clients = WaitingClients(pair, stack)
        set_sysctl(router.machine, "ipv4/conf/all/send_redirects", 0)
        set_sysctl(router.machine, "ipv4/conf/eth0/send_redirects", 0)
        remote.run("ip", "address", "add", "10.99.0.7/32", "dev", "lo")
        remote.run("ip", "route", "add", VIP, "via", ROUTER, "src", "10.99.0.7")
        router.machine.run("ip", "route", "add", "10.99.0.7", "via", remote.address())
        for name in pair.nodes:
            pair.machine(name).run("ip", "route", "add", "10.99.0.7", "via", ROUTER)
        clients.connect(remote, [VIP])
        clients.wait_until_known()
        lab.power_off(clients.active)
        clients.assert_all_reset()


@pytest.mark.deep
def test_clients_of_addresses_with_a_virtual_mac_are_reset() -> None:
    with cluster_or_skip() as cluster, ExitStack() as stack:
        start(cluster, MANIFEST.replace("interface: eth0", "interface: eth0, virtualMAC: auto"))
        clients = WaitingClients(cluster, stack)
        clients.connect(cluster.lab.client)
        clients.wait_until_known()
        cluster.lab.power_off(clients.active)
        clients.assert_all_reset()
