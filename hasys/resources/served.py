"""The places of replicated directories on this machine: who has files open there, and how they are taken away.

Everything here may block, and belongs into a thread.
"""

from __future__ import annotations

import grp
import os
import pwd
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from hasys.directories import bypass, exposure
from hasys.disks import users
from hasys.disks.users import Sought
from hasys.fuse import mount
from hasys.model import mounts

LOOKED_AT = 200
"""Files whose owners are looked at."""
_OWN = frozenset({".hasys", "lost+found"})


def openers(paths: Sequence[str]) -> str:
    """Name the processes and containers that could write there without going through a worker, or return ""."""
    return bypass.openers(dict.fromkeys(paths, ()))


def users_of(paths: Sequence[str], kill: bool) -> str:
    """Who uses the file systems that are served there; ``kill``: end them."""
    table = bypass.mount_table(Path(mounts.TABLE))
    devices = frozenset(m.device for m in table if m.type == "fuse.hasys" and m.point in paths)
    sought = Sought(devices=devices)
    found = users.users(sought) or users.mapped(sought) if devices else []
    if kill:
        spared = users.spared()
        for user in found:
            if user.pid not in spared:
                users.kill(user, None)
    return bypass.named(found)


def abort(paths: Collection[str]) -> None:
    """Let every request fail, and take the file systems away. The files below stay as they are."""
    for path in paths:
        for _ in range(4):
            if path not in mount.mounted(path):
                break
            mount.abort(path)


def cut(paths: Collection[str]) -> None:
    """Let every request fail, so that programs which wait for an answer can end. The mounts stay."""
    for path in paths:
        if path in mount.mounted(path):
            mount.cut(path)


def uncover(paths: Collection[str]) -> None:
    """The directories are ordinary ones again."""
    for path in paths:
        with suppress(OSError):
            exposure.uncover(path)


def has_files(paths: Mapping[str, Collection[str]]) -> bool:
    """Does anything lie there but empty directories, and what is excluded? ``paths``: each with its exclusions."""
    looked = 0
    for path, exclude in paths.items():
        spared = {*_OWN, *exclude}
        for folder, folders, files in os.walk(path):
            below = os.path.relpath(folder, path).removeprefix(".").lstrip("/")
            folders[:] = [name for name in folders if f"{below}/{name}".lstrip("/") not in spared]
            looked += len(folders)
            if files or looked > LOOKED_AT:
                return True
    return False


def owners(paths: Sequence[str]) -> Mapping[str, str]:
    """What the owners of these directories, and of what lies right in them, are called here."""
    found: dict[str, str] = {}
    for path in paths:
        with suppress(OSError):
            for entry in (path, *(one.path for one in islice(os.scandir(path), LOOKED_AT))):
                with suppress(OSError):
                    status = os.lstat(entry)
                    found.setdefault(f"user {status.st_uid}", _called(pwd.getpwuid, status.st_uid))
                    found.setdefault(f"group {status.st_gid}", _called(grp.getgrgid, status.st_gid))
    return found


def _called(ask: Callable[[int], Sequence[object]], number: int) -> str:
    try:
        return str(ask(number)[0])
    except KeyError:
        return "nobody"
