"""Keep the excluded files of a secondary replica when the primary removes the directory that contains them.

Such files exist only on this node, so replication never deletes them. They move to the quarantine.
"""

import errno
import os
from collections.abc import Callable
from contextlib import suppress

from hasys.directories.fs.tree import METADATA_NAME, Node, Tree
from hasys.directories.storage.resync_backups import make_parents
from hasys.model.directory_exclusions import EXCLUDED, Exclusion, child_exclusion


def contains_excluded(path: bytes, exclusion: Exclusion) -> bool:
    """Return whether the object at ``path``, whose state is ``exclusion``, is excluded or contains anything that is.

    The result is True if the directory cannot be read completely.
    """
    remaining = [(path, exclusion)]
    while remaining:
        path, exclusion = remaining.pop()
        if exclusion is EXCLUDED:
            return True
        if exclusion is None:
            continue
        try:
            with os.scandir(path) as entries:
                remaining += (
                    (entry.path, child)
                    for entry in entries
                    if (child := child_exclusion(exclusion, entry.name, entry.is_dir(follow_symlinks=False)))
                )
        except OSError:
            return True
    return False


class ExcludedFileBackup:
    """Moves excluded files to a backup directory in ``.hasys``, under their original paths.

    One backup directory is used for as long as possible, so that removing a large tree makes one quarantine entry.
    """

    def __init__(self, tree: Tree) -> None:
        self.on_created: Callable[[str], None] = lambda _path: None
        """Called with the path of each new backup directory, relative to the replicated directory."""
        self._tree = tree
        self._backup = b""

    def empty_directory(self, directory: Node) -> None:
        """Move the entries of a directory to the backup if all of them are excluded. Raises ``OSError``."""
        source = b"/proc/self/fd/%d" % self._tree.open(directory)
        with os.scandir(source) as entries:
            states = {
                entry.name: child_exclusion(directory.inner, entry.name, entry.is_dir(follow_symlinks=False))
                for entry in entries
            }
        if not states or any(state is not EXCLUDED for state in states.values()):
            return
        root = b"/proc/self/fd/%d" % self._tree.open(self._tree.root)
        parent, previous = _path_of(directory), self._backup
        try:
            for name in states:
                self._move(root, os.path.join(source, name), os.path.join(parent, name))
        finally:
            if self._backup != previous:
                self.on_created(os.fsdecode(self._backup))

    def _move(self, root: bytes, source: bytes, original_path: bytes) -> None:
        if self._backup:
            with suppress(OSError):  # The backup was deleted, or already has this path.
                return _move_below(os.path.join(root, self._backup), source, original_path)
        backup = b"%s/kept-excluded-%s" % (METADATA_NAME, os.urandom(4).hex().encode())
        os.mkdir(os.path.join(root, backup), 0o700)
        self._backup = backup
        return _move_below(os.path.join(root, backup), source, original_path)


def _move_below(top: bytes, source: bytes, relative_path: bytes) -> None:
    make_parents(top, relative_path)
    target = os.path.join(top, relative_path)
    if os.path.lexists(target):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
    os.rename(source, target)


def _path_of(directory: Node) -> bytes:
    names = []
    while directory.parent is not None and directory.name is not None:
        names.append(directory.name)
        directory = directory.parent
    return b"/".join(reversed(names))
