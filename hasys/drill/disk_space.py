"""The disk space that a drill leaves to the real replicas. A fraction alone would rule out drills on large disks."""

from __future__ import annotations

import os

from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused

RESERVED_FRACTION, RESERVED_BYTES = 0.1, 4 << 30
"""A copy must leave one of these free. A drill is aborted when half of that is left."""


def check_space_for_copy(path: str, size: int) -> None:
    """Raise :class:`Refused` unless the file system of ``path`` can spare ``size`` bytes."""
    free, total = _measure(path)
    # A large copy takes long, and the replica keeps growing meanwhile.
    reserve = min(int(total * RESERVED_FRACTION), max(RESERVED_BYTES, size))
    if size + reserve > free:
        raise Refused(
            msg(
                "drill_sandbox.no_space_for_copy",
                "{path}: cannot copy {size} and still leave {reserve} of the disk free; on XFS and btrfs a clone "
                "needs no extra space",
                path=path,
                size=format_bytes(size),
                reserve=format_bytes(reserve),
            )
        )


def is_nearly_full(path: str) -> bool:
    free, total = _measure(path)
    return free < min(total * RESERVED_FRACTION, RESERVED_BYTES) / 2


def _measure(path: str) -> tuple[int, int]:
    """Return the free and the total bytes of a file system."""
    disk = os.statvfs(path)
    return disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize
