"""Test how the guard releases a disk on a real kernel.

However the disk was used, the kernel decides when it is free.
"""

import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import cast

import pytest

from hasys.guard.fence import LinuxMachine, ReleaseProgress
from hasys.guard.fence_plan_entries import MountEntry
from hasys.lab.shell import until
from hasys.linux.disks.device import disk_at, is_in_use
from hasys.linux.netlink import RouteNetlink
from tests.proofs import proves
from tests.support.lab.disks import SharedDisk
from tests.support.lab.mount_namespace import mount_namespace_id
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root"), proves("B3")]


def test_mounts_of_these_tests_are_invisible_to_other_processes() -> None:
    assert mount_namespace_id("self") != mount_namespace_id(os.getppid())


class MountedDisk:
    """A mounted disk and the user programs that run on it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.disk = SharedDisk(directory / "disk.img")
        self.mount_point = directory / "mnt"
        self.mount_point.mkdir()
        self.sh(f"mount {self.disk.device} mnt")
        identity = disk_at(self.disk.device)
        self.device_number = identity.number
        self.entry = MountEntry(identity.path, str(self.mount_point), "disk", identity.number, identity.seq)
        self.programs: list[subprocess.Popen[str]] = []

    def sh(self, script: str) -> str:
        return subprocess.run(
            ["sh", "-ec", script], cwd=self.directory, check=True, capture_output=True, text=True, timeout=30
        ).stdout

    def start_program(self, script: str) -> subprocess.Popen[str]:
        """Start a script, and return its process once it has reported that it is ready."""
        process = subprocess.Popen(["sh", "-ec", script], cwd=self.directory, stdout=subprocess.PIPE, text=True)
        self.programs.append(process)
        assert process.stdout is not None
        assert process.stdout.readline() == "here\n"
        return process

    def release(self, timeout: float = 20) -> str:
        """Let the guard release the disk, and return its final message."""
        machine = LinuxMachine(cast(RouteNetlink, None))  # No address is involved.
        progress: list[ReleaseProgress] = []

        def is_released() -> bool:
            progress.append(machine.release_disk(self.entry))
            return progress[-1].done

        until(is_released, timeout, "the guard to release the disk")
        return progress[-1].text

    def close(self) -> None:
        for program in self.programs:
            program.kill()
            program.wait()
            assert program.stdout is not None
            program.stdout.close()
        for line in self.sh(f"losetup --associated {self.disk.device}").splitlines():
            self.sh(f"losetup --detach {line.partition(':')[0]}")
        until(self._try_unmount, 10, "the disk to be unmounted")
        self.disk.close()

    def _try_unmount(self) -> bool:
        subprocess.run(["umount", str(self.mount_point)], check=False, capture_output=True)
        return not is_in_use(self.device_number)


@pytest.fixture
def mounted(tmp_path: Path) -> Iterator[MountedDisk]:
    mounted_disk = MountedDisk(tmp_path)
    yield mounted_disk
    mounted_disk.close()


IN_PRIVATE_NAMESPACE = "exec unshare --mount --propagation private"
HOLDER_SCRIPTS = {
    "a program in a directory": "cd mnt; echo here; exec sleep 60",
    "a deleted file": "exec 5>mnt/x; rm mnt/x; echo here; exec sleep 60",
    "a program that lies on it": "cp /bin/sleep mnt/; echo here; exec mnt/sleep 60",
    "a second mount": "mkdir b; mount --bind mnt b; cd b; echo here; exec sleep 60",
    "a container": f"{IN_PRIVATE_NAMESPACE} sh -c 'cd mnt; echo here; exec sleep 60'",
    "a container that does nothing with it": f"{IN_PRIVATE_NAMESPACE} sh -c 'echo here; exec sleep 60'",
    "a container of an ordinary user": "exec unshare -r --mount sh -c 'echo here; exec sleep 60'",
    "a lazy unmount": "cd mnt; umount -l ../mnt; echo here; exec sleep 60",
    "an overlay": "mkdir -p mnt/l u w o; mount -t overlay o -o lowerdir=$PWD/mnt/l,upperdir=$PWD/u,workdir=$PWD/w o;"
    "umount mnt; echo here; exec sleep 60",
    "another name": "umount mnt; mkdir b; mount $(losetup --find --show {device}) b; cd b; echo here; exec sleep 60",
}


@proves("S1b")
@pytest.mark.parametrize("holder", HOLDER_SCRIPTS)
def test_b3_disk_is_free_after_release_for_every_kind_of_holder(mounted: MountedDisk, holder: str) -> None:
    mounted.start_program(HOLDER_SCRIPTS[holder].replace("{device}", mounted.disk.device))
    assert is_in_use(mounted.device_number)
    assert mounted.release() == ""
    assert not is_in_use(mounted.device_number)


def test_b3_process_using_only_source_of_bind_mount_on_disk_survives(mounted: MountedDisk) -> None:
    mounted.sh("mkdir shown mnt/shown; mount --bind shown mnt/shown")
    bystander = mounted.start_program("cd shown; echo here; exec sleep 60")
    user = mounted.start_program("cd mnt/shown; echo here; exec sleep 60")
    mounted.release()
    assert user.wait(timeout=10) != 0
    assert bystander.poll() is None


def test_b3_dirty_data_is_written_before_disk_is_released(mounted: MountedDisk) -> None:
    mounted.sh("head -c 40M /dev/urandom >mnt/big; md5sum mnt/big >sum")
    mounted.release()
    mounted.sh(f"blockdev --flushbufs {mounted.disk.device}; mount {mounted.disk.device} mnt; md5sum --check sum")


@pytest.fixture
def loop_device(mounted: MountedDisk) -> Iterator[Callable[[], str]]:
    """Attach an image on the disk as a loop device, which killing processes does not detach."""
    loop = mounted.sh("truncate -s 8M mnt/in.img; losetup --find --show mnt/in.img").strip()
    yield lambda: loop
    mounted.sh(f"losetup --detach {loop}")


def test_b3_file_system_that_cannot_be_unmounted_stops_writing_and_reports_why(
    mounted: MountedDisk, loop_device: Callable[[], str]
) -> None:
    message = mounted.release()
    cause = pattern("disk_holder.loop_device", image="in.img", name=Path(loop_device()).name)
    assert re.search(pattern("guard_fence.file_system_shut_down") + f": {cause}", message)
    with pytest.raises(subprocess.CalledProcessError):
        mounted.sh("echo x >mnt/x")
