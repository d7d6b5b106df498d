"""The kernel's table of mounts, as text and as values. Pure. Source: Linux Documentation/filesystems/proc.rst, 3.5."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

MOUNTINFO_PATH = "/proc/self/mountinfo"
"""The table of the mount namespace that a process lives in."""
SHUTDOWN_OPTIONS = frozenset({"emergency_ro", "shutdown"})
"""Words of a file system that the kernel stopped after an error, or that was shut down: it still says ``rw``."""


@dataclass(frozen=True, slots=True)
class Mount:
    """One line of the table. Two are the same if they show the same file system at the same place."""

    device: str
    """``major:minor`` of the file system."""
    point: str
    source: str
    """What was mounted, as it was named: ``/dev/sdb1``, ``tmpfs``."""
    writable: bool
    """Neither the mount nor the file system below it is read-only, and the kernel did not stop it."""
    id: int = field(default=0, compare=False)
    parent: int = field(default=0, compare=False)
    """``id`` of the mount that this one stands on."""
    type: str = field(default="", compare=False)
    root: str = field(default="/", compare=False)
    """The folder of the file system that is seen at ``point``."""
    options: tuple[str, ...] = field(default=(), compare=False)
    """Of the file system: the same for each of its mounts."""
    peer_groups: frozenset[str] = field(default=frozenset(), compare=False)
    """What is mounted on others of these peer groups is seen here, too."""


def parse_mountinfo(text: str) -> tuple[Mount, ...]:
    """The mounts in the order in which they were made; lines of another form are left out."""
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
    """What is seen at a mount point: the last one mounted there."""
    return next((m for m in reversed(tuple(mounts)) if m.point == point), None)


def mounts_under(mounts: Iterable[Mount], point: str) -> tuple[Mount, ...]:
    """The mounts at and below a point, in the order in which they can be unmounted."""
    return tuple(m for m in reversed(tuple(mounts)) if f"{m.point}/".startswith(f"{point}/"))


def is_mount_of(mount: Mount, device: str, device_number: str) -> bool:
    """Does the mount show the file system of this device? ``device_number``: its ``major:minor``, empty when it is gone."""
    return mount.device == device_number if device_number else mount.source == device


def _unescape(text: str) -> str:
    """Spaces and the like are written in octal."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), text)
