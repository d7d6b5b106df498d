"""Test that the jobs of a boot cannot change a replica, on machines with systemd."""

import os

import pytest

from hasys.config.node_yaml_parser import load
from hasys.lab.cluster import group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.lab import booted
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

UNITS = {
    "rotate.service": "[Service]\nType=oneshot\nExecStart=-/bin/sh -c 'mv /srv/log /srv/log.1 2>/run/rotated'\n",
    "rotate.timer": "[Timer]\nOnActiveSec=0\nAccuracySec=1ms\n[Install]\nWantedBy=multi-user.target\n",
}
"""A timer that elapses as early as one that catches up after an outage."""
DIRECTORY = (
    "---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: data, group: web}\nspec: {path: /srv}\n"
)


def rotation_error(machine: Machine) -> str:
    file = machine.root / "run/rotated"
    return until(lambda: file.exists() and file.read_text(), 60, f"the job on {machine.name} to fail")


def test_timer_at_boot_changes_no_replica_and_a_deleted_directory_is_released(lab: Lab) -> None:
    cluster = Cluster(lab, profile="wan")
    booted.start(cluster)
    n1, n2 = machines = [*map(cluster.machine, cluster.nodes)]
    for machine in machines:
        (machine.disk / "srv").mkdir()
        machine.devices["/srv"] = str(machine.disk / "srv")
        machine.run("mount", "--bind", machine.devices["/srv"], "/srv")
        for name, text in UNITS.items():
            (machine.disk / "systemd/system" / name).write_text(text)
        machine.run("systemctl", "enable", "rotate.timer")
    (n1.disk / "srv/log").write_text("line\n")
    cluster.wait_ready(90)
    cluster.apply(group_manifest() + DIRECTORY)
    cluster.wait_settled("web", timeout=90)
    # The boot finds the directories in the object cache, which the agent writes about a second after a change.
    for cache in (load(cluster.folder / node).object_cache_file for node in cluster.nodes):
        until(lambda cache=cache: cache.exists() and b"/srv" in cache.read_bytes(), 30, f"{cache} to be written")
    lab.sync_disks()

    for name in cluster.members:
        lab.power_off(name)
    cluster.restore(90)
    assert ["Read-only" in rotation_error(machine) for machine in machines] == [True, True]
    cluster.wait_settled("web", timeout=90)
    assert n1.run("cat", "/srv/log") == n2.run("cat", "/srv/log") == "line\n"
    assert "ReplicaModified" not in cluster.hasys("events")

    lab.power_off("n2")
    cluster.wait(lambda status: any(node["state"] == "Lost" for node in status["nodes"]), 60, "n2 to be lost")
    cluster.wait_running("web", "n1", 90)
    cluster.hasys("config", "delete", "group", "web", timeout=120)
    lab.power_on("n2")
    assert "Read-only" in rotation_error(n2)
    until(lambda: os.access(n2.root / "srv", os.W_OK), 90, "the directory to be writable again")
