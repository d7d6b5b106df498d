"""How long a report was under way, so that what it tells is dated as it was and not as it arrived.

Sender and receiver have no common clock. But the difference between the receiver's clock at the receipt and the
sender's at the sending is their offset plus the time under way, which is never negative: the least difference of the
last minute is the offset, to within the fastest message of that minute. What a report takes longer than that one is its
delay, whatever held it up: a busy machine, repetitions, an election.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

WINDOW_SECONDS = 60.0
"""Seconds for which a difference counts: clocks drift, and those of a paused machine jump."""
SLICE_SECONDS = 5.0
"""Seconds of which the least difference is kept."""
DEADLINE_ROUNDING_SECONDS = 0.2
"""Seconds by which what is left of a deadline may be told too large: gRPC sends it in round figures, at each hop."""


class DelayEstimator:
    """One per server. ``clock`` is monotonic."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._history: dict[str, tuple[str, deque[tuple[float, float]]]] = {}
        """Node -> session of its reporter, and (beginning of a slice, least difference in it)."""

    def estimate(self, node: str, session: str, sent: float, spent: float) -> float:
        """Seconds that a report of the node was under way. ``sent``: its sender's clock; ``spent``: what is missing of
        its deadline, which bounds the answer when a machine was paused."""
        now = self._clock()
        last_session, slices = self._history.get(node, ("", deque()))
        if last_session != session:
            slices = deque()
        self._history[node] = session, slices
        while slices and slices[0][0] < now - WINDOW_SECONDS:
            slices.popleft()
        difference = now - sent
        if slices and now < slices[-1][0] + SLICE_SECONDS:
            slices[-1] = slices[-1][0], min(slices[-1][1], difference)
        else:
            slices.append((now, difference))
        offset = min(minimum for _, minimum in slices)
        return min(difference - offset, max(0.0, spent) + DEADLINE_ROUNDING_SECONDS)
