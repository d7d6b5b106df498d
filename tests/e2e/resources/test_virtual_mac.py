"""Test that neighbors which ignore gratuitous ARP and unsolicited advertisements follow a virtual IP."""

import json
import sys
import time
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, group_of
from hasys.lab.machine import Machine
from hasys.lab.probe import reach
from hasys.lab.shell import run, until
from hasys.model import virtual_mac
from tests.proofs import proves
from tests.support.lab.environment import VIP, VIP6
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.slow, proves("K9")]

MACS = {VIP: "00:00:5e:00:01:33", VIP6: virtual_mac.resolve("auto", VIP6)}
PLAIN = group_manifest() + address_manifest(f"{VIP}/24") + address_manifest(f"{VIP6}/64", "web-ip6")
VIRTUAL = PLAIN.replace("/24,", "/24, virtualMAC: '00:00:5E:00:01:33',").replace("/64,", "/64, virtualMAC: auto,")


@pytest.fixture(scope="module")
def started() -> Iterator[Cluster]:
    """Yield a cluster whose default gateway, for IPv4 and IPv6, is the client."""
    with Lab() as lab:
        cluster = Cluster(lab)
        cluster.start()
        for node in map(cluster.machine, cluster.nodes):
            node.run("ip", "route", "add", "default", "via", lab.client.address())
            node.run("ip", "-6", "route", "add", "default", "via", lab.client.address6())
        cluster.wait_ready(60)
        yield cluster


@pytest.fixture
def cluster(started: Cluster) -> Iterator[Cluster]:
    yield started
    started.restore()
    started.hasys("config", "delete", "group", "web")
    started.wait_now(lambda status: not status["groups"], 30, "the group to be deleted")
    for address in MACS:
        started.lab.client.run("ip", "neighbor", "flush", "to", address, "nud", "all")


def cached_macs(machine: Machine) -> dict[str, str | None]:
    neighbors = json.loads(machine.run("ip", "-j", "neighbor"))
    return {entry["dst"]: entry.get("lladdr") for entry in neighbors if entry["dst"] in MACS}


def accepted_macs(machine: Machine, interface: str = "eth0") -> set[str]:
    entries = json.loads(machine.run("bridge", "-j", "fdb", "show", "dev", interface))
    return {entry["mac"] for entry in entries} & set(MACS.values())


def wait_reachable(machine: Machine, timeout: float = 10) -> None:
    for address in MACS:
        until(lambda: reach(machine.netns, address, 0.2), timeout, f"{address} to answer")  # noqa: B023


def switch_over(cluster: Cluster) -> str:
    active = cluster.wait_settled("web")
    standby = next(node for node in cluster.nodes if node != active)
    cluster.hasys("switchover", "web", "--to", standby)
    return cluster.wait_running("web", standby)


def test_gateway_that_ignores_announcements_is_updated_by_a_query(cluster: Cluster) -> None:
    gateway = cluster.lab.client
    cluster.apply(PLAIN)
    cluster.wait_running("web")
    wait_reachable(gateway)
    settings = ("net.ipv4.conf.eth0.drop_gratuitous_arp", "net.ipv6.conf.eth0.drop_unsolicited_na")
    gateway.run("sysctl", "-qw", *(f"{setting}=1" for setting in settings))
    try:
        new_mac = cluster.machine(switch_over(cluster)).mac()
        # The gateway sends nothing meanwhile, so it cannot find the new node by itself.
        until(lambda: cached_macs(gateway) == dict.fromkeys(MACS, new_mac), 3, "the gateway to learn the new node")
    finally:
        gateway.run("sysctl", "-qw", *(f"{setting}=0" for setting in settings))


