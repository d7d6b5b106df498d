"""When the disk of a node's data directory counts as nearly full."""

from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes

LOW_FRACTION, LOW_BYTES, LOW_INODES = 0.1, 2 << 30, 20_000
"""A disk is nearly full if both less than this fraction and less than this amount is free."""
_RECOVERY_FACTOR = 0.8
"""A warning ends only if this part of the free space would be enough, which prevents a stream of events."""


def describe_shortage(
    path: str, free_bytes: int, total_bytes: int, free_inodes: int, total_inodes: int, *, was_low: bool = False
) -> str:
    """Return a warning, or "". A file system without a fixed number of inodes reports a total of 0."""
    factor = _RECOVERY_FACTOR if was_low else 1
    if factor * free_bytes < min(LOW_BYTES, LOW_FRACTION * total_bytes):
        return msg(
            "disk_space.low",
            "only {size} are left on the disk of {path}; free some space",
            size=format_bytes(free_bytes),
            path=path,
        )
    if factor * free_inodes < min(LOW_INODES, LOW_FRACTION * total_inodes):
        return msg(
            "disk_space.few_inodes",
            "only {count} inodes are left on the disk of {path}; delete some files",
            count=free_inodes,
            path=path,
        )
    return ""
