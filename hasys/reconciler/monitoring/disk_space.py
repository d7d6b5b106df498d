"""Measure the free space on the disk of the data directory, and report when it runs low."""

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import anyio

from hasys.model.disk_space import describe_shortage
from hasys.util.async_commands import run_abandonable
from hasys.v1 import monitors_pb2 as mpb

INTERVAL_SECONDS = 3.0


class DiskSpaceWatcher:
    """``record_event`` takes a reason and a cause."""

    def __init__(self, data_dir: Path, run_dir: Path, record_event: Callable[[str, str], None]) -> None:
        self._data_dir, self._record_event = data_dir, record_event
        self._marker = run_dir / "disk-space-low"
        """Exists while a warning is open, so that the next agent can end it."""
        self._is_low = self._marker.exists()
        self._space: mpb.DiskSpace | None = None

    async def run(self) -> None:
        """Measure until cancelled."""
        while True:
            with suppress(OSError):  # The guard reports a failed disk.
                self.update(await run_abandonable(os.statvfs, self._data_dir))
            await anyio.sleep(INTERVAL_SECONDS)

    def update(self, disk: os.statvfs_result) -> None:
        space = self._space = mpb.DiskSpace(
            path=str(self._data_dir),
            free_bytes=disk.f_bavail * disk.f_frsize,
            total_bytes=disk.f_blocks * disk.f_frsize,
            free_inodes=disk.f_favail,
            total_inodes=disk.f_files,
        )
        warning = describe_shortage(
            space.path, space.free_bytes, space.total_bytes, space.free_inodes, space.total_inodes, was_low=self._is_low
        )
        was_low, self._is_low = self._is_low, bool(warning)
        if warning and not was_low:
            self._record_event("DiskSpaceLow", warning)
            self._marker.touch()
        elif was_low and not warning:
            self._record_event("ProblemResolved", "DiskSpaceLow")
            self._marker.unlink(missing_ok=True)

    def add_metrics(self, metrics: mpb.NodeFigures) -> None:
        if self._space is not None:
            metrics.state_disk.CopyFrom(self._space)
