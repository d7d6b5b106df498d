"""Start concurrent write calls back to back, so that they are appended to the log as one batch.

gRPC delivers each call over several iterations of the event loop, and queues the others where they cannot be counted.
If calls were served as they arrive, only a few would reach the log at a time, and every few would pay for a message to
each follower and for an fsync. The same code also runs twice as fast in a tight sequence as when it is interleaved with
gRPC's.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from math import inf

MAX_UNBATCHED_CALLS = 3
"""Up to this many concurrent calls are served without waiting."""
POLL_SECONDS, MAX_IDLE_POLLS = 0.001, 3
"""A batch starts once this many consecutive polls, at this interval, have found no new call."""
MAX_WAIT_SECONDS = 0.05
"""The longest time that the first call of a batch waits."""
MAX_BATCH_CALLS = 32
"""The size limit of a batch. The next batch gathers while this one is written to disk."""
SLICE_SECONDS = 0.02
"""How long calls are started without yielding to the event loop, which also has to send heartbeats."""


class WriteBatcher:
    """A scheduler that starts one server's concurrent write calls together, so that they are logged as a batch."""

    def __init__(self) -> None:
        self._calls = 0
        """The number of calls that are waiting or being served."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._poll_timer: asyncio.TimerHandle | None = None
        self._is_busy = False
        """Whether the last batch was large, in which case its callers are expected to come back."""
        self._slice_end = -inf
        """The end of the current time slice."""
        self._slice_scheduled = False

    async def run[ResponseT](self, serve: Callable[[], Awaitable[ResponseT]]) -> ResponseT:
        """Run the write handler ``serve`` immediately or with the next batch of writes, and return its result."""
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
            await asyncio.sleep(0)  # run after the other calls of the batch
        elif self._poll_timer is None:
            self._poll_timer = loop.call_later(
                POLL_SECONDS, self._release_batch_when_due, loop.time() + MAX_WAIT_SECONDS, 1, 0
            )
        await started
        while loop.time() > self._slice_end:
            self._schedule_time_slice()
            await asyncio.sleep(0)

    def _release_batch_when_due(self, deadline: float, last_count: int, idle_polls: int) -> None:
        loop, waiting = asyncio.get_running_loop(), len(self._waiting)
        idle_polls = idle_polls + 1 if waiting == last_count else 0
        if idle_polls >= MAX_IDLE_POLLS or loop.time() >= deadline:
            self._release_batch()
        else:
            self._poll_timer = loop.call_later(
                POLL_SECONDS, self._release_batch_when_due, deadline, waiting, idle_polls
            )

    def _release_batch(self) -> None:
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        waiting, self._waiting, self._poll_timer = self._waiting, deque(), None
        self._is_busy = len(waiting) > MAX_UNBATCHED_CALLS
        self._schedule_time_slice()
        for started in waiting:
            if not started.done():
                started.set_result(None)

    def _schedule_time_slice(self) -> None:
        """Schedule one new time slice for all calls that continue in the next iteration of the event loop."""
        if not self._slice_scheduled:
            self._slice_scheduled = True
            asyncio.get_running_loop().call_soon(self._start_time_slice)

    def _start_time_slice(self) -> None:
        self._slice_scheduled, self._slice_end = False, asyncio.get_running_loop().time() + SLICE_SECONDS
