"""Test the forked worker, which runs work that may hang without blocking its parent."""

import os
import signal
import time

import pytest

from hasys.linux.disks.forked_worker import ForkedWorker, ProgressCallback, run_with_timeout


def test_worker_reports_progress_and_returns_result() -> None:
    def work(report_progress: ProgressCallback) -> str:
        report_progress("half of it")
        return "done"

    worker = ForkedWorker(work)
    assert worker.wait(10)
    assert (worker.progress, worker.result) == ("half of it", "done")


def test_wait_times_out_when_worker_hangs() -> None:
    started_at = time.monotonic()
    worker = ForkedWorker(lambda _: signal.pause() or "")  # type: ignore[func-returns-value]
    assert not worker.wait(0.02)
    assert time.monotonic() - started_at < 5
    assert (worker.ended, worker.result) == (False, None)
    os.kill(worker._pid, signal.SIGKILL)
    assert worker.wait(10)
    assert worker.result is None


def test_failed_worker_returns_no_result() -> None:
    assert run_with_timeout(10, lambda: str(1 // 0)) is None


def test_worker_closes_file_descriptors_of_parent() -> None:
    parent_fd = os.open("/dev/null", os.O_RDONLY)
    worker_fds = run_with_timeout(10, lambda: " ".join(os.listdir("/proc/self/fd")))
    os.close(parent_fd)
    assert worker_fds is not None
    assert len(worker_fds.split()) == 5  # stdin, stdout, stderr, its pipe, the listed directory


def test_worker_tries_only_the_numbers_of_open_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without close_range(2), a million calls made every probe of a disk too late to count."""
    ends: list[int] = []
    monkeypatch.setattr(os, "closerange", lambda first, end: ends.append(end))
    highest = max(map(int, os.listdir("/proc/self/fd")))
    worker = ForkedWorker(lambda _: str(ends[0]))
    assert worker.wait(10)
    assert highest < int(worker.result or 0) < highest + 10
