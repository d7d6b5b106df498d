"""Does the worker of replicated directories still answer while it writes? One whose disk stands still has no word."""

from __future__ import annotations

from contextlib import suppress

import anyio

from hasys.directories.client import WorkerConnection, WorkerGone
from hasys.directories.talk import Settings

PROBE_AFTER_SECONDS = 5.0
"""Seconds without a word, after which it is asked for one."""
PROBE_TIMEOUT_SECONDS = 10.0
"""Seconds for that word."""


class LivenessProbe:
    """Of one worker."""

    def __init__(self) -> None:
        self._probed_at: float | None = None

    def on_message(self) -> None:
        """It said something."""
        self._probed_at = None

    async def check(self, connection: WorkerConnection, settings: Settings) -> str:
        """It repeats its state when it is told its settings again. Returns why it is to be given up."""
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
