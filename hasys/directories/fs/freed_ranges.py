"""Prepare a truncation or a hole in a thread, so that the system call in the event loop has little left to do.

Freeing a range reads its extent map, removes its pages from the cache and, on ext4, reads one block bitmap after the
other, each for 128 MiB. None of the preparations changes the file, so the change itself stays one atomic step.
"""

import os
from contextlib import ExitStack, suppress

from hasys.directories.fs import prefetch
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.storage.inode_tables import block_device
from hasys.directories.storage.inode_tables.ext4 import Ext4Tables
from hasys.directories.storage.inode_tables.search import READ_ERRORS

MIN_BYTES = 16 << 20
"""A smaller range is freed about as fast as it could be prepared."""


def prepare(offset: int, length: int, file: int) -> None:
    """Prepare a range whose data is about to be discarded. This is a :data:`prefetch.Read`."""
    with prefetch.reopened(file) as fd:
        stat = os.fstat(fd)
        if min(length, stat.st_blocks * 512) >= MIN_BYTES:
            with suppress(OSError):  # Before Linux 6.5, dirty pages cannot be told from clean ones.
                _drop_clean_pages(fd, offset, min(offset + length, stat.st_size))
            with suppress(*READ_ERRORS), ExitStack() as opened:
                if (mount := block_device.find_mount(stat.st_dev)) is not None and mount.type == "ext4":
                    tables = Ext4Tables(block_device.open_device(mount, stat.st_dev, 0, opened))
                    tables.load_block_bitmaps(fs_syscalls.disk_ranges(fd, offset, length))
        fs_syscalls.count_extents(fd, offset, length)


def _drop_clean_pages(fd: int, start: int, end: int) -> None:
    """Drop the cached pages of a range, except near dirty ones, which that would write to the disk for nothing."""
    if end - start < MIN_BYTES:
        return
    if fs_syscalls.count_dirty_pages(fd, start, end - start):
        middle = (start + end) // 2
        _drop_clean_pages(fd, start, middle)
        _drop_clean_pages(fd, middle, end)
    else:
        os.posix_fadvise(fd, start, end - start, os.POSIX_FADV_DONTNEED)
