"""Test the errors for a virtual IP that is already in use or that names an interface by its alternative name."""

from __future__ import annotations

import subprocess

import pytest

from hasys.lab.cluster import address_manifest, group_manifest, group_of
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.slow]

CONFLICTING_ADDRESS = "10.77.0.100/24"


def test_status_and_apply_explain_address_misconfiguration() -> None:
    with Lab() as lab:
        cluster = Cluster(lab, profile="wan")
        cluster.start()
        printer = lab.machine("printer", 99)
        printer.run("ip", "addr", "add", CONFLICTING_ADDRESS, "dev", "eth0")
        for name in cluster.nodes:
            cluster.machine(name).run("ip", "link", "property", "add", "dev", "eth1", "altname", "uplink")
        cluster.wait_ready(60)

        manifest = group_manifest() + address_manifest(CONFLICTING_ADDRESS)
        command = cluster.machine("n1").command(*cluster.command("apply", "--wait", "-f", "-"))
        result = subprocess.run(command, input=manifest, capture_output=True, text=True, check=False, timeout=90)
        assert result.returncode == 1
        assert printer.mac() in result.stderr
        status = cluster.wait(lambda s: group_of(s, "web")["phase"] == "Degraded", 30, "the conflict in status")
        assert printer.mac() in group_of(status, "web")["reason"]
        printer.run("ip", "addr", "del", CONFLICTING_ADDRESS, "dev", "eth0")
        cluster.wait_running("web", timeout=30)

        cluster.apply(manifest.replace("eth0", "uplink"))
        advice = english("virtual_ip.alternative_name", name="uplink", interface="eth1")
        cluster.wait(lambda s: advice in group_of(s, "web")["reason"], 30, "the interface's real name in status")
