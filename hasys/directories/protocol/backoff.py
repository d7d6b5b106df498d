"""Backoff for replicas that were dropped because their disk stalled the application.

Every resync ends with a phase in which writes wait for the replica. A slow replica therefore has to wait before its
next resync, and the delay doubles each time that it is dropped again soon.
"""

from __future__ import annotations

MAX_BACKOFF_FACTOR = 32
"""The longest delay, as a multiple of the initial one."""


class DropBackoff:
    """The resync delays that one primary applies, by node. All times are in seconds."""

    def __init__(self, initial: float) -> None:
        self._initial = initial
        self._delays: dict[str, tuple[float, float]] = {}
        """The end and the length of each node's latest delay."""

    def record_drop(self, node: str, now: float) -> None:
        """Start the next delay for a node that was too slow."""
        until, previous = self._delays.get(node, (0.0, 0.0))
        is_repeat = now < until + MAX_BACKOFF_FACTOR * self._initial
        delay = min(2 * previous, MAX_BACKOFF_FACTOR * self._initial) if previous and is_repeat else self._initial
        self._delays[node] = now + delay, delay

    def is_delayed(self, node: str, now: float) -> bool:
        """Return whether the node still has to wait before its resync."""
        return node in self._delays and now < self._delays[node][0]
