"""Decide which programs may skip prefetching. This module performs no I/O.

The kernel cannot tell whether listing a directory, or looking up a new name, would read the disk. A thread for each
such request would slow down ``tar x`` and ``rm -r``, so a client's recent requests serve as the prediction.
"""

HITS_UNTIL_WARM = 16
COLD_SECONDS = 1.0
"""How long a client cannot become warm after one of its prefetches has read the disk."""
PAUSE_FACTOR, MAX_PAUSE_SECONDS = 20, 10.0
"""After a wrong prediction, no client is warm for this many times the wait. That limits such waits to 5% of the time,
however many clients there are.
"""
MAX_CLIENTS = 4096


class WarmClients:
    """Tracks the clients, by thread ID, whose recent requests have found everything in the kernel's cache."""

    def __init__(self) -> None:
        self.ids: set[int] = set()
        """The warm clients."""
        self._history: dict[int, tuple[int, float]] = {}
        """The consecutive hits of each other client, and the time until which it stays cold."""
        self._paused_until = 0.0

    def record(self, client: int, has_read_disk: bool, now: float) -> None:
        """Record the outcome of a probe or a prefetch."""
        hits, cold_until = self._history.pop(client, (0, 0.0))
        if len(self._history) + len(self.ids) >= MAX_CLIENTS:  # Nothing reports that a client has exited.
            self._history.clear()
            self.ids.clear()
        if has_read_disk:
            self.ids.discard(client)
            self._history[client] = 0, now + COLD_SECONDS
        elif hits + 1 >= HITS_UNTIL_WARM and now >= max(cold_until, self._paused_until):
            self.ids.add(client)
        else:
            self._history[client] = hits + 1, cold_until

    def record_stall(self, client: int, seconds: float, now: float) -> None:
        """Record that the event loop has waited for the disk because a warm client had skipped a prefetch."""
        self.ids.clear()
        self._paused_until = now + min(PAUSE_FACTOR * seconds, MAX_PAUSE_SECONDS)
        self.record(client, True, now)
