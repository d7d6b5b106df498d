"""Run blocking calls in threads that are limited separately from the threads that the agent itself needs.

A call that hangs cannot be killed, so its thread is abandoned. Each caller has at most one such thread, because it
cannot make another call until the previous one has returned.
"""

from collections.abc import Callable

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.util.async_commands import run_abandonable

MAX_THREADS = 64
"""The maximum number of concurrent blocking calls."""


class PreviousCallHung(HasysError):
    """The previous call has not returned yet."""


class SerialThreadRunner:
    """Runs the blocking calls of one caller in a thread, one at a time."""

    def __init__(self, limiter: anyio.CapacityLimiter) -> None:
        self._limiter = limiter
        self._is_busy = False

    async def call[T](self, function: Callable[[], T], label: str) -> T:
        """Call ``function`` in a thread. Cancellation abandons the thread.

        Raises :class:`PreviousCallHung`, with ``label`` in its message, while an abandoned thread is still running.
        """
        if self._is_busy:
            raise PreviousCallHung(
                msg("check.previous_call_hung", "{subject}: the previous check is still hung", subject=label)
            )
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
            return await run_abandonable(thread_main, limiter=self._limiter)
        finally:
            if not started:
                self._is_busy = False
