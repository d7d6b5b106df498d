"""Kill a guard that hangs, so that systemd restarts it (docs/development/architecture/processes.md).

systemd's watchdog cannot tell a hung guard from a paused machine. This one counts its own checks instead of seconds, so
a pause of any length costs one check.
"""

import logging
import os
import signal
from collections.abc import Callable
from contextlib import suppress

import anyio

from hasys.util.role_lock import RoleLock

log = logging.getLogger(__name__)

CHECK_INTERVAL_SECONDS = 1.0
MAX_SILENT_CHECKS = 10


async def kill_hung_guard(lock: RoleLock, count_pings: Callable[[], int | None]) -> None:
    """Watch the guard until cancelled.

    ``count_pings`` returns the pings on the present connection, or None without one. A starting guard accepts none.
    """
    last_guard, last_pings, silent_checks = None, 0, 0
    while True:
        await anyio.sleep(CHECK_INTERVAL_SECONDS)
        if (pings := count_pings()) is None:
            continue
        if pings and pings != last_pings:
            last_pings, silent_checks = pings, 0
            continue
        guard = lock.recorded_holder()
        silent_checks = silent_checks + 1 if guard == last_guard else 1
        last_guard, last_pings = guard, pings
        if guard is not None and silent_checks == MAX_SILENT_CHECKS:
            log.error("guard: process %d does not respond; killing it", guard.pid)
            with suppress(OSError):
                os.kill(guard.pid, signal.SIGKILL)
