"""Virtual time, and the processes that live in it."""

from __future__ import annotations

import heapq
from collections.abc import Callable

Action = Callable[[], None]


class Clock:
    """Calls everything in the order of its time."""

    def __init__(self) -> None:
        self.now = 90_000.0  # the machine runs since yesterday
        self._events: list[tuple[float, int, Action]] = []
        self._sequence = 0

    def at(self, time: float, action: Action) -> None:
        self._sequence += 1
        heapq.heappush(self._events, (max(time, self.now), self._sequence, action))

    def step(self) -> float:
        """Do what comes next; returns the time."""
        self.now, _, action = heapq.heappop(self._events)
        action()
        return self.now


class Process:
    """May be suspended, and may end: then nothing of it ever happens again."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.alive = True
        self.suspended_until = 0.0
        """It is suspended."""

    def later(self, seconds: float, action: Action) -> None:
        self.clock.at(self.clock.now + seconds, lambda: self.run(action))

    def run(self, action: Action) -> None:
        if self.alive and self.clock.now < self.suspended_until:
            self.clock.at(self.suspended_until, lambda: self.run(action))
        elif self.alive:
            action()