def test_client_with_static_entries_follows_the_group_through_its_life_cycle(cluster: Cluster) -> None:
    client = cluster.lab.client
    cluster.apply(PLAIN)
    cluster.wait_running("web")
    wait_reachable(client)
    cluster.apply(VIRTUAL)
    until(lambda: cached_macs(client) == MACS, 10, "the announcements of the virtual MAC addresses")
    client.run("ip", "neighbor", "flush", "dev", "eth0")
    wait_reachable(client)
    assert cached_macs(client) == MACS, "the kernel's own replies name the virtual MAC addresses"
    for address, mac in MACS.items():
        client.run("ip", "neighbor", "replace", address, "lladdr", mac, "dev", "eth0", "nud", "permanent")

    active = cluster.machine(switch_over(cluster))
    former = cluster.machine(next(node for node in cluster.nodes if node != active.name))
    wait_reachable(client)
    wait_reachable(former)
    assert reach(client.netns, active.address(), 5), "the node's own address still answers"
    client.run("ip", "route", "add", active.address(1), "via", VIP)
    assert reach(client.netns, active.address(1), 5), "the virtual IP works as a gateway"
    client.run("ip", "route", "del", active.address(1))
    assert accepted_macs(active) == set(MACS.values())
    until(lambda: not accepted_macs(former), 10, "the former Active to stop accepting the MAC addresses")

    active.run("nft", "-f", "-", feed="flush ruleset\n" + active.run("nft", "list", "ruleset"))
    wait_reachable(client)
    active.kill("guard")
    wait_reachable(client)

    # A frozen Active must not attract the MAC addresses back to its switch port.
    active = cluster.machine(cluster.wait_settled("web"))
    standby = next(node for node in cluster.nodes if node != active.name)
    frozen = active.freeze("node", "store", "guard", "agent")
    try:
        cluster.wait_running("web", standby)
        wait_reachable(client)
        for address, target in ((VIP, client.address()), (VIP6, client.address6())):
            send = "import socket, sys; a, t = sys.argv[1:]; f = socket.AF_INET6 if ':' in a else socket.AF_INET\n"
            send += "s = socket.socket(f, socket.SOCK_DGRAM); s.bind((a, 0)); s.sendto(b'x', (t, 9))"
            active.run(sys.executable, "-c", send, address, target)
        table = json.loads(run("bridge", "-n", cluster.lab.switch.netns, "-j", "fdb"))
        assert {entry["ifname"] for entry in table if entry["mac"] in MACS.values()} == {f"{standby}.0"}
    finally:
        active.thaw(frozen)

    cluster.wait_settled("web")
    for address in MACS:
        client.run("ip", "neighbor", "change", address, "lladdr", MACS[address], "dev", "eth0", "nud", "stale")
    cluster.apply(PLAIN)
    own = dict.fromkeys(MACS, cluster.machine(standby).mac())
    until(lambda: cached_macs(client) == own, 10, "the announcements of the node's own MAC address")
    wait_reachable(client)
    for node in map(cluster.machine, cluster.nodes):
        until(lambda: not accepted_macs(node), 10, "the MAC addresses to be removed")  # noqa: B023


@pytest.mark.deep
@pytest.mark.parametrize("field", ["saddr", "daddr"])
@pytest.mark.parametrize("address", list(MACS))
def test_group_is_degraded_while_the_network_drops_the_mac(cluster: Cluster, address: str, field: str) -> None:
    nft = ("ip", "netns", "exec", cluster.lab.switch.netns, "nft")
    rule = f"ether {field} {MACS[address]} drop"
    run(*nft, f"table bridge security {{ chain forward {{ type filter hook forward priority 1; {rule}; }}; }}")
    try:
        cluster.apply(VIRTUAL)
        status = cluster.wait_now(lambda s: group_of(s, "web")["phase"] == "Degraded", 30, "the degraded group")
        assert english("virtual_mac.not_delivered", mac=MACS[address]) in group_of(status, "web")["reason"]
    finally:
        run(*nft, "delete table bridge security")
    cluster.wait_now(lambda s: group_of(s, "web")["phase"] == "Running", 30, "the group to recover")
    wait_reachable(cluster.lab.client)


@pytest.mark.deep
def test_address_on_a_bridge_with_a_strict_firewall_survives_a_power_loss() -> None:
    with Lab() as lab:
        cluster = Cluster(lab)
        cluster.start()
        for node in map(cluster.machine, cluster.nodes):
            node.run("ip", "-batch", "-", feed=(
                "link add br0 type bridge forward_delay 0\naddress flush dev eth0\nlink set eth0 master br0\n"
                f"link set br0 up\naddress add {node.address()}/24 dev br0\n"
                f"address add {node.address6()}/64 dev br0 nodad\n"
            ))  # fmt: skip
            node.run("sysctl", "-qw", "net.ipv4.conf.all.rp_filter=1")
            accept = 'iifname { "lo", "br0", "eth1" } accept'
            node.run("nft", f"table inet own {{ chain i {{ type filter hook input priority 0; {accept}; drop; }}; }}")
        cluster.wait_ready(60)
        cluster.apply(VIRTUAL.replace("eth0", "br0"))
        active = cluster.wait_settled("web")
        wait_reachable(lab.client)
        assert cached_macs(lab.client) == MACS
        for address, mac in MACS.items():
            lab.client.run("ip", "neighbor", "replace", address, "lladdr", mac, "dev", "eth0", "nud", "permanent")
        probe = lab.probe(VIP)
        probe.wait_answer(10)
        lab.power_off(active)
        probe.wait_answer(10, time.monotonic())
        wait_reachable(lab.client)
