"""Estimate how long a report was in transit, so that its events are dated when they happened.

The sender and the receiver have no common clock. The difference between the receiver's clock on receipt and the
sender's clock on sending is their offset plus the transit time, which is never negative. The smallest difference of the
last minute therefore approximates the offset, with an error of the fastest transit in that minute. A report's delay is
its excess over that minimum, whether a busy machine, retries or an election caused it.
"""

from collections import deque
from collections.abc import Callable

WINDOW_SECONDS = 60.0
"""How long a measurement stays valid. Clocks drift, and the clock of a paused machine jumps."""
SLICE_SECONDS = 5.0
"""One minimum is kept for each interval of this length."""
DEADLINE_ROUNDING_SECONDS = 0.2
"""The amount by which the remaining time of a deadline may be overstated, because gRPC rounds it at each hop."""


class DelayEstimator:
    """One server's estimator of how long the nodes' reports were in transit. ``clock`` must be monotonic."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._history: dict[str, tuple[str, deque[tuple[float, float]]]] = {}
        """For each node, the session of its reporter and a queue of (start of a slice, minimum difference in that
        slice).
        """

    def estimate_transit_seconds(self, node: str, session: str, sent: float, spent: float) -> float:
        """Return the number of seconds that a report from the node was in transit.

        ``sent`` is the send time on the sender's clock. ``spent`` is the part of the call's deadline that has been used
        up, which bounds the result if a machine was paused.
        """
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
