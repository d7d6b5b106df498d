"""A copy of replicated directories that stays as it is for a moment, so that it can be cloned."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
from anyio.streams.memory import MemoryObjectReceiveStream, MemoryObjectSendStream

from hasys.directories import talk
from hasys.directories.client import WorkerConnection
from hasys.model.errors import Refused

MAX_FREEZE_SECONDS = 0.5
"""Seconds that a writer may wait for it."""
RESPONSE_TIMEOUT_SECONDS = 5.0
"""Seconds after which the worker will not answer: its disk is slow, or it is of an earlier version."""
_RESPONSE_KINDS = ("Holds", "GoesOn")


class ReplicaChanged(Refused):
    """The copy changed meanwhile: what was cloned may be a mixture."""


class ReplicaFreezer:
    """Of one worker's copy."""

    def __init__(self) -> None:
        self._responses: MemoryObjectSendStream[talk.Event] | None = None
        """Where somebody waits for the worker's answers."""

    def on_message(self, message: talk.Event) -> bool:
        """What the worker says: is it about this?"""
        if message.kind in _RESPONSE_KINDS and self._responses is not None:
            self._responses.send_nowait(message)
        return message.kind in _RESPONSE_KINDS

    @asynccontextmanager
    async def freeze(self, connection: WorkerConnection, age: float) -> AsyncIterator[float]:
        """Nothing changes inside; ``age`` is that of the data, in seconds. Raises :class:`ReplicaChanged` if it did not stand
        still, or not for long enough, ``Refused`` when nobody answers."""
        sender, receiver = anyio.create_memory_object_stream[talk.Event](math.inf)
        with sender, receiver:
            self._responses = sender
            try:
                await connection.send(talk.Hold(MAX_FREEZE_SECONDS))
                if (response := await _receive(receiver)).kind != "Holds":
                    raise ReplicaChanged(response.text)
                try:
                    yield age
                finally:
                    await connection.send(talk.GoOn())
                if reason := (await _receive(receiver)).text:
                    raise ReplicaChanged(reason)
            finally:
                self._responses = None


async def _receive(receiver: MemoryObjectReceiveStream[talk.Event]) -> talk.Event:
    try:
        with anyio.fail_after(RESPONSE_TIMEOUT_SECONDS):
            return await receiver.receive()
    except TimeoutError:
        raise Refused("the worker of its directories does not answer") from None
