"""Flush written files to disk without missing a write-back error, and give them the primary's modification times."""

import os
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import Node, Tree
from hasys.directories.storage import selective_sync

_MAX_RETAINED_FDS = 1000
"""The number of written files that may stay open only for the next sync. Reaching it starts a sync."""


class Executor(Protocol):
    """Runs slow operations outside the event loop."""

    def run_in_thread[T](self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """See :meth:`hasys.directories.fuse.event_loop.EventLoop.run_in_thread`."""

    def fsync(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        """See :meth:`hasys.directories.fuse.event_loop.EventLoop.fsync`."""


@dataclass(slots=True)
class _Sync:
    """A sync whose result has not been reported yet."""

    on_done: Callable[[str], None]
    files: list[int]
    """Descriptors of the written files, which this sync closes."""
    is_selective: bool
    prepare: Callable[[], object]
    is_done: bool = False


class Writeback:
    """Tracks the unsynced files of one replicated directory."""

    def __init__(self, tree: Tree, executor: Executor, on_failed: Callable[[str], None]) -> None:
        self._tree = tree
        self._executor = executor
        self._on_failed = on_failed
        self._syncfs_fd = fs_syscalls.open_beneath(tree.open(tree.root), b".", os.O_RDONLY | os.O_DIRECTORY)
        """Opened before any write, so that syncfs(2) reports every write-back error on it."""
        self.written: dict[Node, int] = {}
        """The files written since the last sync, each with the modification time that it must get, or 0 to keep its
        own. Whatever changes the data of another file must call :meth:`require_full_sync`.
        """
        self._retained_fds: list[int] = []
        """Written files that stay open until the next sync, because the kernel reports an error to those that had the
        file open.
        """
        self._count_failed_fsyncs: Callable[[], int] | None = None
        """None unless syncs may be selective."""
        self._needs_full_sync = True
        self._syncs: deque[_Sync] = deque()
        self._error = ""
        """The first error of any sync. Later syncs no longer have the file that failed, so they report it too."""
        tree.on_close = self._on_close

    def enable_selective_sync(self, count_failed_fsyncs: Callable[[], int], *, is_synced: bool) -> None:
        """Sync only this directory's changes from now on, if the file system allows that.

        ``is_synced`` means that no earlier worker or other program has left unsynced data. For the callback, see
        :func:`hasys.directories.storage.selective_sync.sync`.
        """
        if selective_sync.is_supported(self._tree.device):
            self._count_failed_fsyncs, self._needs_full_sync = count_failed_fsyncs, not is_synced

    def require_full_sync(self) -> None:
        """Make the next sync cover the whole file system, because files that are not tracked may have unsynced data."""
        self._needs_full_sync = True

    def close(self) -> None:
        """Close the descriptors without syncing."""
        for fd in (self._syncfs_fd, *self._retained_fds):
            os.close(fd)

    def record_write(self, node: Node, mtime: int = 0) -> None:
        """Record a write. ``mtime`` is the time that the file must get if the write came from the primary."""
        self.written[node] = mtime

    def record_explicit_mtime(self, node: Node, mtime: int) -> None:
        """Record that a written file was given this modification time explicitly."""
        if node in self.written:
            self.written[node] = mtime

    def apply_primary_mtime(self, node: Node) -> None:
        """Replace the modification time that a local write has set with the primary's."""
        mtime = self.written.get(node, 0)
        if mtime and node.file is not None:
            self.written[node] = 0
            fs_syscalls.set_times(b"/proc/self/fd/%d" % node.file, None, mtime)

    def sync(self, on_done: Callable[[str], None], prepare: Callable[[], object] = lambda: None) -> None:
        """Start to flush all earlier changes to disk. Syncs complete in the order of the calls.

        ``prepare`` runs first in the same thread, and may change names outside the tree.
        """
        is_selective = self._count_failed_fsyncs is not None and not self._needs_full_sync
        sync = _Sync(on_done, self._retained_fds, is_selective, prepare)
        for node in list(self.written):
            self.apply_primary_mtime(node)
            if sync.is_selective and node.file is not None and node.name is not None:
                try:
                    sync.files.append(os.dup(node.file))
                except OSError:  # No descriptor is left.
                    sync.is_selective = False
        self.written.clear()
        self._retained_fds, self._needs_full_sync = [], False
        self._syncs.append(sync)
        job = partial(_call_capturing_error, partial(self._run_sync, sync))
        self._executor.run_in_thread(job, partial(self._on_synced, sync))

    def _run_sync(self, sync: _Sync) -> None:
        """Flush the changes, in a thread. Raises ``OSError``."""
        sync.prepare()
        sync.is_selective = (
            sync.is_selective
            and self._count_failed_fsyncs is not None
            and selective_sync.is_cheaper_than_syncfs(len(sync.files))
            and selective_sync.sync(self._syncfs_fd, sync.files, self._count_failed_fsyncs)
        )
        if not sync.is_selective:
            fs_syscalls.sync_file_system(self._syncfs_fd)

    def _on_synced(self, sync: _Sync, error: str) -> None:
        if sync.is_selective and not error and (error := selective_sync.take_writeback_error(sync.files)):
            self._on_failed(error)  # At once, because the application's next fsync no longer gets this error.
        if sync.files:
            self._executor.run_in_thread(partial(selective_sync.close_all, sync.files), lambda _: None)
        sync.is_done, self._error = True, self._error or error
        while self._syncs and self._syncs[0].is_done:
            self._syncs.popleft().on_done(self._error)

    def fsync(self, node: Node, data_only: bool, on_done: Callable[[str], None]) -> None:
        """Start to flush one file or directory. Its modification time is not applied for ``data_only``."""
        if not data_only:
            self.apply_primary_mtime(node)
        self._executor.fsync(self._tree.open(node), data_only, on_done)

    def _on_close(self, node: Node, fd: int) -> bool:
        """Take over the descriptor of a written file until the next sync. Return False if it can be closed now."""
        if node not in self.written:
            return False
        self.apply_primary_mtime(node)
        del self.written[node]
        if node.name is None:
            return False  # closing the descriptor deletes the file and frees its space
        self._retained_fds.append(fd)
        if len(self._retained_fds) >= _MAX_RETAINED_FDS:
            self.sync_in_background()
        return True

    def sync_in_background(self, prepare: Callable[[], object] = lambda: None) -> None:
        """Start a sync that no request waits for. An error fails the replica."""
        self.sync(lambda error: self._on_failed(error) if error else None, prepare)


def _call_capturing_error(call: Callable[[], object]) -> str:
    try:
        call()
    except OSError as error:
        return error.strerror or "failed"
    return ""
