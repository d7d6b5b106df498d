"""Test addresses that are announced by BGP, with BIRD on n1, FRR on n2 and a router that has a long hold time."""

import json
import socket
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from hasys.lab.cluster import application_manifest, group_of
from hasys.lab.probe import reach
from hasys.lab.shell import in_netns, until
from hasys.linux.announced_routes import TABLE
from tests.proofs import proves
from tests.support.lab.bgp import ADDRESSES, GROUP, MANIFEST, TIMEOUT_SECONDS, BgpCluster
from tests.support.lab.instrumented import Lab

pytestmark = [pytest.mark.lab, proves("K9")]

PORT = 7000
SERVER = f"""
import socket
listener, held = socket.create_server(("::", {PORT}), family=socket.AF_INET6, dualstack_ipv6=True), []
while True:
    held.append(listener.accept()[0])
"""

on_each_daemon = pytest.mark.parametrize(("active", "standby"), [("n1", "n2"), ("n2", "n1")], ids=["bird", "frr"])


@pytest.fixture(scope="module")
def bgp() -> Iterator[BgpCluster]:
    with Lab() as lab:
        yield BgpCluster(lab, {"n1": "bird", "n2": "frr"})


@pytest.fixture
def server(bgp: BgpCluster) -> Iterator[None]:
    """Add a TCP server to the group."""
    after = {"after": ["portal-ip", "portal-ip6"]}
    bgp.cluster.apply(application_manifest([sys.executable, "-c", SERVER], "server", GROUP, after))
    yield
    bgp.settle()
    bgp.cluster.hasys("config", "delete", "application", "server", "-g", GROUP)


def connect(bgp: BgpCluster, address: str) -> socket.socket:
    return in_netns(bgp.lab.client.netns, lambda: socket.create_connection((address, PORT), TIMEOUT_SECONDS))


def wait_for_server(bgp: BgpCluster, node: str) -> None:
    machine = bgp.cluster.machine(node)
    until(lambda: f":{PORT}" in machine.run("ss", "-ltn"), TIMEOUT_SECONDS, "the server to listen", every=0.1)


def move_to(bgp: BgpCluster, node: str) -> None:
    if bgp.settle()[0] != node:
        bgp.cluster.hasys("switchover", GROUP)
    assert bgp.settle()[0] == node
    wait_for_service(bgp)


def recreate_group_on(bgp: BgpCluster, node: str) -> None:
    """Clear the failure history, which keeps a group from returning to a node after a network fault."""
    bgp.settle()
    bgp.cluster.hasys("config", "delete", "group", GROUP)
    bgp.wait_for_announcers()
    bgp.cluster.apply(MANIFEST)
    move_to(bgp, node)


def wait_for_service(bgp: BgpCluster) -> None:
    until(lambda: all(reach(bgp.lab.client.netns, a, 0.2) for a in ADDRESSES), TIMEOUT_SECONDS, "replies to the client")


def run_doctor(bgp: BgpCluster, node: str) -> str:
    output = bgp.cluster.on_node(node, "doctor", "--config", str(bgp.cluster.folder / node / "node.yaml")).stdout
    return "\n".join(line for line in output.splitlines() if "BGP" in line)


def test_switchover_moves_the_routes_between_the_daemons(bgp: BgpCluster) -> None:
    move_to(bgp, "n1")
    move_to(bgp, "n2")


@pytest.mark.deep
@on_each_daemon
def test_guard_withdraws_routes_without_the_agent(bgp: BgpCluster, active: str, standby: str) -> None:
    move_to(bgp, active)
    assert run_doctor(bgp, active).count("announced by") == 2
    bgp.cluster.machine(active).freeze("agent")
    bgp.lab.partition([active], [standby, "w"])
    bgp.wait_for_announcers(standby)
    wait_for_service(bgp)


@pytest.mark.deep
@on_each_daemon
def test_new_route_wins_while_all_of_hasys_is_frozen(bgp: BgpCluster, active: str, standby: str) -> None:
    move_to(bgp, active)
    machine = bgp.cluster.machine(active)
    frozen = machine.freeze()
    try:
        bgp.wait_for_announcers(standby, active)
        wait_for_service(bgp)
        for address, gateway in zip(ADDRESSES, (machine.address(), machine.address6()), strict=True):
            bgp.lab.machines["observer"].run("ip", "route", "replace", address, "via", gateway)
            assert not reach(bgp.lab.machines["observer"].netns, address, 0.3)
    finally:
        machine.thaw(frozen)
    bgp.wait_for_announcers(standby)


