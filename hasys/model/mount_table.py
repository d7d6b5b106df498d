"""Parse the kernel's mount table. This module performs no I/O.

Source: Documentation/filesystems/proc.rst in Linux, section 3.5.
"""

import re
from collections.abc import Iterable
from dataclasses import field

from hasys.model.value_class import value_class

HOLD_DIRECTORY = "/run/drbd"
"""DRBD's own runtime directory, which is the one that SELinux lets its handlers see. A reboot empties it."""
HOLD_PREFIX = "hasys-hold-"
"""With the ``major:minor`` number of a device, it names the hold that a fence lifts before it unmounts the device."""
POSTPONEMENT_PREFIX = "hasys-postponed-"
"""The start of the name of a file in that directory which says that hasys has yet to connect a DRBD resource."""
MOUNTINFO_PATH = "/proc/self/mountinfo"
"""The mount table of the calling process's mount namespace."""
NETWORK_FILE_SYSTEMS = ("nfs", "nfs4", "cifs", "smb3", "ceph", "fuse.ceph-fuse", "fuse.glusterfs", "lustre")
SHUTDOWN_OPTIONS = frozenset({"emergency_ro", "shutdown"})
"""The options that mark a file system as stopped after an error, or as shut down. It still shows ``rw``."""
PROCESSES_LINE = '{"processes": true}'
"""The line with which ``hasys.guard.unmount`` reports that a process blocks the unmount."""


@value_class
class Mount:
    """One entry of the mount table. Two entries are equal if they show the same file system at the same mount point."""

    device: str
    """The ``major:minor`` device number of the file system."""
    point: str
    source: str
    """The mount source as it was given, such as ``/dev/sdb1`` or ``tmpfs``."""
    writable: bool
    """Whether neither the mount nor its file system is read-only, and the kernel has not stopped the file system."""
    id: int = field(default=0, compare=False)
    parent: int = field(default=0, compare=False)
    """The ``id`` of the parent mount."""
    type: str = field(default="", compare=False)
    root: str = field(default="/", compare=False)
    """The directory of the file system that is visible at ``point``."""
    options: tuple[str, ...] = field(default=(), compare=False)
    """The superblock options, which are the same for every mount of the file system."""
    peer_groups: frozenset[str] = field(default=frozenset(), compare=False)
    """The peer groups from which mounts propagate to this one."""


def parse_mountinfo(text: str) -> tuple[Mount, ...]:
    """Return the mounts in the order in which they were created. Skip malformed lines."""
    mounts = []
    for line in text.splitlines():
        mount_part, separator, super_block = line.partition(" - ")
        fields, super_fields = mount_part.split(" "), super_block.split(" ")
        if (
            separator
            and len(fields) >= 6
            and len(super_fields) >= 3
            and fields[0].isdecimal()
            and fields[1].isdecimal()
        ):
            options = tuple(super_fields[2].split(","))
            writable = "ro" not in fields[5].split(",") and "ro" not in options and not SHUTDOWN_OPTIONS & set(options)
            mounts.append(
                Mount(
                    fields[2], _unescape(fields[4]), _unescape(super_fields[1]), writable,
                    int(fields[0]), int(fields[1]), super_fields[0], _unescape(fields[3]), options,
                    frozenset(f.partition(":")[2] for f in fields[6:] if f.startswith(("shared:", "master:"))),
                )
            )  # fmt: skip
    return tuple(mounts)


def mount_at(mounts: Iterable[Mount], point: str) -> Mount | None:
    """Return the mount that is visible at a mount point.

    That is not always the last one, because the kernel puts a propagated mount underneath an existing one.
    """
    stack = [m for m in mounts if m.point == point]
    covered = {m.parent for m in stack if m.parent != m.id}
    return next((m for m in reversed(stack) if m.id not in covered), None)


def mounts_under(mounts: Iterable[Mount], point: str) -> tuple[Mount, ...]:
    """Return the mounts at and below a mount point, in an order in which they can be unmounted."""
    return tuple(m for m in reversed(tuple(mounts)) if f"{m.point}/".startswith(f"{point}/"))


def is_mount_of(mount: Mount, device: str, device_number: str) -> bool:
    """Return whether the mount shows the file system on ``device``.

    ``device_number`` is the device's ``major:minor``, or empty if the device no longer exists.
    """
    return mount.device == device_number if device_number else mount.source == device


def _unescape(text: str) -> str:
    """Decode the octal escapes that the kernel uses for spaces and similar characters."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), text)
