"""Calls that may wait for the disk of one copy, for ever if it hangs. They have threads of their own: the agent needs
its few for addresses, of other groups too.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TypeVar, cast

import anyio
from anyio import to_thread

MAX_THREADS = 4
"""Threads of one copy."""
CANCEL_GRACE_SECONDS = 1.0
"""Seconds in which a call ends whose disk answers, once nobody waits for it any more."""
POLL_SECONDS = 0.01
"""Seconds between two looks whether it has."""

T = TypeVar("T")


class DiskThreadPool:
    """Of one copy."""

    def __init__(self) -> None:
        self._limiter = anyio.CapacityLimiter(MAX_THREADS)
        self._abandoned: set[object] = set()
        """Calls that nobody waits for any more, and that have not come back."""

    async def run(self, function: Callable[..., T], *arguments: object) -> T:
        """In a thread. When it is cancelled and the disk hangs, the call is left behind, and the next ones wait for it:
        it may still change the files."""
        while self._abandoned:  # noqa: ASYNC110  # a thread tells no event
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
