"""The disk space that a clone leaves to the real replicas. A fraction alone would rule out clones on large disks."""

import os
import stat as modes
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress

from hasys.directories.fs.tree import RESERVED_NAMES
from hasys.directories.paths import SPARE_DISK
from hasys.directories.storage.parallel_walk import TreeWalk
from hasys.model.coded_messages import concat, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.directory_exclusions import Excluded, Exclusion, child_exclusion, parse_exclusions
from hasys.model.errors import Refused

RESERVED_FRACTION, RESERVED_BYTES = 0.1, 4 << 30
"""A copy must leave one of these free. A clone is given up when half of that is left."""
RESERVED_INODES = 100_000


def check_space_for_copy(path: str, size: int, directory: int | None = None) -> None:
    """Raise :class:`Refused` unless the file system of ``path`` can spare ``size`` bytes.

    ``directory`` is the open directory, if a mount may cover the path.
    """
    free, total = _measure(path if directory is None else directory)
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


def check_space_for_backup(path: str, size: int, directory: int | None = None) -> None:
    """Do the same for the clone of a backup, which can move to another disk."""
    try:
        check_space_for_copy(path, size, directory)
    except Refused as error:
        remedy = msg(
            "directory_clone.add_space",
            "enlarge that file system, or mount a local one with enough space at {path}",
            path=SPARE_DISK,
        )
        raise Refused(concat(str(error), "; ", remedy)) from None


def is_nearly_full(path: str) -> bool:
    free, total = _measure(path)
    return free < min(total * RESERVED_FRACTION, RESERVED_BYTES) / 2


def lacks_space_or_inodes(directory: int, margin: int = 1) -> bool:
    """Return whether less is free than ``margin`` times the amount at which a clone is given up."""
    disk = os.fstatvfs(directory)
    amounts = (
        (disk.f_bavail, disk.f_blocks, RESERVED_BYTES // disk.f_frsize),
        (disk.f_favail, disk.f_files, RESERVED_INODES),
    )
    return any(free < min(total * RESERVED_FRACTION, most) / 2 * margin for free, total, most in amounts)


def disk_full_error(path: str) -> Refused:
    return Refused(
        msg(
            "directory_clone.disk_full",
            t"the file system of {path} is running out of space or inodes, so its clone was given up; free some space "
            t"or enlarge it",
        )
    )


def estimate_copy(root: int, exclude: Sequence[str], target: int) -> int:
    """Return the bytes that a copy of a changing directory needs, or 0 if even the whole file system would fit."""
    (free, total), (target_free, target_total) = _measure(root), _measure(target)
    if total - free + target_total * RESERVED_FRACTION < target_free:
        return 0
    size, lock = 0, threading.Lock()

    def visit(directory: int, exclusion: Exclusion) -> Iterator[tuple[bytes, Exclusion]]:
        nonlocal size
        with os.scandir(directory) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):
                    name, status = os.fsencode(entry.name), entry.stat(follow_symlinks=False)
                    is_directory = modes.S_ISDIR(status.st_mode)
                    if not isinstance(inner := child_exclusion(exclusion, name, is_directory), Excluded):
                        with lock:
                            size += status.st_blocks * 512 // (1 if is_directory else max(1, status.st_nlink))
                        if is_directory:
                            yield name, inner

    with suppress(OSError):  # A directory has moved. The copy itself checks the free space too.
        TreeWalk(visit).run(root, parse_exclusions((*map(os.fsdecode, RESERVED_NAMES), *exclude)))
    return size


def _measure(path: str | int) -> tuple[int, int]:
    """Return the free and the total bytes of a file system."""
    disk = os.statvfs(path)
    return disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize
