"""What the readers of inode tables have in common."""

from collections.abc import Callable
from enum import IntEnum

from hasys.directories.storage.parallel_walk import FileFilter

type Selection = tuple[int, dict[int, int]]
"""The number of inodes that were read, and the ctimes of the selected ones by inode number."""
type Part = Callable[[FileFilter], Selection]
"""Reads a part of the tables. Several parts are read at once."""


class RecordFormat(IntEnum):
    """The structures that the native extension can search."""

    EXT4_INODE = 0
    XFS_BULKSTAT = 1
    XFS_DINODE = 2


class UnusableTablesError(OSError):
    """The tables cannot be read in this way, so a slower method has to be used."""
