"""Test how the paths to a LUN are found and watched, on a fake ``/sys`` and in virtual time."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.linux.disks.luns import luns_of
from hasys.model.mount_table import Mount
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance, State, Supervision
from hasys.resources.kind_registration import PreflightContext
from hasys.resources.volume.kind_registration import SHARED_DISK
from hasys.resources.volume.mounts import UnmountResult
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.v1 import objects_pb2 as pb
from tests.support.fake_san import DEVICE, VOLUME, FakeSan
from tests.support.messages import english, has_message
from tests.support.sysfs import FakeSysfs

pytestmark = pytest.mark.anyio

NO_PATH = english("shared_disk.no_path", device=DEVICE)


@pytest.fixture
def san(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeSan:
    return FakeSan(FakeSysfs(tmp_path, monkeypatch))


def create_driver(san: FakeSan, monkeypatch: pytest.MonkeyPatch) -> tuple[SharedDiskDriver, Mock]:
    """Return a driver with a ``mountTimeout`` of 100 s, and the mock that records its events."""
    record_event = Mock()
    context = DriverContext(ResourceInstance("n1", "web", "disk", 1), AsyncMock(), Mock(), record_event)
    spec = pb.SharedDiskSpec(device=DEVICE, mount_point="/srv/data")
    spec.mount_timeout.FromSeconds(100)
    monkeypatch.setattr("hasys.resources.application.output_files.redacted_tail", lambda file: "")
    return SharedDiskDriver(context, spec, Mock(), san), record_event


async def check_standby(san: FakeSan) -> str:
    assert SHARED_DISK.preflight is not None
    context = PreflightContext(cast(Any, SimpleNamespace(mounts=san)), (), independent=True)
    return await SHARED_DISK.preflight(pb.SharedDisk(spec=pb.SharedDiskSpec(device=DEVICE)), context)


def test_luns_are_found_below_volumes_and_partitions(san: FakeSan) -> None:
    san.sysfs.add_disk("sdc1", "8:33", parent="sdc", partition="1")
    san.stack("dm-2", "253:2", "dm-0", "sdc/sdc1", dm__uuid="LVM-2", dm__name="san-wide")
    found = [(lun.map_name, [path.name for path in lun.paths]) for lun in luns_of("253:2")]
    assert found == [("mpatha", ["sda", "sdb"]), ("", ["sdc"])]


def test_loop_device_drbd_and_missing_device_have_no_luns(san: FakeSan) -> None:
    san.sysfs.add_disk("loop0", "7:0")
    san.stack("drbd0", "147:0", "dm-0")
    assert luns_of("7:0") == luns_of("147:0") == luns_of("") == luns_of("9:9") == ()


async def test_standby_is_not_ready_only_while_it_has_no_path(san: FakeSan) -> None:
    san.failed_paths = {"8:0"}
    assert await check_standby(san) == ""
    san.cut_all_paths()
    assert await check_standby(san) == NO_PATH
    await anyio.sleep(3600)
    assert await check_standby(san) == NO_PATH
    assert san.is_queueing
    san.failed_paths = set()
    assert await check_standby(san) == ""


async def test_lun_without_multipath_is_lost_with_its_transport(san: FakeSan) -> None:
    watch = san.path_watch(DEVICE)
    await watch.check("8:32")
    assert watch.warning == ""
    (san.sysfs.root / "block/sdc/device/state").write_text("transport-offline\n")
    await watch.check("8:32")
    assert watch.outage == NO_PATH


async def test_map_whose_paths_were_all_removed_is_lost(san: FakeSan) -> None:
    for path in (san.sysfs.root / "block/dm-0/slaves").iterdir():
        path.unlink()
    assert await check_standby(san) == NO_PATH


@pytest.mark.parametrize(
    ("files", "is_lost"),
    [
        ({"md__level": "raid1"}, False),
        ({"dm__name": "san-data_rimage_0"}, False),
        ({"md__level": "raid0"}, True),
        ({"dm__name": "san-wide"}, True),
    ],
)
async def test_only_a_mirror_survives_the_loss_of_a_lun(san: FakeSan, files: dict[str, str], is_lost: bool) -> None:
    san.stack("upper", "9:0", "dm-0", "sdc", **files)
    san.cut_all_paths()
    watch = san.path_watch(DEVICE)
    await watch.check("9:0")
    assert (bool(watch.outage), bool(watch.warning)) == (is_lost, True)


async def test_missing_tools_do_not_fail_a_disk(san: FakeSan, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(san, "_run", AsyncMock(side_effect=FileNotFoundError()))
    assert await check_standby(san) == ""


async def test_active_reports_paths_and_fails_only_after_an_unbroken_outage(
    san: FakeSan, monkeypatch: pytest.MonkeyPatch
) -> None:
    driver, record_event = create_driver(san, monkeypatch)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        for _ in range(2):
            san.cut_all_paths()
            await anyio.sleep(90)
            assert (driver.condition.state, driver.condition.degraded, san.is_queueing) == (State.RUNNING, True, True)
            san.failed_paths = {"8:16"}
            await anyio.sleep(200)
            assert (driver.condition.state, driver.condition.degraded) == (State.RUNNING, False)
            warning = english("shared_disk.paths_down", device=DEVICE, paths="sdb", count=1, total=2)
            record_event.assert_called_with("RiskFound", warning)
        san.cut_all_paths()
        await anyio.sleep(110)
        assert (driver.condition.state, san.is_queueing) == (State.FAILED, False)
    assert has_message(driver.condition.message, "shared_disk.no_path")
    san.failed_paths = set()
    await check_standby(san)
    assert san.is_queueing


@pytest.mark.parametrize("delay", [0, 2, 7])
async def test_degraded_disk_always_has_a_reason(san: FakeSan, monkeypatch: pytest.MonkeyPatch, delay: int) -> None:
    """The leader writes its event from the first such condition, whichever poll finds the outage."""
    driver, _ = create_driver(san, monkeypatch)
    conditions = []
    driver.context = replace(driver.context, on_change=lambda: conditions.append(driver.condition))
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        if delay:
            await anyio.sleep(delay)
        san.cut_all_paths()
        await anyio.sleep(30)
        tasks.cancel_scope.cancel()
    assert {has_message(each.message, "shared_disk.no_path") for each in conditions if each.degraded} == {True}


async def test_io_keeps_waiting_in_maintenance_mode(san: FakeSan, monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = create_driver(san, monkeypatch)
    driver.context = replace(driver.context, get_supervision=lambda: Supervision.MAINTENANCE)
    san.cut_all_paths()
    with anyio.move_on_after(300):
        await driver.run()
    assert (driver.condition.state, driver.condition.degraded, san.is_queueing) == (State.RUNNING, True, True)


async def test_unmount_that_waits_for_a_path_ends_after_the_timeout(san: FakeSan) -> None:
    san.cut_all_paths()
    started_at = anyio.current_time()
    with anyio.fail_after(65):
        assert await san.unmount(san.disk(DEVICE), "/srv/data", kill=False) == UnmountResult()
    assert anyio.current_time() - started_at >= 60


async def test_start_that_waits_for_a_path_fails_with_the_cause(san: FakeSan, monkeypatch: pytest.MonkeyPatch) -> None:
    async def check_and_mount() -> None:
        san.cut_all_paths()
        await san.wait_for_io()
        raise PermanentError("fsck.ext4: exit status 8")

    san.mounted = []
    driver, _ = create_driver(san, monkeypatch)
    monkeypatch.setattr(driver, "_fsck_and_mount", check_and_mount)
    with anyio.fail_after(110):
        await driver.run()
    assert (driver.condition.state, driver.condition.message) == (State.FAILED, NO_PATH)


async def test_io_keeps_waiting_until_the_group_can_move(san: FakeSan, monkeypatch: pytest.MonkeyPatch) -> None:
    driver, _ = create_driver(san, monkeypatch)
    can_fail_over = Mock(return_value=False)
    driver.context = replace(driver.context, can_fail_over=can_fail_over)
    san.cut_all_paths()
    with anyio.move_on_after(300):
        await driver.run()
    assert (driver.condition.state, san.is_queueing) == (State.RUNNING, True)
    can_fail_over.return_value = True
    with anyio.fail_after(10):
        await driver._wait_for_mount_change_or_failure(san.mounted[0])
    assert not san.is_queueing


async def test_io_of_a_root_file_system_on_the_same_lun_is_not_failed(san: FakeSan) -> None:
    san.stack("dm-2", "253:2", "dm-0", dm__uuid="LVM-2", dm__name="san-root")
    san.mounted.append(Mount("253:2", "/", "/dev/san/root", True))
    san.cut_all_paths()
    watch = san.path_watch(DEVICE)
    await watch.check(VOLUME)
    await anyio.sleep(300)
    assert not await watch.fail_io_if_timed_out(VOLUME)
    assert san.is_queueing


async def test_queueing_is_restored_although_nothing_checks_the_disk_again(san: FakeSan) -> None:
    san.cut_all_paths()
    await san.unmount(san.disk(DEVICE), "/srv/data", kill=False)
    for failed_paths, is_queueing in (({"8:0", "8:16"}, False), ({"8:0"}, True)):
        san.failed_paths = failed_paths
        with anyio.move_on_after(100):
            await san.keep_restoring_queueing()
        assert san.is_queueing is is_queueing
