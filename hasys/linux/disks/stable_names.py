"""Find the stable name of a disk, and define the area that identifies an empty disk."""

from pathlib import Path

from hasys.linux.disks.device import number_of

BY_ID = Path("/dev/disk/by-id")
STABLE_PREFIXES = ("wwn-", "nvme-eui.", "nvme-uuid.", "scsi-3", "dm-uuid-mpath-", "virtio-")
"""The prefixes of the names in that directory that are the same for a disk on every node."""
EMPTY_PREFIX_BYTES = 1 << 20
"""The number of leading bytes that are zero on an empty disk."""


def stable_name(path: str, number: str) -> str:
    """Return the disk's name under /dev/disk/by-id, or ``path`` if it has no stable name.

    A name such as ``/dev/sdb`` may refer to another disk on the next server or after the next boot, whereas the
    manufacturer's ID does not change.
    """
    if path.startswith(f"{BY_ID}/"):
        return path
    links = sorted(BY_ID.iterdir()) if BY_ID.is_dir() else []
    for prefix in STABLE_PREFIXES:
        for link in links:
            if link.name.startswith(prefix) and number_of(str(link)) == number:
                return str(link)
    return path
