"""Check that a primary directory worker is responsive. A worker whose disk has stalled sends nothing."""

from __future__ import annotations

from contextlib import suppress

import anyio

from hasys.directories.client import WorkerConnection, WorkerGone
from hasys.directories.control_protocol import Settings

PROBE_AFTER_SECONDS = 5.0
"""The time without a message after which the worker is probed."""
PROBE_TIMEOUT_SECONDS = 10.0
"""The time that the worker has to respond to a probe."""


class LivenessProbe:
    """Tracks the outstanding probe of one worker."""

    def __init__(self) -> None:
        self._probed_at: float | None = None

    def on_message(self) -> None:
        """Record that the worker has sent a message."""
        self._probed_at = None

    async def check(self, connection: WorkerConnection, settings: Settings) -> str:
        """Probe the worker, and return an error message if it has not responded in time, otherwise "".

        The probe consists of the worker's current settings, to which the worker responds with its state.
        """
        now = anyio.current_time()
        if self._probed_at is None:
            self._probed_at = now
            with suppress(WorkerGone):
                await connection.send(settings)
        waited = now - self._probed_at
        return (
            f"the disk of its directories has not answered for {waited:.0f} s"
            if waited >= PROBE_TIMEOUT_SECONDS
            else ""
        )
