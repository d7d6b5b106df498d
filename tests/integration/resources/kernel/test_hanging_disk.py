"""Test that a process stuck in the kernel on an unresponsive disk does not block its group."""

import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import anyio
import pytest
from anyio import to_thread

from hasys.lab.lab import missing
from hasys.linux import cgroup, procfs
from hasys.linux.procfs import stat
from hasys.resources.application import process, service_interface
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.driver import TemporaryError
from hasys.util import async_commands, commands
from tests.support.lab.application_harness import ApplicationHarness, create_harness, until
from tests.support.messages import english, pattern

pytestmark = [pytest.mark.lab, pytest.mark.anyio, pytest.mark.skipif(bool(missing()), reason="needs root")]


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[ApplicationHarness]:
    yield from create_harness(tmp_path)


@pytest.fixture
def frozen_disk(tmp_path: Path) -> Iterator[Path]:
    """Yield the mount point of a frozen file system, on which every write blocks."""
    image, mount_point = tmp_path / "disk.img", tmp_path / "disk"
    mount_point.mkdir()
    for argv in (
        ("truncate", "-s", "16M", image),
        ("mkfs.ext4", "-q", image),
        ("mount", "-o", "loop", image, mount_point),
        ("fsfreeze", "-f", mount_point),
    ):
        subprocess.run(argv, check=True)
    try:
        yield mount_point
    finally:
        thaw(mount_point)
        subprocess.run(["umount", mount_point], check=True)


def thaw(mount_point: Path) -> None:
    subprocess.run(["fsfreeze", "-u", mount_point], check=False, stderr=subprocess.DEVNULL)


async def test_program_stuck_on_disk_is_abandoned_and_blocks_second_instance(
    harness: ApplicationHarness, frozen_disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_interface, "KILL_TIMEOUT_SECONDS", 0.2)
    spec = harness.shell_spec(f"exec touch {frozen_disk}/file")
    app = harness.new_agent(spec)
    async with app.running():
        await until(lambda: bool(app.cgroup.pids()))
        [pid] = app.cgroup.pids()
        await until(lambda: (process_stat := stat(pid)) is not None and process_stat.state == "D")
    with anyio.fail_after(5):
        await app.driver.stop(force=True)
    assert app.cgroup.is_populated()
    assert not cgroup.has_live_processes(app.cgroup.path)  # So the guard can release the group.
    with pytest.raises(
        TemporaryError,
        match=pattern(
            "application.survived_kill",
            processes=english("application.process_with_state", pid=pid, name="touch", process_state="D"),
        ),
    ):
        await app.cgroup.destroy(0.1)
    thaw(frozen_disk)
    await until(lambda: not app.cgroup.is_populated())
    await process.reap_killed(
        await process.start(process.CommandSpec(("true",)), Cgroup(app.cgroup.path), Path("/dev/null"))
    )
    assert stat(pid) is None


@pytest.fixture
def loop_device(frozen_disk: Path) -> Iterator[str]:
    """Yield a device that hangs while ``frozen_disk`` is frozen. It is thawed at first."""
    thaw(frozen_disk)
    (image := frozen_disk / "image").write_bytes(bytes(1 << 20))
    device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
    try:
        yield device
    finally:
        thaw(frozen_disk)
        subprocess.run(["losetup", "--detach", device], check=True)


async def test_program_that_is_stuck_on_disk_while_it_exits_has_ended_only_for_the_release_of_disks(
    harness: ApplicationHarness, frozen_disk: Path, loop_device: str
) -> None:
    """That step lets the suspended I/O of a DRBD volume complete. The program still writes, so the fence must wait."""
    app = harness.new_agent(harness.shell_spec(f"exec 3>{loop_device}; echo x >&3; exec sleep 600"))
    async with app.running():
        await until(lambda: [procfs.read_value(f"/proc/{pid}/comm") for pid in app.cgroup.pids()] == ["sleep"])
        [pid] = app.cgroup.pids()
    await async_commands.run(["fsfreeze", "-f", str(frozen_disk)], timeout=60)
    cgroup.kill(app.cgroup.path)  # The last close of a device waits for its writes.
    await until(lambda: (process_stat := stat(pid)) is not None and process_stat.state == "D")
    is_live = [cgroup.has_live_processes(app.cgroup.path, ignore_exiting=ignore) for ignore in (False, True)]
    thaw(frozen_disk)
    await app.driver.stop(force=True)
    assert is_live == [True, False]


async def test_timeout_of_a_command_returns_while_it_is_stuck_on_disk(frozen_disk: Path) -> None:
    argv = ["sh", "-c", 'mkdir "$0"/new; true', str(frozen_disk)]
    with pytest.raises(commands.CommandTimeout):
        await async_commands.run(argv, timeout=3)
    with pytest.raises(commands.CommandHung) as hung:
        await to_thread.run_sync(partial(commands.run, argv, timeout=3))
    thaw(frozen_disk)
    await until(lambda: procfs.started_at(int(hung.value.args[0].arguments["pid"])) is None)
    assert (await async_commands.run(argv, timeout=60)).status == 0
