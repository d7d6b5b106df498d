"""Wait for a condition that sends no event, by checking it repeatedly until a timeout.

A check is never interrupted. One that can hang needs a timeout of its own, or a cancel scope around the wait.
"""

import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Self

from hasys.model.coded_messages import msg
from hasys.model.errors import TimedOut

POLL_SECONDS = 0.2
_INTERVAL_GROWTH = 1.3


class Clock:
    """The source of time for all waits. It imports asyncio only on an event loop, because the guard has none."""

    def now(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def loop_time(self) -> float:
        import asyncio

        return asyncio.get_running_loop().time()

    async def sleep_async(self, seconds: float) -> None:
        import asyncio

        await asyncio.sleep(seconds)


clock = Clock()
"""Tests replace this clock to shorten every wait."""


class Attempts:
    """The attempts of one wait, for a ``for`` or ``async for`` loop. Each item is the time since the first attempt.

    The first attempt is immediate, whatever the timeout. The loop ends after the first attempt that finishes at or
    after the timeout, and no pause extends beyond it. With ``first_interval``, the pauses grow from that value to
    ``interval``. The loop may change ``timeout``.

    The last attempt starts at the timeout, or later after a stall. The timeout therefore cannot enforce a lease.
    """

    def __init__(self, timeout: float, interval: float = POLL_SECONDS, *, first_interval: float | None = None) -> None:
        self.timeout = timeout
        self._interval, self._max_interval = first_interval or interval, interval
        self._now = clock.now
        self._started: float | None = None
        self._due = 0.0

    @property
    def elapsed(self) -> float:
        return 0.0 if self._started is None else self._now() - self._started

    def end_in(self, seconds: float) -> None:
        """Move the timeout to this many seconds from now."""
        self.timeout = self.elapsed + seconds

    def __iter__(self) -> Iterator[float]:
        self._started = self._now()
        yield 0.0
        while (pause := self._next_pause()) is not None:
            clock.sleep(pause)
            yield self.elapsed

    def __aiter__(self) -> Self:
        return self  # An asynchronous generator would have to be closed by every loop that ends early.

    async def __anext__(self) -> float:
        if self._started is None:
            self._now, self._started = clock.loop_time, clock.loop_time()
            return 0.0
        if (pause := self._next_pause()) is None:
            raise StopAsyncIteration
        await clock.sleep_async(pause)
        return self.elapsed

    def _next_pause(self) -> float | None:
        elapsed = self.elapsed
        if max(elapsed, self._due) >= self.timeout:  # A coarse clock can show less time than a pause has taken.
            return None
        self._due = min(elapsed + self._interval, self.timeout)
        self._interval = min(self._interval * _INTERVAL_GROWTH, self._max_interval)
        return self._due - elapsed


def timed_out(timeout: float, obstacle: str) -> TimedOut:
    """Return the error of a wait that ``obstacle`` has kept from ending."""
    return TimedOut(
        msg("workflow.timed_out", "timed out after {seconds:g}s: {reason}", seconds=timeout, reason=obstacle)
    )


def poll(
    explain: Callable[[], str],
    timeout: float,
    interval: float = POLL_SECONDS,
    *,
    error: Callable[[str], Exception] | None = None,
) -> None:
    """Wait until ``explain`` returns "". At the timeout, raise ``error`` or ``TimedOut`` with the last obstacle."""
    for _ in Attempts(timeout, interval):
        if not (obstacle := explain()):
            return
    raise error(obstacle) if error else timed_out(timeout, obstacle)


async def poll_async(
    explain: Callable[[], Awaitable[str]],
    timeout: float,
    interval: float = POLL_SECONDS,
    *,
    error: Callable[[str], Exception] | None = None,
) -> None:
    """The asynchronous form of :func:`poll`."""
    async for _ in Attempts(timeout, interval):
        if not (obstacle := await explain()):
            return
    raise error(obstacle) if error else timed_out(timeout, obstacle)


def wait_until(condition: Callable[[], object], timeout: float, interval: float = POLL_SECONDS) -> bool:
    """Return whether ``condition`` became true within ``timeout`` seconds."""
    return any(condition() for _ in Attempts(timeout, interval))
