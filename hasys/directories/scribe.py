"""Whatever of a copy's own files must be on the disk: written by one thread, in the order in which it was asked for."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from hasys.fuse.loop import EventLoop

T = TypeVar("T")


class MetadataWriter:
    """Nothing is written after something failed: the life of the copy is over."""

    def __init__(self, loop: EventLoop, on_failed: Callable[[str], None]) -> None:
        self._loop = loop
        self._on_failed = on_failed
        self._jobs: deque[tuple[Callable[[], Callable[[], Any]], Callable[[Any], None]]] = deque()
        self._busy = False
        self._broken = False

    def submit(self, prepare: Callable[[], Callable[[], T]], on_done: Callable[[T], None]) -> None:
        """When its turn comes, ``prepare`` says in the loop what the thread is to write. That may raise OSError; ``on_done``
        hears in the loop what it returned."""
        self._jobs.append((prepare, on_done))
        self._start_next()

    def _start_next(self) -> None:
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
            self._start_next()


def _run_job(job: Callable[[], Any]) -> tuple[Any, str]:
    try:
        return job(), ""
    except OSError as e:
        return None, f"{e.strerror or e}: the notes of the copy cannot be written"
