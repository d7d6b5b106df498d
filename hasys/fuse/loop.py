"""One thread that waits for everything at once: requests of the kernel, sockets, timers, results of other threads."""

from __future__ import annotations

import heapq
import os
import select
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from queue import SimpleQueue
from typing import Any, TypeAlias, TypeVar

from hasys import fastpath
from hasys.fuse.syncs import AsyncFsync

T = TypeVar("T")
Callback = Callable[[], None]
_Job: TypeAlias = "tuple[Callable[[], Any], Callable[[Any], None]]"
_JobQueue: TypeAlias = "SimpleQueue[_Job | None]"

READABLE, WRITABLE = select.EPOLLIN, select.EPOLLOUT
_MAX_EVENTS = 64
"""That are taken in one turn."""


class Timer:
    """Something that will be called."""

    __slots__ = ("callback",)

    def __init__(self, callback: Callback) -> None:
        self.callback: Callback | None = callback

    def cancel(self) -> None:
        """Or not."""
        self.callback = None


class EventLoop:
    """All methods but :meth:`soon` belong to the thread that runs it."""

    def __init__(self, max_threads: int = 32) -> None:
        self._epoll = select.epoll()
        self._handlers: dict[int, Callable[[int], None]] = {}
        self._timers: list[tuple[float, int, Timer]] = []
        self._timer_sequence = count()
        self._callbacks: deque[Callback] = deque()
        self._wakeup_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self.watch(
            self._wakeup_fd, lambda _: None, READABLE | select.EPOLLET
        )  # each write is an event: nobody has to read
        self._max_threads = max_threads
        self._threads: dict[_JobQueue, threading.Thread] = {}
        self._idle: list[_JobQueue] = []
        """Of threads that wait for something to do."""
        self._backlog: deque[_Job] = deque()
        """What waits for a thread."""
        self.syncs: AsyncFsync | None = None
        with suppress(OSError):
            syncs = self.syncs = AsyncFsync() if fastpath.DISABLED_REASON else fastpath.extension.Syncs()
            self.watch(syncs.fd, lambda _: syncs.done(), READABLE | select.EPOLLET)
        self._thread_id: int | None = None
        self._stopped = False

    def watch(self, fd: int, handler: Callable[[int], None], events: int = READABLE) -> None:
        """``handler`` gets the events, as often as there are some. Called again it changes what is waited for."""
        if fd in self._handlers:
            self._epoll.modify(fd, events)
        else:
            self._epoll.register(fd, events)
        self._handlers[fd] = handler

    def unwatch(self, fd: int) -> None:
        """Before it is closed. One that is not watched is fine."""
        if self._handlers.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def call_later(self, seconds: float, callback: Callback) -> Timer:
        """Once, after so many seconds."""
        timer = Timer(callback)
        heapq.heappush(self._timers, (time.monotonic() + seconds, next(self._timer_sequence), timer))
        return timer

    def call_soon(self, callback: Callback) -> None:
        """In one of the next turns. Any thread may say so."""
        self._callbacks.append(callback)
        if threading.get_ident() != self._thread_id:
            os.eventfd_write(self._wakeup_fd, 1)

    def run_in_thread(self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """``job`` takes long and runs in another thread; it raises nothing. ``on_done`` hears what it returned, here."""
        if self._idle:
            self._idle.pop().put((job, on_done))
        elif len(self._threads) < self._max_threads:
            queue: _JobQueue = SimpleQueue()
            self._threads[queue] = threading.Thread(
                target=self._thread_main, args=(queue,), name="directories", daemon=True
            )
            self._threads[queue].start()
            queue.put((job, on_done))
        else:
            self._backlog.append((job, on_done))

    def _thread_main(self, queue: _JobQueue) -> None:
        """In each of the threads."""
        while (task := queue.get()) is not None:
            job, on_done = task
            self.call_soon(partial(self._on_job_done, queue, on_done, job()))
            del task, job, on_done  # what they refer to

    def _on_job_done(self, queue: _JobQueue, on_done: Callable[[Any], None], result: Any) -> None:
        if self._backlog:
            queue.put(self._backlog.popleft())
        else:
            self._idle.append(queue)
        on_done(result)

    def fsync(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        """fsync or fdatasync; ``on_done`` hears what failed, or "". The descriptor may be closed meanwhile."""
        if self.syncs is not None:
            with suppress(OSError):  # too many at once, or a file system that cannot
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
        """Until :meth:`stop`."""
        self._thread_id = threading.get_ident()
        handlers, poll = self._handlers, self._epoll.poll
        while not self._stopped:
            for fd, events in poll(self._poll_timeout(), _MAX_EVENTS):
                handler = handlers.get(fd)
                if handler is not None:  # an earlier one of this turn may have ended it
                    handler(events)
            for _ in range(len(self._callbacks)):
                self._callbacks.popleft()()
            if self._timers:
                self._run_due_timers()

    def stop(self) -> None:
        """After this turn."""
        self._stopped = True

    def close(self) -> None:
        """When it has ended. Waits for what runs in threads."""
        for queue in self._threads:
            queue.put(None)
        for thread in self._threads.values():
            thread.join()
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
            timer = heapq.heappop(self._timers)[2]
            if timer.callback is not None:
                timer.callback()
