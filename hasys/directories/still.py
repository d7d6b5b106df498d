"""Tells a disk that stands still from one that is slow: the kernel counts what a disk has completed.

While a database writes back gigabytes an fsync may take seconds, and the disk completes something all the time. One
that was asked and completes nothing will keep the application waiting until somebody looks at it.
"""

from __future__ import annotations

import os
import threading
import time
from contextlib import suppress
from pathlib import Path

_COMPLETED_FIELDS, _IN_FLIGHT_FIELD = (0, 4, 11, 15), 8
"""Fields of ``/sys/dev/block/*/stat``: reads, writes, discards and flushes; how many requests are on their way."""


class DiskStallDetector:
    """Of the disk below one directory."""

    def __init__(self, directory: int) -> None:
        """``directory``: of the copy itself, where a file may be written to."""
        self._directory = directory
        device = os.fstat(directory).st_dev
        self._stat_file = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        self._completed = -1
        self._since = 0.0
        self._probe: threading.Thread | None = None

    def seconds_stalled(self) -> float:
        """For so long it was asked and has completed nothing. 0 as well where the kernel does not count."""
        try:
            fields = [int(field) for field in self._stat_file.read_text("ascii").split()]
        except (OSError, ValueError):
            return 0.0
        now, completed = time.monotonic(), sum(fields[index] for index in _COMPLETED_FIELDS if index < len(fields))
        if completed != self._completed or not fields[_IN_FLIGHT_FIELD]:
            self._completed, self._since = completed, now
        elif self._probe is None or not self._probe.is_alive():
            # Some kernels count a request for ever that was completed long ago: one of our own tells.
            self._probe = threading.Thread(target=self._write_probe, name="probe", daemon=True)
            self._probe.start()
        return now - self._since

    def _write_probe(self) -> None:
        with suppress(OSError):
            file = os.open("probe", os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600, dir_fd=self._directory)
            try:
                os.pwrite(file, b"%.3f\n" % time.monotonic(), 0)
                os.fdatasync(file)
            finally:
                os.close(file)
