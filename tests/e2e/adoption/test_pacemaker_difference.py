"""Run Pacemaker and then hasys through the same faults, and compare what the machines themselves show.

The nodes have different interface names and unit files. Each fence device lists both nodes, and is banned from its own.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest

from hasys.lab import booted
from hasys.lab.shell import until
from tests.support.lab.adoption import adopt
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import VIP, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.pacemaker import TIMEOUT_SECONDS, PacemakerCluster, is_installed

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not is_installed(), reason="needs Pacemaker: make adoption"),
]

INTERFACES = {"n1": "eth0", "n2": "lan0"}
CONFIGURATION = """\
property stonith-enabled=true stonith-action=off
rsc_defaults resource-stickiness=100 migration-threshold=1
op_defaults timeout=60s
primitive ip IPaddr2 params ip={address}
primitive source IPsrcaddr params ipaddress={address} cidr_netmask=24 op monitor interval=30s
primitive link symlink params link=/etc/shop.conf target=/etc/debian_version
primitive app ocf:heartbeat:Dummy params state=/run/app.state op monitor interval=2s
primitive worker systemd:worker
primitive batch ocf:heartbeat:Dummy params state=/run/batch.state
primitive ping ocf:pacemaker:ping params host_list={gateway} dampen=1s attempts=1 timeout=2 op monitor interval=2s
group web ip source link app worker
clone pings ping
location home web 50: n1
location connected web rule -inf: defined pingd and pingd lte 0
colocation apart -inf: batch web
"""
FENCE_DEVICE = """\
primitive power-{node} stonith:fence_dummy params pcmk_host_list="n1 n2" pcmk_host_argument=none status_file={file}
location not-on-{node} power-{node} -inf: {node}
"""
NETWORK_UNIT = """\
[Service]
Type=oneshot
ExecStart=sh -ec 'ip link set eth0 down; ip link set eth0 name {interface} up; ip route add default via {gateway}'
[Install]
WantedBy=multi-user.target
"""
WORKER_UNIT = "[Service]\nRuntimeDirectory=worker-of-{node}\nExecStart=sleep infinity\n"
OBSERVE = f"""\
ip -o address show to {VIP} | awk '{{print $4, "on", $2}}'
ip route show match {VIP} | awk '{{print "route", $1, /src {VIP}/ ? "from the virtual IP" : "from the node"}}'
ls -d /etc/shop.conf /run/app.state /run/batch.state /run/worker-of-* 2>/dev/null || true
"""
Observation = dict[str, list[str]]


@pytest.fixture
def pacemaker() -> Iterator[PacemakerCluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, profile="wan")
        with skip_without_systemd():
            booted.start(cluster, whole=True)
        pacemaker, gateway = PacemakerCluster(cluster), lab.client.address()
        for machine in pacemaker.machines:
            for name, text in (("lan", NETWORK_UNIT), ("worker", WORKER_UNIT)):
                unit = text.format(node=machine.name, interface=INTERFACES[machine.name], gateway=gateway)
                (machine.disk / f"systemd/system/{name}.service").write_text(unit)
            machine.run("systemctl", "enable", "--now", "lan")
        pacemaker.install()
        pacemaker.wait_online()
        devices = (FENCE_DEVICE.format(node=node, file=pacemaker.fence_file(node)) for node in cluster.nodes)
        pacemaker.configure(CONFIGURATION.format(address=VIP, gateway=gateway) + "".join(devices))
        yield pacemaker


def observe(pacemaker: PacemakerCluster) -> Observation:
    return {
        machine.name: [
            f"switch {pacemaker.fence_file(machine.name).read_text().strip()}",
            *(machine.run("sh", "-c", OBSERVE).splitlines() if machine.on else ()),
        ]
        for machine in pacemaker.machines
    }


def inject_faults(
    pacemaker: PacemakerCluster, switch_to_n2: Callable[[], object], wait_healthy: Callable[[], object]
) -> Iterator[tuple[str, str]]:
    """Yield the name of each step after it, and the node on which to wait for the service."""
    first, second = pacemaker.machines
    yield "start", "n1"
    wait_healthy()
    first.drop(networks=[0])  # The carrier stays, or Pacemaker could not stop IPsrcaddr.
    yield "link loss", "n2"
    pacemaker.lab.heal()
    wait_healthy()
    yield "link back", "n2"
    second.run("rm", "/run/app.state")
    yield "failed check", "n1"
    switch_to_n2()
    yield "switchover", "n2"
    second.run("sync", "/etc")  # The link survives the power loss.
    pacemaker.lab.power_off("n2")
    yield "power loss", "n1"
    pacemaker.fence_file("n2").write_text("on")
    pacemaker.lab.power_on("n2")
    booted.wait_booted(second, TIMEOUT_SECONDS)
    wait_healthy()
    yield "boot", "n1"


def record_pacemaker(pacemaker: PacemakerCluster) -> dict[str, Observation]:
    def run(*options: str) -> None:
        pacemaker.machines[0].run("crm_resource", *options, timeout=TIMEOUT_SECONDS)

    def wait_running(node: str) -> None:
        path = f"resources/group/resource[@id='worker'][@role='Started']/node[@name='{node}']"
        until(lambda: pacemaker.status().findall(path), TIMEOUT_SECONDS, f"Pacemaker to run the group on {node}")
        run("--wait")

    def switch_to_n2() -> None:
        run("--cleanup")
        run("--move", "--resource", "web", "--node", "n2")
        wait_running("n2")
        run("--clear", "--resource", "web")

    def wait_healthy() -> None:
        connected = "node_attributes/node/attribute[@name='pingd'][@value='1']"
        until(lambda: len(pacemaker.status().findall(connected)) == 2, TIMEOUT_SECONDS, "both nodes to be connected")

    observations = {}
    for step, node in inject_faults(pacemaker, switch_to_n2, wait_healthy):
        wait_running(node)
        observations[step] = observe(pacemaker)
        print(f"Pacemaker, {step}: {observations[step]}", flush=True)
    return observations


def test_adopted_cluster_runs_everything_where_pacemaker_did(pacemaker: PacemakerCluster) -> None:
    expected, cluster = record_pacemaker(pacemaker), pacemaker.cluster
    assert [lines[0] for lines in expected["power loss"].values()] == ["switch on", "switch off"]
    assert {f"{VIP}/24 on lan0", "route default from the virtual IP"} <= {*expected["switchover"]["n2"]}
    cluster.wait_ready(TIMEOUT_SECONDS)
    adopt(cluster, "n1", "pacemaker")

    def wait_healthy() -> None:
        cluster.wait_ready(TIMEOUT_SECONDS)
        cluster.wait_redundant("web", TIMEOUT_SECONDS)

    def switch_to_n2() -> None:
        cluster.hasys("retry", "web")
        wait_healthy()
        cluster.hasys("switchover", "web", "--to", "n2", timeout=TIMEOUT_SECONDS)

    def compare(step: str, node: str) -> None:
        cluster.wait_running("web", node, TIMEOUT_SECONDS)
        with suppress(TimeoutError):  # The assertion shows the difference.
            until(lambda: observe(pacemaker) == expected[step], 60, "the same state as under Pacemaker")
        assert observe(pacemaker) == expected[step], step
        print(f"hasys, {step}: the same", flush=True)

    for step, node in inject_faults(pacemaker, switch_to_n2, wait_healthy):
        compare(step, node)
    assert "shop.conf" not in cluster.hasys("events", "--reason", "StandbyDiffers")

    # Pacemaker would power off an isolated node. hasys fences it in place, and must leave it as a clean Standby.
    pacemaker.machines[0].drop()
    cluster.wait_running("web", "n2", TIMEOUT_SECONDS)
    assert [lines[0] for lines in observe(pacemaker).values()] == ["switch off", "switch on"]
    pacemaker.fence_file("n1").write_text("on")
    pacemaker.lab.heal()
    compare("link back", "n2")
