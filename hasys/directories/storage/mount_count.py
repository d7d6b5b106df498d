"""The number of times that a file system was mounted, which reveals a mount by another system whatever its clock said.

Only ext4 and its predecessors keep this count.
"""

import os
import struct
from contextlib import ExitStack, suppress
from typing import NamedTuple

from hasys.directories.storage.inode_tables import block_device

_SUPERBLOCK_OFFSET = 1024
_SUPERBLOCK = struct.Struct("<52xH2xH6xI")
"""``s_mnt_count``, ``s_magic`` and ``s_lastcheck``."""
_MAGIC = 0xEF53
_COUNT_LIMIT = 1 << 16


class MountCount(NamedTuple):
    """The writable mounts since the last full check, which resets the count."""

    mounts: int
    checked_at: int

    def has_skipped_mount(self, earlier: MountCount) -> bool:
        """Return whether there may have been a mount between that of ``earlier`` and this one."""
        return self.checked_at != earlier.checked_at or (self.mounts - earlier.mounts) % _COUNT_LIMIT > 1


def read_mount_count(directory: int) -> MountCount | None:
    """Return the count of the file system of an open directory, or None if it has none or its device is unreadable."""
    with suppress(OSError, struct.error), ExitStack() as opened:
        device = os.fstat(directory).st_dev
        mount = block_device.find_mount(device)
        if mount is not None and mount.type in ("ext2", "ext3", "ext4"):
            disk = block_device.open_device(mount, device, 0, opened)
            mounts, magic, checked_at = _SUPERBLOCK.unpack(os.pread(disk, _SUPERBLOCK.size, _SUPERBLOCK_OFFSET))
            return MountCount(mounts, checked_at) if magic == _MAGIC else None
    return None
