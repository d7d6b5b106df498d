"""Damage the replica of the last Active of two servers under the policy ``gateway``, during a power outage."""

import os

import pytest

from hasys.lab.shell import until
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS, DirectoryService, GatewayServices

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]


def test_advised_commands_bring_the_service_and_the_redundancy_back() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService])
        cluster, (service,) = pair.cluster, pair.services
        active, standby = pair.settle()
        for node in (active, standby):  # Neither may notice that the other has gone.
            (cluster.machine(node).cgroup / "cgroup.freeze").write_text("1")
        for node in (active, standby):
            lab.power_off(node)
        os.truncate(cluster.machine(active).disk / "srv/.hasys/notes", 1000)
        for node in (active, standby):
            lab.power_on(node)
        cluster.wait_ready(WAIT_SECONDS)
        failover = ("failover", service.group, "--force", "--accept-loss", "--to", standby)
        until(lambda: " ".join(failover) in cluster.hasys("status", "-o", "json"), WAIT_SECONDS, "the advice")
        cluster.hasys(*failover, "--yes", timeout=WAIT_SECONDS)
        rebuild = ("data", "rebuild", service.group, active)
        until(lambda: " ".join(rebuild) in cluster.hasys("status", "-o", "json"), WAIT_SECONDS, "the next advice")
        cluster.hasys(*rebuild, "--yes", timeout=WAIT_SECONDS)
        pair.wait_for_answers()
        assert pair.settle() == (standby, active)
        assert "ReplicaDamaged" in cluster.hasys("events", "--limit", "200")
