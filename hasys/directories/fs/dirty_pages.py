"""Make the kernel write back the dirty pages of a mount: those of mapped files, and in write-back mode all others.

The kernel writes a file back when it is closed or synced. The worker needs the data earlier for a few requests, and
before it stops while files are still open.
"""

import errno
import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import NamedTuple

from hasys.directories.fuse.connection import FuseConnection, notify
from hasys.directories.fuse.protocol import INVAL_INODE, NOTIFY_INVAL_INODE
from hasys.directories.storage.writeback import Executor


class Pages(NamedTuple):
    """A byte range of a file. A length of 0 reaches to the end."""

    node_id: int
    offset: int = 0
    length: int = 0


class DirtyPageFlusher:
    """Flushes files by invalidating their cached pages, which needs neither a path nor a lock of the file system.

    An invalidation waits until the event loop has answered the resulting writes, so it runs in a thread. Those writes
    may need a thread of the same pool for the write-intent log, so only one invalidation runs at a time.
    """

    def __init__(self, connection: FuseConnection, executor: Executor) -> None:
        self._connection = connection
        self._executor = executor
        self._ranges: list[Pages] = []
        self._callbacks: list[Callable[[], None]] = []
        self._is_running = False

    def flush(self, ranges: Iterable[Pages], on_done: Callable[[], None]) -> None:
        """Call ``on_done`` once the kernel has written back and dropped these pages, or the connection has ended."""
        self._ranges += ranges
        self._callbacks.append(on_done)
        if not self._is_running:
            self._start()

    def _start(self) -> None:
        ranges, callbacks, self._ranges, self._callbacks = self._ranges, self._callbacks, [], []
        self._is_running = True
        if self._connection.fd < 0:
            self._on_flushed(callbacks, None)
        else:
            job = partial(_invalidate_pages, os.dup(self._connection.fd), ranges)
            self._executor.run_in_thread(job, partial(self._on_flushed, callbacks))

    def _on_flushed(self, callbacks: Sequence[Callable[[], None]], _: None) -> None:
        for callback in callbacks:
            callback()
        self._is_running = False
        if self._callbacks:
            self._start()


def _invalidate_pages(device: int, ranges: Sequence[Pages]) -> None:
    """Invalidate the cached pages, and close ``device``. The kernel writes dirty pages back first."""
    for pages in ranges:
        try:
            notify(device, NOTIFY_INVAL_INODE, INVAL_INODE.pack(*pages))
        except OSError as error:
            if error.errno != errno.ENOENT:  # ENOENT means that the kernel has forgotten this one file.
                break
    os.close(device)
