"""Test ReplicatedVolume on a real kernel and file system, with a fake DRBD whose device is a loop device (B2)."""

import os
import re
import signal
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import anyio
import pytest

from hasys.model.drbd_fencing import handler_line
from hasys.resources.driver import MountTarget, State, TemporaryError
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.resources.volume.mounts import MountManager
from hasys.resources.volume.replicated_volume import DrbdReplica
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.lab.disk_harness import DiskHarness, sh, until
from tests.support.lab.fake_drbd import FakeDrbd
from tests.support.messages import english, has_message, pattern, starts_with_message
from tests.support.processes import start_sleep

pytestmark = [
    pytest.mark.lab,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    proves("B2"),
]


class VolumeHarness(DiskHarness):
    """The shared disk harness, with the disk replicated by a fake DRBD."""

    def __init__(self, directory: Path, version: int) -> None:
        super().__init__(directory)
        self.drbd = FakeDrbd(directory / "drbd", version, self.device)

    def driver(self, **changes: object) -> SharedDiskDriver:
        disk_driver = super().driver()
        spec = pb.ReplicatedVolumeSpec(
            drbd_resource="r0", device=self.device, mount_point=self.mount_point, **changes  # type: ignore[arg-type]
        )  # fmt: skip
        if not spec.HasField("promote_timeout"):
            spec.promote_timeout.FromSeconds(10)
        replica = DrbdReplica(disk_driver.context, spec, DrbdAdmin(self.drbd.kernel))
        return SharedDiskDriver(disk_driver.context, spec, disk_driver._paths, MountManager(), replica)

    def start_device_reader(self, *devices: str) -> int:
        """Start a process that has these devices open but no file on the file system, and return its PID.

        The first device is enough for DRBD to count as held.
        """
        handles = [os.open(device, os.O_RDONLY) for device in devices]
        self.users.append(start_sleep(pass_fds=handles))
        for handle in handles:
            os.close(handle)
        self.drbd.set(held=self.users[-1].pid)
        return self.users[-1].pid


@pytest.fixture(params=[8, 9])
def harness(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[VolumeHarness]:
    volume_harness = VolumeHarness(tmp_path, request.param)
    yield volume_harness
    volume_harness.close()


async def test_b2_volume_is_promoted_before_mount_and_demoted_after_unmount(harness: VolumeHarness) -> None:
    harness.permit = anyio.Event()
    driver = harness.driver()
    assert driver.fence_targets() == (MountTarget(harness.device, harness.mount_point),)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await until(lambda: driver.condition.state is State.STARTING)
        assert harness.drbd.calls == []
        harness.permit.set()
        await until(lambda: driver.condition.state is State.RUNNING)
        tasks.cancel_scope.cancel()
    assert (harness.is_mounted, harness.drbd.role) == (True, "Primary")
    assert await harness.driver().adopt()
    await driver.stop(force=False)  # The fake refuses to demote a mounted device.
    assert (harness.is_mounted, harness.drbd.role) == (False, "Secondary")
    assert harness.drbd.calls == ["primary r0", "secondary r0"]


async def test_b2_start_waits_for_peer_demotion_and_up_to_date_data(harness: VolumeHarness) -> None:
    harness.drbd.set(peer_role="Primary")
    driver = harness.driver()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(driver.run)
        await until(lambda: has_message(driver.condition.message, "drbd_status.peer_primary", primary="Primary"))
        harness.drbd.set(peer_role="Secondary", disk="Inconsistent", state="SyncTarget")
        await until(
            lambda: has_message(
                driver.condition.message,
                "drbd_status.local_disk_not_up_to_date",
                disk="Inconsistent",
                expected="UpToDate",
            )
        )
        assert (harness.drbd.calls, driver.condition.state) == ([], State.STARTING)
        harness.drbd.set(disk="UpToDate", state="Connected")
        await until(lambda: driver.condition.state is State.RUNNING)
        tasks.cancel_scope.cancel()
    await driver.stop(force=True)
    assert harness.drbd.role == "Secondary"


@proves("S1b")
@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        (
            {"disk": "Outdated"},
            pattern(
                "replicated_volume.promote_timeout",
                resource="r0",
                seconds="0.1",
                error=english("drbd_status.local_disk_not_up_to_date", disk="Outdated", expected="UpToDate"),
            ),
        ),
        (
            {"disk": "Diskless"},
            pattern(
                "replicated_volume.promote_failed",
                resource="r0",
                reason=english("drbd_status.local_disk_not_up_to_date", disk="Diskless", expected="UpToDate"),
            ),
        ),
        (
            {"state": "StandAlone", "peer_disk": "DUnknown"},
            pattern(
                "replicated_volume.promote_timeout",
                resource="r0",
                error=re.compile(pattern("drbd_status.stand_alone", connection="StandAlone")),
            ),
        ),
        (
            {"disk": "Outdated", "state": "WFConnection", "peer_disk": "DUnknown"},
            pattern(
                "replicated_volume.promote_timeout",
                error=re.compile(pattern("replicated_volume.disk_outdated", resource="r0", node="n1")),
            ),
        ),
        ({"up": False}, pattern("drbd_device.down", resource="r0")),
    ],
    ids=["Outdated", "Diskless", "StandAlone", "Outdated-alone", "down"],
)
async def test_b2_volume_without_latest_data_is_not_promoted_and_reports_why(
    harness: VolumeHarness, changes: dict[str, object], reason: str
) -> None:
    harness.drbd.set(**changes)
    driver = harness.driver(promote_timeout=timedelta(seconds=0.1))
    async with harness.running(driver):
        assert driver.condition.state is State.FAILED
        assert re.match(reason, driver.condition.message)
    assert (harness.is_mounted, harness.drbd.calls) == (False, [])
    await driver.stop(force=False)
    assert harness.drbd.calls == []


