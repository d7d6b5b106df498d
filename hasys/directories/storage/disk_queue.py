"""Keep a disk's queue short during a handover, whose small syncs would each wait behind all that is queued.

The kernel's write-back throttling (wbt) judges a disk by the latency of its reads. While there are only writes, it lets
background write-back queue seconds of work. A few slow reads make it shorten the queue, at the same throughput.
"""

import mmap
import os
import threading
import time
from contextlib import suppress

from hasys.directories.storage.disk_progress import DiskStatistics, read_statistics
from hasys.util.waiting import Attempts

MAX_WAIT_SECONDS = 0.03
"""A shorter queue is left alone, because a disk with a high latency needs it for its throughput."""
_MIN_QUEUED_REQUESTS = 3


class DiskQueueLimiter:
    """Reads a block of a file past the cache, again and again, while the queue of its disk is long."""

    def __init__(self, path: str) -> None:
        """Create an idle limiter. The file must never be written in place, because a read holds up such a write."""
        self._path = path
        self._deadline = 0.0
        self._started = threading.Event()
        threading.Thread(target=self._run, name="disk queue", daemon=True).start()

    def run_for(self, seconds: float) -> None:
        """Watch the queue for this long. The time replaces that of an earlier call."""
        self._deadline = time.monotonic() + seconds
        self._started.set()

    def _run(self) -> None:
        while self._started.wait():
            self._started.clear()
            with suppress(OSError):  # The replica is new, or its file system has no direct reads.
                self._watch_queue()

    def _watch_queue(self) -> None:
        number = os.stat(self._path).st_dev
        device = f"{os.major(number)}:{os.minor(number)}"
        before: DiskStatistics | None = None
        for _ in (attempts := Attempts(0, MAX_WAIT_SECONDS)):
            if before and (after := read_statistics(device)) and is_queue_long(before, after):
                self._read_until_fast()
            if not (before := read_statistics(device)):
                return
            attempts.end_in(self._deadline - time.monotonic())

    def _read_until_fast(self) -> None:
        fd = os.open(self._path, os.O_RDONLY | os.O_DIRECT | os.O_NOATIME | os.O_CLOEXEC)
        try:
            with mmap.mmap(-1, mmap.PAGESIZE) as aligned:
                while (began := time.monotonic()) < self._deadline:
                    os.preadv(fd, (aligned,), 0)
                    if time.monotonic() - began < MAX_WAIT_SECONDS:
                        return
        finally:
            os.close(fd)


def is_queue_long(before: DiskStatistics, after: DiskStatistics) -> bool:
    """Return whether several requests were queued, and one of them has waited from one sample to the next."""
    return before.in_flight >= _MIN_QUEUED_REQUESTS and after.completed - before.completed < before.in_flight
