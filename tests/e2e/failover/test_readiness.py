"""Test that anything a Standby lacks to run a group is reported before a failover needs it (A30)."""

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, application_manifest, group_manifest, group_of
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(120)]
PROGRAM_PATH = "/run/serve"
"""The program's path. Each machine has its own /run."""


def install_program(cluster: Cluster, name: str) -> None:
    machine = cluster.machine(name)
    machine.run("ln", "-s", "/bin/sleep", PROGRAM_PATH)


@pytest.mark.deep
@proves("A30")
def test_a30_group_is_not_redundant_while_program_is_missing_on_standby() -> None:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        install_program(cluster, "n1")
        cluster.apply(
            group_manifest() + address_manifest("10.77.0.100/24") + application_manifest([PROGRAM_PATH, "infinity"])
        )
        assert cluster.wait_running("web") == "n1"
        reason = "n2: web-app: " + english("application.command_missing", name=PROGRAM_PATH)
        cluster.wait(
            lambda status: group_of(status, "web")["alone"] == reason, 10, "the missing program to be reported"
        )
        assert not cluster.group("web")["redundant"]
        until(
            lambda: has_message(cluster.hasys("events"), "event.RedundancyLost", group="web", node="n1", cause=reason),
            20,
            "the alert",
        )
        with pytest.raises(CommandFailed, match=pattern("application.command_missing", name=PROGRAM_PATH)):
            cluster.hasys("switchover", "web")
        assert cluster.group("web")["active"] == "n1"
        install_program(cluster, "n2")
        cluster.wait_redundant("web", 15)
        cluster.hasys("switchover", "web")
        assert cluster.wait_running("web") == "n2"
