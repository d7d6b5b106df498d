"""On its node: what a folder has goes onto a new volume, which will be mounted there."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from hasys.cli.volume import machine, making
from hasys.cli.volume.plan import Plan
from hasys.files import sync_names
from hasys.model import mounts
from hasys.model.errors import Refused

POINT = "/run/hasys-volume-"
"""Where the volume is mounted meanwhile."""
BEGUN = ".hasys-copying"
"""On the volume until everything is there. One that has files without it was in use: nothing is copied over them."""
_OF_EXT4 = "lost+found"
"""Databases take it for one of theirs; fsck(8) makes it anew when it needs one."""


def used(folder: str) -> int:
    """Bytes that it takes on a disk; 0: there is none. Raises :class:`Refused` where a disk has the volume's place."""
    there = mounts.at(mounts.parse(Path(mounts.TABLE).read_text("utf-8", "surrogateescape")), os.path.realpath(folder))
    if there is not None and there.type != "autofs":
        raise Refused(
            f"{folder} is a disk of its own ({there.source}), and the volume is to be mounted there:"
            f" mount that disk elsewhere, also in /etc/fstab, and copy its files into {folder}"
        )
    if not os.path.isdir(folder):
        return 0
    return int(machine.run("du", "-s", "-B1", folder, limit=making.LONG).split()[0])


def fill(plan: Plan, folder: str) -> bool:
    """Copy what is in the folder, which stays as it is. Returns False when the volume had files already. Begins anew
    after an interruption. Raises :class:`Refused`."""
    left = making.mounted(plan.device)
    if left.startswith(POINT):
        machine.run("umount", left)
    elif left:
        raise Refused(f"{plan.device} is in use at {left}")
    machine.run("drbdadm", "primary", plan.name)
    point = tempfile.mkdtemp(prefix=POINT)
    machine.run("mount", "-t", plan.fs, plan.device, point)
    try:
        return filled(Path(point), folder)
    finally:
        machine.run("umount", point, limit=making.LONG)
        os.rmdir(point)  # never with what is in it: it may still be mounted
        making.step_back(plan)


def filled(point: Path, folder: str) -> bool:
    """Copy it onto the mounted volume, unless that was in use."""
    begun = point / BEGUN
    there = [path for path in point.iterdir() if path.name not in (BEGUN, _OF_EXT4)]
    if there and not begun.exists():
        return False
    for path in point.rglob("*"):
        name = path.relative_to(point)
        if path != begun and not path.is_dir() and not os.path.lexists(Path(folder, name)):
            raise Refused(f"{name} is on the volume but not in {folder}: move it back or delete it, and try again")
    begun.touch()
    sync_names(point)
    for path in there:
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    if os.path.isdir(folder):
        machine.run("cp", "-a", f"{folder}/.", str(point), limit=making.LONG)
    if (point / _OF_EXT4).is_dir() and not any((point / _OF_EXT4).iterdir()):
        (point / _OF_EXT4).rmdir()
    machine.run("sync", "-f", str(point), limit=making.LONG)
    begun.unlink()
    sync_names(point)
    return True
