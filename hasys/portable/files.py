"""File descriptors, locks, durability and access rights. Errors are :class:`OSError`."""

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

__all__ = [
    "copy_owner",
    "lock",
    "make_private_directory",
    "open_file",
    "open_for_lock",
    "replace",
    "restrict_directory",
    "set_mode",
    "sync_data",
    "sync_directory",
    "temporary_path",
    "write_at",
]

if sys.platform == "win32":
    from hasys.portable.windows.files import (
        copy_owner,
        lock,
        make_private_directory,
        open_file,
        open_for_lock,
        replace,
        restrict_directory,
        set_mode,
        sync_data,
        sync_directory,
        temporary_path,
        write_at,
    )
else:
    import fcntl

    from hasys.linux import syscalls

    def open_file(path: Path, flags: int, mode: int = 0o600, *, follow_links: bool = True) -> int:
        """Open a binary file like :func:`os.open`. The file can be renamed while it is open."""
        return os.open(path, flags | os.O_CLOEXEC | (0 if follow_links else os.O_NOFOLLOW), mode)

    def open_for_lock(path: Path) -> int:
        """Return a descriptor with which :func:`lock` locks an existing file or directory."""
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def lock(descriptor: int, *, wait: bool = False, shared: bool = False) -> None:
        """Take an advisory lock until the descriptor is closed. Raise ``BlockingIOError`` if it is taken."""
        fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | (0 if wait else fcntl.LOCK_NB))

    def set_mode(descriptor: int, mode: int) -> None:
        """Give a new file the mode with which it was opened, regardless of the umask."""
        os.fchmod(descriptor, mode)

    def write_at(descriptor: int, data: bytes, offset: int) -> int:
        """Write at an offset without changing the file position, and return the number of bytes written."""
        return os.pwrite(descriptor, data, offset)

    def sync_data(descriptor: int) -> None:
        """Make the content and the size of a file durable."""
        os.fdatasync(descriptor)

    def replace(source: Path, target: Path) -> None:
        """Rename a file or a directory atomically. This process must not have ``target`` open."""
        source.replace(target)

    def sync_directory(directory: Path) -> None:
        """Sync a directory, so that every rename in it survives a power failure."""
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def make_private_directory(path: Path) -> None:
        """Create a directory that only its owner can access, with its parents, unless it exists."""
        path.mkdir(mode=0o700, parents=True, exist_ok=True)

    def restrict_directory(path: Path) -> None:
        """Remove the access of other users from a directory that belongs to hasys."""
        if path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO):
            path.chmod(0o700)

    def copy_owner(source: Path, target: Path) -> None:
        """Give ``target`` the owner of ``source``."""
        status = source.stat()
        os.chown(target, status.st_uid, status.st_gid)

    @contextmanager
    def temporary_path(text: str) -> Iterator[str]:
        """Yield a path from which this process can read ``text``. On Linux this also works if the disk is full."""
        with open(syscalls.memfd_create("hasys"), "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
