"""Estimate the progress of a resync: the remaining bytes and files, the rate, and the time without progress."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from hasys.directories.paths import METADATA_DIR

SMOOTHING_WEIGHT = 0.3
"""The weight of the newest sample in the moving average of the rate."""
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

    def __init__(self, now: float) -> None:
        """Start to measure. ``now`` is the time of a monotonic clock, in seconds."""
        self.total: TreeSize | None = None
        """The total amount of work, or None if it is unknown."""
        self.rate = 0.0
        """The smoothed rate in bytes per second."""
        self._weighted_rate = 0.0
        """The same rate including the fixed cost of each file."""
        self._done = (0, 0)
        self._sampled_at = self._progressed_at = now

    def update(self, size: int, files: int, now: float) -> None:
        """Record the total bytes and files that have been completed so far."""
        elapsed = now - self._sampled_at
        if elapsed < 0.5:
            return
        rate, file_rate = (size - self._done[0]) / elapsed, (files - self._done[1]) / elapsed
        self.rate += (rate - self.rate) * (SMOOTHING_WEIGHT if self.rate else 1)
        self._weighted_rate += (rate + FILE_COST_BYTES * file_rate - self._weighted_rate) * (
            SMOOTHING_WEIGHT if self._weighted_rate else 1
        )
        if (size, files) != self._done:
            self._progressed_at = now
        self._done, self._sampled_at = (size, files), now

    def remaining(self) -> TreeSize:
        """Return the remaining work, or zeros if it is unknown."""
        total, (size, files) = self.total, self._done
        return TreeSize(max(0, total.size - size), max(0, total.files - files)) if total is not None else TreeSize()

    def seconds_left(self) -> float:
        """Return the estimated seconds until the resync is complete, or 0 if that is unknown."""
        remaining = self.remaining()
        return (
            (remaining.size + FILE_COST_BYTES * remaining.files) / self._weighted_rate if self._weighted_rate else 0.0
        )

    def seconds_stalled(self, now: float) -> float:
        """Return the seconds since the last progress."""
        return now - self._progressed_at


def estimate_tree_size(directories: Iterable[str]) -> TreeSize:
    """Measure directory trees without reading any file. With very many files, the size is estimated from a sample.

    Call this in a thread.
    """
    total, stack = TreeSize(), [(directory, True) for directory in directories]
    while stack:
        directory, is_root = stack.pop()
        with suppress(OSError), os.scandir(directory) as entries:  # removed in the meantime
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    if not is_root or entry.name != METADATA_DIR:
                        stack.append((entry.path, False))
                    continue
                total.files += 1
                weight = 1 if total.files <= MAX_EXACT_FILES else SAMPLE_INTERVAL
                if total.files % weight == 0:
                    with suppress(OSError):
                        total.size += weight * entry.stat(follow_symlinks=False).st_size
    return total
