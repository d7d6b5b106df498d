"""The search for the objects of a replicated directory that may have changed without a write-intent record.

These *suspects* either have a ctime that another program may have caused, or were excluded until now.
"""

import os
import sys
import threading
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from stat import S_ISDIR

from hasys.directories.control_protocol import Directory
from hasys.directories.fs.tree import RESERVED_NAMES
from hasys.directories.fs.virtual_root import root_id
from hasys.directories.paths import METADATA_DIR
from hasys.directories.protocol import unlogged_changes
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.directories.storage.duplicate_ids import read_id
from hasys.directories.storage.incarnation import birth_time
from hasys.directories.storage.inode_tables.search import find_inodes
from hasys.directories.storage.offline_change_scan import Cutoff, Finding
from hasys.directories.storage.parallel_walk import FileFilter, TreeWalk, read_names
from hasys.model.directory_exclusions import EXCLUDED, Excluded, Exclusion, child_exclusion, parse_exclusions

MAX_SUSPECTS = 100_000
"""With more suspects than this, the whole directory is recorded instead."""
MIN_FILES_FOR_TABLES = 2000
TABLE_SPEEDUP = 100
"""The inode tables are read for a directory that has more than one in this many inodes of its file system."""
_MAX_PATH_BYTES = 500
"""The length at which a path is cut off in a message."""


@dataclass(slots=True)
class _Entry:
    """A file or directory that the walk has reached."""

    parent: _Entry | None
    name: bytes
    exclusion: Exclusion
    former_exclusion: Exclusion
    """Its state under the former and the present exclusions together."""
    id: ObjectId = b""
    """Empty if it has none."""
    is_changed: bool = False
    may_have_moved: bool = False
    """Whether it may have been moved here, alone or with a directory above it."""

    def lineage(self) -> list[_Entry]:
        """Return the entries from the root to this one."""
        entries = [self]
        while entries[-1].parent is not None:
            entries.append(entries[-1].parent)
        return entries[::-1]


class _WalkEndedError(Exception):
    """Ends a walk early."""


