"""Test Debian's OCF resource agents in a cluster, as a client sees them."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.proofs import proves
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


def fetch_page(cluster: Cluster) -> str:
    try:
        return cluster.lab.client.run("curl", "-sS", "--noproxy", "*", "-m", "2", f"http://{ADDRESS}/")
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
    assert fetch_page(cluster) == first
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
    n1.run("kill", "-QUIT", pid.strip())
    until(lambda: "ResourceRestarted" in cluster.hasys("events"), 60, "a restart in place")
    until(lambda: fetch_page(cluster) == "n1", 60, "nginx to answer again")

    cluster.hasys("drill", "web", timeout=120)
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
    until(lambda: "stop action has not succeeded" in cluster.hasys("status"), 60, "the status to name the blocker")
    assert holders() == ["n1"]
    n1.run("rm", "/srv/busy")
    assert cluster.wait_redundant("web") == "n2"
    assert holders() == ["n2"]

    cluster.lab.partition(["n2"], ["n1", "w"])
    until(lambda: holders() == ["n1"], 60, "the isolated node to run the stop action by itself")
