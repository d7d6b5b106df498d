"""Make the data and the attributes of a copy equal to those of its original, without delaying writes to the original.

Whatever is already equal is left alone if possible, because restic reads every file whose ctime has changed.
"""

import errno
import fcntl
import os
from collections.abc import Callable
from contextlib import suppress
from struct import Struct

from hasys.directories.clone.change_set import NO_TAIL, ObjectChanges
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.protocol.sparse import PUNCH_HOLE, nonzero_page_runs
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES, RESYNC_PAGE_BYTES
from hasys.directories.storage.selective_sync import write_back
from hasys.linux import file_attributes

REFLINK_BYTES = 4 << 20
"""A reflink locks the original while it handles each extent, so a large file is shared in ranges."""
FILE_BACKLOG_BYTES, TOTAL_BACKLOG_BYTES = 8 << 20, 32 << 20
"""The unwritten data of one copy and of all copies. An fsync of the application may have to wait for it."""
_COMPARED_BYTES = 128 << 10
"""With larger units, scattered changes would rewrite most of a copy."""
_MIN_PUNCH_BYTES = 64 << 10
"""Fewer zeros are written instead, because punching a hole may wait for the disk."""
_FICLONERANGE, _CLONE_RANGE = 0x4020940D, Struct("=qQQQ")


def supports_reflinks(empty_file: int) -> bool:
    try:
        fcntl.ioctl(empty_file, _FICLONERANGE, _CLONE_RANGE.pack(empty_file, 0, 0, 0))
    except OSError:
        return False
    return True


class FileCopier:
    """Copies file data. All methods raise ``OSError``."""

    def __init__(self, directory: int, has_reflinks: bool, before_step: Callable[[], None]) -> None:
        """``before_step`` may interrupt a copy with an exception. ``directory`` is any on the copies' disk."""
        self._directory, self._has_reflinks, self._before_step = directory, has_reflinks, before_step
        self.copied_bytes = 0
        self._is_urgent = False
        self._file_backlog = self._total_backlog = 0

    def start_pass(self, *, is_urgent: bool) -> None:
        """An urgent pass avoids whatever waits for the disk."""
        self._is_urgent, self._total_backlog, self.copied_bytes = is_urgent, 0, 0

    def copy(self, source: int, target: int, size: int, changes: ObjectChanges) -> None:
        """Copy the changed data, and remove each part from ``changes`` when it is done."""
        self._file_backlog, old_size = 0, os.fstat(target).st_size
        if self._has_reflinks and not old_size:
            with suppress(OSError):  # Btrfs shares data only between files that agree on this flag.
                if fs_syscalls.get_flags(source) & fs_syscalls.NO_COW:
                    fs_syscalls.set_flags(target, on=fs_syscalls.NO_COW)
        if old_size != size:
            os.ftruncate(target, size)
        for extent in sorted(changes.pages):
            self._before_step()
            for start, end in changes.ranges_in(extent):
                if start < min(size, changes.tail):
                    self._write(target, os.pread(source, min(end, size) - start, start), start, is_hole=False)
            del changes.pages[extent]
        while changes.tail < size:
            self._before_step()
            changes.tail = self._copy_block(source, target, changes.tail, size, old_size)
        changes.tail = NO_TAIL
        self._total_backlog += self._file_backlog + RESYNC_PAGE_BYTES
        if self._total_backlog >= TOTAL_BACKLOG_BYTES and not self._is_urgent:
            self._total_backlog = 0
            fs_syscalls.sync_file_system(self._directory)

    def _copy_block(self, source: int, target: int, offset: int, size: int, old_size: int) -> int:
        """Make the next hole or block equal, and return its end."""
        offset -= offset % RESYNC_PAGE_BYTES
        # SEEK_HOLE is not used, because it locks the original while it reads all extents up to the next hole.
        hole_end = min(fs_syscalls.seek_data(source, offset), size)
        if hole_end - offset >= RESYNC_PAGE_BYTES:
            if fs_syscalls.seek_data(target, offset) < hole_end:
                fs_syscalls.allocate(target, PUNCH_HOLE, offset, hole_end - offset)
            return hole_end
        length = min(REFLINK_BYTES, size - offset)
        if self._has_reflinks and not self._is_urgent and _share(source, target, offset, length):
            return offset + length
        length = min(BLOCK_BYTES if offset >= old_size else _COMPARED_BYTES, length)
        data = os.pread(source, length, offset)
        if offset >= old_size or data != os.pread(target, length, offset):
            self._write(target, data, offset, is_hole=offset >= old_size)
        return offset + length

    def _write(self, target: int, data: bytes, offset: int, *, is_hole: bool) -> None:
        """Write data without allocating its zeros. ``is_hole`` says that the copy has nothing in this range."""
        runs = list(nonzero_page_runs(data))
        if not is_hole:
            if len(data) - sum(len(run) for _, run in runs) < _MIN_PUNCH_BYTES:
                runs = [(0, data)]
            else:
                fs_syscalls.allocate(target, PUNCH_HOLE, offset, len(data))
        for start, run in runs:
            fs_syscalls.write_all(target, run, offset + start)
            self._file_backlog += len(run)
        self.copied_bytes += len(data)
        if self._file_backlog >= FILE_BACKLOG_BYTES and not self._is_urgent:
            self._file_backlog = 0
            write_back(target)


def _share(source: int, target: int, offset: int, length: int) -> bool:
    write_back(source, offset, length)  # The reflink would do this while it holds the lock.
    try:
        fcntl.ioctl(target, _FICLONERANGE, _CLONE_RANGE.pack(source, offset, length, offset))
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP, errno.EXDEV):  # EINVAL: the size has changed.
            raise
        return False
    return True


def copy_attributes(source: int | bytes, target: int | bytes) -> None:
    """Copy the owner, extended attributes, ACLs, mode and times. A path must be that of a descriptor in /proc."""
    file_attributes.copy_attributes(os.stat(source), file_attributes.read_xattrs(source), target)
