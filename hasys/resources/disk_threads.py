"""Run calls that may block on a replica's disk, forever if the disk hangs.

These calls have their own threads, because the agent needs its small thread pool for the addresses of all groups.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TypeVar, cast

import anyio
from anyio import to_thread

MAX_THREADS = 4
"""The number of threads per replica."""
CANCEL_GRACE_SECONDS = 1.0
"""The time to wait for a cancelled call. It suffices if the disk responds."""
POLL_SECONDS = 0.01
"""The interval between checks whether an abandoned call has returned."""

T = TypeVar("T")


class DiskThreadPool:
    """The thread pool of one replica."""

    def __init__(self) -> None:
        self._limiter = anyio.CapacityLimiter(MAX_THREADS)
        self._abandoned: set[object] = set()
        """The calls that were cancelled and have not returned yet."""

    async def run(self, function: Callable[..., T], *arguments: object) -> T:
        """Call ``function`` in a thread.

        If the call is cancelled while the disk hangs, it is abandoned. Later calls wait for it, because it may still
        change files.
        """
        while self._abandoned:  # noqa: ASYNC110  # A thread cannot set an async event.
            await anyio.sleep(POLL_SECONDS)
        call, lock = object(), threading.Lock()
        started = finished = skipped = False

        def run_unless_skipped() -> T | None:
            nonlocal started, finished
            with lock:
                if skipped:
                    return None
                started = True
            try:
                return function(*arguments)
            finally:
                finished = True
                self._abandoned.discard(call)

        try:
            return cast(T, await to_thread.run_sync(run_unless_skipped, abandon_on_cancel=True, limiter=self._limiter))
        except anyio.get_cancelled_exc_class():
            with lock:
                skipped = not started
            if started:
                self._abandoned.add(call)
                with anyio.move_on_after(CANCEL_GRACE_SECONDS, shield=True):
                    while not finished:  # noqa: ASYNC110
                        await anyio.sleep(POLL_SECONDS / 10)
                if finished:
                    self._abandoned.discard(call)
            raise
