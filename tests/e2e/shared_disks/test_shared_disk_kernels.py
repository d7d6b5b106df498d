"""Test that a node mounts a shared disk only after the other node's kernel has released it, however it was used
(B3).
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab.cluster import group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, disk_manifest

pytestmark = [pytest.mark.lab, proves("B3")]


@dataclass
class DiskCluster:
    """A cluster whose group consists of only a disk."""

    cluster: Cluster
    disk: TwoKernelDisk
    mount_point: Path

    @property
    def active(self) -> Machine:
        return self.cluster.machine(self.cluster.wait_redundant("web"))

    def other_machine(self, machine: Machine) -> Machine:
        return next(self.cluster.machine(n) for n in self.cluster.nodes if n != machine.name)

    def wait_disk_on(self, machine: Machine) -> None:
        until(lambda: self.disk.users() == (machine.name,), 30, f"the disk to be on {machine.name} alone")

    def wait_written(self, machine: Machine) -> None:
        written = machine.root / str(self.mount_point).lstrip("/") / "written"
        until(written.exists, 5, f"a program to write to the disk on {machine.name}")


@pytest.fixture(scope="module")
def env() -> Iterator[DiskCluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        disk = TwoKernelDisk(lab.record.data / "disk.img", [cluster.machine(n) for n in cluster.nodes], megabytes=256)
        lab.on_close(disk.close)
        mount_point = lab.record.data / "shared"
        settings = {"killAfter": "1s"}
        cluster.apply(
            group_manifest(failover={"stopTimeout": "10s"})
            + disk_manifest(disk.device, str(mount_point), extra=settings)
        )
        yield DiskCluster(cluster, disk, mount_point)


def sh(machine: Machine, script: str) -> str:
    return machine.run("sh", "-ec", script)


@pytest.mark.deep
def test_b3_bind_mount_and_container_are_removed_before_other_node_mounts(env: DiskCluster) -> None:
    active = env.active
    sh(active, f"mkdir -p {env.mount_point}.export; mount --bind {env.mount_point} {env.mount_point}.export")
    container = f"cd {env.mount_point}; while sleep 0.1; do date >written; done"
    container_process = active.spawn("unshare", "--mount", "--propagation", "private", "sh", "-c", container)
    env.wait_written(active)
    env.cluster.hasys("switchover", "web")
    env.wait_disk_on(env.other_machine(active))
    assert container_process.wait(timeout=5) != 0


@pytest.mark.deep
@proves("S1b")
def test_b3_forced_failover_waits_for_dirty_data_and_loses_no_file(env: DiskCluster) -> None:
    active = env.active
    sh(active, f"rm -rf {env.mount_point}/*; head -c 150M /dev/urandom >{env.mount_point}/big")
    expected = sh(active, f"md5sum {env.mount_point}/big")
    other = env.other_machine(active)
    env.cluster.hasys("failover", "web", "--force", "--to", other.name)
    env.wait_disk_on(other)
    until(lambda: env.cluster.group("web")["phase"] == "Running", 20, "the group to run")
    assert sh(other, f"md5sum {env.mount_point}/big") == expected


@pytest.mark.deep
def test_b3_stale_page_cache_of_raw_disk_on_standby_is_not_used(env: DiskCluster) -> None:
    active = env.active
    other = env.other_machine(active)
    sh(active, f"rm -rf {env.mount_point}/*; for i in $(seq 50); do echo $i >{env.mount_point}/f$i; done; sync")
    sh(other, f"head -c 128M {env.disk.device} | wc -c")
    sh(active, f"cd {env.mount_point}; rm f*; mkdir d; for i in $(seq 400); do echo $i >d/$i; done; sync")
    env.cluster.hasys("switchover", "web")
    env.wait_disk_on(other)
    until(lambda: env.cluster.group("web")["phase"] == "Running", 20, "the group to run")
    assert sh(other, f"ls {env.mount_point}/d | wc -l").strip() == "400"


@pytest.mark.deep
def test_b3_isolated_node_releases_lazily_unmounted_disk(env: DiskCluster) -> None:
    active = env.active
    sh(active, f"rm -f {env.mount_point}/written")
    writer = active.spawn("sh", "-c", f"cd {env.mount_point}; while sleep 0.1; do date >written; done")
    env.wait_written(active)
    sh(active, f"umount -l {env.mount_point}")
    active.drop()
    env.wait_disk_on(env.other_machine(active))
    assert writer.wait(timeout=5) != 0
    env.cluster.restore()
