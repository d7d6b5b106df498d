"""Run calls that may block on a user's disk or mount, forever if it hangs.

These calls have their own threads, because the agent needs its small thread pool for the addresses of all groups.
docs/development/architecture/processes.md explains why they do not run in a child process.
"""

import errno
import threading
from collections.abc import Callable
from pathlib import Path
from typing import cast
from weakref import WeakValueDictionary

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.driver import TemporaryError
from hasys.util.async_commands import run_abandonable

MAX_THREADS = 4
"""The number of threads per pool."""
TIMEOUT_SECONDS = 10.0
"""The time for reading a small file."""
LONG_TIMEOUT_SECONDS = 45.0
"""The time for a file among a service's data, whose disk may be busy or may be waiting for another node."""
CANCEL_GRACE_SECONDS = 1.0
"""The time to wait for a cancelled call. It suffices if the disk responds."""
POLL_SECONDS = 0.01
"""The interval between checks whether an abandoned call has returned."""


class AccessTimeout(TemporaryError, OSError):
    """A file system has not responded in time. Like a failed system call, this is an ``OSError``."""

    def __init__(self, path: Path | str) -> None:
        super().__init__(msg("disk_threads.timeout", t"access to {path} timed out; its disk may be hanging"))
        self.errno, self.strerror = errno.ETIMEDOUT, self.args[0]

    def __str__(self) -> str:
        return str(self.args[0])


class DiskThreadPool:
    """The thread pool of one replica or one path."""

    def __init__(self) -> None:
        self._limiter = anyio.CapacityLimiter(MAX_THREADS)
        self._abandoned: dict[object, float] = {}
        """The calls that were cancelled and have not returned yet, each with the time at which it began."""

    @property
    def blocked_since(self) -> float:
        """The time since which new calls have to wait for an abandoned one, or else the present time."""
        return min(self._abandoned.copy().values(), default=anyio.current_time())

    async def run[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Call ``function`` in a thread.

        If the call is cancelled while the disk hangs, it is abandoned. Later calls wait for it, because it may still
        change files.
        """
        while self._abandoned:  # noqa: ASYNC110  # A thread cannot set an async event.
            await anyio.sleep(POLL_SECONDS)
        call, lock, began_at = object(), threading.Lock(), anyio.current_time()
        started = finished = skipped = False

        def run_unless_skipped() -> T | None:
            nonlocal started, finished
            with lock:
                if skipped:
                    return None
                started = True
            try:
                return function(*arguments)
            finally:
                finished = True
                self._abandoned.pop(call, None)

        try:
            return cast(T, await run_abandonable(run_unless_skipped, limiter=self._limiter))
        except anyio.get_cancelled_exc_class():
            with lock:
                skipped = not started
            if started:
                self._abandoned[call] = began_at
                with anyio.move_on_after(CANCEL_GRACE_SECONDS, shield=True):
                    while not finished:  # noqa: ASYNC110
                        await anyio.sleep(POLL_SECONDS / 10)
                if finished:
                    self._abandoned.pop(call, None)
            raise


_pools: WeakValueDictionary[str, DiskThreadPool] = WeakValueDictionary()
"""The pool of each path that is in use. A thread that hangs keeps its pool here, also beyond the life of its driver."""


async def access[T](
    path: Path | str, function: Callable[..., T], *arguments: object, timeout: float | None = None
) -> T:
    """Call ``function``, which accesses ``path``, in a thread. Raise :class:`AccessTimeout` if it takes too long.

    The timeout counts from the start of an earlier call that still hangs. Retries and stops therefore neither wait
    again nor add threads.
    """
    pool = _pools.setdefault(str(path), DiskThreadPool())
    with anyio.CancelScope(deadline=pool.blocked_since + (TIMEOUT_SECONDS if timeout is None else timeout)):
        return await pool.run(function, *arguments)
    raise AccessTimeout(path)
