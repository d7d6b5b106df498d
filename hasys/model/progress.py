"""Estimate and describe the progress of long work: its rate, its remaining time, and the time without progress."""

from collections import deque

from hasys.model.coded_messages import join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes

AVERAGE_SECONDS = 30.0
"""The period over which the rate is averaged. Disks and rate limits deliver in bursts of several seconds."""
MIN_SAMPLE_SECONDS = 0.5


class ProgressEstimator:
    """The progress of one piece of work, in any unit. Times are seconds on a monotonic clock."""

    def __init__(self, now: float, done: float = 0) -> None:
        """Start to measure. ``done`` was completed before an interruption, and does not count towards the rate."""
        self.done = done
        self._samples = deque([(now, done)])
        self._progressed_at = now

    def update(self, done: float, now: float) -> None:
        """Record the total amount that has been completed so far. A smaller amount restarts the average."""
        if done < self.done:
            self._samples = deque([(now, done)])
        if done != self.done:
            self.done, self._progressed_at = done, now
        samples = self._samples
        if now - samples[-1][0] >= MIN_SAMPLE_SECONDS:
            samples.append((now, done))
            while now - samples[1][0] >= AVERAGE_SECONDS:
                samples.popleft()

    @property
    def rate(self) -> float:
        """The recent amount per second, or 0 if it is unknown."""
        (start, first), (end, last) = self._samples[0], self._samples[-1]
        return (last - first) / (end - start) if end > start else 0.0

    def seconds_left(self, total: float) -> float:
        """Return the estimated seconds until ``total`` is reached, or 0 if that is unknown."""
        return max(0, total - self.done) / self.rate if self.rate else 0.0

    def seconds_stalled(self, now: float) -> float:
        """Return the seconds since the last progress."""
        return now - self._progressed_at


def format_time_left(seconds: float) -> str:
    """Format a duration as ``1h12m``, ``3m20s`` or ``8s``."""
    minutes, rest = divmod(round(seconds), 60)
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m"
    return f"{minutes}m{rest}s" if minutes else f"{rest}s"


def describe_time_left(seconds: float) -> str:
    """Return a message such as ``3m20s left``."""
    return msg("progress.time_left", "{time} left", time=format_time_left(max(1, seconds)))


def describe_progress(done: float, total: float, rate: float = 0, seconds_left: float = 0) -> str:
    """Return a message such as ``1.2 GB of 3 TB, 110 MB/s, 7h34m left``. A figure of 0 is unknown, and is omitted."""
    parts = [
        msg("progress.amount", "{done} of {total}", done=format_bytes(done), total=format_bytes(max(done, total)))
        if total
        else format_bytes(done)
    ]
    if rate:
        parts.append(f"{format_bytes(rate)}/s")
    if seconds_left:
        parts.append(describe_time_left(seconds_left))
    return join_texts(", ", parts)
