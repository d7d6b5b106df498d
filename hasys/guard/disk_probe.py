"""Watch the disk of the data directory from a thread, and maintain the disk reserves.

An idle node writes nothing, so it would not notice a dead disk. The guard does this because it is locked in memory,
whereas the other processes may die with the disk that holds their code.
"""

import os
from collections.abc import Callable
from pathlib import Path

from hasys.guard.event_loop import EventLoop
from hasys.guard.worker_thread import DISK_FAILURE_ERRNOS, WorkerThread
from hasys.model.coded_messages import msg
from hasys.util import disk_reserve

INTERVAL_SECONDS, CONFIRM_SECONDS = 5.0, 1.0
"""The pause after a probe that succeeded, and after one that failed."""
FAILURES_REQUIRED = 2
HUNG_SECONDS = 10.0
_PROBE_FILE, _PROBE_BYTES = "disk-probe", 4096


class DiskProbe:
    """Repeats a probe that ``submit`` starts, and judges the results. A slow or full disk has not failed."""

    def __init__(self, path: Path, loop: EventLoop, submit: Callable[[Callable[[int], None]], None]) -> None:
        self.error = ""
        """Why the disk counts as failed, or ""."""
        self._path, self._loop, self._submit = path, loop, submit
        self._failures = 0
        self._started_at: float | None = None

    @property
    def is_hung(self) -> bool:
        return self._started_at is not None and self._loop.now() - self._started_at > HUNG_SECONDS

    def start(self) -> None:
        self._started_at = self._loop.now()
        self._submit(self._on_result)

    def _on_result(self, code: int) -> None:
        self._started_at, self.error = None, ""
        self._failures = self._failures + 1 if code in DISK_FAILURE_ERRNOS else 0
        if self._failures >= FAILURES_REQUIRED:
            self.error = msg(
                "guard.disk_failed",
                "the disk of {path} has failed: {output}",
                path=self._path,
                output=os.strerror(code),
            )
        self._loop.call_at(self._loop.now() + (CONFIRM_SECONDS if self._failures else INTERVAL_SECONDS), self.start)


def create(data_dir: Path, run_dir: Path, loop: EventLoop) -> DiskProbe:
    """Return a probe of this machine's disk."""

    def probe(_: None) -> int:
        disk_reserve.replenish(run_dir, disk_reserve.RUN_RESERVE_BYTES)
        disk_reserve.replenish(data_dir, disk_reserve.DATA_RESERVE_BYTES)
        descriptor = os.open(data_dir / _PROBE_FILE, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            os.pwrite(descriptor, bytes(_PROBE_BYTES), 0)  # In place, so that no journal commit is needed.
            os.fdatasync(descriptor)
        finally:
            os.close(descriptor)
        return 0

    worker = WorkerThread("disk", loop, probe, lambda error: getattr(error, "errno", 0) or 0)
    return DiskProbe(data_dir, loop, lambda on_done: worker.submit(None, on_done))
