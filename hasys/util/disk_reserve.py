"""Disk space and inodes that hasys sets aside, so that its own writes succeed on a full file system.

A reserve is a directory with one allocated file and several empty ones. It serves every path below its parent. A write
that fails for lack of space frees a part of it, is repeated, and takes back what is left at once, before the program
that has filled the disk can. Processes use a reserve without a lock, because one that hangs must not block the guard.
At worst, one of two simultaneous writes fails as it would without a reserve.
"""

import errno
import os
import stat
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

DATA_RESERVE_BYTES, RUN_RESERVE_BYTES = 32 << 20, 1 << 20
"""The sizes of the reserves in the data directory and in the run directory, which takes memory."""
RESERVED_INODES = 32
REPLENISH_SECONDS = 10.0
DIRECTORY = "disk-reserve"
_BLOCKS_FILE = "blocks"
_MAX_SHARE = 8
"""A reserve takes at most one in this many of a file system's blocks."""
_BLOCK_BYTES = 4096
_HEADROOM_BYTES = 1 << 20
"""What a write may need beyond its data. XFS refuses to create a file unless some hundred KiB are free."""
_INODES_PER_WRITE = 3


def replenish(parent: Path, size: int) -> None:
    """Create or complete the reserve in ``parent``, unless that would take the space that is left. Never raises."""
    if sys.platform == "win32":
        return
    reserve = parent / DIRECTORY
    with suppress(OSError):
        disk = os.statvfs(parent)
        size = min(size, disk.f_blocks // _MAX_SHARE * disk.f_frsize)
        reserve.mkdir(mode=0o700, exist_ok=True)
        if not _is_own_directory(reserve):
            return
        if disk.f_bavail * disk.f_frsize >= 2 * size:
            _allocate(reserve / _BLOCKS_FILE, size)
        if disk.f_favail >= 2 * RESERVED_INODES:
            _create_empty_files(reserve / str(number) for number in range(RESERVED_INODES))


class Borrower:
    """Uses the reserve that serves ``path``, if there is one, and leaves ``keep`` bytes of it to others."""

    def __init__(self, path: Path, keep: int = 0) -> None:
        self._path, self._keep = path, keep
        self._reserve: Path | None = None
        self._full_size = 0
        self._freed_files: set[Path] = set()

    def run[T](self, write: Callable[[], T], size: int = 0) -> T:
        """Call ``write``, which needs ``size`` bytes. It must be safe to repeat after a lack of space."""
        try:
            return write()
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT) or not self._borrow(size):
                raise
        try:
            return write()
        finally:
            self.repay()

    def repay(self) -> None:
        """Return as much of what was borrowed as the file system has free. Never raises."""
        if self._reserve is None:
            return
        with suppress(OSError):
            try:
                _create_empty_files(self._freed_files)
            finally:
                is_complete = _allocate(self._reserve / _BLOCKS_FILE, self._full_size)
            if is_complete:
                self._reserve = None

    def _borrow(self, size: int) -> bool:
        reserve = next(filter(_is_own_directory, (parent / DIRECTORY for parent in self._path.parents)), None)
        if reserve is None:
            return False
        try:
            with (reserve / _BLOCKS_FILE).open("r+b") as blocks:
                available = os.fstat(blocks.fileno()).st_size
                if available - size < self._keep:
                    return False
                self._reserve, self._full_size = reserve, max(self._full_size, available)
                for file in sorted(reserve.glob("[0-9]*"))[:_INODES_PER_WRITE]:
                    self._freed_files.add(file)
                    file.unlink(missing_ok=True)
                blocks.truncate(max(self._keep, available - size - _HEADROOM_BYTES))
                os.fsync(blocks.fileno())  # A journaling file system reuses the blocks only after a commit.
        except OSError:
            self.repay()
            return False
        return True


def _is_own_directory(path: Path) -> bool:
    """Return whether no other user can have prepared the directory, for example with links to other files."""
    if sys.platform == "win32":
        return False
    try:
        status, parent = path.lstat(), path.parent.stat()
    except OSError:
        return False
    is_private = all(
        s.st_uid == os.geteuid() and not s.st_mode & (stat.S_IWGRP | stat.S_IWOTH) for s in (status, parent)
    )
    return is_private and stat.S_ISDIR(status.st_mode)


def _create_empty_files(paths: Iterable[Path]) -> None:
    for path in paths:
        os.close(os.open(path, os.O_RDONLY | os.O_CREAT, 0o600))


def _allocate(path: Path, size: int) -> bool:
    """Extend the file as far toward ``size`` as the free space allows, and return whether it has that size."""
    if sys.platform == "win32":
        return False
    with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
        status = os.fstat(file.fileno())
        # A copy of the data directory may have turned the file into a hole.
        end, step = min(status.st_size, status.st_blocks * 512), size
        while end < size and step >= _BLOCK_BYTES:
            step = min(step, size - end)
            try:
                os.posix_fallocate(file.fileno(), end, step)
                end += step
            except OSError:
                step //= 2
        return end >= size
