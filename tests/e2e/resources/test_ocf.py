"""Test Debian's OCF resource agents in a cluster, as a client sees them."""

import json
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not Path("/usr/lib/ocf/resource.d/heartbeat/nginx").exists(), reason="needs resource-agents"),
]

ADDRESS = "10.77.0.100"
NGINX_CONF = """
pid /run/nginx.pid;
error_log /run/nginx.log;
events {}
http {
    access_log off;
    client_body_temp_path /run/nginx.tmp; proxy_temp_path /run/nginx.tmp; fastcgi_temp_path /run/nginx.tmp;
    uwsgi_temp_path /run/nginx.tmp; scgi_temp_path /run/nginx.tmp;
    server {
        listen ADDRESS:80;
        return 200 "NODE";
    }
}
"""
REDIS_CONF = "protected-mode no\ndir /srv/redis\nappendonly yes\nappendfsync always\nlogfile /run/redis/log\n"


def manifest(name: str, agent: str, parameters: dict[str, str], after: str = "", **spec: object) -> str:
    body = {"agent": f"ocf:heartbeat:{agent}", "parameters": parameters, "after": [after] if after else [], **spec}
    head = f"---\napiVersion: hasys/v1\nkind: OcfResource\nmetadata: {{name: {name}, group: web}}\n"
    return f"{head}spec: {json.dumps(body)}\n"


def write(machine: Machine, path: str, text: str) -> None:
    machine.run("sh", "-c", 'printf %s "$2" >"$1"', "sh", path, text)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        for node in cluster.nodes:
            (tmp_path / node).mkdir()
            lab.machines[node].run("mount", "--bind", str(tmp_path / node), "/srv")
        yield cluster


def base_manifest() -> str:
    return group_manifest() + address_manifest(f"{ADDRESS}/24")


def fetch_page(cluster: Cluster, timeout: int = 2) -> str:
    try:
        return cluster.lab.client.run("curl", "-sS", "--noproxy", "*", "-m", str(timeout), f"http://{ADDRESS}/")
    except LabError:
        return ""


def install_nginx(cluster: Cluster, node: str) -> None:
    write(cluster.lab.machines[node], "/srv/nginx.conf", NGINX_CONF.replace("ADDRESS", ADDRESS).replace("NODE", node))


NGINX = manifest("nginx", "nginx", {"configfile": "/srv/nginx.conf"}, "web-ip")


@proves("K4")
def test_nginx_fails_over_after_a_power_loss(cluster: Cluster) -> None:
    for node in cluster.nodes:
        install_nginx(cluster, node)
    cluster.apply(base_manifest() + NGINX)
    first = cluster.wait_redundant("web")
    second = next(node for node in cluster.nodes if node != first)
    assert fetch_page(cluster, timeout=20) == first
    cluster.lab.power_off(first)
    until(lambda: fetch_page(cluster) == second, 60, "nginx to answer from the other node")


@pytest.mark.deep
def test_nginx_is_adopted_restarted_probed_drilled_and_fenced(cluster: Cluster) -> None:
    install_nginx(cluster, "n1")
    cluster.apply(base_manifest() + NGINX)
    assert cluster.wait_running("web") == "n1"
    n1 = cluster.lab.machines["n1"]
    until(lambda: "/srv/nginx.conf" in cluster.hasys("status"), 60, "the Standby to miss the configuration")
    install_nginx(cluster, "n2")
    cluster.wait_redundant("web")

    pid = n1.run("cat", "/run/nginx.pid")
    assert "/groups/web/nginx" in n1.run("cat", f"/proc/{pid.strip()}/cgroup")
    n1.kill("agent")
    cluster.wait_redundant("web")
    assert n1.run("cat", "/run/nginx.pid") == pid
    n1.run("kill", "-KILL", pid.strip())  # The workers survive, keep the port, and are missed by the agent's stop.
    until(lambda: "ResourceRestarted" in cluster.hasys("events"), 60, "a restart in place")
    assert cluster.wait_redundant("web") == "n1"
    assert n1.run("cat", "/run/nginx.pid") != pid
    assert fetch_page(cluster, timeout=20) == "n1"

    cluster.hasys("doctor", "drill", "web", timeout=120)
    cluster.lab.partition(["n1"], ["n2", "w"])
    until(lambda: fetch_page(cluster) == "n2", 60, "nginx to answer from the other node")
    assert "nginx" not in n1.run("ps", "-eo", "stat,comm").replace("Z    nginx", "")


