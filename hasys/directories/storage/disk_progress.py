"""Recognize disks that are busy and still complete requests, on which a long wait is no failure.

Only the kernel's statistics are read, so a hung disk blocks no caller.
"""

import os
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import NamedTuple

from hasys.directories.fuse import mount
from hasys.model.mount_table import Mount
from hasys.model.protected_paths import is_within
from hasys.util.files import is_directory

_BLOCK_DEVICES = Path("/sys/dev/block")
_COMPLETED_FIELDS, _IN_FLIGHT_FIELD, _QUEUE_TIME_FIELD = (0, 4, 11, 15), 8, 10
_COVERING_TYPES = ("fuse.hasys", "tmpfs", "overlay")
"""The file systems that hasys mounts over a replica. None of them can hold one."""
_MIN_SAMPLE_SECONDS = 1.0
_MIN_BUSY_FRACTION = 0.5
"""A disk with less work does not explain a long wait. Something above it hangs, such as the file system."""


class DiskStatistics(NamedTuple):
    """The counters of one block device."""

    completed: int
    """The number of completed reads, writes, discards and flushes."""
    in_flight: int
    queue_seconds: float
    """The sum of the durations of all requests."""


def read_statistics(device: str) -> DiskStatistics | None:
    """Return the counters of the device ``major:minor``, or None if it has none."""
    try:
        fields = [int(field) for field in (_BLOCK_DEVICES / device / "stat").read_text("ascii").split()]
    except OSError, ValueError:
        return None
    completed = sum(fields[index] for index in _COMPLETED_FIELDS if index < len(fields))
    return DiskStatistics(completed, fields[_IN_FLIGHT_FIELD], fields[_QUEUE_TIME_FIELD] / 1000)


class DiskProgress:
    """Watches the disks that hold some replicated directories."""

    def __init__(self, paths: Iterable[str]) -> None:
        table = mount.mount_table()
        self._devices = {disk for path in paths for disk in _raid_members(_device_of(path, table))}
        self._sample: Mapping[str, DiskStatistics] = {}
        self._sampled_at = -inf

    def has_advanced(self, now: float) -> bool:
        """Return whether a disk was busy completing requests since the last sample, and none has stalled.

        A call within a second of the last sample takes no new one, and returns False.
        """
        previous, elapsed = self._sample, now - self._sampled_at
        if elapsed < _MIN_SAMPLE_SECONDS:
            return False
        self._sample = {device: current for device in self._devices if (current := read_statistics(device))}
        self._sampled_at, is_busy = now, False
        for device in previous.keys() & self._sample.keys():
            before, after = previous[device], self._sample[device]
            if after.completed != before.completed:
                is_busy |= after.queue_seconds - before.queue_seconds >= _MIN_BUSY_FRACTION * elapsed
            elif before.in_flight:
                return False
        return is_busy


def _raid_members(device: str) -> list[str]:
    """Return the disks of a software RAID, which has no times of its own on older kernels, or else the device."""
    with suppress(OSError):
        for array in (_BLOCK_DEVICES / device, _BLOCK_DEVICES / device / ".."):  # The device may be a partition.
            if is_directory(array / "md"):
                return [file.read_text("ascii").strip() for file in array.glob("slaves/*/dev")]
    return [device]


def _device_of(path: str, table: Collection[Mount]) -> str:
    """Return the block device underneath the mounts of hasys at a path, or an empty string."""
    containing = [m for m in table if is_within(path, m.point) and m.type not in _COVERING_TYPES]
    if (top := max(reversed(containing), key=lambda m: len(m.point), default=None)) is None:
        return ""
    if top.type == "btrfs":  # Its mounts have anonymous device numbers.
        with suppress(OSError):
            number = os.stat(top.source).st_rdev
            return f"{os.major(number)}:{os.minor(number)}"
    return top.device
