"""Calls that may block run in threads of their own kind: at most :data:`MAX_THREADS`, never those that the agent needs.

A call that hangs cannot be killed: its thread is left behind. Each asker has at most one such thread, because it asks
again only once the last call has come back.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import anyio
from anyio import to_thread

from hasys.model.errors import HasysError

MAX_THREADS = 64
"""Most calls that block at the same time."""

T = TypeVar("T")


class PreviousCallHung(HasysError):
    """The last call has not come back yet."""


class ThreadRunner:
    """One asker's way to a thread."""

    def __init__(self, limiter: anyio.CapacityLimiter) -> None:
        self._limiter = limiter
        self._is_busy = False

    async def call(self, function: Callable[[], T], label: str) -> T:
        """Run it in a thread; cancelling leaves the thread behind. Raises :class:`PreviousCallHung` while one is behind."""
        if self._is_busy:
            raise PreviousCallHung(f"{label}: the last look still hangs")
        self._is_busy = True

        def call_and_release() -> T:
            try:
                return function()
            finally:
                self._is_busy = False

        started = False

        def thread_main() -> T:
            nonlocal started
            started = True
            return call_and_release()

        try:
            return await to_thread.run_sync(thread_main, abandon_on_cancel=True, limiter=self._limiter)
        finally:
            if not started:
                self._is_busy = False