@pytest.mark.deep
@pytest.mark.skipif(shutil.which("redis-server") is None, reason="needs redis-server")
def test_redis_on_a_replicated_directory_loses_no_acknowledged_write(cluster: Cluster) -> None:
    for node in cluster.nodes:
        write(cluster.lab.machines[node], "/srv/redis.conf", REDIS_CONF)
        cluster.lab.machines[node].run("install", "-d", "-o", "redis", "-g", "redis", "/srv/redis")
    directory = "kind: ReplicatedDirectory\nmetadata: {name: data, group: web}\nspec: {path: /srv/redis}\n"
    redis = manifest("redis", "redis", {"config": "/srv/redis.conf"}, "data")
    cluster.apply(f"{base_manifest()}---\napiVersion: hasys/v1\n{directory}{redis}")
    first = cluster.wait_redundant("web")
    second = next(node for node in cluster.nodes if node != first)

    def query(*command: str) -> str:
        try:
            return cluster.lab.client.run("timeout", "3", "redis-cli", "-h", ADDRESS, *command).strip()
        except LabError:
            return ""

    assert query("-r", "50", "incr", "counter").split()[-1] == "50"
    cluster.hasys("switchover", "web", timeout=120)
    assert cluster.wait_redundant("web") == second
    assert query("-r", "50", "incr", "counter").split()[-1] == "100"
    cluster.lab.power_off(second)
    until(lambda: query("get", "counter").isdecimal(), 60, "Redis to answer from the other node")
    assert query("get", "counter") == "100"


@pytest.mark.deep
def test_file_system_is_unmounted_before_the_next_node_mounts_it(cluster: Cluster) -> None:
    n1, n2 = (cluster.lab.machines[node] for node in ("n1", "n2"))
    disk = TwoKernelDisk(cluster.lab.record.data / "disk.img", [n1, n2])
    cluster.lab.on_close(disk.close)
    parameters = {"device": disk.device, "directory": "/srv/data", "fstype": "ext4"}
    with pytest.raises(LabError, match="did you mean 'fstype'"):
        cluster.apply(group_manifest() + manifest("files", "Filesystem", {**parameters, "fs_type": "ext4"}))
    cluster.apply(group_manifest() + manifest("files", "Filesystem", parameters))
    assert cluster.wait_redundant("web") == "n1"
    write(n1, "/srv/data/file", "kept")
    cluster.hasys("switchover", "web", timeout=120)
    assert cluster.wait_redundant("web") == "n2"
    assert (n2.run("cat", "/srv/data/file"), disk.users()) == ("kept", ("n2",))
    cluster.lab.partition(["n2"], ["n1", "w"])
    cluster.wait_running("web", "n1")
    assert (n1.run("cat", "/srv/data/file"), disk.users()) == ("kept", ("n1",))


@pytest.mark.deep
@pytest.mark.skipif(not (shutil.which("tgtd") and shutil.which("qemu-io")), reason="needs tgt and qemu-block-extra")
def test_iscsi_unit_keeps_its_data_through_a_switchover_and_a_partition(cluster: Cluster, tmp_path: Path) -> None:
    iqn, image = "iqn.2026-01.com.example:disk", tmp_path / "unit.img"
    image.write_bytes(bytes(1 << 20))
    n1, n2 = (cluster.lab.machines[node] for node in ("n1", "n2"))

    def list_targets(machine: Machine) -> str:
        return machine.run("tgtadm", "--lld", "iscsi", "--op", "show", "--mode", "target")

    def access_unit(command: str) -> bool:
        try:
            output = cluster.lab.client.run("qemu-io", "-f", "raw", "-c", command, f"iscsi://{ADDRESS}/{iqn}/1")
        except LabError:
            return False
        return "65536/65536 bytes" in output and "failed" not in output

    for machine in (n1, n2):
        machine.run("sh", "-c", "tgtd >/dev/null 2>&1; until tgtadm --op show --mode system; do sleep 0.1; done")
    unit = {"implementation": "tgt", "target_iqn": iqn, "lun": "1", "path": str(image)}
    cluster.apply(
        group_manifest()
        + manifest(
            "target", "iSCSITarget", {"implementation": "tgt", "iqn": iqn, "tid": "1", "allowed_initiators": "ALL"}
        )
        + manifest("unit", "iSCSILogicalUnit", unit, "target")
        + address_manifest(f"{ADDRESS}/24").replace("spec: {", "spec: {after: [unit], ")
    )
    assert cluster.wait_redundant("web") == "n1"
    assert access_unit("write -P 0xa7 0 64k")
    cluster.hasys("switchover", "web", timeout=120)
    assert cluster.wait_redundant("web") == "n2"
    assert (access_unit("read -P 0xa7 0 64k"), list_targets(n1)) == (True, "")
    cluster.lab.partition(["n2"], ["n1", "w"])
    cluster.wait_running("web", "n1")
    assert access_unit("read -P 0xa7 0 64k")
    until(lambda: not list_targets(n2), 60, "the isolated node to remove its target")


