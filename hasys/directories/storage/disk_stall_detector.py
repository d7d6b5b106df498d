"""Distinguish a stalled disk from a slow one, using the kernel's count of completed requests.

While a database writes back gigabytes, an fsync may take seconds, but the disk keeps completing requests. A disk that
has outstanding requests and completes none blocks the application until an administrator intervenes.
"""

import os
import threading
import time
from contextlib import suppress

from hasys.directories.storage.disk_progress import read_statistics


class DiskStallDetector:
    """Watches the disk that holds one directory."""

    def __init__(self, directory: int) -> None:
        """Watch the disk of ``directory``, an open ``.hasys`` directory in which a probe file may be written."""
        self._directory = directory
        device = os.fstat(directory).st_dev
        self._device = f"{os.major(device)}:{os.minor(device)}"
        self._completed = -1
        self._since = 0.0
        self._probe: threading.Thread | None = None

    def seconds_stalled(self) -> float:
        """Return how long the disk has had outstanding requests without completing any.

        Return 0 if there are no statistics.
        """
        if (statistics := read_statistics(self._device)) is None:
            return 0.0
        now = time.monotonic()
        if statistics.completed != self._completed or not statistics.in_flight:
            self._completed, self._since = statistics.completed, now
        elif self._probe is None or not self._probe.is_alive():
            # Some kernels count a completed request as in flight forever. A probe write shows whether the disk still
            # works.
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
