"""Memory that stays: what a process needs to keep a lease is not to be read back from a disk that is busy or gone."""

from __future__ import annotations

import ctypes
import errno
import gc
import os
import resource
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from hasys.procfs import has_capability

SMALL_HEAP_OBJECTS = 250_000
"""Tracked objects that a full collection may look at whoever waits: some 50 ms."""

_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4
_CAP_IPC_LOCK = 14


def lock(*, on_fault: bool = False) -> None:
    """Keep every page of this process in memory, now and later (``mlockall(2)``); children do not inherit it.

    ``on_fault``: from its first use on (``MCL_ONFAULT``), so that pages that are never used take no memory. Raises
    :class:`OSError` where there is a limit: what is mapped later would fail once it is reached.
    """
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] != resource.RLIM_INFINITY and not has_capability(_CAP_IPC_LOCK):
        raise OSError(errno.EPERM, "RLIMIT_MEMLOCK is not infinite, and CAP_IPC_LOCK is missing")
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mlockall(_MCL_CURRENT | _MCL_FUTURE | (_MCL_ONFAULT if on_fault else 0)):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


@contextmanager
def freeze_survivors(is_busy: Callable[[], bool]) -> Iterator[None]:
    """In this block the collector looks no more at what has survived a full collection (``gc.freeze``) while this
    process is ``is_busy``.

    A full collection looks at every tracked object: a third of a second with 100,000 stored ones, in which a leader
    sends no heartbeat. Stored objects refer to nothing in circles and go when they are replaced, frozen or not. Circles
    that were alive at such a moment wait for a full collection while the process is not busy, or is small.
    """

    def on_collection(phase: str, collection: Mapping[str, int]) -> None:
        if collection["generation"] != 2:
            return
        if phase == "stop":
            gc.freeze()
        elif gc.get_freeze_count() < SMALL_HEAP_OBJECTS or not is_busy():
            gc.unfreeze()

    gc.callbacks.append(on_collection)
    try:
        yield
    finally:
        gc.callbacks.remove(on_collection)
        gc.unfreeze()


def tune_collector() -> None:
    """What was loaded stays for ever: keep it out of every later collection."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000, 20, 50)
