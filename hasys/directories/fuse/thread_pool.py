"""Threads that run slow jobs for the event loop."""

import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from typing import Any, Protocol

type _Job = tuple[Callable[[], Any], Callable[[Any], None]]
type _JobQueue = SimpleQueue[_Job | None]


class Threads(Protocol):
    """Runs jobs outside the event loop."""

    def run_in_thread[T](self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """See :meth:`ThreadPool.run_in_thread`."""


class ThreadPool:
    """Starts threads on demand, up to a limit. All calls must come from the event loop."""

    def __init__(self, max_threads: int, call_soon: Callable[[Callable[[], None]], None]) -> None:
        self._max_threads = max_threads
        self._call_soon = call_soon
        self._threads: dict[_JobQueue, threading.Thread] = {}
        self._idle: list[_JobQueue] = []
        """The queues of the threads that wait for a job."""
        self._backlog: deque[_Job] = deque()
        """The jobs that wait for a thread."""

    def run_in_thread[T](self, job: Callable[[], T], on_done: Callable[[T], None]) -> None:
        """Run a slow job in a thread, and pass its result to ``on_done`` in the event loop.

        The job must not raise. If it does, the event loop raises too, because ``on_done`` would be awaited forever.
        """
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
        """Run the jobs of one pool thread until it receives None."""
        while (task := queue.get()) is not None:
            job, on_done = task
            try:
                self._call_soon(partial(self._on_job_done, queue, on_done, job()))
            except Exception as error:
                self._call_soon(partial(self._on_job_done, queue, _raise, error))
            del task, job, on_done  # release what they refer to while this thread waits

    def _on_job_done(self, queue: _JobQueue, on_done: Callable[[Any], None], result: Any) -> None:
        if self._backlog:
            queue.put(self._backlog.popleft())
        else:
            self._idle.append(queue)
        on_done(result)

    def close(self) -> None:
        """End the threads. This waits for the jobs that are running."""
        for queue in self._threads:
            queue.put(None)
        for thread in self._threads.values():
            thread.join()


def _raise(error: Exception) -> None:
    raise error
