"""Test that a running group changes to write-back mode, and what its client loses in a move and in a power loss."""

import pytest

from hasys.lab.shell import until
from tests.support.lab.replicated_directory import DirectoryWorkload, directory_workload, manifest

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(300)]

NOTICE = "'writeMode' takes effect"
SYNC_INTERVAL = 10
"""The server syncs its journal after each multiple of this number."""


def wait_for_progress(stage: DirectoryWorkload) -> None:
    count = len(stage.acknowledged())
    until(lambda: len(stage.acknowledged()) > count + 3 * SYNC_INTERVAL, 30, "the client to be answered")


def journal(stage: DirectoryWorkload, node: str) -> set[int]:
    """Return the numbers in the journal, as a program on the Active sees them."""
    return {int(line) for line in stage.machine(node).run("cat", "/srv/journal").split()}


def test_planned_moves_lose_nothing_and_a_power_loss_only_unsynced_writes() -> None:
    with directory_workload() as stage:
        cluster = stage.cluster
        cluster.apply(manifest(exclude=["local"], writeMode="WriteBack"))
        until(lambda: NOTICE in cluster.hasys("status"), 20, "the notice about the pending change")
        assert "WriteBack" in cluster.hasys("config", "get", "directories")
        for _ in range(3):
            cluster.hasys("switchover", "shop", timeout=60)
            active = stage.wait_in_sync()
            wait_for_progress(stage)
            assert stage.acknowledged() <= journal(stage, active)
        assert NOTICE not in cluster.hasys("status")
        cluster.hasys("data", "verify", "shop/data", timeout=60)

        cluster.lab.power_off(active)
        survivor = next(name for name in cluster.nodes if name != active)
        cluster.wait_running("shop", survivor, 60)
        wait_for_progress(stage)
        lost = stage.acknowledged() - journal(stage, survivor)
        assert len({number // SYNC_INTERVAL for number in lost}) <= 1
        assert all(number % SYNC_INTERVAL for number in lost)

        cluster.restore()
        stage.wait_in_sync(90)
        cluster.hasys("data", "verify", "shop/data", timeout=60)
        cluster.hasys("config", "delete", "group", "shop", timeout=100)
        assert [stage.missing(node) for node in cluster.nodes] == [lost, lost]
