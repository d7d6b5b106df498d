"""Flush disks while the service is still running, so that the flush does not add to the downtime of a move."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import anyio
from anyio.abc import TaskGroup

from hasys.resources.driver import Driver


class WriteBack:
    """Flushes a group's disks once before a graceful stop."""

    def __init__(self, tasks: TaskGroup, wake: Callable[[], None]) -> None:
        self._tasks = tasks
        self._wake = wake
        self._is_started = self._is_done = False

    def poll(self, drivers: Iterable[Driver]) -> bool:
        """Start the flush on the first call, and return whether it has finished."""
        if not self._is_started:
            self._is_started = True
            disks = [driver for driver in drivers if driver.supports_flush]
            self._is_done = not disks
            if disks:
                self._tasks.start_soon(self._flush, disks)
        return self._is_done

    async def _flush(self, disks: list[Driver]) -> None:
        with anyio.move_on_after(max(driver.flush_timeout for driver in disks)):
            for driver in disks:
                await driver.flush()
        self._is_done = True
        self._wake()
