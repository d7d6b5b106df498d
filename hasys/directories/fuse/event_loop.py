"""A single-threaded event loop for FUSE requests, sockets, timers and the results of worker threads."""

import heapq
import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import count

from hasys.directories import native
from hasys.directories.fuse.async_fsync import AsyncFsync
from hasys.directories.fuse.thread_pool import ThreadPool

Callback = Callable[[], None]

READABLE, WRITABLE = select.EPOLLIN, select.EPOLLOUT
_MAX_EVENTS = 64
"""The maximum number of epoll events that one iteration handles."""


class EventLoop:
    """An epoll-based event loop with thread pools. Only :meth:`call_soon` may be called from other threads."""

    def __init__(self, max_threads: int = 32) -> None:
        self._epoll = select.epoll()
        self._handlers: dict[int, Callable[[int], None]] = {}
        self._timers: list[tuple[float, int, Callback]] = []
        self._timer_sequence = count()
        self._callbacks: deque[Callback] = deque()
        self._wakeup_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        # edge-triggered, so the eventfd is never read
        self.watch(self._wakeup_fd, lambda _: None, READABLE | select.EPOLLET)
        self._pool = ThreadPool(max_threads, self.call_soon)
        self.readers = ThreadPool(max_threads, self.call_soon)
        """The threads for reads. They are separate, so that the write-intent log never waits behind many readers."""
        self.metadata_readers: native.extension.MetadataReaders | None = None
        if not native.DISABLED_REASON:
            with suppress(OSError):
                self.metadata_readers = native.extension.MetadataReaders()
                self.watch(self.metadata_readers.fd, self.metadata_readers.ready, READABLE | select.EPOLLET)
        self.syncs: AsyncFsync | None = None
        with suppress(OSError):
            syncs = self.syncs = AsyncFsync() if native.DISABLED_REASON else native.extension.Syncs()
            self.watch(syncs.fd, lambda _: syncs.done(), READABLE | select.EPOLLET)
        self._thread_id: int | None = None
        self.stopped = False
        """Whether :meth:`stop` was called. The native fast path reads this by name."""

    def watch(self, fd: int, handler: Callable[[int], None], events: int = READABLE) -> None:
        """Call ``handler`` with the events whenever the descriptor has some. Another call replaces the registration."""
        if fd in self._handlers:
            self._epoll.modify(fd, events)
        else:
            self._epoll.register(fd, events)
        self._handlers[fd] = handler

    def unwatch(self, fd: int) -> None:
        """Stop watching a descriptor, if it is watched. Call this before closing it."""
        if self._handlers.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def call_later(self, seconds: float, callback: Callback) -> None:
        """Schedule a callback to run once after a delay in seconds."""
        heapq.heappush(self._timers, (time.monotonic() + seconds, next(self._timer_sequence), callback))

    def call_soon(self, callback: Callback) -> None:
        """Schedule a callback for this iteration or the next. Any thread may call this."""
        self._callbacks.append(callback)
        if threading.get_ident() != self._thread_id:
            os.eventfd_write(self._wakeup_fd, 1)

    def run_in_thread[T](self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """Run a slow job in a thread, and pass its result to ``on_done``. If the job raises, so does :meth:`run`."""
        self._pool.run_in_thread(job, on_done)

    def fsync(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        """Start an fsync or an fdatasync. ``on_done`` receives an error message, or an empty string on success.

        The caller may close the descriptor in the meantime.
        """
        if self.syncs is not None:
            with suppress(OSError):  # too many in flight, or not supported by the file system
                return self.syncs.begin(fd, data_only, on_done)
        fd = os.dup(fd)

        def job() -> str:
            try:
                (os.fdatasync if data_only else os.fsync)(fd)
            except OSError as error:
                return error.strerror or "failed"
            finally:
                os.close(fd)
            return ""

        return self.run_in_thread(job, on_done)

    def run(self) -> None:
        """Run the loop until :meth:`stop` is called."""
        self._thread_id = threading.get_ident()
        while not self.stopped:
            if native.DISABLED_REASON:
                self._handle_events()
            else:
                native.extension.handle_events(
                    self, self._epoll.fileno(), self._handlers, self._callbacks, self._timers
                )
            for _ in range(len(self._callbacks)):
                self._callbacks.popleft()()
            if self._timers:
                self._run_due_timers()

    def _handle_events(self) -> None:
        """Wait for events until the next callback or timer is due, and call their handlers."""
        for fd, events in self._epoll.poll(self._poll_timeout(), _MAX_EVENTS):
            handler = self._handlers.get(fd)
            if handler is not None:  # an earlier handler of this iteration may have removed it
                handler(events)

    def stop(self) -> None:
        """Stop the loop after the current iteration."""
        self.stopped = True

    def close(self) -> None:
        """Release the resources of a stopped loop. This waits for the jobs that are still running in threads."""
        self._pool.close()
        self.readers.close()
        if self.metadata_readers is not None:
            self.metadata_readers.close()
        if self.syncs is not None:
            self.syncs.close()
        self._epoll.close()
        os.close(self._wakeup_fd)

    def _poll_timeout(self) -> float | None:
        if self._callbacks:
            return 0
        return max(0.0, self._timers[0][0] - time.monotonic()) if self._timers else None

    def _run_due_timers(self) -> None:
        now = time.monotonic()
        while self._timers and self._timers[0][0] <= now:
            _, _, callback = heapq.heappop(self._timers)
            callback()
