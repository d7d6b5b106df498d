"""Virtual time and simulated processes."""

import heapq
from collections.abc import Callable

Action = Callable[[], None]


class Clock:
    """An event queue that runs actions in the order of their virtual times."""

    def __init__(self) -> None:
        self.now = 90_000.0  # The machine has been up for about a day.
        self._events: list[tuple[float, int, Action]] = []
        self._sequence = 0

    def at(self, time: float, action: Action) -> None:
        self._sequence += 1
        heapq.heappush(self._events, (max(time, self.now), self._sequence, action))

    def step(self) -> float:
        """Run the next action and return the current time."""
        self.now, _, action = heapq.heappop(self._events)
        action()
        return self.now


class Process:
    """A simulated process that can be suspended or terminated. No action of a terminated process ever runs."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.alive = True
        self.suspended_until = 0.0
        """The time at which the process resumes."""

    def later(self, seconds: float, action: Action) -> None:
        self.clock.at(self.clock.now + seconds, lambda: self.run(action))

    def run(self, action: Action) -> None:
        """Run ``action`` now, or when the process resumes. Drop it if the process has terminated."""
        if self.alive and self.clock.now < self.suspended_until:
            self.clock.at(self.suspended_until, lambda: self.run(action))
        elif self.alive:
            action()
