"""The backoff and deadlines for retrying RPCs."""

import asyncio
import math
import random
from collections.abc import Callable

from hasys.model.errors import HasysError, Unreached

INITIAL_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 0.02, 0.2
"""The first and the longest delay between attempts, before jitter."""
UNREACHABLE_TIMEOUT = 1.0
"""The seconds after which an interactive caller is told that no server can be reached."""


class Backoff:
    """Exponential backoff with jitter, so that clients do not retry in lockstep."""

    def __init__(self, spread: Callable[[], float] = lambda: 0.0) -> None:
        """``spread`` returns the number of seconds over which the attempts of many clients should currently be
        spread.
        """
        self._next, self._spread = INITIAL_BACKOFF_SECONDS, spread

    def reset(self) -> None:
        self._next = INITIAL_BACKOFF_SECONDS

    async def sleep(self, at_most: float = math.inf) -> None:
        delay = random.uniform(self._next / 2, max(self._next, self._spread()))  # noqa: S311  # not a secret
        self._next = min(2 * self._next, MAX_BACKOFF_SECONDS)
        await asyncio.sleep(max(0.0, min(delay, at_most)))


class FirstResponseDeadline:
    """The time limit for the first response of a watch. After that response, the watch is resumed indefinitely."""

    def __init__(self, seconds: float | None) -> None:
        now = asyncio.get_running_loop().time()
        self._deadline = None if seconds is None else now + seconds
        self._unreachable_deadline = now + min(seconds or UNREACHABLE_TIMEOUT, UNREACHABLE_TIMEOUT)

    def on_response(self) -> None:
        self._deadline = None

    def raise_if_expired(self, error: HasysError) -> None:
        """Raise ``error`` if the deadline has passed."""
        unreachable = isinstance(error, Unreached)
        if self._deadline is not None and asyncio.get_running_loop().time() >= (
            self._unreachable_deadline if unreachable else self._deadline
        ):
            raise error
