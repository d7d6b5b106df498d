"""Test that the mount manager explains what keeps a device from being mounted, and what to do about it."""

from collections.abc import Collection
from pathlib import Path
from unittest.mock import AsyncMock

import anyio
import pytest

from hasys.linux.disks import device
from hasys.model.mount_table import Mount, parse_mountinfo
from hasys.resources.volume.mounts import MountManager
from hasys.util import commands
from tests.support.messages import english

pytestmark = pytest.mark.anyio


class FakeMountManager(MountManager):
    """A mount manager with a fixed mount table, for which every device is claimed."""

    mountinfo = ""

    def table(self) -> tuple[Mount, ...]:
        return parse_mountinfo(self.mountinfo)

    async def _claimed_devices(self, paths: Collection[str]) -> list[str]:
        return sorted(paths)


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeMountManager:
    (tmp_path / "block").mkdir()
    for number, name in (("8:16", "sdb"), ("253:0", "dm-0")):
        (tmp_path / "devices" / name).mkdir(parents=True)
        (tmp_path / "devices" / name / "dev").write_text(number)
        (tmp_path / "dev/block").mkdir(parents=True, exist_ok=True)
        (tmp_path / "dev/block" / number).symlink_to(tmp_path / "devices" / name)
    monkeypatch.setattr(device, "SYS", tmp_path)
    for module in ("hasys.linux.disks.device", "hasys.linux.disks.non_process_holders"):
        monkeypatch.setattr(f"{module}.number_of", lambda path: {"/dev/sdb": "8:16"}.get(path, ""))
    return FakeMountManager()


async def test_device_claimed_by_volume_manager_names_the_volume_to_use(
    manager: FakeMountManager, tmp_path: Path
) -> None:
    (tmp_path / "devices/sdb/holders").mkdir()
    (tmp_path / "devices/sdb/holders/dm-0").symlink_to(tmp_path / "devices/dm-0")
    assert await manager.describe_claim("/dev/sdb") == english("shared_disk.claimed_by_device", device="/dev/dm-0")
    (tmp_path / "devices/dm-0/dm").mkdir()
    (tmp_path / "devices/dm-0/dm/name").write_text("mpatha\n")
    assert await manager.describe_claim("/dev/sdb") == english(
        "shared_disk.claimed_by_device", device="/dev/mapper/mpatha"
    )


async def test_mounted_device_is_reported_with_its_mount_point(manager: FakeMountManager) -> None:
    manager.mountinfo = "30 22 8:16 / /mnt/x rw - ext4 /dev/sdb rw\n"
    assert await manager.describe_claim("/dev/sdb") == english("shared_disk.claim_mounted", paths="/mnt/x")
    manager.mountinfo = ""
    assert await manager.describe_claim("/dev/sdb") == english("shared_disk.claim_exclusive")


async def test_mounted_file_system_has_failed_when_its_disk_was_removed(
    manager: FakeMountManager, tmp_path: Path
) -> None:
    (mount,) = parse_mountinfo("30 22 8:16 / /mnt/x rw - ext4 /dev/sdb rw")
    assert not await manager.has_failed(mount)
    (tmp_path / "dev/block/8:16").unlink()
    assert await manager.has_failed(mount)


@pytest.mark.parametrize("anyio_backend", ["asyncio"])  # subprocesses run in real time
async def test_command_is_killed_on_timeout_and_has_no_exit_code() -> None:
    mounts = MountManager()
    abandoned = set(commands._abandoned)
    assert await mounts._run(("sleep", "600"), 0.05) == (None, "")
    with anyio.move_on_after(0.05):
        await mounts._run(("sleep", "600"))
    assert commands._abandoned <= abandoned
    assert await mounts._run(("echo", "yes"), 10) == (0, "yes\n")


async def test_read_only_mount_with_recorded_errors_has_not_failed(
    manager: FakeMountManager, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.resources.volume.mounts._has_ext4_errors", lambda mount: True)
    monkeypatch.setattr(manager, "_run", AsyncMock(return_value=(1, "Read-only file system")))
    assert not await manager.has_failed(*parse_mountinfo("30 22 8:16 / /mnt/x ro - ext4 /dev/sdb ro"))
    assert await manager.has_failed(*parse_mountinfo("30 22 8:16 / /mnt/x rw - ext4 /dev/sdb rw"))


async def test_probe_that_is_only_slow_finds_no_claim(monkeypatch: pytest.MonkeyPatch) -> None:
    busy = "import time\nwhile time.process_time() < 2.5: pass"
    monkeypatch.setattr("hasys.resources.volume.mounts._LIST_CLAIMED_SCRIPT", busy)
    assert await MountManager().describe_claim("/dev/null") == ""
