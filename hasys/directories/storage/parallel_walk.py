"""Walk a directory tree in parallel, and pass over the uninteresting files without any work in Python.

The walk uses descriptors and no recursion, because a tree can be deeper than any path or stack allows.
"""

import os
import threading
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

from hasys.directories import native
from hasys.directories.storage.scan_threads import run_tasks

_OPEN_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_NAMES_PER_PART = 1024


@dataclass(frozen=True, slots=True)
class FileFilter:
    """Selects files by their ctimes, or by their inode numbers, which a directory listing already contains."""

    ranges: bytes
    by_inode: bool

    @staticmethod
    def from_ranges(ranges: Iterable[tuple[int, int]], *, by_inode: bool = False) -> FileFilter:
        """Build a filter from the first and the last value of each range."""
        merged = array("q")
        for first, last in sorted(ranges):
            if merged and first <= merged[-1] + 1:
                merged[-1] = max(merged[-1], last)
            elif first <= last:
                merged.extend((first, last))
        return FileFilter(merged.tobytes(), by_inode)


def read_names(directory: int, wanted: FileFilter | None) -> Iterator[tuple[int, Sequence[bytes]]]:
    """Read a directory in parts, and yield the number of entries in each and the selected names.

    These include all subdirectories and all ``wanted`` files. Without the native extension, all names are selected.
    """
    if wanted is None or native.DISABLED_REASON:
        with os.scandir(directory) as entries:
            while names := [os.fsencode(entry.name) for entry in islice(entries, _NAMES_PER_PART)]:
                yield len(names), names
    else:
        while (part := native.extension.select_names(directory, wanted.ranges, wanted.by_inode))[0]:
            yield part


class TreeWalk[S]:
    """Visits directories. ``S`` is what the visitor knows about a directory."""

    def __init__(self, visit: Callable[[int, S], Iterable[tuple[bytes, S]]]) -> None:
        """``visit`` receives an open directory, and returns the subdirectories to visit. It runs in several threads."""
        self._visit = visit
        self._lock = threading.Lock()
        self._users: dict[int, int] = {}
        """For each open directory, the number of visits that still need it."""

    def run(self, root: int, state: S) -> None:
        """Walk the tree below an open directory. Raises ``OSError``, and whatever the visitor raises."""
        root = os.dup(root)
        self._users[root] = 1
        try:
            run_tasks([(root, b".", state)], self._enter)
        finally:
            while self._users:
                os.close(self._users.popitem()[0])

    def _enter(self, task: tuple[int, bytes, S]) -> list[tuple[int, bytes, S]]:
        parent, name, state = task
        # An update of the access time would write the inode of every directory.
        directory = os.open(name, _OPEN_FLAGS | os.O_NOATIME, dir_fd=parent)
        self._add_users(directory, 1)
        self._add_users(parent, -1)
        children = [(directory, *child) for child in self._visit(directory, state)]
        self._add_users(directory, len(children) - 1)
        return children

    def _add_users(self, directory: int, count: int) -> None:
        with self._lock:
            if users := self._users.pop(directory, 0) + count:
                self._users[directory] = users
        if not users:
            os.close(directory)
