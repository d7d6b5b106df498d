"""A single event loop timer for code that recomputes its deadline in every iteration."""

import asyncio
from collections.abc import Callable
from math import inf


class DeadlineTimer:
    """A timer that only moves to earlier times. If it fires too early, the callback is expected to set it again."""

    def __init__(self, callback: Callable[[], None]) -> None:
        self._callback = callback
        self._timer: asyncio.TimerHandle | None = None
        self.lateness = 0.0
        """The seconds by which the timer last fired after its deadline."""

    def fire_no_later_than(self, deadline: float) -> None:
        """Fire no later than ``deadline`` on the loop's clock. An infinite deadline sets no timer."""
        if self._timer is not None and not self._timer.cancelled() and self._timer.when() <= deadline:
            return
        self.cancel()
        if deadline < inf:
            self._timer = asyncio.get_running_loop().call_at(deadline, self._fire, deadline)

    def cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self, deadline: float) -> None:
        self._timer, self.lateness = None, asyncio.get_running_loop().time() - deadline
        self._callback()
