"""The staging directory of a replica, ``.hasys/aside``, and the backups that are made from it.

At the end of a resync, the staged objects are either deleted or preserved for the administrator. Preserved objects get
their original paths back below a backup directory, because users look for a file by a path such as
``orders/invoice.pdf``.
"""

import errno
import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.removal import remove_tree
from hasys.directories.fs.tree import DIRECTORY, ID_XATTR, METADATA_NAME, Node, Tree
from hasys.directories.protocol.changes import STAGING
from hasys.directories.storage import shared_inodes
from hasys.directories.storage.writeback import Executor

_TRASH_PREFIX = "gone"
"""The name prefix of entries that are waiting to be deleted."""
_SPARE = "spare"
"""An empty directory that replaces ``aside`` when that becomes a backup. A full disk has no space to create one."""
_MAX_INLINE_PATHS = 100
"""A backup with more objects gets its layout in a thread, because the application already waits for this replica."""
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY


class StagingDirectory:
    """The directory in which a resync keeps the displaced files of one replicated directory.

    At the end of the resync, they are either deleted or preserved as a backup.
    """

    def __init__(self, tree: Tree, executor: Executor, run_and_sync: Callable[[Callable[[], None]], None]) -> None:
        """Open the directory. ``run_and_sync`` runs a job in a thread, and delays later syncs until it is on disk."""
        self._run_and_sync = run_and_sync
        self._tree = tree
        self._executor = executor
        self._open()
        self._empty_trash()

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.discard`."""
        staging, discarded, token = self._tree.ids[STAGING], [], os.urandom(4).hex()
        metadata_fd = fs_syscalls.open_beneath(_fd(self._tree.root), METADATA_NAME, os.O_RDONLY | os.O_DIRECTORY)
        for number, name in enumerate(names):
            with suppress(OSError):
                node, _ = self._tree.lookup(staging, name)
                is_used = node.refs or node.lookups
                self._tree.drop_if_unused(node)
                if not is_used:
                    os.rename(
                        name, f"{_TRASH_PREFIX}-{token}-{number}", src_dir_fd=_fd(staging), dst_dir_fd=metadata_fd
                    )
                    discarded.append(name)
        os.close(metadata_fd)
        self._empty_trash()
        return discarded

    def clear(self, backup_label: str, original_paths: Mapping[bytes, bytes]) -> Sequence[str]:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.clear_staging`."""
        staging, backups = self._tree.ids[STAGING], list[str]()
        if not os.listdir(_fd(staging)):
            return backups
        if backup_label:
            self.create_spare_backup_directory()
        self._tree.record_subtree_removed(staging)
        name = f"{'kept' if backup_label else _TRASH_PREFIX}-{backup_label}-{os.urandom(4).hex()}"
        metadata_fd = fs_syscalls.open_beneath(_fd(self._tree.root), METADATA_NAME, _DIRECTORY_FLAGS)
        try:
            os.rename("aside", name, src_dir_fd=metadata_fd, dst_dir_fd=metadata_fd)
            with suppress(FileNotFoundError):
                os.rename(_SPARE, "aside", src_dir_fd=metadata_fd, dst_dir_fd=metadata_fd)
            if backup_label:
                is_large = len(original_paths) > _MAX_INLINE_PATHS
                backups = restore_backup_layout(metadata_fd, name, {} if is_large else original_paths)
                os.fsync(metadata_fd)  # the quarantine is about to refer to this name
                self._run_and_sync(partial(self._complete_backup, name, dict(original_paths) if is_large else {}))
        finally:
            os.close(metadata_fd)
        self._tree.unref(staging)
        try:
            self._open()
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            self._delete_paths(self._trash_paths())  # free space now; this deletion cannot run in the background
            self._open()
        self._empty_trash()
        return backups

    def _complete_backup(self, backup_name: str, original_paths: Mapping[bytes, bytes]) -> None:
        with suppress(OSError):  # The objects then keep their numbered names.
            metadata_fd = os.open(self._metadata_path(""), _DIRECTORY_FLAGS)
            restore_backup_layout(metadata_fd, backup_name, original_paths)
            os.close(metadata_fd)
        with suppress(OSError):  # The registration of the backup tries again, and reports the error.
            shared_inodes.separate(os.fsencode(self._metadata_path(backup_name)))

    def create_spare_backup_directory(self) -> None:
        """Create the spare directory that lets a backup be made on a full disk, if it is missing.

        Raises ``OSError``.
        """
        with suppress(FileExistsError):
            os.mkdir(self._metadata_path(_SPARE), 0o700)

    def has_backup(self, directory: str) -> bool:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.has_backup`."""
        return os.path.isdir(self._metadata_path(os.path.basename(directory)))

    def _empty_trash(self) -> None:
        """Delete discarded objects in a thread, including those that an earlier process left."""
        if paths := self._trash_paths():
            self._executor.run_in_thread(lambda: self._delete_paths(paths), lambda _: None)

    def _trash_paths(self) -> Sequence[str]:
        return [
            self._metadata_path(name) for name in os.listdir(self._metadata_path("")) if name.startswith(_TRASH_PREFIX)
        ]

    def _metadata_path(self, name: str) -> str:
        return f"/proc/self/fd/{_fd(self._tree.root)}/{METADATA_NAME.decode()}/{name}"

    @staticmethod
    def _delete_paths(paths: Sequence[str]) -> None:
        for path in paths:
            with suppress(OSError):
                os.unlink(path)
                continue
            with suppress(OSError):
                remove_tree(path)

    def _open(self) -> None:
        root = _fd(self._tree.root)
        for name in (METADATA_NAME, METADATA_NAME + b"/aside"):
            with suppress(FileExistsError):
                os.mkdir(name, 0o700, dir_fd=root)
        with suppress(OSError):  # retried when the spare directory is needed
            self.create_spare_backup_directory()
        fd = fs_syscalls.open_beneath(root, METADATA_NAME + b"/aside", os.O_RDONLY | os.O_DIRECTORY)
        node = Node(os.fstat(fd).st_ino, DIRECTORY, None, b"", None)
        node.file, node.id, node.refs = fd, STAGING, 1
        self._tree.nodes[node.inode] = self._tree.ids[STAGING] = node


