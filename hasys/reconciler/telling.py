"""Tells somebody something each time it may be different, and again when it did not get there."""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod

import anyio

from hasys.model.errors import HasysError

log = logging.getLogger(__name__)

RETRY_SECONDS = 1.0
"""Seconds until what was not told is told again."""


class ChangeSender(ABC):
    """One per thing to tell. ``failure_message`` says in the log what did not get there; ``debounce``: seconds to collect news."""

    def __init__(self, failure_message: str, debounce: float = 0.0) -> None:
        self._failure_message = failure_message
        self._debounce = debounce
        self._wakeup = anyio.Event()

    def notify(self) -> None:
        """Something may be different."""
        self._wakeup.set()

    async def run(self) -> None:
        """Tell until cancelled."""
        while True:
            await self._wakeup.wait()
            await anyio.sleep(self._debounce)
            self._wakeup = anyio.Event()
            try:
                await self._send()
            except HasysError as e:
                log.info("%s: %s", self._failure_message, e)
                self._wakeup.set()
                await anyio.sleep(RETRY_SECONDS)

    @abstractmethod
    async def _send(self) -> None:
        """Tell what differs from what was told. Raises HasysError: to be tried again."""
