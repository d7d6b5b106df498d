"""Walk the underlying directory in a thread, while the event loop goes on changing it."""

import errno
import os
from collections.abc import Collection, Generator
from contextlib import closing, suppress
from typing import NamedTuple

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import DIRECTORY

_UNKNOWN_KIND = 0
"""Some file systems do not store the file type in a directory entry."""
_NO_DIRECTORY_ERRNOS = {errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EXDEV}


class WalkEntry(NamedTuple):
    """One name in the tree."""

    depth: int
    """The number of directories between the start of the walk and this entry."""
    directory: int
    """A descriptor of the parent, which is valid until the next entry."""
    name: bytes
    inode: int
    may_be_directory: bool


def walk(top: int, hidden: Collection[bytes] = ()) -> Generator[WalkEntry]:
    """Yield all entries below a directory, each directly before its own entries. Raises ``OSError``.

    ``hidden`` has the names to skip in ``top`` itself. The walk holds a descriptor for each level, so its memory
    depends only on the depth, and renaming a directory that it has entered does not disturb it.
    """
    levels = [_entries(top, b".", 0)]
    try:
        while levels:
            entry = next(levels[-1], None)
            if entry is None:
                levels.pop()
            elif entry.depth or entry.name not in hidden:
                yield entry
                if entry.may_be_directory:
                    levels.append(_entries(entry.directory, entry.name, len(levels)))
    finally:
        for level in levels:
            level.close()


def _entries(parent: int, directory: bytes, depth: int) -> Generator[WalkEntry]:
    try:
        fd = fs_syscalls.open_beneath(parent, directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOATIME)
    except OSError as error:
        if error.errno in _NO_DIRECTORY_ERRNOS:
            return
        raise
    try:
        with suppress(FileNotFoundError):  # The directory has been removed.
            for inode, _, kind, name in fs_syscalls.read_directory(fd, 0, 0):
                if name not in (b".", b".."):
                    yield WalkEntry(depth, fd, name, inode, kind in (DIRECTORY, _UNKNOWN_KIND))
    finally:
        os.close(fd)


def find_inode(top: int, inode: int, hidden: Collection[bytes]) -> list[bytes]:
    """Return the names that lead to an inode, or none if the walk has not seen it. Raises ``OSError``."""
    names: list[bytes] = []
    with closing(walk(top, hidden)) as entries:
        for entry in entries:
            names[entry.depth :] = (entry.name,)
            if entry.inode == inode:
                return names
    return []