@pytest.mark.deep
def test_farm_runs_the_agent_on_every_node_until_it_is_deleted(cluster: Cluster) -> None:
    farm = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: web}\n"
    cluster.apply(farm + "spec: {mode: Farm, nodes: [{name: n1}, {name: n2}]}\n" + manifest("app", "Dummy", {}))

    def count_running() -> int:
        machines = (cluster.lab.machines[node] for node in cluster.nodes)
        return sum("Dummy-web_app" in machine.run("find", "/run", "-maxdepth", "2") for machine in machines)

    until(lambda: count_running() == 2, 60, "both instances")
    cluster.hasys("config", "delete", "group", "web", timeout=120)
    assert count_running() == 0


STICKY_AGENT = """#!/bin/sh
case $1 in
meta-data) echo '<resource-agent name="Sticky"><actions><action name="stop" timeout="20"/></actions></resource-agent>';;
start) touch /srv/held;;
stop) [ ! -e /srv/busy ] || { echo "ocf-exit-reason:device is busy"; exit 1; }; rm -f /srv/held;;
monitor) [ -e /srv/held ] || exit 7;;
esac
"""
"""An agent that holds something without a process, and cannot release it while /srv/busy exists."""


@pytest.mark.deep
def test_what_only_the_stop_action_releases_is_never_held_by_two_reachable_nodes(cluster: Cluster) -> None:
    n1, n2 = (cluster.lab.machines[node] for node in ("n1", "n2"))
    for machine in (n1, n2):
        machine.run("mount", "-t", "tmpfs", "tmpfs", "/usr/lib/ocf/resource.d/heartbeat")
        write(machine, "/usr/lib/ocf/resource.d/heartbeat/Sticky", STICKY_AGENT)
        machine.run("chmod", "755", "/usr/lib/ocf/resource.d/heartbeat/Sticky")
    group = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: web}\n"
    spec = "spec: {nodes: [{name: n1, priority: 100}, {name: n2, priority: 50}], failover: {stopTimeout: 2s}}\n"
    cluster.apply(group + spec + manifest("held", "Sticky", {}))
    assert cluster.wait_redundant("web") == "n1"
    assert "can stay active on a lost node" in cluster.hasys("status")

    def holders() -> list[str]:
        return [machine.name for machine in (n1, n2) if "held" in machine.run("ls", "/srv")]

    n1.run("touch", "/srv/busy")
    with pytest.raises(LabError):
        cluster.hasys("switchover", "web", "--timeout", "1s")
    until(lambda: "StopBlocked" in cluster.hasys("events"), 60, "the stop after the fence to fail")
    until(
        lambda: "stop action has not succeeded" in cluster.hasys("status", "-o", "wide"),
        60,
        "the status to name the blocker",
    )
    assert holders() == ["n1"]
    n1.run("rm", "/srv/busy")
    assert cluster.wait_redundant("web") == "n2"
    assert holders() == ["n2"]

    cluster.lab.partition(["n2"], ["n1", "w"])
    until(lambda: holders() == ["n1"], 60, "the isolated node to run the stop action by itself")


STATEFUL = """---
apiVersion: hasys/v1
kind: OcfResource
metadata: {name: role, group: web}
spec: {agent: "ocf:heartbeat:Stateful", promotable: true, parameters: {state: /run/role}}
"""


@pytest.mark.deep
def test_primary_without_processes_is_demoted_before_the_next_one_is_promoted(cluster: Cluster) -> None:
    def promoted_nodes() -> list[str]:
        roles = {node: cluster.machine(node).run("sh", "-c", "cat /run/role || true") for node in cluster.nodes}
        return [node for node, role in roles.items() if role.strip() in ("master", "Promoted")]

    cluster.apply(group_manifest() + STATEFUL)
    first = cluster.wait_redundant("web", 60)
    second = next(node for node in cluster.nodes if node != first)
    cluster.hasys("switchover", "web", timeout=60)
    assert promoted_nodes() == [second]

    cluster.wait_redundant("web", 60)
    with suppress(CommandFailed):  # The command gives up on a slow release, and the move continues.
        cluster.hasys("failover", "web", "--force", "--to", first, "--yes", timeout=60)
    cluster.wait_running("web", first, 60)
    assert promoted_nodes() == [first]

    cluster.wait_redundant("web", 60)
    cluster.lab.partition([first], [second, "w"])
    cluster.wait_running("web", second, 60)
    cluster.lab.heal()
    assert cluster.wait_redundant("web", 60) == second
    assert promoted_nodes() == [second]
