"""Open the objects of a replica and of its clone by key, one name at a time and without following symbolic links."""

import errno
import os
from collections.abc import Mapping
from typing import NamedTuple

from hasys.directories.clone.change_set import Key, key_of, kind_of
from hasys.directories.clone.index import CloneIndex
from hasys.directories.clone.location import DIRECTORY_FLAGS
from hasys.directories.fs.tree import DIRECTORY, FILE
from hasys.model.directory_exclusions import Exclusion, child_exclusion

MAX_OPEN_DIRECTORIES = 128
PATH_FLAGS = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC


class OpenDirectory(NamedTuple):
    fd: int
    exclusion: Exclusion = None


def open_original(directory: int, name: bytes, key: Key) -> int | None:
    """Open an object of the replica, or return None if it no longer has this name. Raises ``OSError``.

    The name may belong to a FIFO or a device by now, so nothing is really opened before it is identified.
    """
    try:
        fd = os.open(name, PATH_FLAGS, dir_fd=directory)
    except OSError as error:
        if error.errno != errno.ENOENT:
            raise
        return None
    try:
        if key_of(os.fstat(fd)) != key:
            return None
        if kind_of(key) not in (FILE, DIRECTORY):
            return os.dup(fd)
        return os.open(b"/proc/self/fd/%d" % fd, os.O_RDONLY | os.O_NOATIME | os.O_CLOEXEC)
    finally:
        os.close(fd)


class DirectoryCache:
    """The recently used directories of either the replica or the clone. They stay usable when they are renamed."""

    def __init__(self, index: CloneIndex, roots: Mapping[Key, OpenDirectory], *, is_replica: bool) -> None:
        self._index, self._roots, self._is_replica = index, roots, is_replica
        self._open: dict[Key, OpenDirectory] = {}

    def find(self, key: Key) -> OpenDirectory | None:
        """Open a directory under the path that it has in the clone, or return None if it is not there.

        The descriptor is valid until ``MAX_OPEN_DIRECTORIES`` other ones have been requested.
        """
        steps = []
        while (start := self._roots.get(key) or self._open.get(key)) is None:
            if not (names := self._index.names_of(key, 1)):
                return None
            steps.append((key, names[0][1]))
            key = names[0][0]
        found = start
        while steps:
            key, name = steps.pop()
            try:
                fd = self._open_child(found.fd, name, key)
            finally:
                if found is not start:
                    os.close(found.fd)
            if fd is None:
                return None
            found = OpenDirectory(fd, child_exclusion(found.exclusion, name, True))
        if key not in self._roots:
            self._open[key] = self._open.pop(key, found)
            if len(self._open) > MAX_OPEN_DIRECTORIES:
                self.close(next(iter(self._open)))
        return found

    def _open_child(self, parent: int, name: bytes, key: Key) -> int | None:
        return open_original(parent, name, key) if self._is_replica else os.open(name, DIRECTORY_FLAGS, dir_fd=parent)

    def close(self, key: Key) -> None:
        if (directory := self._open.pop(key, None)) is not None:
            os.close(directory.fd)
