"""The mount namespaces of this machine: which there are, what is mounted in each, and how to act in it.

Entering one (setns(2)) changes the whole process for a while: this is for processes with a single thread.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeAlias

from hasys.model import mounts
from hasys.model.mounts import Mount

TableReader: TypeAlias = Callable[[], tuple[Mount, ...]]

PROC = Path("/proc")
_UMOUNT_NOFOLLOW = 8
_libc = ctypes.CDLL(None, use_errno=True)


def list_namespaces() -> Mapping[str, str]:
    """``mnt:[NUMBER]`` -> a file to enter it by. Also those that only a file keeps alive."""
    namespaces: dict[str, str] = {}
    for process in PROC.iterdir():
        if process.name.isdecimal():
            with suppress(OSError):
                namespaces.setdefault(os.readlink(process / "ns/mnt"), f"{process}/ns/mnt")
    for mount in mount_table():
        if mount.type == "nsfs" and mount.root.startswith("mnt:["):
            namespaces.setdefault(mount.root, mount.point)
    return namespaces


def mount_table() -> tuple[Mount, ...]:
    """What is mounted where this process is."""
    return mounts.parse_mountinfo((PROC / "self/mountinfo").read_text(errors="surrogateescape"))


@contextmanager
def enter(file: str) -> Iterator[TableReader]:
    """Be in the namespace, at its root. Gives what reads its table: all of it, whatever a chroot hides from others.

    Raises ``OSError``.
    """
    fds = [os.open(path, flags) for path, flags in _RETURN_PATHS]
    own_namespace, proc, root = fds
    try:
        fds.append(os.open(file, os.O_RDONLY))
        _setns(fds[-1])
        try:
            yield lambda: _read_table(proc)
        finally:
            _setns(own_namespace)
            os.fchdir(root)
            os.chroot(".")
    finally:
        for fd in fds:
            os.close(fd)


_RETURN_PATHS = (("/proc/self/ns/mnt", os.O_RDONLY), ("/proc", os.O_RDONLY | os.O_DIRECTORY), ("/", os.O_PATH))


def unmount(point: str) -> int:
    """0 or the error number. Never lazily: the file system would go on being written. No symbolic link is followed."""
    return 0 if _libc.umount2(os.fsencode(point), _UMOUNT_NOFOLLOW) == 0 else ctypes.get_errno()


def _read_table(proc: int) -> tuple[Mount, ...]:
    with open(os.open("self/mountinfo", os.O_RDONLY, dir_fd=proc), errors="surrogateescape") as lines:
        return mounts.parse_mountinfo(lines.read())


def _setns(fd: int) -> None:
    if _libc.setns(fd, 0):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
