"""Bind mounts of a directory that are read-only, or writable, from the moment at which anything can reach them.

Other mount namespaces receive a new mount but no remount, so a mount must have its final flags before it is attached.
With mount_setattr(2), the flags are set on a detached mount. Without it, they are set in a temporary mount namespace,
which the kernel discards even if this process is killed.
"""

import ctypes
import errno
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from struct import pack

from hasys.linux.procfs import mount_id_at
from hasys.linux.syscalls import call_libc

_READONLY, _REMOUNT, _BIND, _RECURSIVE, _PRIVATE = 1, 32, 4096, 1 << 14, 1 << 18
_INHERITED_FLAGS = {os.ST_NOSUID: 2, os.ST_NODEV: 4, os.ST_NOEXEC: 8, 0x2000: 256}
"""The mount(2) flags by statvfs(3) flag that a remount would clear: nosuid, nodev, noexec and nosymfollow."""
_DETACH, _NOFOLLOW = 2, 8
_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442
"""The system call numbers, which are the same on every architecture."""
_AT_FDCWD, _EMPTY_PATH, _CLONE, _FROM_DESCRIPTOR = -100, 0x1000, 1, 4
_CLONE_NEWNS = 0x20000
_STAGING = "/proc"
"""Where a mount is prepared in the temporary namespace. It is always a mount point, and holds no replicated data."""
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


def attach_read_only(path: str) -> None:
    """Mount a directory onto itself, read-only in every mount namespace that receives it. Raises ``OSError``."""
    if has_mount_setattr():
        with _detached_mount(path, readonly=True) as tree:
            call_libc("syscall", _MOVE_MOUNT, tree, b"", _AT_FDCWD, os.fsencode(path), _FROM_DESCRIPTOR)
        return
    covered = mount_id_at(path)
    in_temporary_namespace(lambda: _attach_staged(path))
    if mount_id_at(path) != covered:
        return
    # The covered mount propagates nothing, so no other namespace receives the new mount before it is read-only.
    _mount(path, path, _BIND)
    try:
        remount(path, readonly=True)
    except OSError:
        call_libc("umount2", os.fsencode(path), _DETACH | _NOFOLLOW)
        raise


def open_writable(path: str) -> int:
    """Open a directory in a writable copy of its topmost mount that belongs to no namespace. Raises ``OSError``."""
    if has_mount_setattr():
        with _detached_mount(path, readonly=False) as tree:
            return os.open(".", _DIRECTORY_FLAGS, dir_fd=tree)

    def open_copy() -> int:
        remount(path, readonly=False)
        return os.open(path, _DIRECTORY_FLAGS)

    return in_temporary_namespace(open_copy)


def remount(path: str, *, readonly: bool) -> None:
    """Make the topmost mount at the path read-only or writable, in this namespace only. Raises ``OSError``."""
    current = os.statvfs(path).f_flag
    inherited = sum(flag for statvfs_flag, flag in _INHERITED_FLAGS.items() if current & statvfs_flag)
    _mount("", path, _BIND | _REMOUNT | inherited | (_READONLY if readonly else 0))


def stop_propagation() -> None:
    """Make all mounts private. Call this only in a new mount namespace. Raises ``OSError``."""
    _mount("", "/", _RECURSIVE | _PRIVATE)


def has_mount_setattr() -> bool:
    """Return whether mount_setattr(2) is available. The probe has invalid arguments and changes nothing."""
    try:
        call_libc("syscall", _MOUNT_SETATTR, -1, None, 0, None, ctypes.c_size_t(0))
    except OSError as error:
        return error.errno == errno.EINVAL
    return True


def in_temporary_namespace[T](job: Callable[[], T]) -> T:
    """Run a function in a thread that has its own copy of the mount namespace. Raises ``OSError``.

    Shared mounts stay shared, so a mount that the function makes on one of them also appears in the original.
    """

    def run() -> T:
        original = os.open("/proc/thread-self/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
        try:
            call_libc("unshare", _CLONE_NEWNS)
            try:
                return job()
            finally:
                # A thread ends some time after it was joined, and the copy would keep file systems in use until then.
                call_libc("setns", original, _CLONE_NEWNS)
        finally:
            os.close(original)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(run).result()


def _attach_staged(path: str) -> None:
    """Bind a read-only mount of the directory onto the directory. Call this only in a temporary namespace."""
    _mount("", _STAGING, _PRIVATE)
    _mount(path, _STAGING, _BIND)
    remount(_STAGING, readonly=True)
    _mount(_STAGING, path, _BIND)


@contextmanager
def _detached_mount(path: str, *, readonly: bool) -> Iterator[int]:
    """Yield the descriptor of a bind mount of the path that is not attached anywhere."""
    tree = call_libc("syscall", _OPEN_TREE, _AT_FDCWD, os.fsencode(path), _CLONE | os.O_CLOEXEC)
    try:
        to_set, to_clear = (_READONLY, 0) if readonly else (0, _READONLY)
        attributes = pack("=4Q", to_set, to_clear, 0, 0)  # struct mount_attr
        call_libc("syscall", _MOUNT_SETATTR, tree, b"", _EMPTY_PATH, attributes, ctypes.c_size_t(len(attributes)))
        yield tree
    finally:
        os.close(tree)


def _mount(source: str, target: str, flags: int) -> None:
    call_libc("mount", os.fsencode(source), os.fsencode(target), None, ctypes.c_ulong(flags), None)
