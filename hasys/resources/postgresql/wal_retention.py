"""Compute how much WAL a server may retain for absent replicas and for replication slots."""

import os
import shutil
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.util.files import nearest_existing, path_exists

MIN_KEEP_BYTES = 1 << 30
"""The amount that is retained for absent replicas even if it exceeds a tenth of the file system."""
STANDBY_KEEP_BYTES = 128 << 20
"""The amount that a standby retains beyond what its slots and its last checkpoint need."""


@dataclass(frozen=True, slots=True)
class WalSpace:
    """The sizes, in bytes, of the file system that holds pg_wal."""

    total: int
    usable: int
    """The free space plus the size of pg_wal. The sum does not shrink when WAL accumulates."""

    @property
    def slot_limit(self) -> int:
        """The number of bytes that a slot of the user may retain by default."""
        return self.usable * 3 // 4

    @property
    def member_slot_limit(self) -> int:
        """The number of bytes that may be retained for an absent replica, whatever the user's settings allow.

        The limit is lower, because a replica that loses its WAL is simply cloned again.
        """
        return self.usable // 2


def measure_wal_space(data: Path) -> WalSpace:
    """Measure the file system of pg_wal, which may differ from the data directory's. Raise ``OSError`` on failure."""
    wal = data / "pg_wal"
    usage = shutil.disk_usage(nearest_existing(wal))
    used = 0
    for name in os.listdir(wal) if path_exists(wal) else ():
        with suppress(FileNotFoundError):  # A checkpoint has removed or recycled the segment.
            used += (wal / name).stat().st_blocks * 512
    return WalSpace(usage.total, usage.free + used)


def default_settings(space: WalSpace, *, relies_on_slots: bool = False) -> dict[str, str]:
    """Return the WAL retention settings for the file system that ``space`` describes.

    pg_wal peaks at wal_keep_size plus the WAL between two checkpoints, which is about half of max_wal_size. With a
    quarter of the usable space for the former, any disk that can hold max_wal_size can hold the sum.

    A standby that ``relies_on_slots`` keeps little, because after its promotion pg_rewind copies all of its pg_wal to
    the former primary. A primary always keeps much, because its own rewind reads WAL that no slot retains.
    """
    keep = min(max(space.total // 10, MIN_KEEP_BYTES), space.usable // 4)
    return {
        "wal_keep_size": _format_megabytes(min(keep, STANDBY_KEEP_BYTES) if relies_on_slots else keep),
        "max_slot_wal_keep_size": _format_megabytes(space.slot_limit),
    }


def _format_megabytes(size: int) -> str:
    """Format a size in bytes as a PostgreSQL setting in megabytes.

    Round down to four significant bits, so that small changes of the free space cause no reload.
    """
    count = min(size >> 20, (1 << 31) - 1)
    shift = max(0, count.bit_length() - 4)
    return f"{count >> shift << shift}MB"
