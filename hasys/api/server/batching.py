"""When many write at once, their calls are served one right after the other, and so go into the log together.

gRPC hands over one call in several turns of the loop and keeps the others where nobody can count them. Served as they
come, a few at a time reach the log, and each few pay for a message to every follower and for a sync. The same code also
runs twice as fast many times in a row as between gRPC's.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from math import inf
from typing import TypeVar

MAX_UNBATCHED_CALLS = 3
"""Calls at once that never wait."""
POLL_SECONDS, MAX_IDLE_POLLS = 0.001, 3
"""No more are expected after so many looks in a row, so many seconds apart, that found no new one."""
MAX_WAIT_SECONDS = 0.05
"""Seconds that the first call of a batch waits at most."""
MAX_BATCH_CALLS = 32
"""Calls of one batch: while it is on its way to the disks, the next one gathers."""
SLICE_SECONDS = 0.02
"""Seconds for which calls are begun at a stretch: the same process sends heartbeats."""

_ResponseT = TypeVar("_ResponseT")


class WriteBatcher:
    """Of one server."""

    def __init__(self) -> None:
        self._calls = 0
        """That wait here or are being served."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._poll_timer: asyncio.TimerHandle | None = None
        self._is_busy = False
        """The last batch was of many, who will be back."""
        self._slice_end = -inf
        """The end of this turn's slice."""
        self._slice_scheduled = False

    async def run(self, serve: Callable[[], Awaitable[_ResponseT]]) -> _ResponseT:
        """Its answer; it is begun now or with the next batch."""
        self._calls += 1
        try:
            if self._calls > MAX_UNBATCHED_CALLS or self._is_busy or self._waiting:
                await self._wait_for_batch()
            return await serve()
        finally:
            self._calls -= 1

    async def _wait_for_batch(self) -> None:
        loop = asyncio.get_running_loop()
        started = loop.create_future()
        self._waiting.append(started)
        if len(self._waiting) >= MAX_BATCH_CALLS:
            self._release_batch()
            await asyncio.sleep(0)  # behind the others
        elif self._poll_timer is None:
            self._poll_timer = loop.call_later(POLL_SECONDS, self._poll, loop.time() + MAX_WAIT_SECONDS, 1, 0)
        await started
        while loop.time() > self._slice_end:
            self._schedule_slice()
            await asyncio.sleep(0)

    def _poll(self, deadline: float, last_count: int, idle_polls: int) -> None:
        loop, waiting = asyncio.get_running_loop(), len(self._waiting)
        idle_polls = idle_polls + 1 if waiting == last_count else 0
        if idle_polls >= MAX_IDLE_POLLS or loop.time() >= deadline:
            self._release_batch()
        else:
            self._poll_timer = loop.call_later(POLL_SECONDS, self._poll, deadline, waiting, idle_polls)

    def _release_batch(self) -> None:
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        waiting, self._waiting, self._poll_timer = self._waiting, deque(), None
        self._is_busy = len(waiting) > MAX_UNBATCHED_CALLS
        self._schedule_slice()
        for started in waiting:
            if not started.done():
                started.set_result(None)

    def _schedule_slice(self) -> None:
        """One for all who go on in the next turn."""
        if not self._slice_scheduled:
            self._slice_scheduled = True
            asyncio.get_running_loop().call_soon(self._start_slice)

    def _start_slice(self) -> None:
        self._slice_scheduled, self._slice_end = False, asyncio.get_running_loop().time() + SLICE_SECONDS
