"""Test that a group does not fail over by itself while one of its programs runs outside the fence."""

import pytest

from hasys.lab.cluster import group_manifest
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab import booted
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), proves("S1b")]

UNIT = "printf '[Service]\\nExecStart=/bin/sleep 4003\\n' >/etc/systemd/system/away.service; systemctl daemon-reload"
APPLICATION = """
apiVersion: hasys/v1
kind: Application
metadata: {name: app, group: web}
spec:
  start: {command: [systemctl, start, away.service]}
  stop: {command: [systemctl, stop, away.service]}
"""


def test_successor_waits_until_the_lost_node_is_known_to_be_off(lab: Lab) -> None:
    cluster = Cluster(lab)
    booted.start(cluster)
    for name in ("n1", "n2"):
        cluster.machine(name).run("sh", "-c", UNIT)
    cluster.apply(f"{group_manifest()}\n---{APPLICATION}")
    active = cluster.wait_running("web", timeout=120)
    standby = cluster.machine("n2" if active == "n1" else "n1")
    until(lambda: "runsIn" in str(cluster.group("web")) and not cluster.group("web")["redundant"], 60, "the reason")

    cluster.machine(active).power_off()
    cluster.wait(lambda _: cluster.group("web")["phase"] == "Blocked", 120, "the wait")
    assert "inactive" in standby.run("systemctl", "show", "--property=ActiveState", "away.service")
    cluster.hasys("recover", "--yes", timeout=180)
    cluster.wait_running("web", standby.name, timeout=120)
