"""Test how the shared disk driver waits for its permit and handles a mount that fails, in virtual time."""

import threading
from pathlib import Path
from typing import cast
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.model.mount_table import Mount
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance, State
from hasys.resources.volume.shared_disk import DeviceBusy, SharedDiskDriver
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern
from tests.support.reconciler.fakes import FakeMounts

pytestmark = pytest.mark.anyio


class BusyDiskDriver(SharedDiskDriver):
    """A driver whose mount(8) takes ``seconds`` per attempt and reports a busy device ``refusals`` times."""

    def __init__(self, refusals: int = 0, seconds: float = 0, mount_point: str = "/srv/data") -> None:
        async def permitted() -> None:
            return

        context = DriverContext(ResourceInstance("n1", "web", "disk", 1), permitted, lambda: None, lambda *_: None)
        spec = pb.SharedDiskSpec(device="/dev/sdb", mount_point=mount_point)
        super().__init__(context, spec, cast(ServicePaths, None), FakeMounts([]))
        self.refusals, self.seconds = refusals, seconds

    async def _run_tool(self, argv: tuple[str, ...], timeout_field: str, ok_codes: tuple[int, ...]) -> None:
        await anyio.sleep(self.seconds)
        if self.refusals:
            self.refusals -= 1
            raise DeviceBusy("mount exit status 32: /dev/sdb already mounted or mount point busy.")


@pytest.mark.parametrize(("permits", "expected"), [(0, []), (1, ["check"]), (2, ["check", "mount"])])
async def test_disk_is_checked_and_mounted_only_with_a_permit(
    permits: int, expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A check can take so long that the permit ends, so the mount needs it again."""
    remaining, steps = anyio.Semaphore(permits), list[str]()
    context = DriverContext(ResourceInstance("n1", "web", "disk", 1), remaining.acquire, Mock(), Mock())
    spec = pb.SharedDiskSpec(device="/dev/sdb", mount_point="/srv/data")
    disk = SharedDiskDriver(context, spec, Mock(), FakeMounts([]))

    async def mount() -> None:
        steps.append("mount")
        await anyio.sleep_forever()

    monkeypatch.setattr(disk, "_resolve_mount_point", AsyncMock())
    monkeypatch.setattr(disk, "_create_mount_point", AsyncMock())
    monkeypatch.setattr(disk, "_fsck", AsyncMock(side_effect=lambda: steps.append("check")))
    monkeypatch.setattr(disk, "_mount_with_retry", mount)
    with anyio.move_on_after(600):
        await disk.run()
    assert steps == expected


async def test_briefly_busy_device_is_mounted_after_retries() -> None:
    disk = BusyDiskDriver(refusals=3, seconds=0.01)
    await disk._mount_with_retry()
    assert disk.refusals == 0


async def test_slow_refusal_by_multi_mount_protection_means_another_node() -> None:
    with pytest.raises(PermanentError, match=pattern("shared_disk.mmp_active", device="/dev/sdb")):
        await BusyDiskDriver(refusals=1, seconds=11)._mount_with_retry()


async def test_device_that_stays_busy_fails_after_mount_timeout() -> None:
    started_at = anyio.current_time()
    with pytest.raises(DeviceBusy, match="already mounted"):
        await BusyDiskDriver(refusals=100_000, seconds=0.01)._mount_with_retry()
    assert 60 <= anyio.current_time() - started_at < 61


@pytest.mark.parametrize("anyio_backend", ["asyncio"])  # threads ignore virtual time
async def test_mount_point_that_cannot_be_created_is_reported_with_advice(tmp_path: Path) -> None:
    (tmp_path / "data").touch()
    with pytest.raises(PermanentError, match=pattern("shared_disk.mount_point_is_file", path=tmp_path / "data")):
        await BusyDiskDriver(mount_point=str(tmp_path / "data"))._create_mount_point()
    with pytest.raises(PermanentError, match=pattern("shared_disk.mkdir_failed", error="Not a directory")):
        await BusyDiskDriver(mount_point=str(tmp_path / "data/below"))._create_mount_point()


async def test_mount_point_on_hanging_disk_does_not_block_start(monkeypatch: pytest.MonkeyPatch) -> None:
    unblock = threading.Event()
    monkeypatch.setattr(Path, "mkdir", lambda *_, **__: unblock.wait(60))
    try:
        with pytest.raises(PermanentError, match=pattern("shared_disk.parent_timeout")):
            await BusyDiskDriver()._create_mount_point()
    finally:
        unblock.set()


async def test_read_only_disk_fails_when_its_file_system_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A driver that notices the failure but does not report it checks again at once, which blocks the whole agent."""
    mounts = FakeMounts([])
    mounts.mounted = [Mount("8:8", "/srv/data", "/dev/sdb", False)]
    monkeypatch.setattr(mounts, "has_failed", AsyncMock(side_effect=[False] * 5 + [True] * 5))
    context = DriverContext(ResourceInstance("n1", "web", "disk", 1), AsyncMock(), Mock(), Mock())
    spec = pb.SharedDiskSpec(device="/dev/sdb", mount_point="/srv/data", options=["ro"])
    disk = SharedDiskDriver(context, spec, Mock(), mounts)
    await disk.run()
    assert disk.condition.state is State.FAILED
