"""A guest step (tests/e2e/vm/steps.py) that runs the SharedDisk driver on a SAN: ``san VERB FILE_SYSTEM``.

A start also takes the epoch and the setting ``reservation``.

The driver always has a permit, like that of a node which was paused and has not yet noticed. Each verb prints its
result as one line of JSON.
"""

import json
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import anyio
from anyio.lowlevel import checkpoint

from hasys.linux.disks import forced_unmount
from hasys.linux.disks.device import disk_at
from hasys.linux.disks.disk_operations import release_disk
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import DriverContext, ResourceInstance, State, TemporaryError
from hasys.resources.kind_registration import PreflightContext
from hasys.resources.preflight import Preflight
from hasys.resources.volume.kind_registration import SHARED_DISK
from hasys.resources.volume.mounts import MountManager
from hasys.resources.volume.reservation import DiskReservation
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from tests.e2e.vm.steps import run_as_daemon

MOUNT_TIMEOUT_SECONDS = 30
STOP_TIMEOUT_SECONDS = 120.0


def create_disk(fs: str, reservation: str = "Auto") -> pb.SharedDisk:
    spec = pb.SharedDiskSpec(device=f"/dev/san/{fs}", mount_point=f"/srv/{fs}", fs_type=fs)
    spec.reservation = pb.SharedDiskSpec.Reservation.Value(reservation)
    spec.mount_timeout.FromSeconds(MOUNT_TIMEOUT_SECONDS)
    return pb.SharedDisk(metadata=pb.Metadata(name=fs, group="store"), spec=spec)


def create_driver(
    disk: pb.SharedDisk, epoch: int, on_change: Callable[[], None], on_event: Callable[[str, str], None]
) -> SharedDiskDriver:
    fs = disk.metadata.name
    instance, base = ResourceInstance("guest", "store", fs, epoch), Cgroup(node_cgroup_path("vm-san"))
    base.create()
    paths = ServicePaths(
        instance, Cgroup(base.path / f"groups/store/{fs}"), Cgroup(base.path / f"agent/store.{fs}"),
        RuntimeRecords(Path("/run/vm-san/records")), OutputFiles(Path("/run/vm-san/output")),
    )  # fmt: skip
    disks = {name: create_disk(name) for name in ("xfs", "ext4")} | {fs: disk}
    context = DriverContext(instance, checkpoint, on_change, on_event, get_group_resources=lambda: disks)
    mounts = MountManager()
    return SharedDiskDriver(context, disk.spec, paths, mounts, reservation=DiskReservation(context, disk.spec, mounts))


async def run_driver(disk: pb.SharedDisk, epoch: int, on_started: Callable[[], None]) -> None:
    """Run the driver, and print its status at each change."""
    events: list[tuple[str, str]] = []

    def report() -> None:
        condition = driver.condition
        print(json.dumps({"state": condition.state.value, "message": condition.message, "events": events}), flush=True)
        if condition.state in (State.RUNNING, State.FAILED):
            with suppress(BrokenPipeError):  # The step has ended at an earlier call.
                on_started()

    driver = create_driver(disk, epoch, report, lambda reason, cause: events.append((reason, cause)))
    await driver.run()
    await anyio.sleep_forever()


async def stop_driver(disk: pb.SharedDisk) -> None:
    """Stop the resource as a later agent would, which retries while the disk is in use."""
    driver = create_driver(disk, 0, lambda: None, lambda reason, cause: None)
    await driver.adopt()
    async for _ in Attempts(STOP_TIMEOUT_SECONDS, 0.5):
        with suppress(TemporaryError):
            await driver.stop(force=False)
            return
    await driver.stop(force=False)


async def check_standby(fs: str) -> str:
    assert SHARED_DISK.preflight is not None
    context = PreflightContext(cast(Preflight, SimpleNamespace(mounts=MountManager())), (), independent=True)
    return await SHARED_DISK.preflight(create_disk(fs), context)


def kill_driver(pid_file: Path) -> None:
    with suppress(FileNotFoundError):
        os.kill(int(pid_file.read_text()), signal.SIGKILL)
        pid_file.unlink()


def step(verb: str, fs: str, epoch: str = "0", reservation: str = "Auto") -> None:
    """Run the step. tests/e2e/vm/steps.py calls this function by name."""
    log, pid_file, result = Path(f"/run/san-{fs}.log"), Path(f"/run/san-{fs}.pid"), ""
    disk = create_disk(fs, reservation)
    match verb:
        case "start":
            log.unlink(missing_ok=True)
            run_as_daemon(partial(anyio.run, run_driver, disk, int(epoch)), log, pid_file)
        case "stop" | "delete":
            kill_driver(pid_file)
            if verb == "delete":
                disk.metadata.deleting.GetCurrentTime()
            anyio.run(stop_driver, disk)
        case "fence":  # As the guard does it.
            kill_driver(pid_file)
            result = release_disk(disk_at(disk.spec.device), disk.spec.mount_point, forced_unmount.FENCE)[0].value
        case "preflight":
            result = anyio.run(check_standby, fs)
    print(json.dumps(result))
