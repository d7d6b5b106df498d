"""Test SharedDisk on a real kernel: a loop device, real processes that use the mount, and the guard's unmount."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import cast

import anyio
import anyio.lowlevel
import pytest

from hasys.guard.fence import LinuxMachine
from hasys.guard.fence_plan_entries import MountEntry
from hasys.linux.disks.device import is_in_use, number_of
from hasys.linux.netlink import RouteNetlink
from hasys.resources.driver import MountTarget, State, TemporaryError
from hasys.resources.volume import shared_disk
from tests.proofs import proves
from tests.support.lab.disk_harness import DiskHarness, sh, until
from tests.support.messages import english, has_message, pattern

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    proves("B3"),
]


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[DiskHarness]:
    disk_harness = DiskHarness(tmp_path)
    yield disk_harness
    disk_harness.close()


async def test_disk_is_mounted_only_when_permitted_and_unmounted_on_stop(harness: DiskHarness) -> None:
    harness.permit = anyio.Event()
    driver = harness.driver(options=["noatime"])
    assert driver.fence_targets() == (MountTarget(harness.device, harness.mount_point),)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await until(lambda: driver.condition.state is State.STARTING)
        assert not harness.is_mounted
        harness.permit.set()
        await until(lambda: driver.condition.state is State.RUNNING)
        tasks.cancel_scope.cancel()
    assert harness.is_mounted
    assert "noatime" in harness.mount_options()
    await driver.stop(force=False)
    assert not harness.is_mounted
    assert not is_in_use(number_of(harness.device))


async def test_new_agent_adopts_existing_mount(harness: DiskHarness) -> None:
    async with harness.running(harness.driver()):
        pass
    next_driver = harness.driver()
    assert await next_driver.adopt()
    await next_driver.stop(force=False)
    assert not await next_driver.adopt()


async def test_process_using_mount_is_named_and_killed_only_after_grace_period(harness: DiskHarness) -> None:
    driver = harness.driver()
    driver._kill_after = 600.0  # Longer than the first attempt takes on any machine.
    async with harness.running(driver):
        pass
    user, bystander = harness.start_user(), harness.start_bystander()
    with pytest.raises(
        TemporaryError,
        match=pattern(
            "shared_disk.node_still_uses_device", node="n1", device=harness.device, cause=f"process {user.pid} (sleep)"
        ),
    ):
        await driver.stop(force=False)
    assert user.poll() is None
    driver._kill_after = 0.0
    await driver.stop(force=False)
    assert not harness.is_mounted
    assert user.wait() == -9
    assert bystander.poll() is None
    assert harness.events == [
        "MountUsersKilled: "
        + english("shared_disk.mount_in_use", path=harness.mount_point, cause=f"process {user.pid} (sleep)")
    ]


async def test_forced_stop_does_not_wait_for_processes_using_mount(harness: DiskHarness) -> None:
    driver = harness.driver()
    async with harness.running(driver):
        pass
    user = harness.start_user()
    await driver.stop(force=True)
    assert not harness.is_mounted
    assert user.wait() == -9


async def test_second_mount_is_refused(harness: DiskHarness, tmp_path: Path) -> None:
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    sh("mount", harness.device, str(elsewhere))
    try:
        driver = harness.driver()
        driver._spec.mount_timeout.FromMilliseconds(300)
        async with harness.running(driver):
            assert driver.condition.state is State.FAILED
            assert has_message(
                driver.condition.message,
                "shared_disk.device_in_use",
                reason=english("shared_disk.claim_mounted", paths=elsewhere),
            )
            assert not harness.is_mounted
    finally:
        sh("umount", str(elsewhere))


async def test_manually_unmounted_disk_is_mounted_again(harness: DiskHarness) -> None:
    async with harness.running(harness.driver()) as driver:
        sh("umount", harness.mount_point)
        await until(lambda: harness.events != [])
        await until(lambda: harness.is_mounted and driver.condition.state is State.RUNNING)
    assert harness.events == [
        "DriftRepaired: " + english("shared_disk.was_unmounted", device=harness.device, path=harness.mount_point)
    ]


async def test_file_system_that_became_read_only_fails_resource(harness: DiskHarness) -> None:
    async with harness.running(harness.driver()) as driver:
        sh("mount", "-o", "remount,ro", harness.mount_point)
        await until(lambda: driver.condition.state is State.FAILED)
        assert has_message(driver.condition.message, "shared_disk.became_read_only")
    async with harness.running(driver):  # A local retry checks and mounts it again.
        await until(lambda: driver.condition.state is State.RUNNING)


async def test_original_disk_is_released_after_its_link_points_to_another_device(
    harness: DiskHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A storage path was lost and came back, or a clone of the disk was presented to this machine.

    The link under /dev/disk now points to sdc, while sdb is still mounted.
    """
    monkeypatch.setattr(shared_disk, "POLL_SECONDS", 0.01)
    first, harness.device = harness.device, str(tmp_path / "by-id")
    sh("ln", "-s", first, harness.device)
    second_device = sh("losetup", "--find", "--show", "--read-only", str(harness.loop.image))
    try:
        async with harness.running(harness.driver()) as driver:
            sh("ln", "-sf", second_device, harness.device)
            next_driver = harness.driver()
            assert await next_driver.adopt()
            assert next_driver.fence_targets()[0].number == number_of(first)
            await until(lambda: has_message(driver.condition.message, "shared_disk.path_renamed"))
            assert driver.condition.state is State.RUNNING
        await next_driver.stop(force=False)
        assert not is_in_use(number_of(first))
    finally:
        sh("losetup", "--detach", second_device)
        harness.device = first


