"""Bring the clone of one directory up to date, in passes.

A pass copies the present state of whatever has changed, and never replays a change. It may therefore read a state that
is newer than its change set, or torn, because the next change set covers that. An original is looked for under the path
of its copy. If it has moved, its work waits until the changed names have moved the copy too.
"""

import os
import stat as modes
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import chain, islice

from hasys.directories.clone import disk_space
from hasys.directories.clone.change_set import NO_TAIL, ChangeSet, Key, key_of, kind_of
from hasys.directories.clone.descriptors import PATH_FLAGS, DirectoryCache, OpenDirectory, open_original
from hasys.directories.clone.file_copy import FileCopier, copy_attributes
from hasys.directories.clone.index import Version
from hasys.directories.clone.names import CloneNames
from hasys.directories.clone.workspace import Workspace
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import DIRECTORY, FILE, RESERVED_NAMES, SYMLINK
from hasys.directories.storage.ctime_watermark import SECOND_NS
from hasys.directories.storage.file_access_by_id import as_path
from hasys.model.directory_exclusions import EXCLUDED, child_exclusion, parse_exclusions

MAX_ENTRIES = 500_000
"""The size of a change set in the clone process. It covers writes that are scattered over 1.5 TB."""
CTIME_MARGIN_NS = SECOND_NS // 10
"""A file that has changed within this time may change again without getting another ctime."""
MAX_WAITING = 200
"""With more work than this that waits for deleted objects, their copies are deleted before the final pass."""


class _SpaceNeededError(Exception):
    """Interrupts a pass, so that the copies that were set aside can be deleted."""


