"""Finds the processes and mounts that could write to a replicated directory without going through its worker.

Every function reads ``/proc`` and may block.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.disks import users
from hasys.disks.users import User
from hasys.model import mounts
from hasys.model.mounts import Mount

NAMED = 3
"""The most processes that a message names."""
_OURS = "hasys"
"""The source of every mount of hasys begins with this, except that of the read-only view."""
_STOP_IT = "end it, and let the group start what uses the directory"


def writers(directories: Mapping[str, Collection[str]]) -> str:
    """Say what can write past the worker and what to do about it, or return "". The values are the excluded paths."""
    if found := openers(directories):
        return f"{found}: {_STOP_IT}"
    return bind_mounts(directories)


def openers(directories: Mapping[str, Collection[str]]) -> str:
    """Name the processes and containers that have one of the directories open for writing, or return ""."""
    here = mount_table(Path(mounts.TABLE))
    by_id = {m.id: m for m in here}
    for path, exclude in directories.items():
        found = [user for pid in _processes() if (user := _opener(pid, path, by_id)) is not None]
        if found:
            return f"{path} is in use by {named(found)}"
        place = _Place.find(path, exclude, here)
        if place is not None and (found := _containers(place, here)):
            return f"{path} is mounted in the container of {named(found)}"
    return ""


def bind_mounts(directories: Mapping[str, Collection[str]], table: Sequence[Mount] | None = None) -> str:
    """Name a writable bind mount of one of the directories, or of anything in it, or return ""."""
    here = mount_table(Path(mounts.TABLE)) if table is None else table
    for path, exclude in directories.items():
        place = _Place.find(path, exclude, here)
        for m in here:
            visible = mounts.at(here, m.point) is m and not _is_within(m.point, path)
            if place is not None and visible and place.is_bypassed_by(m):
                source = f"{path}{m.root.rstrip('/').removeprefix(place.root)}"
                return (
                    f"{source} is also mounted at {m.point}, where writes would not be replicated: unmount it and "
                    "remove it from /etc/fstab, and let the group mount it after the directory has started"
                )
    return ""


@dataclass(frozen=True, slots=True)
class _Place:
    """Where a directory lies on its file system."""

    path: str
    mount: Mount
    """The mount that contains it."""
    root: str
    """Its path from the root of the file system, without a trailing slash."""
    exclude: Collection[str]

    @staticmethod
    def find(path: str, exclude: Collection[str], table: Sequence[Mount]) -> _Place | None:
        above = [m for m in table if _is_within(path, m.point) and m.source.partition(":")[0] != _OURS]
        if not above:
            return None
        mount = max(above, key=lambda m: len(m.point))
        root = f"{mount.root.rstrip('/')}{path.removeprefix(mount.point.rstrip('/'))}"
        return _Place(path, mount, root, exclude)

    def is_bypassed_by(self, other: Mount) -> bool:
        """Return whether a mount gives write access to replicated files even after the worker has mounted over them."""
        if not other.writable or other.device != self.mount.device or not _is_within(other.root, self.root):
            return False
        if any(_is_within(other.root, f"{self.root}/{local}") for local in self.exclude):
            return False
        # Propagation repeats the worker's mount on the directory itself. It never reaches a mount of a subdirectory,
        # unless that lies below the directory's own path and is covered with it.
        covered = other.root.rstrip("/") == self.root or _is_within(other.point, self.path)
        return not (covered and other.groups & self.mount.groups)


def _is_within(path: str, directory: str) -> bool:
    return f"{path.rstrip('/')}/".startswith(f"{directory.rstrip('/')}/")


def _containers(place: _Place, here: Sequence[Mount]) -> list[User]:
    """Return the first process of each other mount namespace that would not see what a worker mounts there."""
    first: dict[str, int] = {}
    for pid in sorted(_processes()):
        with suppress(OSError):
            first.setdefault(os.readlink(f"/proc/{pid}/ns/mnt"), pid)
    first.pop(os.readlink("/proc/self/ns/mnt"), None)
    own = {(m.point, m.root) for m in here if m.device == place.mount.device}
    found = []
    for pid in first.values():
        table = mount_table(Path(f"/proc/{pid}/mountinfo"))
        inherited = own if _root(table) == _root(here) else set()
        if any(place.is_bypassed_by(m) and (m.point, m.root) not in inherited for m in table):
            found.append(pid)
    return users.named(found)


def _root(table: Sequence[Mount]) -> tuple[str, str] | None:
    top = mounts.at(table, "/")
    return None if top is None else (top.device, top.root)


def _opener(pid: int, path: str, here: dict[int, Mount]) -> User | None:
    process = f"/proc/{pid}"
    with suppress(OSError):
        for link in (f"{process}/cwd", *(f"{process}/fd/{name}" for name in os.listdir(f"{process}/fd"))):
            if f"{os.readlink(link)}/".startswith(f"{path}/") and _is_writable(pid, link, here):
                return next(iter(users.named([pid])), None)
    return None


def _is_writable(pid: int, link: str, here: dict[int, Mount]) -> bool:
    """Return False for a file in a read-only mount, and for one in the file system of a worker that has died."""
    seen = users.seen(link)
    if seen is None:
        return False
    own = here.get(seen.mount) or {m.id: m for m in mount_table(Path(f"/proc/{pid}/mountinfo"))}.get(seen.mount)
    return own is not None and own.writable and own.type != "fuse.hasys"


def _processes() -> Iterator[int]:
    return (int(name) for name in os.listdir("/proc") if name.isdecimal() and int(name) != os.getpid())


def mount_table(file: Path) -> tuple[Mount, ...]:
    """Return the mounts in a ``mountinfo`` file, or none if its process has ended."""
    with suppress(OSError):
        return mounts.parse(file.read_text("utf-8", "surrogateescape"))
    return ()


def named(found: Sequence[User]) -> str:
    """List processes for a message."""
    more = f" and {len(found) - NAMED} more" if len(found) > NAMED else ""
    return ", ".join(map(str, found[:NAMED])) + more