async def test_disk_enlarged_on_another_node_is_not_treated_as_damaged(harness: DiskHarness) -> None:
    """This kernel still has the size that it read at boot."""
    os.truncate(harness.loop.image, 96 << 20)
    sh("mkfs.ext4", "-q", "-F", str(harness.loop.image))
    sh("blockdev", "--flushbufs", harness.device)
    expected_events = ["DriftRepaired: " + english("shared_disk.resized", device=harness.device, size=96 << 20)]
    async with harness.running(harness.driver()) as driver:
        assert (driver.condition.state, harness.events) == (State.RUNNING, expected_events)
    await driver.stop(force=False)


async def test_damaged_file_system_is_not_mounted_and_fsck_output_is_kept(harness: DiskHarness) -> None:
    sh("dd", "if=/dev/zero", f"of={harness.device}", "bs=64k", "count=1")
    async with harness.running(harness.driver()) as driver:
        assert driver.condition.state is State.FAILED
        assert driver.condition.message.startswith("fsck.ext4: " + english("application.exit_status", status=8))
        assert "superblock" in driver.condition.output
        assert not harness.is_mounted


async def test_symlinked_mount_point_is_resolved(harness: DiskHarness, tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    os.symlink(tmp_path / "real", harness.mount_point)
    async with harness.running(harness.driver()) as driver:
        assert driver.condition.state is State.RUNNING
        assert harness.is_mounted
    assert await harness.driver().adopt()
    await driver.stop(force=False)
    assert not harness.is_mounted


async def test_btrfs_with_its_own_device_numbers_is_found_and_unmounted(harness: DiskHarness) -> None:
    harness.format("btrfs")
    async with harness.running(harness.driver(fs_type="btrfs")) as driver:
        assert driver.condition.state is State.RUNNING
    await driver.stop(force=False)
    assert not is_in_use(number_of(harness.device))


async def test_shut_down_xfs_fails_although_mount_table_looks_normal(
    harness: DiskHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.resources.volume.shared_disk.POLL_SECONDS", 0.02)
    harness.format("xfs")
    async with harness.running(harness.driver(fs_type="xfs")) as driver:
        assert driver.condition.state is State.RUNNING
        sh("xfs_io", "-x", "-c", "shutdown", harness.mount_point)
        await until(lambda: driver.condition.state is State.FAILED)
        assert has_message(driver.condition.message, "shared_disk.became_read_only")
    await driver.stop(force=False)
    async with harness.running(harness.driver(fs_type="xfs", check="Full")) as driver:  # Its log is not yet replayed.
        assert driver.condition.state is State.RUNNING


async def test_lazy_unmount_is_repaired_and_stop_kills_users_of_detached_mount(harness: DiskHarness) -> None:
    driver = harness.driver()
    driver._kill_after = 0.0
    async with harness.running(driver):
        user = harness.start_user()
        sh("umount", "--lazy", harness.mount_point)
        await until(lambda: harness.events != [])
        await until(lambda: harness.is_mounted and driver.condition.state is State.RUNNING)
        assert user.poll() is None
    await driver.stop(force=False)
    assert not is_in_use(number_of(harness.device))
    assert user.wait() == -9


OTHER_NODE_SCRIPT = """
mount $1 $2; for i in $(seq 50); do echo $i >$2/f$i; done; sync
dd if=$3 of=/dev/null bs=1M
rm $2/f*; mkdir $2/d; for i in $(seq 200); do echo $i >$2/d/$i; done; umount $2
"""
"""A script that writes to the disk as another node, with a read of the raw disk by this node in between.

The journal that this node has read is stale by the end.
"""


async def test_stale_page_cache_of_raw_disk_is_not_used_on_mount(harness: DiskHarness, tmp_path: Path) -> None:
    """The other node is simulated by a second loop device on the same image, which has its own page cache."""
    other_device = sh("losetup", "--find", "--show", str(harness.loop.image))
    try:
        (tmp_path / "other").mkdir()
        sh(
            "unshare",
            "--mount",
            "sh",
            "-ec",
            OTHER_NODE_SCRIPT,
            "write",
            other_device,
            str(tmp_path / "other"),
            harness.device,
        )
        async with harness.running(harness.driver()):
            assert len(os.listdir(f"{harness.mount_point}/d")) == 200
    finally:
        sh("losetup", "--detach", other_device)


async def test_obstacle_to_release_is_reported_while_running(
    harness: DiskHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.resources.volume.shared_disk.POLL_SECONDS", 0.02)
    async with harness.running(harness.driver()) as driver:
        attach = "truncate -s 8M $1/in.img; losetup --find --show $1/in.img"
        loop = sh("sh", "-ec", attach, "attach", harness.mount_point)
        try:
            advice = english("disk_holder.loop_device", image="in.img", name=Path(loop).name)
            expected = english("shared_disk.running_move_blocked", reason=advice)
            await until(lambda: driver.condition.message == expected)
            assert harness.events == [f"CannotLetGo: {advice}"]
        finally:
            sh("losetup", "--detach", loop)
        await until(lambda: driver.condition.message == "")


async def test_guard_unmounts_busy_disk_without_blocking(harness: DiskHarness) -> None:
    async with harness.running(harness.driver()):
        pass
    user = harness.start_user()
    entry = MountEntry(harness.device, harness.mount_point, "disk")
    machine = LinuxMachine(cast(RouteNetlink, None))  # No address is involved.
    assert machine.is_disk_in_use(entry)
    assert not machine.release_disk(entry).done
    await until(lambda: machine.release_disk(entry).done)
    await until(lambda: not machine.is_disk_in_use(entry))
    assert user.wait() == -9