def restore_backup_layout(metadata_fd: int, backup_name: str, original_paths: Mapping[bytes, bytes]) -> list[str]:
    """Move the objects in a backup directory to their original paths below it.

    ``original_paths`` is keyed by their current names. An object whose path is unknown or in use stays where it is.
    Returns a list with the path of the backup directory, relative to the replicated directory.
    """
    backup_path = b"/proc/self/fd/%d/%s" % (metadata_fd, backup_name.encode())
    for name, path in original_paths.items():
        target = os.path.join(backup_path, path)
        _remove_id(os.path.join(backup_path, name))
        with suppress(OSError):
            make_parents(backup_path, path)
            if not os.path.lexists(target):
                os.rename(os.path.join(backup_path, name), target)
    return [f"{METADATA_NAME.decode()}/{backup_name}"]


def _remove_id(path: bytes) -> None:
    """Take the ID from a preserved file. Its replacement has the same one, and a user may move the file back."""
    with suppress(OSError):
        if os.lstat(path).st_nlink == 1:  # Another name may still be in the replica.
            os.removexattr(path, ID_XATTR, follow_symlinks=False)


def make_parents(top: bytes, path: bytes) -> None:
    """Create the directories that lead to ``path``.

    Raises ``OSError`` instead of following a preserved symbolic link.
    """
    for name in path.split(b"/")[:-1]:
        top = os.path.join(top, name)
        with suppress(FileExistsError):
            os.mkdir(top, 0o700)
        if os.path.islink(top):
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))


def _fd(node: Node) -> int:
    assert node.file is not None
    return node.file
