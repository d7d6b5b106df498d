"""Test that this version opens what each released version has stored, and runs beside none before 0.6.0."""

import json
from collections.abc import Sequence
from typing import Any

import pytest

from hasys.config.node_yaml_parser import load
from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import until
from hasys.store.backup_restore import decode_backup, prepare_restored_state
from tests.support.lab.data_workload import GROUPS, Workload
from tests.support.lab.instrumented import Lab
from tests.support.lab.old_manager import Manager, contains
from tests.support.lab.old_version import (
    OLD_COMMIT,
    RELEASED_MAINS,
    STEP_TIMEOUT_SECONDS,
    UpgradableCluster,
    install_old_version,
)
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(1500)]

MANIFEST = group_manifest("web", {"n1": 100, "n2": 50}) + address_manifest("10.77.0.120/24")


def start_old_cluster(lab: Lab, commit: str) -> UpgradableCluster:
    cluster = UpgradableCluster(lab, install_old_version(commit))
    cluster.start()
    return cluster


def read_specs(cluster: UpgradableCluster, get: Sequence[str]) -> dict[str, Any]:
    listings = (cluster.lab.client.run(*get, kind, "-o", "json") for kind in ("groups", "virtualips"))
    items = (item for listing in listings for item in json.loads(listing)["items"])
    return {f"{item['kind']}/{item['metadata']['name']}": item["spec"] for item in items}


@pytest.mark.parametrize("commit", dict.fromkeys((*RELEASED_MAINS, OLD_COMMIT)))
def test_disks_that_a_power_loss_has_left_open_whole(lab: Lab, commit: str) -> None:
    cluster = start_old_cluster(lab, commit)
    has_data = commit != RELEASED_MAINS[0]  # It had no directories, no PostgreSQL and no web manager.
    if has_data:
        manager, workload = Manager(cluster), Workload(cluster)
        manager.populate()
        workload.check("n1")
    cluster.wait_ready(STEP_TIMEOUT_SECONDS)
    cluster.apply_as_old(MANIFEST)
    cluster.wait_running("web", timeout=STEP_TIMEOUT_SECONDS)
    specs, backup = read_specs(cluster, cluster.old_command("get")), lab.record.data / "cluster.backup"
    lab.client.run(*cluster.old_command("backup", str(backup)), timeout=STEP_TIMEOUT_SECONDS)

    for name in ("w", "n2", "n1"):
        lab.power_off(name)
        cluster.install(name)
    for name in cluster.members:
        lab.power_on(name)
    cluster.wait_settled("web", timeout=STEP_TIMEOUT_SECONDS)
    cluster.wait_upgraded()
    assert contains(read_specs(cluster, cluster.command("config", "get")), specs)
    if has_data:
        workload.settle()
        for group in GROUPS:  # A directory starts on the other node if a file may have been changed outside hasys.
            workload.check_group(group, cluster.wait_running(group))
        manager.upgrade()

    state = prepare_restored_state(decode_backup(backup.read_bytes()), load(cluster.folder / "n1" / "node.yaml"))
    restored = {f"Group/{obj.group.metadata.name}" for obj in state.objects if obj.HasField("group")}
    assert restored == {name for name in specs if name.startswith("Group/")}


def test_member_before_the_oldest_release_is_refused_until_it_is_upgraded(lab: Lab) -> None:
    cluster = start_old_cluster(lab, "4b9a1772")
    cluster.wait_ready(STEP_TIMEOUT_SECONDS)
    cluster.apply_as_old(MANIFEST)
    assert cluster.wait_settled("web", timeout=STEP_TIMEOUT_SECONDS) == "n1"

    def is_explained() -> bool:
        return has_message(cluster.machine("n2").tail(200), "cluster_level.too_old")

    cluster.upgrade("n2")
    until(is_explained, STEP_TIMEOUT_SECONDS, "n2 to name the way", every=0.5)
    cluster.wait_running("web", "n1", STEP_TIMEOUT_SECONDS)
    for name in ("w", "n1"):
        cluster.upgrade(name)
    cluster.wait_settled("web", timeout=STEP_TIMEOUT_SECONDS)
    cluster.wait_upgraded()