@pytest.mark.parametrize(
    ("handler", "state"), [(handler_line(0), State.RUNNING), ('fence-peer "crm-fence-peer.sh";', State.FAILED)]
)
async def test_b2_fenced_replica_that_boots_alone_starts_only_with_handler_of_hasys(
    harness: VolumeHarness, handler: str, state: State
) -> None:
    harness.drbd.set(fencing=True, handler=handler, peer_role="Unknown", peer_disk="DUnknown")
    harness.drbd.run_drbdadm("up", "r0")
    async with harness.running(harness.driver(promote_timeout=timedelta(seconds=2))) as driver:
        assert driver.condition.state is state
    await driver.stop(force=True)


@pytest.mark.parametrize(("reasons", "calls"), [("fencing", ["resume-io 0"]), ("user,fencing", []), ("", [])])
async def test_io_is_resumed_only_if_lost_peer_is_only_reason(
    harness: VolumeHarness, reasons: str, calls: list[str]
) -> None:
    harness.drbd.set(suspended=reasons)
    await DrbdAdmin(harness.drbd.kernel).resume_after_lost_peer("r0", harness.device)
    assert harness.drbd.calls == calls


async def test_suspended_io_is_resumed_during_the_file_system_check(
    harness: VolumeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def check_that_waits_for_io() -> None:
        harness.drbd.set(fencing=True, handler=handler_line(0), suspended="fencing")
        await until(lambda: "resume-io 0" in harness.drbd.calls)

    monkeypatch.setattr("hasys.resources.volume.shared_disk.POLL_SECONDS", 0.01)
    monkeypatch.setattr(driver := harness.driver(), "_fsck", check_that_waits_for_io)
    async with harness.running(driver):
        assert driver.condition.state is State.RUNNING
    await driver.stop(force=False)


async def test_stop_that_waits_for_the_hold_kills_the_users_and_lifts_it(
    harness: VolumeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with harness.running(harness.driver(kill_after=timedelta(hours=1))) as driver:
        user, hold, run = harness.start_user(), DrbdAdmin().hold(harness.device), driver._mounts._run

    async def run_on_suspended_disk(argv: tuple[str, ...], *timeout: float) -> tuple[int | None, str]:
        await until(lambda: argv[0] != "umount" or not hold.exists())
        return await run(argv, *timeout)

    monkeypatch.setattr(driver._mounts, "_run", run_on_suspended_disk)
    harness.drbd.set(fencing=True, handler=handler_line(0), suspended="fencing", state="WFConnection")
    hold.place()
    try:
        await driver.stop(force=False)
    finally:
        hold.lift()
    assert (harness.is_mounted, harness.drbd.role, user.wait()) == (False, "Secondary", -signal.SIGKILL)


async def test_b2_failed_demotion_blocks_stop_and_is_reported(harness: VolumeHarness) -> None:
    async with harness.running(harness.driver()) as driver:
        assert driver.condition.state is State.RUNNING
    harness.drbd.set(held=True)
    with pytest.raises(TemporaryError, match="Device is held open by someone"):
        await driver.stop(force=False)
    assert not harness.is_mounted
    harness.drbd.set(held=False)
    await driver.stop(force=False)
    assert harness.drbd.role == "Secondary"


async def test_b2_process_holding_raw_device_is_named_and_killed_on_forced_stop(harness: VolumeHarness) -> None:
    """A backup of the raw device is a typical example."""
    async with harness.running(harness.driver(kill_after=timedelta(hours=1))) as driver:
        assert driver.condition.state is State.RUNNING
    pid = harness.start_device_reader(harness.device)
    with pytest.raises(
        TemporaryError,
        match=pattern(
            "shared_disk.node_still_uses_device", node="n1", device=harness.device, cause=f"process {pid} (sleep)"
        ),
    ):
        await driver.stop(force=False)
    assert harness.users[0].poll() is None
    await driver.stop(force=True)
    assert (harness.drbd.role, harness.users[0].wait()) == ("Secondary", -signal.SIGKILL)
    assert harness.events == [
        "MountUsersKilled: "
        + english("shared_disk.mount_in_use", path=harness.mount_point, cause=f"process {pid} (sleep)")
    ]


async def test_b2_process_holding_other_disks_too_is_named_but_not_killed(harness: VolumeHarness) -> None:
    async with harness.running(harness.driver(kill_after=timedelta(0))) as driver:
        assert driver.condition.state is State.RUNNING
    pid = harness.start_device_reader(harness.device, sh("losetup", "--find"))
    with pytest.raises(
        TemporaryError,
        match=f"process {pid} .sleep." + pattern("guard_unmount.exclude_device", name="sleep", path=harness.device),
    ):
        await driver.stop(force=True)
    assert harness.users[0].poll() is None
    harness.drbd.set(held=False)
    await driver.stop(force=False)


async def test_b2_split_brain_is_reported_while_running_and_not_resolved(
    harness: VolumeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.resources.volume.shared_disk.POLL_SECONDS", 0.01)
    async with harness.running(harness.driver()) as driver:
        assert driver.condition.message == ""
        harness.drbd.set(state="StandAlone", peer_disk="DUnknown", peer_role="Unknown")
        await until(
            lambda: starts_with_message(driver.condition.message, "drbd_status.stand_alone", connection="StandAlone")
        )
        assert driver.condition.state is State.RUNNING
        sh("umount", harness.mount_point)
        await until(lambda: driver.condition.state is not State.RUNNING)
    assert harness.drbd.calls == ["primary r0"]
