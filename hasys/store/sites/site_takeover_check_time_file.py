"""Persist the last time at which this member knew that no other site had taken over.

The record is for the next store process and is valid until the machine reboots. Without it, a store that restarts at
the only surviving site would wait for the other sites, which are down, and its groups would stop.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hasys.linux import procfs
from hasys.portable import host
from hasys.util.files import replace_file

WRITE_INTERVAL_SECONDS = 30.0
"""Minimum interval between two updates of the record."""
_POLL_SECONDS = 1.0


class TakeoverCheck:
    """The last time this member knew that no other site had taken over, stored in a file in the run directory."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def record(self, age: float = 0.0) -> None:
        """Record that no other site had taken over ``age`` seconds ago. Raises ``OSError``."""
        replace_file(self._path, f"{host.boot_id()} {_now() - age:.1f}\n".encode())

    def delete_record(self) -> None:
        """Delete the record, because another site has taken over."""
        self._path.unlink(missing_ok=True)

    def read_age(self) -> float | None:
        """Return the seconds since the recorded check, or None if none was recorded since the machine booted."""
        boot_id, _, checked_at = procfs.read_value(self._path).partition(" ")
        try:
            return max(0.0, _now() - float(checked_at)) if boot_id == host.boot_id() else None
        except ValueError:
            return None

    async def run(self, get_age: Callable[[], float | None]) -> None:
        """Keep the record up to date until cancelled.

        ``get_age`` returns the seconds since the last successful check, or None if there is none.
        """
        recorded_at = float("-inf")
        while True:
            age = get_age()
            if age is not None and _now() - age >= recorded_at + WRITE_INTERVAL_SECONDS:
                with suppress(OSError):  # the next process then queries the other sites
                    await asyncio.to_thread(self.record, age)
                recorded_at = _now() - age
            await asyncio.sleep(_POLL_SECONDS)


def _now() -> float:
    """Return the time on a clock that keeps running while the machine is suspended."""
    return host.seconds_since_boot()
