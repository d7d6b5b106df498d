"""Test a farm on three complete nodes: all nodes serve, and every client is answered even after a node dies."""

import re
import sys

import pytest

from hasys.lab.cluster import address_manifest, application_manifest
from hasys.lab.shell import run, until
from hasys.lab.switch import port_name
from hasys.model.farm_names import multicast_mac
from tests.proofs import proves
from tests.support.lab.farm_service import SERVER_SCRIPT, count_answers, wait_served_by
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english, pattern

pytestmark = [pytest.mark.lab, pytest.mark.deep, proves("S1a")]

VIP = "10.77.0.100"
NODES = ("n1", "n2", "n3")
FARM_MANIFEST = """---
apiVersion: hasys/v1
kind: Group
metadata: {name: web}
spec: {mode: Farm, nodes: [{name: n1}, {name: n2}, {name: n3}]}
"""


def set_multicast_flooding(lab: Lab, node: str, state: str) -> None:
    """Turn multicast flooding on the node's public switch port ``"on"`` or ``"off"``."""
    run("bridge", "-n", lab.switch.netns, "link", "set", "dev", port_name(node, 0), "mcast_flood", state)


@pytest.fixture
def cluster(lab: Lab) -> Cluster:
    """Return a cluster with a farm that serves on each of its three nodes."""
    cluster = Cluster(lab, nodes=NODES, witness=None)
    cluster.start()
    cluster.wait_ready()
    cluster.apply(
        FARM_MANIFEST + address_manifest(f"{VIP}/24") + application_manifest([sys.executable, "-c", SERVER_SCRIPT])
    )
    wait_served_by(lab, {*NODES}, 30)
    return cluster


def relay_of(cluster: Cluster) -> str:
    return str(next(g["active"] for g in cluster.status()["groups"] if g["name"] == "web"))


@pytest.mark.usefixtures("two_may_run")
def test_three_nodes_share_one_address_and_survive_loss_of_one(lab: Lab, cluster: Cluster) -> None:
    lab.machines["n2"].power_off()
    wait_served_by(lab, {"n1", "n3"}, 15)
    relay = relay_of(cluster)
    lab.power_on("n2")
    wait_served_by(lab, {"n1", "n2", "n3"}, 60)
    deaf = min({"n1", "n3"} - {relay})
    set_multicast_flooding(lab, deaf, "off")
    wait_served_by(lab, {"n1", "n2", "n3"} - {deaf}, 20)
    assert re.search(
        english("virtual_ip.no_multicast", cause="") + pattern("virtual_ip.multicast_not_received"),
        cluster.hasys("status", "-o", "json"),
    )
    set_multicast_flooding(lab, deaf, "on")
    wait_served_by(lab, {"n1", "n2", "n3"}, 20)
    lab.machines[relay].power_off()
    wait_served_by(lab, {"n1", "n2", "n3"} - {relay}, 15)


@pytest.mark.usefixtures("two_may_run")
def test_farm_recovers_from_removed_addresses_and_recreated_interface(lab: Lab, cluster: Cluster) -> None:
    """Network management services remove unknown addresses and recreate interfaces.

    The node must receive client traffic again afterwards.
    """
    relay = relay_of(cluster)
    for node in NODES:
        lab.machines[node].run("ip", "address", "del", f"{VIP}/32", "dev", "lo")
    lab.machines[relay].run("ip", "address", "del", f"{VIP}/24", "dev", "eth0")
    wait_served_by(lab, {*NODES}, 5)
    machine = lab.machines[next(node for node in NODES if node != relay)]
    machine.run("ip", "link", "del", "eth0")
    wait_served_by(lab, {*NODES} - {machine.name}, 10)
    lab.switch.connect(machine.name, 0, machine.netns, machine.mac(0))
    machine.run("ip", "address", "add", f"{machine.address()}/24", "dev", "eth0")
    machine.run("ip", "link", "set", "eth0", "up")
    wait_served_by(lab, {*NODES}, 15)
    farm_mac = multicast_mac(VIP).hex(":")
    until(lambda: farm_mac in machine.run("ip", "maddress", "show", "dev", "eth0"), 15, "the farm's multicast address")


@pytest.mark.usefixtures("two_may_run")
@pytest.mark.timeout(300)
def test_address_of_a_serving_farm_changes(lab: Lab, cluster: Cluster) -> None:
    cluster.hasys("config", "set", "web", "farm.drain=1s")
    for old, new in ((VIP, "10.77.0.111"), ("10.77.0.111", VIP)):
        cluster.hasys("config", "set", "web", f"address={new}", "--timeout=30s", timeout=100)
        for node in NODES:
            assert {old, new} & set(re.findall(r"[\d.]+", lab.machines[node].run("ip", "-o", "address"))) == {new}
    wait_served_by(lab, {*NODES}, 30)


@pytest.mark.usefixtures("two_may_run")
def test_farm_recovers_when_all_nodes_boot_at_once(lab: Lab, cluster: Cluster) -> None:
    for node in NODES:
        lab.power_off(node)
    for node in NODES:
        lab.power_on(node)
    wait_served_by(lab, {*NODES}, 60)


@pytest.mark.usefixtures("two_may_run")
def test_client_of_a_sticky_port_stays_with_one_node(lab: Lab, cluster: Cluster) -> None:
    cluster.hasys("stop", "web", "--yes", timeout=90)
    cluster.apply(FARM_MANIFEST.replace("mode: Farm", "mode: Farm, farm: {stickyPorts: [8080]}"))
    cluster.hasys("start", "web", timeout=90)
    until(lambda: all(seat["percent"] for seat in cluster.group("web")["seats"]), 30, "every node to have a share")
    until(lambda: set(count_answers(lab)) in [{node} for node in NODES], 30, "one node to answer every connection")
