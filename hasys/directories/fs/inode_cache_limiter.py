"""Limit the worker's memory use. The worker has to keep a node for every object that the kernel has cached.

Only the kernel knows which objects are in use, so it is asked to drop unused ones. Invalidating a name instead would
detach the mounts at and below it in every namespace, and break getcwd(3).
"""

import os
import sys
from array import array
from functools import partial
from weakref import WeakSet

from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fuse.connection import notify
from hasys.directories.fuse.protocol import NOTIFY_PRUNE, PRUNE_OUT
from hasys.directories.fuse.thread_pool import Threads
from hasys.util import commands

MAX_CACHED_NODES = 300_000
"""The limit for all mounts of a worker together.

Each node costs about 250 bytes in the worker, or 360 if it was changed, and four times as much in the kernel.
"""
EXPORTED_NODE_WEIGHT = 4
"""A node with a stable inode number is larger, and the index of such numbers needs memory too."""
NODES_PER_STEP = 2048
"""The number of nodes in one notification. The event loop has to forget them all in one iteration."""
_REMOUNT_COMMAND = (sys.executable, "-m", "hasys.directories.fuse.remount")
_REMOUNT_TIMEOUT_SECONDS = 600.0

_limiters: WeakSet[CacheLimiter] = WeakSet()


class CacheLimiter:
    """Asks the kernel to forget the oldest unused files and directories of one mount."""

    def __init__(self, context: RequestContext, threads: Threads, path: str) -> None:
        self._connection = context.connection
        self._nodes = context.inode_numbers.nodes
        self._weight = EXPORTED_NODE_WEIGHT if context.inode_numbers.stable else 1
        self._threads = threads
        self._path = path
        self._checked_count = 0
        self._retained_count = 0
        """The number of nodes that even a remount has left, because they are in use."""
        self._is_evicting = False
        _limiters.add(self)

    def check(self) -> None:
        """Start an eviction in the largest mount if the worker has too many nodes. Call this after adding one."""
        count = len(self._nodes)
        if abs(count - self._checked_count) <= MAX_CACHED_NODES >> 10:
            return
        self._checked_count, self._retained_count = count, min(count, self._retained_count)
        if sum(len(limiter._nodes) * limiter._weight for limiter in _limiters) < MAX_CACHED_NODES:
            return
        # Nodes that are in use must not cause one futile eviction after another.
        if sum(map(CacheLimiter._evictable_weight, _limiters)) >= MAX_CACHED_NODES // 4:
            max(_limiters, key=CacheLimiter._evictable_weight)._evict()

    def _evictable_weight(self) -> int:
        return (len(self._nodes) - self._retained_count) * self._weight

    def _evict(self) -> None:
        if not self._is_evicting:
            self._is_evicting = True
            self._prune_next(array("Q", filter((0).__lt__, self._nodes)), 0, True)  # Placeholders are negative.

    def _prune_next(self, numbers: array[int], start: int, is_supported: bool) -> None:
        """Prune the next nodes, until a quarter of ``numbers`` is gone. The kernel answers with FORGET requests."""
        if self._connection.fd < 0:
            _limiters.discard(self)
        elif len(self._nodes) <= len(numbers) * 3 // 4:
            self._is_evicting = False
        elif is_supported and start < len(numbers):
            end = start + min(NODES_PER_STEP, len(numbers) // 8 + 1)
            job = partial(_prune, os.dup(self._connection.fd), numbers[start:end])
            self._threads.run_in_thread(job, partial(self._prune_next, numbers, end))
        else:  # Pruning needs Linux 6.18, and skips a directory in which the kernel has cached an absent name.
            job_with_output = partial(
                commands.output_or_empty, (*_REMOUNT_COMMAND, self._path), timeout=_REMOUNT_TIMEOUT_SECONDS
            )
            self._threads.run_in_thread(job_with_output, partial(self._on_remounted, numbers))

    def _on_remounted(self, numbers: array[int], _output: str) -> None:
        self._retained_count = sum(map(self._nodes.__contains__, numbers))
        self._is_evicting, self._checked_count = False, 0
        self.check()


def _prune(device: int, numbers: array[int]) -> bool:
    """Send one notification, close ``device``, and return whether the kernel has accepted it."""
    try:
        notify(device, NOTIFY_PRUNE, PRUNE_OUT.pack(len(numbers)) + numbers.tobytes())
    except OSError:
        return False
    finally:
        os.close(device)
    return True
