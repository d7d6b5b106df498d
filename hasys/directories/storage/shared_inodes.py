"""Give each file in a backup directory an inode of its own.

A resync preserves a name or a whole directory by renaming it, although its files may have other names in the replica.
Such a file would change with every later write, and its link count would be higher than on the other replicas.
"""

import errno
import fcntl
import os
import stat as modes
import threading
from collections.abc import Sequence
from contextlib import suppress

from hasys.directories.clone.disk_space import RESERVED_BYTES, RESERVED_FRACTION
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.create_remove_rename import create
from hasys.directories.protocol.sparse import nonzero_page_runs
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES
from hasys.linux.file_attributes import copy_attributes, read_xattrs

_COPY, _LINK = b"separating", b"separating-link"
"""The temporary names, next to the backup directory."""
_COPY_ATTEMPTS = 3
"""A file that keeps changing is copied as it is. Those changes are replicated, so they exist on the other nodes."""
_FICLONE = 0x40049409
_lock = threading.Lock()


def separate(backup: bytes) -> None:
    """Replace each file below ``backup`` that also has a name elsewhere with a copy. Call this in a thread.

    Hard links within the backup stay. A file that cannot be copied stays too, and its ``OSError`` is raised at the end.
    """
    errors, workspace = [], os.path.dirname(backup)
    copy, link = os.path.join(workspace, _COPY), os.path.join(workspace, _LINK)
    with _lock:
        _remove(copy, link)
        for names in _find_hard_links(backup):
            try:
                with suppress(FileNotFoundError):  # The administrator is deleting the backup.
                    _separate_file(names, copy, link)
            except OSError as error:
                errors.append(error)
    if errors:
        raise errors[0]


def _find_hard_links(top: bytes) -> list[list[bytes]]:
    """Return the paths of each file below ``top`` that has several names."""
    found: dict[int, list[bytes]] = {}
    remaining = [top]
    while remaining:
        # A path may be too long, or may have been deleted.
        with suppress(OSError), os.scandir(remaining.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    remaining.append(entry.path)
                elif entry.stat(follow_symlinks=False).st_nlink > 1:
                    found.setdefault(entry.inode(), []).append(entry.path)
    return list(found.values())


def _separate_file(names: Sequence[bytes], copy: bytes, link: bytes) -> None:
    if os.lstat(names[0]).st_nlink <= len(names):
        return
    try:
        for _ in range(_COPY_ATTEMPTS):
            _remove(copy)
            if _copy(names[0], copy):
                break
        for name in names:
            parent = os.lstat(os.path.dirname(name))
            os.link(copy, link, follow_symlinks=False)
            os.rename(link, name)
            os.utime(os.path.dirname(name), ns=(parent.st_atime_ns, parent.st_mtime_ns))
    finally:
        _remove(copy, link)


def _copy(source: bytes, target: bytes) -> bool:
    """Copy a file durably, and return whether it stayed unchanged meanwhile."""
    status = os.lstat(source)
    directory = os.open(os.path.dirname(target), os.O_RDONLY | os.O_DIRECTORY)
    try:
        link_target = os.readlink(source) if modes.S_ISLNK(status.st_mode) else b""
        create(directory, os.path.basename(target), modes.S_IFMT(status.st_mode) | 0o600, status.st_rdev, link_target)
    finally:
        os.close(directory)
    xattrs = read_xattrs(source, follow_symlinks=False)
    if not modes.S_ISREG(status.st_mode):
        copy_attributes(status, xattrs, target, follow_symlinks=False)
        return True
    with open(os.open(source, os.O_RDONLY | os.O_NOFOLLOW), "rb") as original, open(target, "r+b") as copy:
        try:
            fcntl.ioctl(copy, _FICLONE, original.fileno())
        except OSError:  # The file system has no reflinks.
            _copy_data(original.fileno(), copy.fileno(), status)
        copy_attributes(status, xattrs, copy.fileno())
        os.fsync(copy.fileno())
        return os.fstat(original.fileno()).st_ctime_ns == status.st_ctime_ns


def _copy_data(source: int, target: int, status: os.stat_result) -> None:
    disk = os.fstatvfs(target)
    reserve = min(disk.f_blocks * disk.f_frsize * RESERVED_FRACTION, RESERVED_BYTES)
    if status.st_blocks * 512 + reserve > disk.f_bavail * disk.f_frsize:  # The application needs the rest.
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    offset = 0
    while (offset := fs_syscalls.seek_data(source, offset)) < status.st_size:
        for start, run in nonzero_page_runs(os.pread(source, BLOCK_BYTES, offset)):
            fs_syscalls.write_all(target, run, offset + start)
        offset += BLOCK_BYTES
    os.ftruncate(target, status.st_size)


def _remove(*paths: bytes) -> None:
    for path in paths:
        with suppress(FileNotFoundError):
            os.unlink(path)
