"""Keeps the worker small: what the kernel remembers of files, we must remember too."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice

from hasys.directories.desk import RequestContext
from hasys.directories.tree import DIRECTORY, Node
from hasys.directories.writeback import Executor
from hasys.fuse.connection import notify
from hasys.fuse.protocol import INVAL_ENTRY, NOTIFY_INVAL_ENTRY

MAX_CACHED_NODES = 300_000
"""Objects; each costs some 250 bytes here, 360 if it was changed, and four times as much in the kernel."""
NODES_PER_STEP = 1 << 14
"""So many are looked at in one turn."""


class CacheLimiter:
    """Asks the kernel to forget files that were only looked at; if that is not enough, changed ones too. Who has such
    a file open keeps it, though ``lsof`` calls it deleted then."""

    def __init__(self, context: RequestContext, executor: Executor) -> None:
        self._context = context
        self._executor = executor
        self._limit = self._threshold = MAX_CACHED_NODES
        self._evicting = False

    def check(self) -> None:
        """After the kernel was told of something new."""
        if len(self._context.tree.nodes) >= self._threshold and not self._evicting:
            self._evicting = True
            self._collect_victims([], 0)

    def _collect_victims(self, notifications: list[bytes], start: int) -> None:
        """The older half, bit by bit."""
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
                lambda: None, lambda _: self._collect_victims(notifications, start + NODES_PER_STEP)
            )
        else:
            device = os.dup(self._context.connection.fd)
            self._executor.run_in_thread(lambda: _invalidate_entries(device, notifications), self._on_notified)

    def _on_notified(self, _: None) -> None:
        """What it forgot arrives as requests. What is in use stays, and is asked for again when there is much more."""
        self._evicting = False
        self._threshold = max(self._limit, len(self._context.tree.nodes) + self._limit // 4)


def _invalidate_entries(device: int, notifications: Sequence[bytes]) -> None:
    """In a thread: the kernel waits until nobody changes the directory, and that may be until we answer."""
    for notification in notifications:
        with suppress(OSError):  # it was forgotten, or everything is over
            notify(device, NOTIFY_INVAL_ENTRY, notification)
    os.close(device)


def _is_idle(node: Node) -> bool:
    """Neither a directory nor read or written lately."""
    return node.kind != DIRECTORY and node.lookups > 0 and node.file is None and node.parent is not None
