"""When it was last known that no other site has taken over: a note for the next process of this store.

It counts until the machine boots. Without it a store that dies at the only site that is left would ask the others,
which are off, and its groups would stop.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hasys import procfs
from hasys.files import replace_file

WRITE_INTERVAL_SECONDS = 30.0
"""Seconds between two notes."""
_POLL_SECONDS = 1.0


class TakeoverCheck:
    """A note in the run directory."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def record(self, age: float = 0.0) -> None:
        """It was known so many seconds ago. Raises ``OSError``."""
        replace_file(self._path, f"{procfs.boot_id()} {_now() - age:.1f}\n".encode())

    def clear(self) -> None:
        """One has."""
        self._path.unlink(missing_ok=True)

    def read_age(self) -> float | None:
        """Seconds since then; None: nobody here has known it since the machine booted."""
        boot_id, _, checked_at = procfs.read_value(self._path).partition(" ")
        try:
            return max(0.0, _now() - float(checked_at)) if boot_id == procfs.boot_id() else None
        except ValueError:
            return None

    async def run(self, get_age: Callable[[], float | None]) -> None:
        """Note for ever what ``get_age`` says: seconds since then, or None."""
        recorded_at = float("-inf")
        while True:
            age = get_age()
            if age is not None and _now() - age >= recorded_at + WRITE_INTERVAL_SECONDS:
                with suppress(OSError):  # the next process asks then
                    await asyncio.to_thread(self.record, age)
                recorded_at = _now() - age
            await asyncio.sleep(_POLL_SECONDS)


def _now() -> float:
    """Goes on while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)
