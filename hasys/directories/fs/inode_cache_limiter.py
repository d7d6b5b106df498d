"""Limit the worker's memory use. The worker has to keep a node for every file that the kernel has cached."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice

from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import DIRECTORY, Node
from hasys.directories.fuse.connection import notify
from hasys.directories.fuse.protocol import INVAL_ENTRY, NOTIFY_INVAL_ENTRY
from hasys.directories.storage.writeback import Executor

MAX_CACHED_NODES = 300_000
"""Each node costs about 250 bytes in the worker, or 360 if it was changed, and four times as much in the kernel."""
NODES_PER_STEP = 1 << 14
"""The number of nodes that one event loop iteration examines."""


class CacheLimiter:
    """Asks the kernel to forget files that were only read and, if that is not enough, changed files too.

    A process that has such a file open can still use it, although ``lsof`` then shows it as deleted.
    """

    def __init__(self, context: RequestContext, executor: Executor) -> None:
        self._context = context
        self._executor = executor
        self._limit = self._threshold = MAX_CACHED_NODES
        self._evicting = False

    def check(self) -> None:
        """Start evicting files from the kernel's inode cache if it holds too many of this mount.

        Call this after giving the kernel a new inode.
        """
        if len(self._context.tree.nodes) >= self._threshold and not self._evicting:
            self._evicting = True
            self._collect_eviction_candidates([], 0)

    def _collect_eviction_candidates(self, notifications: list[bytes], start: int) -> None:
        """Collect the idle files in the older half of the cache in small steps, and then notify the kernel."""
        nodes = self._context.tree.nodes
        if self._context.connection.fd < 0:
            return
        also_changed = len(nodes) >= self._limit + self._limit // 4
        for node in list(islice(nodes.values(), start, start + NODES_PER_STEP)):
            if _is_idle(node) and (node.id is None or also_changed):
                assert node.parent is not None
                assert node.name is not None
                parent = self._context.number(node.parent)
                notifications.append(INVAL_ENTRY.pack(parent, len(node.name), 0) + node.name + b"\0")
        if start + NODES_PER_STEP < self._limit // 2:
            self._executor.run_in_thread(
                lambda: None, lambda _: self._collect_eviction_candidates(notifications, start + NODES_PER_STEP)
            )
        else:
            device = os.dup(self._context.connection.fd)
            self._executor.run_in_thread(
                lambda: _invalidate_entries(device, notifications), self._on_entries_invalidated
            )

    def _on_entries_invalidated(self, _: None) -> None:
        """Set the threshold for the next eviction.

        The kernel reports what it has forgotten in FORGET requests. Files in use stay cached, so the next eviction
        waits until the cache has grown considerably.
        """
        self._evicting = False
        self._threshold = max(self._limit, len(self._context.tree.nodes) + self._limit // 4)


def _invalidate_entries(device: int, notifications: Sequence[bytes]) -> None:
    """Send the invalidations. This runs in a thread, because the kernel may wait for one of the worker's replies.

    The kernel waits until no operation is changing the directory.
    """
    for notification in notifications:
        with suppress(OSError):  # already forgotten, or the mount is gone
            notify(device, NOTIFY_INVAL_ENTRY, notification)
    os.close(device)


def _is_idle(node: Node) -> bool:
    """Return whether a cached inode is not a directory and has not been read or written recently."""
    return node.kind != DIRECTORY and node.lookups > 0 and node.file is None and node.parent is not None
