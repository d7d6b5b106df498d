"""When to try again, and for how long."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Callable

from hasys.model.errors import HasysError, Unreached

INITIAL_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 0.02, 0.2
"""Seconds between attempts: the first and the longest; each pause is a random part of a growing one."""
UNREACHABLE_TIMEOUT = 1.0
"""Seconds after which a caller in front of a terminal is told that no server can be connected."""


class Backoff:
    """Growing pauses, each a random part of its length, so that clients do not come back in step."""

    def __init__(self, spread: Callable[[], float] = lambda: 0.0) -> None:
        """``spread``: seconds over which the attempts of many clients are to be spread now."""
        self._next, self._spread = INITIAL_BACKOFF_SECONDS, spread

    def reset(self) -> None:
        self._next = INITIAL_BACKOFF_SECONDS

    async def sleep(self, at_most: float = math.inf) -> None:
        delay = random.uniform(self._next / 2, max(self._next, self._spread()))  # noqa: S311  (no secret)
        self._next = min(2 * self._next, MAX_BACKOFF_SECONDS)
        await asyncio.sleep(max(0.0, min(delay, at_most)))


class FirstResponseDeadline:
    """How long a watch waits for its first answer; once there was one, it is resumed for ever."""

    def __init__(self, seconds: float | None) -> None:
        now = asyncio.get_running_loop().time()
        self._deadline = None if seconds is None else now + seconds
        self._unreachable_deadline = now + min(seconds or UNREACHABLE_TIMEOUT, UNREACHABLE_TIMEOUT)

    def on_response(self) -> None:
        self._deadline = None

    def raise_if_expired(self, error: HasysError) -> None:
        """Raises the error when the time is over."""
        unreachable = isinstance(error, Unreached)
        if self._deadline is not None and asyncio.get_running_loop().time() >= (
            self._unreachable_deadline if unreachable else self._deadline
        ):
            raise error
