"""A separate disk for the clones of backups, for servers whose own disks have no room for a second copy.

Only a mount counts. A plain directory would fill the system disk as soon as the mount was missing.
"""

import hashlib
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from hasys.directories.clone import disk_space, location
from hasys.directories.paths import SPARE_DISK
from hasys.model.mount_table import MOUNTINFO_PATH, mount_at, parse_mountinfo

_TYPES = ("ext4", "xfs", "btrfs")
"""A share could hang, lose attributes, or be used by two nodes at once."""


def find_spare_disk() -> str:
    """Return the mount point of the disk, or "" if there is none. The disk itself is not accessed."""
    parent, name = os.path.split(SPARE_DISK)
    mounts = parse_mountinfo(os.fsdecode(Path(MOUNTINFO_PATH).read_bytes()))
    mount = mount_at(mounts, os.path.join(os.path.realpath(parent), name))
    return mount.point if mount and mount.type in _TYPES else ""


def home_of(disk: str, cluster: str, path: str) -> str:
    """Return the directory that holds the clone of ``path`` in the way that ``path`` itself otherwise does."""
    return f"{disk}/{cluster}/{hashlib.sha256(os.fsencode(path)).hexdigest()[:16]}"


def remove_unwanted(cluster: str, wanted: Iterable[str]) -> None:
    """Remove the clones of all other paths, and any clone while the disk is nearly full."""
    with suppress(OSError):
        disk = find_spare_disk()
        homes = {home_of(disk, cluster, path) for path in wanted}
        for home in Path(disk, cluster).glob("[0-9a-f]" * 16) if disk else ():
            root = os.open(home, location.DIRECTORY_FLAGS)
            try:
                if (is_full := disk_space.lacks_space_or_inodes(root)) or str(home) not in homes:
                    location.remove_backup_clone(root, force=is_full)
            finally:
                os.close(root)
