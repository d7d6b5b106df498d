"""How far another copy is: bytes and files that are left, how fast it goes, and since when it does not."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from hasys.directories.notes import METADATA_DIR

SMOOTHING_WEIGHT = 0.3
"""Weight of the newest second in the rate."""
FILE_COST_BYTES = 1 << 16
"""A small file takes as long as so many bytes of a large one."""

MAX_EXACT_FILES, SAMPLE_INTERVAL = 100_000, 16
"""After so many files only one of some is asked for its size."""


@dataclass(slots=True)
class TreeSize:
    """Of all that lies in some directories."""

    size: int = 0
    files: int = 0


class ResyncProgress:
    """Of one join."""

    def __init__(self, now: float) -> None:
        """``now``: seconds of a clock that never jumps."""
        self.total: TreeSize | None = None
        """None: it is not known how much there is."""
        self.rate = 0.0
        """Bytes a second."""
        self._weighted_rate = 0.0
        """The same, with what each file takes."""
        self._done = (0, 0)
        self._sampled_at = self._progressed_at = now

    def update(self, size: int, files: int, now: float) -> None:
        """So much is done in all."""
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
        """Zeros: nobody knows."""
        total, (size, files) = self.total, self._done
        return TreeSize(max(0, total.size - size), max(0, total.files - files)) if total is not None else TreeSize()

    def seconds_left(self) -> float:
        """Seconds until it is done; 0: nobody knows."""
        remaining = self.remaining()
        return (
            (remaining.size + FILE_COST_BYTES * remaining.files) / self._weighted_rate if self._weighted_rate else 0.0
        )

    def seconds_stalled(self, now: float) -> float:
        """Seconds without any progress."""
        return now - self._progressed_at


def measure_trees(directories: Iterable[str]) -> TreeSize:
    """Reads all directories, and no file: of very many it asks some for their size. For a thread."""
    total, stack = TreeSize(), [(directory, True) for directory in directories]
    while stack:
        directory, is_root = stack.pop()
        with suppress(OSError), os.scandir(directory) as entries:  # it has gone meanwhile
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
