"""Search the inode tables of a file system, if it has tables that can be read."""

import os
import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress

from hasys.directories import native
from hasys.directories.storage.inode_tables import block_device, xfs
from hasys.directories.storage.inode_tables.ext4 import Ext4Tables
from hasys.directories.storage.inode_tables.parts import Part, UnusableTablesError
from hasys.directories.storage.inode_tables.xfs_device import XfsDevice
from hasys.directories.storage.parallel_walk import FileFilter
from hasys.directories.storage.scan_threads import run_tasks
from hasys.model.mount_table import Mount

MAX_FOUND = 200_000
"""The search is abandoned when it has found more inodes than this, which bounds its memory."""
READ_ERRORS = (OSError, ValueError, LookupError, ArithmeticError, struct.error)
"""An unexpected format must lead to a slower method, and never keep the replica from starting."""


def find_inodes(
    directory: int, periods: Sequence[tuple[int, int]], on_progress: Callable[[int], None]
) -> set[int] | None:
    """Return the inodes on the file system of an open directory whose ctime is in one of the periods.

    Returns None if the tables cannot be used. ``on_progress`` receives the number of inodes in each part that was read.
    """
    own, found = os.fstat(directory), dict[int, int]()
    # The directory itself must be found by its exact ctime, as evidence that the tables were understood.
    wanted = FileFilter.from_ranges((*periods, (own.st_ctime_ns, own.st_ctime_ns)))

    def read(part: Part) -> tuple[()]:
        count, selected = part(wanted)
        found.update(selected)
        on_progress(count)
        if len(found) > MAX_FOUND:
            raise UnusableTablesError
        return ()

    try:
        with ExitStack() as opened:
            run_tasks(_open_tables(directory, own.st_dev, opened), read)
    except READ_ERRORS:
        return None
    if found.get(own.st_ino) != own.st_ctime_ns:
        return None
    return {inode for inode, ctime in found.items() if any(first <= ctime <= last for first, last in periods)}


def _open_tables(directory: int, device: int, opened: ExitStack) -> Iterator[Part]:
    mount = block_device.find_mount(device)
    if mount is None or mount.type not in ("ext4", "xfs") or native.DISABLED_REASON:
        raise UnusableTablesError
    if mount.type == "ext4":
        return Ext4Tables(_open_device(mount, device, 0, opened)).parts()
    with suppress(*READ_ERRORS):
        disk = XfsDevice(_open_device(mount, device, os.O_DIRECT, opened))
        return xfs.device_parts(directory, disk, disk.find_unwritten_inodes(directory))
    return xfs.bulkstat_parts(directory)


def _open_device(mount: Mount, device: int, flags: int, opened: ExitStack) -> int:
    """Open the block device of a mount, if it has the current times. Raises ``OSError``."""
    if "lazytime" in mount.options:  # New times stay in memory.
        raise UnusableTablesError
    return block_device.open_device(mount, device, flags, opened)
