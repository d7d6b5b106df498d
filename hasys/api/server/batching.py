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

FEW = 3
"""Calls at once that never wait."""
LULL, LULLS = 0.001, 3
"""No more are expected after so many looks in a row, so many seconds apart, that found no new one."""
LONGEST = 0.05
"""Seconds that the first call of a batch waits at most."""
MOST = 32
"""Calls of one batch: while it is on its way to the disks, the next one gathers."""
SLICE = 0.02
"""Seconds for which calls are begun at a stretch: the same process sends heartbeats."""

_Answer = TypeVar("_Answer")


class Batching:
    """Of one server."""

    def __init__(self) -> None:
        self._calls = 0
        """That wait here or are being served."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._gathering: asyncio.TimerHandle | None = None
        self._crowded = False
        """The last batch was of many, who will be back."""
        self._until = -inf
        """The end of this turn's slice."""
        self._slice_asked = False

    async def served(self, serve: Callable[[], Awaitable[_Answer]]) -> _Answer:
        """Its answer; it is begun now or with the next batch."""
        self._calls += 1
        try:
            if self._calls > FEW or self._crowded or self._waiting:
                await self._batch()
            return await serve()
        finally:
            self._calls -= 1

    async def _batch(self) -> None:
        loop = asyncio.get_running_loop()
        begins = loop.create_future()
        self._waiting.append(begins)
        if len(self._waiting) >= MOST:
            self._begin()
            await asyncio.sleep(0)  # behind the others
        elif self._gathering is None:
            self._gathering = loop.call_later(LULL, self._look, loop.time() + LONGEST, 1, 0)
        await begins
        while loop.time() > self._until:
            self._ask_for_slice()
            await asyncio.sleep(0)

    def _look(self, latest: float, known: int, lulls: int) -> None:
        loop, waiting = asyncio.get_running_loop(), len(self._waiting)
        lulls = lulls + 1 if waiting == known else 0
        if lulls >= LULLS or loop.time() >= latest:
            self._begin()
        else:
            self._gathering = loop.call_later(LULL, self._look, latest, waiting, lulls)

    def _begin(self) -> None:
        if self._gathering is not None:
            self._gathering.cancel()
        waiting, self._waiting, self._gathering = self._waiting, deque(), None
        self._crowded = len(waiting) > FEW
        self._ask_for_slice()
        for begins in waiting:
            if not begins.done():
                begins.set_result(None)

    def _ask_for_slice(self) -> None:
        """One for all who go on in the next turn."""
        if not self._slice_asked:
            self._slice_asked = True
            asyncio.get_running_loop().call_soon(self._next_slice)

    def _next_slice(self) -> None:
        self._slice_asked, self._until = False, asyncio.get_running_loop().time() + SLICE
