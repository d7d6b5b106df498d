"""Estimate the progress of a resync: the remaining bytes and files, the rate, and the time without progress."""

import os
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from dataclasses import dataclass

from hasys.directories.paths import METADATA_DIR
from hasys.model.progress import ProgressEstimator

FILE_COST_BYTES = 1 << 16
"""A small file takes as long as this many bytes of a large one."""

MAX_EXACT_FILES, SAMPLE_INTERVAL = 100_000, 16
"""Beyond ``MAX_EXACT_FILES`` files, only one file in every ``SAMPLE_INTERVAL`` is measured."""


@dataclass(slots=True)
class TreeSize:
    """The total bytes and the number of files in some directory trees."""

    size: int = 0
    files: int = 0


class ResyncProgress:
    """The progress of one resync."""

    def __init__(self, now: float, size: int = 0, files: int = 0) -> None:
        """Start to measure at the monotonic time ``now``, with the bytes and files that were completed earlier."""
        self.total: TreeSize | None = None
        """The total amount of work, or None if it is unknown."""
        self.skipped = 0
        """The bytes of the total that need no work, and so must not count towards the rate."""
        self._done = size, files
        self._bytes = ProgressEstimator(now, size)
        self._cost = ProgressEstimator(now, size + FILE_COST_BYTES * files)
        """The bytes including the fixed cost of each file."""

    @property
    def rate(self) -> float:
        """The recent rate in bytes per second."""
        return self._bytes.rate

    def set_total(self, total: TreeSize) -> None:
        """Set the total amount of work, once it has been measured."""
        self.total = total

    def update(self, size: int, files: int, now: float) -> None:
        """Record the total bytes and files that have been completed so far."""
        self._done = size, files
        self._bytes.update(size, now)
        self._cost.update(size + FILE_COST_BYTES * files, now)

    def remaining(self) -> TreeSize:
        """Return the remaining work, or zeros if it is unknown."""
        total, (size, files) = self.total, self._done
        size += self.skipped
        return TreeSize(max(0, total.size - size), max(0, total.files - files)) if total is not None else TreeSize()

    def seconds_left(self) -> float:
        """Return the estimated seconds until the resync is complete, or 0 if that is unknown."""
        remaining = self.remaining()
        return self._cost.seconds_left(self._cost.done + remaining.size + FILE_COST_BYTES * remaining.files)

    def seconds_stalled(self, now: float) -> float:
        """Return the seconds since the last progress."""
        return self._cost.seconds_stalled(now)


def estimate_tree_size(directories: Iterable[str]) -> TreeSize:
    """Measure directory trees without reading any file. With very many files, the size is estimated from a sample.

    Call this in a thread.
    """
    total, stack = TreeSize(), [(directory, True) for directory in directories]
    while stack:
        directory, is_root = stack.pop()
        with suppress(OSError), ExitStack() as opened:  # removed in the meantime
            # With a descriptor, the kernel need not resolve the whole path for each file.
            fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
            opened.callback(os.close, fd)
            for entry in opened.enter_context(os.scandir(fd)):
                if entry.is_dir(follow_symlinks=False):
                    if not is_root or entry.name != METADATA_DIR:
                        stack.append((f"{directory}/{entry.name}", False))
                    continue
                total.files += 1
                weight = 1 if total.files <= MAX_EXACT_FILES else SAMPLE_INTERVAL
                if total.files % weight == 0:
                    with suppress(OSError):
                        total.size += weight * entry.stat(follow_symlinks=False).st_size
    return total
