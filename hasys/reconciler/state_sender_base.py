"""A base class for components that send state whenever it may have changed, and retry on failure."""

import logging
from abc import ABC, abstractmethod

import anyio

from hasys.model.errors import HasysError

log = logging.getLogger(__name__)

RETRY_SECONDS = 1.0
"""The delay before a failed send is retried."""


class ChangeSender(ABC):
    """A base class that sends state by running ``_send`` after each notification, and retries on failure.

    ``failure_message`` is logged when a send fails. ``debounce`` is the number of seconds for which notifications are
    collected before a send.
    """

    def __init__(self, failure_message: str, debounce: float = 0.0) -> None:
        self._failure_message = failure_message
        self._debounce = debounce
        self._wakeup = anyio.Event()

    def schedule_send(self) -> None:
        """Schedule a send because the state may have changed."""
        self._wakeup.set()

    async def run(self) -> None:
        """Send changes until cancelled."""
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
        """Send whatever has changed since the last send. Raise ``HasysError`` to have the send retried."""
