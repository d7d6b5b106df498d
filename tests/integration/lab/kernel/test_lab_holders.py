"""Test that the lab detects a disk or program held by two nodes, on a real kernel and without hasys."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hasys.lab.cluster import application_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.exclusive_resources import exclusive_resources_of
from tests.support.lab.holders import HolderMonitor
from tests.support.lab.instrumented import Lab, disk_manifest

pytestmark = pytest.mark.lab


@pytest.fixture
def nodes(lab: Lab) -> Iterator[list[Machine]]:
    yield [lab.machine("n1", 1), lab.machine("n2", 2)]
    HolderMonitor.running.remove(lab.holders)  # The overlaps in these tests are intentional.


def overlap_detected(lab: Lab) -> Callable[[], bool]:
    """Return a predicate that is true once the lab has seen an overlap of more than 0.1 s."""
    return lambda: any(overlap.end - overlap.start > 0.1 for _, overlap in lab.holders.overlaps())


def test_program_on_two_nodes_is_detected_after_cgroup_escape_and_exec(lab: Lab, nodes: list[Machine]) -> None:
    lab.holders.track(exclusive_resources_of(application_manifest(["sh", "-c", "exec sleep 47181"])))
    escape_script = "mkdir /sys/fs/cgroup/away; echo $$ >/sys/fs/cgroup/away/cgroup.procs; exec sleep 47181"
    for machine in nodes:
        lab.holders.assert_never_two()
        machine.spawn("env", "HASYS_GROUP=web", "HASYS_RESOURCE=web-app", "setsid", "sh", "-c", escape_script)
    until(overlap_detected(lab), 10, "the program to be seen on both")
    with pytest.raises(AssertionError, match=r"program web/web-app: n1 and n2 both for at least \d+"):
        lab.holders.assert_never_two()


def test_disk_on_two_nodes_is_detected_after_reboot_and_lazy_unmount(lab: Lab, nodes: list[Machine]) -> None:
    disk = TwoKernelDisk(lab.record.data / "disk.img", nodes)
    lab.on_close(disk.close)
    mount_point = Path("/run/disk")
    lab.holders.track(exclusive_resources_of(disk_manifest(disk.device, str(mount_point))))
    lab.power_off("n2")
    lab.power_on("n2")
    for machine in nodes:
        lab.holders.assert_never_two()
        machine.run("sh", "-ec", f"mkdir {mount_point}; mount -o ro {disk.device} {mount_point}")
        machine.spawn("sh", "-c", f"cd {mount_point}; echo >/run/inside; exec sleep 47181")
        until((machine.root / "run/inside").exists, 5, "a program on the disk")
        machine.run("umount", "-l", str(mount_point))
    until(overlap_detected(lab), 10, "the disk to be seen on both")
    with pytest.raises(AssertionError, match=rf"disk {disk.device}: n1 and n2 both for at least \d+"):
        lab.holders.assert_never_two()
