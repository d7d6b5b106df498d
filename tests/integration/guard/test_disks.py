"""Test the guard's disk checks. The guard never blocks on one, and a disk without a result counts as in use."""

import os
import signal
import time
from pathlib import Path

import pytest

from hasys.guard import shared_disk_release
from hasys.guard.fence_plan_entries import MountEntry
from hasys.guard.shared_disk_release import DiskReleaser, ReleaseProgress
from hasys.linux.disks.forced_unmount import ReleaseResult
from hasys.linux.disks.forked_worker import ProgressCallback
from tests.proofs import proves
from tests.support.messages import english, has_message

DISK = MountEntry("/dev/sdb", "/srv/data", "disk", "8:16", 5)


def hang(*_: object) -> str:
    signal.pause()
    return ""


def kill_worker(worker: shared_disk_release.ForkedWorker) -> None:
    os.kill(worker._pid, signal.SIGKILL)
    assert worker.wait(10)


def release_and_wait(releaser: DiskReleaser) -> ReleaseProgress:
    """Start releasing the disk and return the progress that is reported once the worker has exited."""
    progress = releaser.release(DISK)
    for worker in releaser._releases.values():
        assert worker.wait(10)
        progress = releaser.release(DISK)
        break
    return progress


@proves("S1b")
def test_unresponsive_disk_is_in_use_and_probed_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_disk_release, "_probe", hang)
    releaser = DiskReleaser("n1")
    started_at = time.monotonic()
    assert releaser.is_in_use(DISK)
    (worker,) = releaser._probes.values()
    assert releaser.is_in_use(DISK)
    assert list(releaser._probes.values()) == [worker]
    assert time.monotonic() - started_at < 5
    kill_worker(worker)


def test_stale_probe_result_is_ignored(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    now = 100.0
    releaser = DiskReleaser("n1", lambda: now)

    def slow_probe(_: MountEntry) -> str:
        while not (tmp_path / "go").exists():
            time.sleep(0.001)
        return str(ReleaseResult.FREE.value)

    monkeypatch.setattr(shared_disk_release, "_probe", slow_probe)
    assert releaser.is_in_use(DISK)
    (worker,) = releaser._probes.values()
    (tmp_path / "go").touch()
    assert worker.wait(10)
    now += shared_disk_release.PROBE_MAX_AGE_SECONDS + 0.1
    monkeypatch.setattr(shared_disk_release, "PROBE_WAIT_SECONDS", 10.0)
    monkeypatch.setattr(shared_disk_release, "_probe", lambda _: ReleaseResult.IN_USE.value)
    assert releaser.is_in_use(DISK)
    monkeypatch.setattr(shared_disk_release, "_probe", lambda _: ReleaseResult.FREE.value)
    assert not releaser.is_in_use(DISK)


def test_holder_is_reported_while_release_is_in_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 100.0

    def work(_: MountEntry, report_progress: ProgressCallback) -> str:
        report_progress("process 812 (qemu) hangs in the kernel")
        return hang()

    monkeypatch.setattr(shared_disk_release, "_release", work)
    releaser = DiskReleaser("n1", lambda: now)
    assert not releaser.release(DISK).done
    (worker,) = releaser._releases.values()
    while not worker.progress:
        assert not worker.wait(0.01)
    assert releaser.release(DISK) == ReleaseProgress(
        False,
        english(
            "guard_fence.disk_in_use", node="n1", device="/dev/sdb", cause="process 812 (qemu) hangs in the kernel"
        ),
    )
    now += shared_disk_release.UNMOUNT_STALL_SECONDS + 0.1
    assert has_message(releaser.release(DISK).text, "guard_fence.unmount_stalled")
    kill_worker(worker)


def test_shut_down_file_system_counts_as_released_and_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def work(_: MountEntry, report_progress: ProgressCallback) -> str:
        report_progress("in.img on this disk is /dev/loop7: losetup -d /dev/loop7")
        return str(ReleaseResult.SHUT_DOWN.value)

    monkeypatch.setattr(shared_disk_release, "_release", work)
    progress = release_and_wait(DiskReleaser("n1"))
    assert progress.done
    begins = (
        english("guard_fence.file_system_shut_down", node="n1", device="/dev/sdb")
        + ": in.img on this disk is /dev/loop7"
    )
    assert progress.text.startswith(begins)


def test_failed_release_worker_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    releaser = DiskReleaser("n1")
    monkeypatch.setattr(shared_disk_release, "_release", lambda *_: str(1 // 0))
    assert not release_and_wait(releaser).done
    monkeypatch.setattr(shared_disk_release, "_release", lambda *_: ReleaseResult.FREE.value)
    assert release_and_wait(releaser) == ReleaseProgress(True)


def test_never_permitted_disk_is_in_use_only_when_visibly_mounted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        shared_disk_release, "_probe", lambda _: ReleaseResult.IN_USE.value
    )  # in a lab, by the group's node
    entry = MountEntry("/dev/sdb", "/srv/data", "disk", "8:9999", permitted=False)
    assert not DiskReleaser("n1").is_in_use(entry)
    assert DiskReleaser("n1").release(entry) == ReleaseProgress(True)
