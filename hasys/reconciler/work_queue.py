"""A work queue that runs one reconcile function for many keys.

Each key has its own task. Bursts of wake-ups are coalesced, and failures are retried with backoff.
"""

import logging
import random
from collections.abc import Awaitable, Callable
from typing import Final

import anyio
from anyio.abc import TaskGroup

from hasys.model.errors import HasysError
from hasys.model.log_format import set_log_context
from hasys.resources.driver import PermanentError

log = logging.getLogger(__name__)

FORGET: Final = -1.0
"""The result with which a reconcile function says that its key no longer exists, which ends the key's task."""
RESYNC_SECONDS: Final = 30.0
"""The interval at which a key is reconciled even without a wake-up, because events are only hints."""
MIN_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS = 0.1, 5.0
"""The bounds of the exponential backoff after a failure. Jitter keeps many groups from retrying in lockstep."""

ReconcileFunction = Callable[[str], Awaitable[float | None]]
"""Takes a key and returns the seconds until the next pass, None for the resync interval, or :data:`FORGET`."""


class WorkQueue:
    """Schedules reconcile passes by key. ``wake`` may be called at any time from the same event loop."""

    def __init__(self, reconcile: ReconcileFunction, *, jitter: Callable[[], float] = random.random) -> None:
        self._reconcile = reconcile
        self._jitter = jitter
        self._wakeups: dict[str, anyio.Event] = {}
        self._queued_before_start: list[str] = []
        self._tasks: TaskGroup | None = None

    def wake(self, key: str) -> None:
        """Schedule a pass for the key. Multiple calls before the pass starts are coalesced."""
        wakeup = self._wakeups.get(key)
        if wakeup is not None:
            wakeup.set()
            return
        self._wakeups[key] = anyio.Event()
        if self._tasks is None:
            self._queued_before_start.append(key)
        else:
            self._tasks.start_soon(self._run_reconcile_loop, key)

    def wake_all(self) -> None:
        """Schedule a pass for every key that has a task."""
        for wakeup in self._wakeups.values():
            wakeup.set()

    async def run(self) -> None:
        """Process keys until cancelled."""
        async with anyio.create_task_group() as self._tasks:
            queued, self._queued_before_start = self._queued_before_start, []
            for key in queued:
                self._tasks.start_soon(self._run_reconcile_loop, key)
            await anyio.sleep_forever()

    async def _run_reconcile_loop(self, key: str) -> None:
        set_log_context(key)
        failures = 0
        while True:
            wakeup = self._wakeups[key] = anyio.Event()
            delay, failures = await self._reconcile_once(key, failures)
            if delay == FORGET and not wakeup.is_set():
                del self._wakeups[key]
                return
            with anyio.move_on_after(max(delay, 0.0)):
                await wakeup.wait()

    async def _reconcile_once(self, key: str, failures: int) -> tuple[float, int]:
        """Run one pass, and return the seconds to wait and the number of consecutive failures."""
        try:
            delay = await self._reconcile(key)
            return (RESYNC_SECONDS if delay is None else delay), 0
        except PermanentError as e:
            log.error("%s: %s", key, e)
            return RESYNC_SECONDS, 0
        except HasysError as e:
            log.warning("%s: %s", key, e)
            return self._compute_backoff_delay(failures), failures + 1
        except Exception:  # A bug must not affect the other groups, so retry this key.
            log.exception("%s: reconciliation failed", key)
            return self._compute_backoff_delay(failures), failures + 1

    def _compute_backoff_delay(self, failures: int) -> float:
        exponent = min(failures, 16)  # An unbounded power overflows after 1,024 failures.
        return min(MIN_BACKOFF_SECONDS * 2.0**exponent, MAX_BACKOFF_SECONDS) * (0.5 + 0.5 * self._jitter())
