"""Flush written files to disk without missing a write-back error, and give them the primary's modification times."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Protocol, TypeVar

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import Node, Tree

T = TypeVar("T")
_MAX_RETAINED_FDS = 1000
"""The number of written files that may stay open only for the next sync. Reaching it starts a sync."""


class Executor(Protocol):
    """Runs slow operations outside the event loop."""

    def run_in_thread(self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """See :meth:`hasys.directories.fuse.event_loop.EventLoop.run_in_thread`."""

    def fsync(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        """See :meth:`hasys.directories.fuse.event_loop.EventLoop.fsync`."""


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
        own.
        """
        self._retained_fds: list[int] = []
        """Written files that stay open until the next sync, because the kernel reports an error to those that had the
        file open.
        """
        tree.on_close = self._on_close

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

    def sync(self, on_done: Callable[[str], None]) -> None:
        """Start to flush all earlier changes to disk."""
        for node in list(self.written):
            self.apply_primary_mtime(node)
        self.written.clear()
        retained, self._retained_fds = self._retained_fds, []

        def job() -> str:
            error = _call_capturing_error(lambda: fs_syscalls.sync_file_system(self._syncfs_fd))
            for fd in retained:
                os.close(fd)
            return error

        self._executor.run_in_thread(job, on_done)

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

    def sync_in_background(self) -> None:
        """Start a sync that no request waits for. An error fails the replica."""
        self.sync(lambda error: self._on_failed(error) if error else None)


def _call_capturing_error(call: Callable[[], object]) -> str:
    try:
        call()
    except OSError as error:
        return error.strerror or "failed"
    return ""
