"""Find and open the block device of a mounted file system."""

import os
from contextlib import ExitStack, suppress
from stat import S_ISBLK

from hasys.directories.fuse.mount import mount_table
from hasys.directories.storage.inode_tables.parts import UnusableTablesError
from hasys.model.mount_table import Mount


def find_mount(device: int) -> Mount | None:
    """Return a mount of the file system with this ``st_dev``."""
    number = f"{os.major(device)}:{os.minor(device)}"
    return next((mount for mount in mount_table() if mount.device == number), None)


def open_device(mount: Mount, device: int, flags: int, opened: ExitStack) -> int:
    """Open the block device of a mount for reading. Raises ``OSError``."""
    for path in (mount.source, f"/dev/block/{mount.device}"):
        with suppress(OSError):
            status = os.stat(path)
            if S_ISBLK(status.st_mode) and status.st_rdev == device:
                disk = os.open(path, os.O_RDONLY | os.O_CLOEXEC | flags)
                opened.callback(os.close, disk)
                return disk
    raise UnusableTablesError
