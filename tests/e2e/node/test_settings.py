"""Test ``hasys config set`` for the keys of node.yaml, under both supervisors, while a client is served."""

import json
import signal
import time

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab import booted
from tests.support.lab.environment import GROUP, MANIFEST, PORT, VIP, pause
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english, pattern

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600), proves("A22", "C11")]

BREAK_HEALTH_UNIT = r"""
directory=/etc/systemd/system/hasys-demo-n2-health.service.d
mkdir $directory && printf '[Service]\nExecStartPre=/bin/false\n' >$directory/broken.conf
"""


def config(cluster: Cluster, *arguments: str) -> str:
    output = cluster.hasys("config", *arguments, timeout=180)
    print(*arguments, "\n", output[:1000])
    return output


def shown(cluster: Cluster, target: str) -> dict[str, str]:
    listing = json.loads(cluster.hasys("config", "show", target, "-o", "json", timeout=90))
    return {each["key"]: each["value"] for each in listing["settings"]}


def hasys_pids(cluster: Cluster) -> list[list[int]]:
    return [cluster.machine(name).processes(role) for name in cluster.members for role in ("store", "guard", "agent")]


def is_listening(cluster: Cluster, node: str, port: int) -> bool:
    try:
        cluster.lab.client.run("curl", "-s", "-m", "10", f"http://{cluster.machine(node).address()}:{port}/")
    except LabError:
        return False
    return True


@pytest.mark.parametrize("supervisor", ["hasys", "systemd"])
def test_settings_change_without_a_restart_of_the_service_or_of_the_core(lab: Lab, supervisor: str) -> None:
    cluster = Cluster(lab, profile="wan")
    (booted.start if supervisor == "systemd" else Cluster.start)(cluster)
    cluster.wait_ready()
    cluster.apply(MANIFEST)
    assert cluster.wait_redundant(GROUP) == "n1"
    probe, n2, marker = lab.http_probe(VIP, PORT), cluster.machine("n2"), lab.record.data / "started"
    probe.wait_answer(10)
    began, pids, epoch = time.monotonic(), hasys_pids(cluster), cluster.group(GROUP)["epoch"]

    config(cluster, "set", "cluster", "health=true", "log.format=json", f"commonStart.command=touch {marker}")
    config(cluster, "set", "w", "telemetry.prometheus=true")
    config(cluster, "set", "n1", "health.port=8415")
    assert all(is_listening(cluster, *each) for each in (("n1", 8415), ("n2", 7415), ("w", 7414)))
    assert shown(cluster, "cluster")["health.port"] == "n1: 8415; n2: 7415"
    config(cluster, "unset", "cluster", "health", "telemetry")
    assert not any(is_listening(cluster, *each) for each in (("n1", 8415), ("n2", 7415), ("w", 7414)))
    with pytest.raises(CommandFailed, match=pattern("node_settings.rolled_back")):
        config(cluster, "set", "n1", "watchdog.mode=required", "watchdog.device=/dev/absent")
    assert shown(cluster, "n1")["watchdog.mode"] == "off"
    if supervisor == "systemd":
        n2.run("sh", "-c", BREAK_HEALTH_UNIT)
        with pytest.raises(CommandFailed, match=pattern("node_settings.not_started")):
            config(cluster, "set", "n2", "health=true")
        assert shown(cluster, "n2")["health"] == "false"
    config(cluster, "set", "n2", "autoRestart=false")
    file = cluster.folder / "n1" / "node.yaml"
    for text in ("", file.read_text()):  # Neither a damaged file nor a burst of requests may disturb the Active.
        file.write_text(text)
        for role in ("guard", "agent", "store") * 10:
            cluster.machine("n1").kill(role, signal.SIGUSR1)
        pause(1)
    assert hasys_pids(cluster) == pids

    n2.kill("agent")
    pause(3)
    assert not n2.processes("agent")
    n2.run(*cluster.command("config", "set", "node/n2", "autoRestart=true"), timeout=90)
    until(lambda: n2.processes("agent"), 30, "the agent to start")
    assert shown(cluster, "n1")["log.format"] == "json"
    cluster.wait_ready()
    assert not marker.exists(), "a new common start must wait for the next boot"

    lab.power_off("n2")
    cluster.wait(lambda s: any(node["state"] == "Lost" for node in s["nodes"]), 60, "n2 to be lost")
    with pytest.raises(CommandFailed) as partial:
        config(cluster, "set", "cluster", "lastResort=none")
    assert (
        english("node_settings.skipped", node="n2", command="hasys config set n2 lastResort=none") in partial.value.said
    )
    assert shown(cluster, "n1")["lastResort"] == "none"
    lab.power_on("n2")
    until(marker.exists, 90, "the common start")
    assert cluster.group(GROUP)["epoch"] == epoch
    assert probe.outage(began).felt < 2
