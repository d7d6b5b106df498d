"""From the page cache to the disk, so that no error on the way is missed, and files have the times of the writer."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Protocol, TypeVar

from hasys.directories import kernel
from hasys.directories.tree import Node, Tree

T = TypeVar("T")
_MAX_RETAINED_FDS = 1000
"""Written files that stay open for the next sync's sake alone; so many make one."""


class Executor(Protocol):
    """Where what takes long is done."""

    def run_in_thread(self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """As :meth:`hasys.fuse.loop.EventLoop.run_in_thread`."""

    def fsync(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        """As :meth:`hasys.fuse.loop.EventLoop.fsync`."""


class Writeback:
    """Of one directory."""

    def __init__(self, tree: Tree, executor: Executor, on_failed: Callable[[str], None]) -> None:
        self._tree = tree
        self._executor = executor
        self._on_failed = on_failed
        self._syncfs_fd = kernel.open_beneath(tree.open(tree.root), b".", os.O_RDONLY | os.O_DIRECTORY)
        """Opened first, so that it hears of each error of writing back."""
        self.written: dict[Node, int] = {}
        """Files that were written since the last sync, and the time that each is to have (0: its own)."""
        self._retained_fds: list[int] = []
        """Descriptors of written files that were to be closed: the kernel tells an error to whoever had it open."""
        tree.on_close = self._on_close

    def close(self) -> None:
        """Without a sync."""
        for fd in (self._syncfs_fd, *self._retained_fds):
            os.close(fd)

    def wrote(self, node: Node, mtime: int = 0) -> None:
        """``mtime``: that it is to have, if another node wrote it first."""
        self.written[node] = mtime

    def update_mtime(self, node: Node, mtime: int) -> None:
        """It was given this time."""
        if node in self.written:
            self.written[node] = mtime

    def apply_mtime(self, node: Node) -> None:
        """Written here, it has the time of this node's clock: it gets the writer's."""
        mtime = self.written.get(node, 0)
        if mtime and node.file is not None:
            self.written[node] = 0
            kernel.set_times(b"/proc/self/fd/%d" % node.file, None, mtime)

    def sync(self, on_done: Callable[[str], None]) -> None:
        """Everything that was done so far."""
        for node in list(self.written):
            self.apply_mtime(node)
        self.written.clear()
        retained, self._retained_fds = self._retained_fds, []

        def job() -> str:
            error = _error_of(lambda: kernel.sync_file_system(self._syncfs_fd))
            for fd in retained:
                os.close(fd)
            return error

        self._executor.run_in_thread(job, on_done)

    def fsync(self, node: Node, data_only: bool, on_done: Callable[[str], None]) -> None:
        """One file or directory. Its times are not data."""
        if not data_only:
            self.apply_mtime(node)
        self._executor.fsync(self._tree.open(node), data_only, on_done)

    def _on_close(self, node: Node, fd: int) -> bool:
        if node not in self.written:
            return False
        self.apply_mtime(node)
        del self.written[node]
        if node.name is None:
            return False  # it ends with this descriptor, and its room is free again
        self._retained_fds.append(fd)
        if len(self._retained_fds) >= _MAX_RETAINED_FDS:
            self.sync_in_background()
        return True

    def sync_in_background(self) -> None:
        """By the way: nobody waits for it."""
        self.sync(lambda error: self._on_failed(error) if error else None)


def _error_of(call: Callable[[], object]) -> str:
    try:
        call()
    except OSError as error:
        return error.strerror or "failed"
    return ""