class TreeCopier:
    """Updates one clone. Methods raise ``Refused``, which leaves it usable, ``OSError`` and ``sqlite3.Error``."""

    def __init__(self, workspace: Workspace, before_step: Callable[[], None]) -> None:
        """``before_step`` may interrupt a pass with an exception. The next pass then does the remaining work."""
        self.workspace, self._index, self._before_step = workspace, workspace.index, before_step
        status = os.fstat(workspace.source)
        self._root, self._device = key_of(status), status.st_dev
        root = OpenDirectory(workspace.source, parse_exclusions(workspace.exclude))
        self._originals = DirectoryCache(self._index, {self._root: root}, is_replica=True)
        self._pending = ChangeSet(MAX_ENTRIES, is_complete=False)
        self.names = CloneNames(workspace, self._root, lambda key: self._pending.add_object(key))
        self.files = FileCopier(workspace.files, workspace.has_reflinks, self._before_writing)
        self.examined = 0
        """The names and objects that the latest pass has looked at."""
        self._walk = self._walk_began = 0

    def add_changes(self, changes: ChangeSet, taken_at: int) -> None:
        """Take over the work for the next pass. ``changes`` covers all that began before the ctime ``taken_at``."""
        changes.merge(self._pending)
        self._pending = changes
        if not changes.is_complete:
            self._pending = ChangeSet(MAX_ENTRIES)
            self._walk, self._walk_began = self._index.start_walk(), taken_at
            self._index.set_version(self._root, Version(0, self._walk))
            self._index.add_unscanned(self._root)

    def run_pass(self, *, is_urgent: bool) -> None:
        """Do all the work whose originals can be found."""
        self.examined = 0
        self.names.generation += 1
        self.files.start_pass(is_urgent=is_urgent)
        has_advanced = True
        while has_advanced:
            try:
                has_advanced = self._update_names() | self._scan_directories() | self._update_objects()
            except _SpaceNeededError:
                self.names.purge()

    def drop_obsolete_work(self) -> None:
        if any(islice(self._waiting(), MAX_WAITING, None)):
            self.names.purge(keep_recent=True)

    def confirm_complete(self) -> bool:
        """Return whether a pass over a frozen replica has left no work. If it has, the next pass walks the tree."""
        self._pending.is_complete = not any(self.names.is_within(key, self._root) for key in self._waiting())
        return self._pending.is_complete

    def _waiting(self) -> Iterator[Key]:
        return chain(self._pending.names, self._pending.objects, self._index.unscanned())

    def _step(self) -> None:
        self.examined += 1
        self._before_step()

    def _before_writing(self) -> None:
        self._before_step()
        if disk_space.lacks_space_or_inodes(self.workspace.home, margin=2):
            if self.names.has_aside():
                raise _SpaceNeededError
            if disk_space.lacks_space_or_inodes(self.workspace.home):
                raise disk_space.disk_full_error(self.workspace.home_path)

    def _is_cloned(self, key: Key) -> bool:
        """Return False for an object whose changes do not matter, because it will be copied as a whole or never."""
        return self._index.get_version(key) is not None

    # ---- names

    def _update_names(self) -> bool:
        has_advanced = False
        for key, names in list(self._pending.names.items()):
            if not self._is_cloned(key):
                names.clear()
            elif (directory := self._originals.find(key)) is not None:
                self._pending.add_object(key)
                for name in list(names):
                    if self._update_name(key, directory, name, self._stat(key, directory, name)):
                        names.remove(name)
                        has_advanced = True
            if not names:
                del self._pending.names[key]
        return has_advanced

    def _scan_directories(self) -> bool:
        has_advanced = False
        for key in self._index.unscanned():
            if self._is_cloned(key):
                if (directory := self._originals.find(key)) is None:
                    continue
                self._scan(key, directory)
                has_advanced = True
            self._index.remove_unscanned(key)
        return has_advanced

    def _scan(self, parent: Key, directory: OpenDirectory) -> None:
        for name, status in self._find_differences(parent, directory):
            if not self._update_name(parent, directory, name, status):
                self._pending.add_name(parent, name)
        copy_attributes(directory.fd, self.names.open_directory(parent))
        self._pending.objects.pop(parent, None)

    def _find_differences(self, parent: Key, directory: OpenDirectory) -> Iterator[tuple[bytes, os.stat_result | None]]:
        for name, key, ctime in self._index.entries(parent):
            status = self._stat(parent, directory, name)
            if status is None or not ctime or status.st_ctime_ns != ctime or key_of(status) != key:
                yield name, status
        try:
            for _, _, _, name in fs_syscalls.read_directory(directory.fd, 0, 0):
                self._before_step()
                if name not in (b".", b"..") and self._index.look_up(parent, name) is None:
                    yield name, self._stat(parent, directory, name)
        except FileNotFoundError:  # The directory was removed.
            return

    def _stat(self, parent: Key, directory: OpenDirectory, name: bytes) -> os.stat_result | None:
        """Return the status of an entry, or None if the clone should not have it."""
        self._step()
        if parent == self._root and name in RESERVED_NAMES:
            return None
        try:
            status = os.lstat(name, dir_fd=directory.fd)
        except FileNotFoundError:
            return None
        is_directory = modes.S_ISDIR(status.st_mode)
        is_foreign = is_directory and status.st_dev != self._device  # The worker does not serve a Btrfs subvolume.
        is_excluded = child_exclusion(directory.exclusion, name, is_directory) is EXCLUDED
        return None if is_foreign or is_excluded or modes.S_ISSOCK(status.st_mode) else status

    def _update_name(self, parent: Key, directory: OpenDirectory, name: bytes, status: os.stat_result | None) -> bool:
        """Give a name the copy of its object. Return False if other directories have to move first."""
        present = self._index.look_up(parent, name)
        if present is not None and (status is None or present != key_of(status)):
            self.names.detach(parent, name, present)
        if status is None:
            return True
        key = key_of(status)
        version = self._index.get_version(key)
        if version is None:
            self._before_writing()
            self.names.create(parent, name, key)
        elif present != key:
            if kind_of(key) == DIRECTORY and self.names.is_within(parent, key):
                return False
            self.names.attach(parent, name, key)
        if version is not None and (version.walk == self._walk or 0 != version.ctime == status.st_ctime_ns):
            return True
        ctime = 0
        try:
            if kind_of(key) == DIRECTORY:
                self._index.add_unscanned(key)
            else:
                self._pending.add_object(key, 0)
                if self._copy(key, parent, directory, name) and self._is_settled(status.st_ctime_ns):
                    ctime = status.st_ctime_ns
        finally:  # An interrupted copy continues where it was.
            self._index.set_version(key, Version(ctime, self._walk))
        return True

    def _is_settled(self, ctime: int) -> bool:
        """Return whether every change that the walk may have missed gives an object another ctime than this."""
        resolution = 0 if ctime % SECOND_NS else SECOND_NS
        return ctime + resolution + CTIME_MARGIN_NS < self._walk_began

    # ---- data and attributes

    def _update_objects(self) -> bool:
        has_advanced = False
        for key in list(self._pending.objects):
            self._step()
            if not self._is_cloned(key):
                del self._pending.objects[key]
            elif kind_of(key) == DIRECTORY:
                has_advanced |= self._update_directory(key)
            else:
                has_advanced |= any(
                    (directory := self._originals.find(parent)) and self._copy(key, parent, directory, name)
                    for parent, name in self._index.names_of(key)
                )
        return has_advanced

    def _update_directory(self, key: Key) -> bool:
        if self._pending.objects[key].tail != NO_TAIL:
            self._index.add_unscanned(key)
        elif (directory := self._originals.find(key)) is not None:
            copy_attributes(directory.fd, self.names.open_directory(key))
        else:
            return False
        del self._pending.objects[key]
        return True

    def _copy(self, key: Key, parent: Key, directory: OpenDirectory, name: bytes) -> bool:
        """Copy the pending changes of anything but a directory. Return False if it no longer has this name."""
        if (source := open_original(directory.fd, name, key)) is None:
            return False
        with ExitStack() as opened:
            opened.callback(os.close, source)
            status, is_file = os.fstat(source), kind_of(key) == FILE
            if not is_file:
                link = os.readlink(b"", dir_fd=source) if kind_of(key) == SYMLINK else b""
                self.names.set_special_content(key, status.st_rdev, link)
            flags = os.O_RDWR | os.O_NOFOLLOW | os.O_NOATIME | os.O_CLOEXEC if is_file else PATH_FLAGS
            target = os.open(name, flags, dir_fd=self.names.open_directory(parent))
            opened.callback(os.close, target)
            if is_file:
                self.files.copy(source, target, status.st_size, self._pending.objects[key])
                copy_attributes(source, target)
            else:
                copy_attributes(as_path(source), as_path(target))
        del self._pending.objects[key]
        return True
