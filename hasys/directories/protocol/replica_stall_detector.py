"""Detect a replica that stalls the application repeatedly, each time for less than the slow timeout."""

from __future__ import annotations

RECOVERY_FACTOR = 3.0
"""One second without a stall cancels this many seconds of stalls. The total therefore grows only while the
application is stalled more than three quarters of the time."""
MAX_SAMPLE_SECONDS = 0.5
"""A longer gap between two samples means that the primary itself was not running."""


class StallMeter:
    """Adds up the time for which one replica stalls the application.

    The primary's timer takes the samples, so the write path does no extra work. A stall is a wait that lasts for two
    samples or more. The short waits of ordinary replication never count, however many there are.
    """

    def __init__(self) -> None:
        self.seconds = 0.0
        """The stall time that has not been cancelled yet."""
        self._request: int | None = None
        self._if_stalled = 0.0
        """The value of ``seconds`` if the wait in the last sample turns out to be a stall."""

    def sample_oldest_request(self, request: int | None, elapsed: float) -> None:
        """Record the oldest request that waits for this replica, if any, and the seconds since the last sample."""
        elapsed = min(elapsed, MAX_SAMPLE_SECONDS)
        if request is not None and request == self._request:
            self.seconds = self._if_stalled = self._if_stalled + elapsed
        else:
            self._if_stalled = self.seconds + elapsed
            self.seconds = max(0.0, self.seconds - RECOVERY_FACTOR * elapsed)
        self._request = request
