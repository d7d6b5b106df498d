"""Test a disk that cannot be unmounted, on a reachable node and on an isolated one (S1b)."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed, group_manifest
from hasys.lab.shell import run, until
from tests.proofs import proves
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, disk_manifest

pytestmark = [pytest.mark.lab, proves("S1b")]


@dataclass
class StuckDiskCluster:
    """A cluster whose group has a disk that cannot be released.

    An image on the disk is attached as a loop device, which killing processes does not detach. The file system is XFS,
    which cannot be made to stop writing because it writes when it is unmounted.
    """

    cluster: Cluster
    active: str
    loop: str

    @property
    def standby(self) -> str:
        return next(n for n in self.cluster.nodes if n != self.active)


@pytest.fixture(scope="module")
def env() -> Iterator[StuckDiskCluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        disk = TwoKernelDisk(lab.record.data / "disk.img", [cluster.machine(n) for n in cluster.nodes], "xfs", 400)
        lab.on_close(disk.close)
        mount_point = lab.record.data / "shared"
        settings = {"fsType": "xfs", "options": ["nouuid"], "unmountTimeout": "1s", "killAfter": "100ms"}
        cluster.apply(group_manifest(failover={"stopTimeout": "3s"}) + _disk_manifest(disk, mount_point, settings))
        active = cluster.wait_redundant("web")
        machine = cluster.machine(active)
        machine.run("truncate", "-s", "1M", f"{mount_point}/in.img")
        loop = machine.run("losetup", "--find", "--show", f"{mount_point}/in.img").strip()
        lab.on_close(lambda: run("losetup", "--detach", loop))
        yield StuckDiskCluster(cluster, active, loop)


def _disk_manifest(disk: TwoKernelDisk, mount_point: Path, settings: dict[str, object]) -> str:
    return disk_manifest(disk.device, str(mount_point), extra=settings)


@pytest.mark.deep
def test_switchover_with_stuck_disk_is_rolled_back_and_names_the_holder(env: StuckDiskCluster) -> None:
    with pytest.raises(CommandFailed, match=f"losetup -d {env.loop}"):
        env.cluster.hasys("switchover", "web")
    assert env.cluster.wait_running("web") == env.active
    assert "MoveAborted" in env.cluster.hasys("events", "-g", "web")


def test_isolated_node_resets_itself_before_standby_mounts_disk(env: StuckDiskCluster) -> None:
    machine = env.cluster.machine(env.active)
    # A lab machine counts as on until the host has dismantled its namespaces, which takes no time in a real reset.
    # The death of an unrelated process therefore marks the reset.
    bystander = machine.spawn("sleep", "3600")
    until(lambda: machine.processes("3600"), 10, "the unrelated process to start")
    env.cluster.lab.partition([env.active], [env.standby, "w"])
    bystander.wait(20)
    reset_at = datetime.now(UTC)
    until(lambda: not machine.on, 20, f"{env.active} to end itself")
    until(lambda: env.cluster.group("web").get("active") == env.standby, 20, f"{env.standby} to run it")
    events = json.loads(env.cluster.hasys("events", "-g", "web", "-o", "json"))
    granted_at = max(e["time"] for e in events if e["reason"] == "GroupGranted" and e["node"] == env.standby)
    assert datetime.fromisoformat(granted_at) > reset_at, "the other one waits for a second longer"
