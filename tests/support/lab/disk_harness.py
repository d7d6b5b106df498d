"""A harness that runs a disk driver on a real kernel."""

import os
import subprocess
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import anyio.lowlevel

from hasys.linux.disks.device import is_in_use, number_of
from hasys.linux.disks.mounts_holding_disk import is_mount_of
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.resources.volume.mounts import MountManager
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.v1 import objects_pb2 as pb
from tests.support.lab.disks import SharedDisk as Loop
from tests.support.processes import start_sleep


class DiskHarness:
    """A disk, its mount point and a factory of drivers for it."""

    def __init__(self, directory: Path) -> None:
        self.loop = Loop(directory / "disk.img")
        self.device = self.loop.device
        self.mount_point = str(directory / "mnt")
        self.base = Cgroup(node_cgroup_path(f"test-{os.getpid()}"))
        self.outputs = OutputFiles(directory / "output")
        self.records = RuntimeRecords(directory / "resources")
        self.events: list[str] = []
        self.permit = anyio.Event()
        self.permit.set()
        self.users: list[subprocess.Popen[bytes]] = []

    def driver(self, **changes: object) -> SharedDiskDriver:
        spec = pb.SharedDiskSpec(device=self.device, mount_point=self.mount_point, **changes)  # type: ignore[arg-type]
        instance = ResourceInstance("n1", "web", "disk", 1)
        context = DriverContext(
            instance, self._wait_for_permit, lambda: None, lambda r, c: self.events.append(f"{r}: {c}")
        )
        helpers = Cgroup(self.base.path / "agent" / "web.disk")
        paths = ServicePaths(instance, Cgroup(self.base.path / "groups/web/disk"), helpers, self.records, self.outputs)
        return SharedDiskDriver(context, spec, paths, MountManager())

    async def _wait_for_permit(self) -> None:
        await self.permit.wait()

    def format(self, fs: str) -> None:
        """Enlarge the disk and create a file system of another type on it."""
        os.truncate(self.loop.image, 400 << 20)
        sh("losetup", "--set-capacity", self.device)
        sh("wipefs", "--all", self.device)
        sh(f"mkfs.{fs}", "-q", self.device)

    @property
    def is_mounted(self) -> bool:
        mounts = [m for m in MountManager().table() if m.point == os.path.realpath(self.mount_point)]
        return any(is_mount_of(m, {number_of(self.device)}, number_of) for m in mounts)

    @asynccontextmanager
    async def running(self, driver: SharedDiskDriver) -> AsyncIterator[SharedDiskDriver]:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(driver.run)
            await until(lambda: driver.condition.state in (State.RUNNING, State.FAILED))
            yield driver
            tasks.cancel_scope.cancel()

    def start_user(self) -> subprocess.Popen[bytes]:
        """Start a process outside of all hasys cgroups that has a file open on the mount."""
        with Path(self.mount_point, "held").open("wb") as held:
            self.users.append(start_sleep(stdout=held))
        return self.users[-1]

    def mount_options(self) -> str:
        return next(line for line in Path("/proc/self/mounts").read_text().splitlines() if self.mount_point in line)

    def start_bystander(self) -> subprocess.Popen[bytes]:
        """Start a process whose working directory is next to the mount point."""
        self.users.append(start_sleep(cwd=Path(self.mount_point).parent))
        return self.users[-1]

    def _try_unmount(self) -> bool:
        if self.is_mounted:
            subprocess.run(["umount", self.mount_point], check=False, capture_output=True)
        return not is_in_use(number_of(self.device))

    def close(self) -> None:
        for user in self.users:
            user.kill()
            user.wait()
        wait_for(lambda: self._try_unmount())
        self.loop.close()
        self.base.kill()
        self.base.remove()


async def until(condition: Callable[[], bool]) -> None:
    with anyio.fail_after(10):
        while not condition():  # noqa: ASYNC110  # The kernel sends no notification.
            await anyio.sleep(0.005)


def sh(*argv: str) -> str:
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout.strip()


def wait_for(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 10
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.005)
