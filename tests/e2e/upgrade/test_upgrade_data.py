"""Test that an upgrade keeps the data of PostgreSQL, of a replicated directory and of the web manager.

The old version creates everything. Clients write throughout, and every acknowledged write must be readable after each
step.
"""

import json
import signal
from collections.abc import Iterator

import pytest

from hasys.lab.cluster import group_of
from tests.proofs import proves
from tests.support.lab.data_workload import GROUPS, Workload
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.old_manager import Manager
from tests.support.lab.old_version import (
    UpgradableCluster,
    install_old_version,
)

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1500)]


@pytest.fixture
def cluster() -> Iterator[UpgradableCluster]:
    with lab_or_skip() as lab:
        new_cluster = UpgradableCluster(lab, install_old_version())
        new_cluster.start()
        yield new_cluster


@proves("A28", "row-26", "J4")
def test_rolling_upgrade_keeps_database_directory_and_manager_data(cluster: UpgradableCluster) -> None:
    manager = Manager(cluster)
    workload = Workload(cluster)
    manager.populate()
    workload.check("n1")

    for name in ("w", "n2"):
        cluster.upgrade(name)
        workload.settle()
    assert "LevelRaised" not in cluster.event_reasons()
    workload.switchover("n2")  # From the old version to the new one; the old one becomes the replica.
    cluster.upgrade("n1")
    workload.settle()
    cluster.wait_upgraded()
    manager.upgrade()
    assert "DataQuarantined" not in cluster.event_reasons(), "an upgrade must not make any replica look divergent"

    status = json.loads(cluster.lab.client.run(*cluster.old_command("status", "-o", "json")))
    assert [group_of(status, group)["active"] for group in GROUPS] == ["n2", "n2"]
    workload.fail_over("n2", survivor="n1")


@pytest.mark.long
def test_failover_between_versions_keeps_the_data_in_both_directions(cluster: UpgradableCluster) -> None:
    workload = Workload(cluster)
    cluster.upgrade("n2")
    for lost, survivor in (("n1", "n2"), ("n2", "n1")):
        workload.settle()
        workload.fail_over(lost, survivor)
        cluster.lab.power_on(lost)
    workload.settle()


@pytest.mark.long
def test_upgrade_in_place_adopts_the_running_database_and_directory_worker(cluster: UpgradableCluster) -> None:
    workload = Workload(cluster)
    worker = cluster.machine("n1").processes("hasys.directories")
    cluster.upgrade("w")
    for name in cluster.nodes:
        workload.settle()
        cluster.install(name)
        cluster.restart(name, "node", signal.SIGKILL)  # The next supervisor adopts its processes.
        for role in ("store", "guard", "agent"):
            cluster.restart(name, role)
            workload.settle()
        workload.check("n1")
    assert cluster.machine("n1").processes("hasys.directories") == worker
    cluster.wait_upgraded()
    workload.switchover("n2")
