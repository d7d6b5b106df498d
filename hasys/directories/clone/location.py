"""Where clones are stored, and how the one that backups keep is removed.

Whoever uses or removes a clone holds the lock on its workspace. To reclaim a clone that is in use, remove ``WANTED``.
"""

import fcntl
import os
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.removal import remove_tree
from hasys.directories.paths import BACKUP_WORKSPACE
from hasys.directories.storage import bind_mounts, standby_read_only_mount

BACKUP_SUBDIR = f"{BACKUP_WORKSPACE}/files"
WANTED = "wanted"
"""A clone process gives up when this file disappears from its workspace."""
COMPLETE = "complete"
"""This file exists only while the clone and its index agree on disk."""
DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def run_uncovered[T](path: str, job: Callable[[], T]) -> T:
    """Run a function for which ``path`` is the directory on disk, and not the view or the worker's file system."""

    def run() -> T:
        bind_mounts.stop_propagation()
        standby_read_only_mount.unmount_in_namespace(path)
        return job()

    return bind_mounts.in_temporary_namespace(run)


def invalidate(workspace: int) -> None:
    """Durably mark a clone as unusable, before anything in it changes. Raises ``OSError``."""
    with suppress(FileNotFoundError):
        os.unlink(COMPLETE, dir_fd=workspace)
        os.fsync(workspace)


def remove_backup_clone(root: int, *, force: bool) -> None:
    """Remove the clone of an open directory, if that is possible.

    With ``force``, a backup that uses it is aborted and waited for. Otherwise such a clone stays.
    """
    with suppress(OSError):
        workspace = fs_syscalls.open_beneath(root, BACKUP_WORKSPACE.encode(), DIRECTORY_FLAGS)
        try:
            if force:
                with suppress(FileNotFoundError):
                    os.unlink(WANTED, dir_fd=workspace)
            fcntl.flock(workspace, fcntl.LOCK_EX | (0 if force else fcntl.LOCK_NB))
            if os.fstat(workspace).st_nlink:
                invalidate(workspace)
                remove_tree(f"/proc/self/fd/{root}/{BACKUP_WORKSPACE}")
        finally:
            os.close(workspace)


def remove_clones(paths: Iterable[str], force: bool = True) -> None:
    """Call :func:`remove_backup_clone` for directories whose clones no worker looks after."""
    for path in paths:
        with suppress(OSError):
            if standby_read_only_mount.is_write_protected(path) or os.path.isdir(f"{path}/{BACKUP_WORKSPACE}"):
                root = run_uncovered(path, partial(os.open, path, DIRECTORY_FLAGS))
                try:
                    remove_backup_clone(root, force=force)
                finally:
                    os.close(root)


def start_removing_clones(paths: Iterable[str], *, force: bool = True) -> None:
    """Do the same in a thread, because a large clone must not delay a stop."""
    threading.Thread(target=remove_clones, args=(tuple(paths), force), name="clones", daemon=True).start()
