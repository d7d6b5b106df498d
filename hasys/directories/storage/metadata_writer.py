"""Write a replica's own files durably, one job at a time and in the order of submission."""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from hasys.directories.fuse.event_loop import EventLoop
from hasys.model.coded_messages import msg


class MetadataWriter:
    """Runs write jobs in a thread. After a failure it runs no more, because the replica's incarnation has ended."""

    def __init__(self, loop: EventLoop, on_failed: Callable[[str], None]) -> None:
        self._loop = loop
        self._on_failed = on_failed
        self._jobs: deque[tuple[Callable[[], Callable[[], Any]], Callable[[Any], None]]] = deque()
        self._busy = False
        self._broken = False

    def submit[T](self, prepare: Callable[[], Callable[[], T]], on_done: Callable[[T], None]) -> None:
        """Queue a write.

        When its turn comes, ``prepare`` is called in the event loop and returns the job for the thread. The job may
        raise ``OSError``. Otherwise ``on_done`` receives its result in the event loop.
        """
        self._jobs.append((prepare, on_done))
        self._start_next_job()

    def _start_next_job(self) -> None:
        if self._busy or self._broken or not self._jobs:
            return
        prepare, on_done = self._jobs.popleft()
        self._busy = True
        self._loop.run_in_thread(partial(_run_job, prepare()), partial(self._on_job_done, on_done))

    def _on_job_done(self, on_done: Callable[[Any], None], result: tuple[Any, str]) -> None:
        self._busy = False
        value, error = result
        if error:
            self._broken = True
            self._on_failed(error)
        else:
            on_done(value)
            self._start_next_job()


def _run_job(job: Callable[[], Any]) -> tuple[Any, str]:
    try:
        return job(), ""
    except OSError as e:
        return None, msg(
            "directory_replica.metadata_write_failed",
            "cannot write the replica metadata: {output}",
            output=e.strerror or e,
        )
