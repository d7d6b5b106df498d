"""One timer of the event loop, for something that sets it anew at each turn."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf


class DeadlineTimer:
    """It is moved only to an earlier time: when it comes too early, whoever it calls sets it again."""

    def __init__(self, callback: Callable[[], None]) -> None:
        self._callback = callback
        self._timer: asyncio.TimerHandle | None = None

    def set(self, deadline: float) -> None:
        """Ring then, by the loop's clock; infinite: never."""
        if self._timer is not None and not self._timer.cancelled() and self._timer.when() <= deadline:
            return
        self.cancel()
        if deadline < inf:
            self._timer = asyncio.get_running_loop().call_at(deadline, self._fire)

    def cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        self._timer = None
        self._callback()