class Inspection:
    """Inspects one replicated directory. It reads no file contents, and changes nothing."""

    def __init__(
        self, directory: Directory, root: int, formerly_excluded: Collection[str], cutoff: Cutoff | None
    ) -> None:
        """Prepare the inspection of a directory that is open as ``root``.

        Without a ``cutoff``, no other program can have written to it.
        """
        self.examined = 0
        """The number of inodes and names that have been examined so far."""
        self.finding: Finding | None = None
        """The most relevant change by another program."""
        self._directory, self._root, self._cutoff = directory, root, cutoff
        self._birth_time = birth_time(root, METADATA_DIR)
        self._top = _Entry(
            None,
            directory.name.encode(),
            parse_exclusions(directory.exclude),
            parse_exclusions({*directory.exclude, *formerly_excluded}),
            root_id(directory.name),
        )
        self._lock = threading.Lock()
        self._records: dict[ObjectId, IntentRecord] = {}
        self._suspect_count = 0
        self._suspect_inodes: set[int] = set()
        """The suspects that have an ID."""
        self._has_arrivals = False
        self._wanted: FileFilter | None = None
        """Selects the files that may have changed. None if there are none."""
        self._limit = sys.maxsize

    def run(self) -> Collection[IntentRecord]:
        """Return the write-intent records that cover all suspects. Raises ``OSError``."""
        if self._cutoff is None:
            self._walk()
        else:
            self._check_ctime(self._top, os.fstat(self._root))
            self._wanted = FileFilter.from_ranges(self._cutoff.periods)
            # Only a walk shows whether the directory is large enough for the tables to be faster.
            usage = os.fstatvfs(self._root)
            if not self._walk(max(MIN_FILES_FOR_TABLES, (usage.f_files - usage.f_ffree) // TABLE_SPEEDUP)):
                self._search_inode_tables(self._cutoff)
                self._walk()
        if self._suspect_count > MAX_SUSPECTS:
            return unlogged_changes.tree_records(self._top.id, self._top.name)
        return self._records.values()

    @property
    def may_have_duplicate_ids(self) -> bool:
        """Whether a suspect may have brought an ID into the replica."""
        return self._has_arrivals or self._suspect_count > MAX_SUSPECTS

    def is_suspect(self, inode: int) -> bool:
        """Return whether the records cover an object that has an ID."""
        return inode in self._suspect_inodes or self._suspect_count > MAX_SUSPECTS

    def _search_inode_tables(self, cutoff: Cutoff) -> None:
        """Find out which inodes have changed, so that the walk needs only names, or is not needed at all."""
        inodes = find_inodes(self._root, cutoff.periods, self._add_progress)
        if inodes is None:
            return
        inodes.discard(os.fstat(self._root).st_ino)
        metadata = f"/proc/self/fd/{self._root}/{METADATA_DIR}"
        with suppress(FileNotFoundError):
            for name in (".", *os.listdir(metadata)):
                status = os.lstat(f"{metadata}/{name}")
                if S_ISDIR(status.st_mode) or status.st_nlink == 1:
                    inodes.discard(status.st_ino)
        self._wanted = FileFilter.from_ranges(((inode, inode) for inode in inodes), by_inode=True) if inodes else None

    def _add_progress(self, count: int) -> None:
        with self._lock:
            self.examined += count

    def _walk(self, limit: int = sys.maxsize) -> bool:
        """Walk the tree. Return False if the walk ended early, at ``limit`` names or because the result is certain."""
        self._limit, self._suspect_count = limit, 0
        if self._top.is_changed:
            self._add_suspect(self._top)
        try:
            TreeWalk(self._visit).run(self._root, self._top)
        except _WalkEndedError:
            return False
        return True

    def _visit(self, fd: int, directory: _Entry) -> Iterator[tuple[bytes, _Entry]]:
        needs_all = directory.may_have_moved or directory.exclusion != directory.former_exclusion
        if not needs_all and self._wanted is None:
            return
        for count, names in read_names(fd, None if needs_all else self._wanted):
            self._add_progress(count)
            has_best_finding = self._wanted is None or (self.finding and all(self.finding.relevance_sort_key))
            if self.examined > self._limit or (self._suspect_count > MAX_SUSPECTS and has_best_finding):
                raise _WalkEndedError
            for name in names:
                is_reserved = directory is self._top and name in RESERVED_NAMES
                if not is_reserved and (subdirectory := self._examine(fd, directory, name)):
                    yield name, subdirectory

    def _examine(self, fd: int, directory: _Entry, name: bytes) -> _Entry | None:
        """Examine an entry of a directory, and return it if the walk has to enter it."""
        status = os.lstat(name, dir_fd=fd)
        is_directory = S_ISDIR(status.st_mode)
        entry = _Entry(
            directory,
            name,
            child_exclusion(directory.exclusion, name, is_directory),
            child_exclusion(directory.former_exclusion, name, is_directory),
        )
        if entry.exclusion is EXCLUDED:
            return None
        was_excluded = isinstance(entry.former_exclusion, Excluded)
        if not was_excluded:
            self._check_ctime(entry, status)
        # Moving a directory into the replica changes its ctime and that of its new parent, but not those below it.
        entry.may_have_moved = directory.may_have_moved or (directory.is_changed and entry.is_changed)
        is_revealed = was_excluded and entry.former_exclusion is not entry.exclusion
        is_suspect = entry.is_changed or entry.may_have_moved or is_revealed
        if is_suspect or is_directory:
            # None is assigned here, because an object without an ID may adopt the primary's.
            entry.id = read_id(b"/proc/self/fd/%d/%s" % (fd, name), status.st_ino, self._birth_time)
        if is_suspect:
            self._add_suspect(entry)
            if entry.id and self._suspect_count <= MAX_SUSPECTS:
                self._suspect_inodes.add(status.st_ino)
            if entry.id and (entry.may_have_moved or is_revealed):
                self._has_arrivals = True
        return entry if is_directory and not isinstance(entry.exclusion, Excluded) else None

    def _check_ctime(self, entry: _Entry, status: os.stat_result) -> None:
        if self._cutoff is None or not self._cutoff.may_be_external_change(status.st_ctime_ns):
            return
        entry.is_changed, rank = True, (status.st_ctime_ns > self._cutoff.certain, not S_ISDIR(status.st_mode))
        with self._lock:
            if self.finding is None or rank > self.finding.relevance_sort_key:
                path = b"/".join((os.fsencode(self._directory.path), *(item.name for item in entry.lineage()[1:])))
                self.finding = Finding(path[:_MAX_PATH_BYTES].decode(errors="replace"), *rank)

    def _add_suspect(self, entry: _Entry) -> None:
        """Record an object, and also its directory unless the other replicas know the object under this name."""
        with self._lock:
            self._suspect_count += 1
            if self._suspect_count > MAX_SUSPECTS:
                return
            known = [item for item in entry.lineage() if item.id]
            for _ in range(2 if entry.id and entry.former_exclusion is EXCLUDED else 1):
                item = known.pop()
                if item.id not in self._records:
                    ancestors = tuple(ancestor.id for ancestor in known)
                    self._records[item.id] = unlogged_changes.object_record(item.id, ancestors, item.name)
