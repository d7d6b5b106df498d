"""List the mount namespaces of this machine, read their mount tables, and act inside them.

Entering a namespace (setns(2)) temporarily affects the whole process, so only single-threaded processes may do it.
"""

import ctypes
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from hasys.model import mount_table as model_mount_table
from hasys.model.mount_table import Mount

type TableReader = Callable[[], tuple[Mount, ...]]

PROC = Path("/proc")
_UMOUNT_NOFOLLOW = 8
_libc = ctypes.CDLL(None, use_errno=True)


def list_namespaces() -> Mapping[str, str]:
    """Return a file for entering each namespace, keyed by ``mnt:[NUMBER]``.

    The result includes namespaces that only a bind-mounted file keeps alive.
    """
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
    """Return the mount table of this process's namespace."""
    return model_mount_table.parse_mountinfo((PROC / "self/mountinfo").read_text(errors="surrogateescape"))


@contextmanager
def enter(file: str) -> Iterator[TableReader]:
    """Enter the namespace at its root for the duration of the block, and yield a function that reads its table.

    The table is complete, including mounts that a chroot hides from other processes. May raise ``OSError``.
    """
    fds = [os.open(path, flags) for path, flags in _RETURN_PATHS]
    own_namespace, proc, root = fds
    try:
        fds.append(os.open(file, os.O_RDONLY))
        _setns(fds[-1])
        try:
            yield lambda: _read_mount_table(proc)
        finally:
            _setns(own_namespace)
            os.fchdir(root)
            os.chroot(".")
    finally:
        for fd in fds:
            os.close(fd)


_RETURN_PATHS = (("/proc/self/ns/mnt", os.O_RDONLY), ("/proc", os.O_RDONLY | os.O_DIRECTORY), ("/", os.O_PATH))


def unmount(point: str) -> int:
    """Unmount without following symbolic links, and return 0 or the error number.

    The unmount is never lazy, because the file system would continue to be written.
    """
    return 0 if _libc.umount2(os.fsencode(point), _UMOUNT_NOFOLLOW) == 0 else ctypes.get_errno()


def _read_mount_table(proc: int) -> tuple[Mount, ...]:
    with open(os.open("self/mountinfo", os.O_RDONLY, dir_fd=proc), errors="surrogateescape") as lines:
        return model_mount_table.parse_mountinfo(lines.read())


def _setns(fd: int) -> None:
    if _libc.setns(fd, 0):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
