"""Copies whose disk kept the application waiting.

Each of their joins ends with a moment in which nothing is confirmed without them. So they rest before the next one,
longer each time that it happens again soon.
"""

from __future__ import annotations

MAX_BACKOFF_FACTOR = 32
"""Times the first rest."""


class DropBackoff:
    """Of one writer, by node. Seconds."""

    def __init__(self, initial: float) -> None:
        self._initial = initial
        self._delays: dict[str, tuple[float, float]] = {}
        """Until when, and how long that is."""

    def record_drop(self, node: str, now: float) -> None:
        """It was too slow again."""
        until, previous = self._delays.get(node, (0.0, 0.0))
        is_repeat = now < until + MAX_BACKOFF_FACTOR * self._initial
        delay = min(2 * previous, MAX_BACKOFF_FACTOR * self._initial) if previous and is_repeat else self._initial
        self._delays[node] = now + delay, delay

    def is_delayed(self, node: str, now: float) -> bool:
        """It may not join yet."""
        return node in self._delays and now < self._delays[node][0]
