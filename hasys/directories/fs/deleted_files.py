"""Close large deleted files in a thread. The last close frees their pages and blocks, which can take minutes.

A program expects the space to be available at once, so a change that runs out of space waits for the thread and is
repeated. The state belongs to the process, because several replicated directories may share a file system.
"""

import errno
import os
from collections import deque
from collections.abc import Callable
from concurrent import futures
from contextlib import suppress

LARGE_FILE_BYTES = 1 << 20
MIN_FREE_BYTES = 1 << 30
"""With less free space, a file is closed at once, because the worker's own files may need its blocks."""
_MAX_PENDING_FILES = 1000

# The pools of the event loop cannot be used, because they start a queued job only while the loop runs.
_thread = futures.ThreadPoolExecutor(1, "deletions")
_closes: deque[futures.Future[None]] = deque(maxlen=_MAX_PENDING_FILES)
"""The most recent closes since the last :func:`reclaim_space`. They finish in this order."""
last_resorts: list[Callable[[], bool]] = []
"""Further ways to free space. Each returns whether it may have freed some."""


def close(fd: int) -> None:
    """Close the descriptor of a file that has no name any more."""
    if _should_defer(fd):
        _closes.append(_thread.submit(os.close, fd))
    else:
        os.close(fd)


def _should_defer(fd: int) -> bool:
    with suppress(OSError):
        if os.fstat(fd).st_blocks * 512 >= LARGE_FILE_BYTES:
            space = os.fstatvfs(fd)
            has_room = len(_closes) < _MAX_PENDING_FILES or _closes[0].done()
            return has_room and space.f_bavail * space.f_frsize >= MIN_FREE_BYTES
    return False


def last_pending_close() -> futures.Future[None] | None:
    """Return the close that will finish last, or None if all have finished."""
    return _closes[-1] if _closes and not _closes[-1].done() else None


def reclaim_space() -> bool:
    """Wait for the thread, or else use a last resort, and return whether space was freed since the last call."""
    if not _closes:
        return any(free_space() for free_space in last_resorts)
    futures.wait((_closes[-1],))
    _closes.clear()
    return True


def with_reclaimed_space[T](change: Callable[..., T], *arguments: object) -> T:
    """Make a change, and repeat it if it may have lacked space or quota that could be reclaimed."""
    while True:  # Each source of space is soon exhausted.
        try:
            return change(*arguments)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT) or not reclaim_space():
                raise
