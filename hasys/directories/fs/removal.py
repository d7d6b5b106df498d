"""Delete a tree of files that other users can change."""

import errno
import os
from contextlib import suppress

from hasys.directories.fs import syscalls as fs_syscalls

_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY


def remove_tree(path: str) -> None:
    """Delete a directory of any depth, with one descriptor and without recursion. Raises ``OSError``.

    Symbolic links are not followed, and other file systems are not entered.
    """
    fd = os.open(path, _DIRECTORY_FLAGS | os.O_NOFOLLOW)
    try:
        names = os.listdir(fd)
        parents: list[tuple[int, str, list[str]]] = []  # the inode, the entry that was entered, and the entries left
        while names or parents:
            if names:
                name = names.pop()
                if (child := _unlink_file_or_open_directory(fd, name)) is not None:
                    parent_fd, fd = fd, child
                    parents.append((os.fstat(parent_fd).st_ino, name, names))
                    os.close(parent_fd)
                    names = os.listdir(fd)
                continue
            inode, name, names = parents.pop()
            child_fd, fd = fd, os.open("..", _DIRECTORY_FLAGS, dir_fd=fd)
            os.close(child_fd)
            if os.fstat(fd).st_ino != inode:
                raise OSError(errno.ESTALE, "the directory was moved while it was being deleted")
            with suppress(OSError):
                os.rmdir(name, dir_fd=fd)
    finally:
        os.close(fd)
    os.rmdir(path)


def _unlink_file_or_open_directory(directory: int, name: str) -> int | None:
    """Delete a file, or open a subdirectory. Errors are ignored, so that the other entries still free their space."""
    with suppress(OSError):
        try:
            os.unlink(name, dir_fd=directory)
        except IsADirectoryError:
            return fs_syscalls.open_beneath(directory, os.fsencode(name), _DIRECTORY_FLAGS)
    return None
