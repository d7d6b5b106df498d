"""Change the names in a clone and in its index together."""

import os
from collections.abc import Callable

from hasys.directories.clone.change_set import Key, kind_of
from hasys.directories.clone.descriptors import DirectoryCache, OpenDirectory
from hasys.directories.clone.index import Version
from hasys.directories.clone.workspace import Workspace
from hasys.directories.fs.create_remove_rename import create
from hasys.directories.fs.removal import remove_tree
from hasys.directories.fs.tree import DIRECTORY, SYMLINK

ASIDE: Key = 0
"""The directory for copies that have lost their last name. If the original was only renamed, they return from there."""
MIN_ASIDE_BYTES = 256 << 10
"""A smaller file is simply copied again."""


class CloneNames:
    """The names of one clone. All methods raise ``OSError``."""

    def __init__(self, workspace: Workspace, root: Key, on_changed: Callable[[Key], object]) -> None:
        """``on_changed`` is called with each directory whose modification time has to be restored."""
        self._index, self._on_changed = workspace.index, on_changed
        roots = {root: OpenDirectory(workspace.files), ASIDE: OpenDirectory(workspace.aside)}
        self._directories = DirectoryCache(self._index, roots, is_replica=False)
        self.generation = 0
        """Labels what is set aside from now on."""

    def open_directory(self, key: Key) -> int:
        """Return a descriptor that the caller must not keep."""
        directory = self._directories.find(key)
        assert directory is not None
        return directory.fd

    def _open_for_change(self, key: Key) -> int:
        if key != ASIDE:
            self._on_changed(key)
        return self.open_directory(key)

    def is_within(self, key: Key, directory: Key) -> bool:
        """Return whether an object is this directory, or has a name below it."""
        remaining = [key]
        while remaining and remaining[-1] != directory:
            remaining += {parent for parent, _ in self._index.names_of(remaining.pop())}
        return bool(remaining)

    def create(self, parent: Key, name: bytes, key: Key) -> None:
        """Create an object of the right type, without its contents."""
        create(self._open_for_change(parent), name, kind_of(key) << 12 | 0o700, os.makedev(0, 1), b".")
        self._index.add_name(parent, name, key)
        self._index.set_version(key, Version(0, 0))

    def attach(self, parent: Key, name: bytes, key: Key) -> None:
        """Move a directory that the clone already has to a free name, or link such a file to it."""
        old_parent, old_name = self._index.names_of(key, 1)[0]
        if kind_of(key) == DIRECTORY or old_parent == ASIDE:
            self._move(key, old_parent, old_name, parent, name)
        else:
            self._link(old_parent, old_name, parent, name)
            self._index.add_name(parent, name, key)

    def detach(self, parent: Key, name: bytes, key: Key) -> None:
        """Free a name. This takes little time, whatever the size of its object."""
        directory = self._open_for_change(parent)
        status = os.lstat(name, dir_fd=directory)
        if kind_of(key) == DIRECTORY or (status.st_nlink == 1 and status.st_size >= MIN_ASIDE_BYTES):
            self._move(key, parent, name, ASIDE, b"%d-%x" % (self.generation, key))
        else:
            os.unlink(name, dir_fd=directory)
            self._forget(parent, name, key)

    def set_special_content(self, key: Key, device: int, target: bytes) -> None:
        """Give a device its number or a symbolic link its target. That takes a new inode, under all of its names."""
        (parent, name), *others = self._index.names_of(key)
        directory = self.open_directory(parent)
        old_target = os.readlink(name, dir_fd=directory) if kind_of(key) == SYMLINK else b""
        if (os.lstat(name, dir_fd=directory).st_rdev, old_target) != (device, target):
            os.unlink(name, dir_fd=self._open_for_change(parent))
            create(directory, name, kind_of(key) << 12, device, target)
            for other_parent, other_name in others:
                os.unlink(other_name, dir_fd=self.open_directory(other_parent))
                self._link(parent, name, other_parent, other_name)

    def _link(self, old_parent: Key, old_name: bytes, parent: Key, name: bytes) -> None:
        old, new = self.open_directory(old_parent), self._open_for_change(parent)
        os.link(old_name, name, src_dir_fd=old, dst_dir_fd=new, follow_symlinks=False)

    def _move(self, key: Key, old_parent: Key, old_name: bytes, parent: Key, name: bytes) -> None:
        old, new = self._open_for_change(old_parent), self._open_for_change(parent)
        os.rename(old_name, name, src_dir_fd=old, dst_dir_fd=new)
        self._index.remove_name(old_parent, old_name)
        self._index.add_name(parent, name, key)

    def _forget(self, parent: Key, name: bytes, key: Key) -> None:
        self._index.remove_name(parent, name)
        if not self._index.names_of(key, 1):
            self._index.remove_object(key)
            self._directories.close(key)

    def has_aside(self) -> bool:
        return any(self._index.entries(ASIDE))

    def purge(self, *, keep_recent: bool = False) -> None:
        """Delete what was set aside. That is always safe, but what turns up again must then be copied again."""
        aside = self.open_directory(ASIDE)
        for name, key, _ in self._index.entries(ASIDE):
            if keep_recent and name.startswith(b"%d-" % self.generation):
                continue
            self._forget(ASIDE, name, key)
            if kind_of(key) == DIRECTORY:
                self._forget_contents(key)
                remove_tree(f"/proc/self/fd/{aside}/{name.decode()}")
            else:
                os.unlink(name, dir_fd=aside)

    def _forget_contents(self, top: Key) -> None:
        directories = [top]
        while directories:
            directory = directories.pop()
            for name, key, _ in self._index.entries(directory):
                self._forget(directory, name, key)
                if kind_of(key) == DIRECTORY:
                    directories.append(key)
