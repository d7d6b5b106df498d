"""The names of a disk that stay, and where its contents begin."""

from __future__ import annotations

from pathlib import Path

from hasys.disks.device import number_of

BY_ID = Path("/dev/disk/by-id")
STABLE_PREFIXES = ("wwn-", "nvme-eui.", "nvme-uuid.", "scsi-3", "dm-uuid-mpath-", "virtio-")
"""How the names begin there that every node gives to the same disk."""
EMPTY_PREFIX_BYTES = 1 << 20
"""Bytes that are zero on an empty disk."""


def stable_name(path: str, number: str) -> str:
    """``/dev/sdb`` may be another disk on the next server, or after the next boot; the names of its maker stay."""
    if path.startswith(f"{BY_ID}/"):
        return path
    links = sorted(BY_ID.iterdir()) if BY_ID.is_dir() else []
    for prefix in STABLE_PREFIXES:
        for link in links:
            if link.name.startswith(prefix) and number_of(str(link)) == number:
                return str(link)
    return path
