"""Test that a Standby with another configuration is reported, and that a failover takes place in spite of it."""

import json
import os
import subprocess
from typing import Any

import pytest

from hasys.lab.cluster import group_of
from hasys.lab.shell import until
from tests.e2e.comparison.example_application import INSTALL, KEY, MANIFEST
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(180)]


def differences(cluster: Cluster, *options: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(cluster.hasys("doctor", "diff", "shop", "-o", "json", *options))[
        "differences"
    ]
    return found


@proves("J6")
def test_difference_is_reported_but_does_not_prevent_failover() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.machine("n1").run("sh", "-c", INSTALL, "install", "0.0.0.0", "first-secret")
        cluster.machine("n2").run("sh", "-c", INSTALL, "install", "127.0.0.1", "second-secret")
        cluster.apply(MANIFEST)
        cluster.wait_running("shop", "n1")

        def shows_difference(status: dict[str, Any]) -> bool:
            group = group_of(status, "shop")
            assert not group["redundant"] or group.get("uncompared") == ["n2"]
            return bool(group.get("onlyDifferences"))

        status = cluster.wait(shows_difference, 60, "the difference")
        assert not group_of(status, "shop")["redundant"]
        assert [(item["key"], item["node"], item["severity"], item["message"]) for item in differences(cluster)] == [
            (KEY, "n2", "Breaking", "bind-address 127.0.0.1 on n2, 0.0.0.0 on n1; password differs")
        ]
        assert "-secret" not in cluster.hasys("config", "get", "group", "shop", "-o", "yaml")
        assert "StandbyDiffers" in cluster.hasys("events", "shop")

        assert differences(cluster, "--accept", KEY)[0]["accepted"]
        cluster.wait_redundant("shop")
        cluster.wait(lambda s: "uncompared" not in group_of(s, "shop"), 60, "the end of the first comparison")
        assert not differences(cluster, "--revoke", KEY)[0]["accepted"]
        assert KEY in cluster.hasys("switchover", "shop", "--dry-run")

        cluster.machine("n1").power_off()
        cluster.wait_running("shop", "n2")
        assert [(item["key"], item["node"]) for item in differences(cluster)] == [(KEY, "n1")]
        repair = "s/127.0.0.1/0.0.0.0/; s/second/first/"
        cluster.machine("n2").run("sed", "-i", repair, "/opt/shop/shop.conf")
        until(lambda: not differences(cluster), 60, "the repair to match the last facts of n1", every=1)


def test_switchover_on_a_terminal_asks_about_a_change_at_once() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        for node in ("n1", "n2"):
            cluster.machine(node).run("sh", "-c", INSTALL, "install", "0.0.0.0", "secret")
        cluster.apply(MANIFEST)
        cluster.wait_redundant("shop")
        cluster.wait(lambda s: "uncompared" not in group_of(s, "shop"), 60, "the end of the first comparison")

        cluster.machine("n1").run("sed", "-i", "s/secret/changed/", "/opt/shop/shop.conf")
        keyboard, terminal = os.openpty()
        with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as stdin:
            keys.write(b"n\n")
            command = lab.client.command(*cluster.command("switchover", "shop"))
            result = subprocess.run(command, stdin=stdin, capture_output=True, text=True, timeout=60, check=False)
        assert (result.returncode, KEY in result.stderr) == (1, True), result.stderr
        assert "has not finished" not in result.stderr
        assert "report-facts" not in cluster.hasys("events") + cluster.hasys("events", "--history")