@pytest.mark.deep
@on_each_daemon
def test_new_route_wins_after_a_power_loss(bgp: BgpCluster, active: str, standby: str) -> None:
    move_to(bgp, active)
    bgp.lab.power_off(active)
    bgp.wait_for_announcers(standby, active)
    wait_for_service(bgp)
    assert bgp.settle()[0] == standby


@pytest.mark.deep
@on_each_daemon
def test_group_leaves_a_node_whose_daemon_died(bgp: BgpCluster, active: str, standby: str) -> None:
    recreate_group_on(bgp, active)
    bgp.kill_daemon(active)
    try:
        bgp.cluster.wait_running(GROUP, standby)
        wait_for_service(bgp)
        bgp.cluster.wait_now(
            lambda status: not group_of(status, GROUP)["redundant"] and "neither BIRD nor FRR" in json.dumps(status),
            TIMEOUT_SECONDS,
            "the status to name the daemon",
        )
        assert "neither BIRD nor FRR" in run_doctor(bgp, active)
    finally:
        bgp.start_daemon(active)


@pytest.mark.deep
def test_group_leaves_a_node_that_does_not_export(bgp: BgpCluster) -> None:
    recreate_group_on(bgp, "n1")
    bgp.cluster.machine("n1").run("birdc", "disable", "hasys6")
    try:
        bgp.cluster.wait_running(GROUP, "n2")
        wait_for_service(bgp)
    finally:
        bgp.cluster.machine("n1").run("birdc", "enable", "hasys6")


@pytest.mark.deep
@on_each_daemon
def test_deleted_routes_and_addresses_are_restored(bgp: BgpCluster, active: str, standby: str) -> None:
    move_to(bgp, active)
    machine = bgp.cluster.machine(active)
    machine.kill("agent")
    machine.run("ip", "address", "del", f"{ADDRESSES[1]}/128", "dev", "lo")
    bgp.cluster.wait_settled(GROUP)
    wait_for_service(bgp)
    machine.run("ip", "route", "flush", "table", str(TABLE))
    bgp.wait_for_announcers(active)
    wait_for_service(bgp)
    assert bgp.settle()[0] == active


@pytest.mark.deep
@on_each_daemon
def test_deleting_the_group_leaves_nothing(bgp: BgpCluster, active: str, standby: str) -> None:
    move_to(bgp, active)
    bgp.cluster.hasys("config", "delete", "group", GROUP)
    try:
        bgp.wait_for_announcers()
        routes = bgp.cluster.machine(active).run("ip", "route", "show", "table", "all")
        assert not any(address in routes for address in ADDRESSES)
    finally:
        bgp.cluster.apply(MANIFEST)


@pytest.mark.deep
@pytest.mark.usefixtures("server")
@on_each_daemon
def test_switchover_fails_no_new_connection(bgp: BgpCluster, active: str, standby: str) -> None:
    def connect_until_moved(address: str) -> None:
        until(lambda: connect(bgp, address).close() or move.done(), TIMEOUT_SECONDS, "the switchover")  # type: ignore[func-returns-value]

    move_to(bgp, active)
    wait_for_server(bgp, active)
    with ThreadPoolExecutor(3) as threads:
        move = threads.submit(bgp.cluster.hasys, "switchover", GROUP)
        list(threads.map(connect_until_moved, ADDRESSES))
    assert bgp.settle()[0] == standby


@pytest.mark.deep
@pytest.mark.usefixtures("server")
@on_each_daemon
def test_waiting_clients_are_reset_after_a_power_loss(bgp: BgpCluster, active: str, standby: str) -> None:
    move_to(bgp, active)
    wait_for_server(bgp, active)
    with connect(bgp, ADDRESSES[0]) as ipv4, connect(bgp, ADDRESSES[1]) as ipv6:
        for address in ADDRESSES:
            bgp.cluster.wait_known_connections(standby, address, 1)
        bgp.lab.power_off(active)
        for client in (ipv4, ipv6):
            with pytest.raises(ConnectionResetError):
                client.recv(1)
