"""The guard's single-threaded event loop for file descriptors and timers, which also measures its wake-up delay.

It is deliberately smaller than asyncio: all the code between a timer and its effect fits on one page.
"""

import heapq
import itertools
import select
from collections.abc import Callable
from dataclasses import dataclass

LAG_WINDOW_SECONDS = 30.0
"""The worst delay is remembered for between one and two windows of this length."""


@dataclass(slots=True)
class Timer:
    """A callback that is due at ``when``, in seconds on the loop's clock."""

    when: float
    callback: Callable[[], None] | None

    def cancel(self) -> None:
        """Cancel the timer. This has no effect if it has already run."""
        self.callback = None


class LagTracker:
    """Tracks how late timers run, and provides the worst delay of the last minute in seconds."""

    def __init__(self) -> None:
        self.last = 0.0
        """The delay of the last timer."""
        self._window_start = 0.0
        self._previous = self._current = 0.0

    def record(self, delay: float, now: float) -> None:
        """Record that a timer ran ``delay`` seconds after it was due."""
        self.last = delay
        if now - self._window_start > LAG_WINDOW_SECONDS:
            self._previous = self._current if now - self._window_start < 2 * LAG_WINDOW_SECONDS else 0.0
            self._window_start, self._current = now, 0.0
        self._current = max(self._current, delay)

    @property
    def max_recent_lag(self) -> float:
        return max(self._previous, self._current)


class EventLoop:
    """An event loop built on level-triggered epoll and a heap of timers."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.lag = LagTracker()
        self._clock = clock
        self._epoll = select.epoll()
        self._readers: dict[int, Callable[[], None]] = {}
        self._writers: dict[int, Callable[[], None]] = {}
        self._timers: list[tuple[float, int, Timer]] = []
        self._order = itertools.count()
        self._running = False

    def add_reader(self, fd: int, callback: Callable[[], None]) -> None:
        """Call ``callback`` whenever ``fd`` is readable."""
        self._readers[fd] = callback
        self._epoll.register(fd, select.EPOLLIN)

    def set_writer(self, fd: int, callback: Callable[[], None] | None) -> None:
        """Call ``callback`` whenever ``fd`` is writable, or stop doing so if it is None. ``fd`` must have a reader."""
        if callback is None:
            self._writers.pop(fd, None)
            self._epoll.modify(fd, select.EPOLLIN)
        else:
            self._writers[fd] = callback
            self._epoll.modify(fd, select.EPOLLIN | select.EPOLLOUT)

    def remove(self, fd: int) -> None:
        """Stop watching ``fd``. Call this before closing it."""
        if self._readers.pop(fd, None) is not None:
            self._writers.pop(fd, None)
            self._epoll.unregister(fd)

    def call_at(self, when: float, callback: Callable[[], None]) -> Timer:
        timer = Timer(when, callback)
        heapq.heappush(self._timers, (when, next(self._order), timer))
        return timer

    def now(self) -> float:
        return self._clock()

    def stop(self) -> None:
        """Make :meth:`run` return after the current iteration."""
        self._running = False

    def run(self) -> None:
        """Run until :meth:`stop` is called. An exception in a callback propagates and ends the loop."""
        self._running = True
        while self._running:
            self.run_once()

    def run_once(self) -> None:
        """Wait for the next descriptor or timer, and run every callback that is due.

        Timers run first, because the lease depends on them.
        """
        while self._timers and self._timers[0][2].callback is None:
            heapq.heappop(self._timers)  # cancelled, so there is no need to wake for it
        timeout = max(0.0, self._timers[0][0] - self._clock()) if self._timers else -1
        ready = self._epoll.poll(timeout)
        now = self._clock()
        while self._timers and self._timers[0][0] <= now:
            _, _, timer = heapq.heappop(self._timers)
            if timer.callback is not None:
                self.lag.record(now - timer.when, now)
                timer.callback()
        for fd, events in ready:
            if events & select.EPOLLOUT and (callback := self._writers.get(fd)):
                callback()
            if events & ~select.EPOLLOUT and (callback := self._readers.get(fd)):
                callback()
