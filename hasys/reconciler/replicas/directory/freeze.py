"""Freeze a replica of replicated directories briefly, so that it can be cloned consistently."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
from anyio.streams.memory import MemoryObjectReceiveStream, MemoryObjectSendStream

from hasys.directories import control_protocol
from hasys.directories.client import WorkerConnection
from hasys.model.errors import Refused

MAX_FREEZE_SECONDS = 0.5
"""The longest time that a freeze may block the primary."""
RESPONSE_TIMEOUT_SECONDS = 5.0
"""The time to wait for the worker. It does not respond if its disk is slow or it runs an earlier version."""
_RESPONSE_KINDS = ("Holds", "GoesOn")


class ReplicaChanged(Refused):
    """The replica changed during the freeze, so the clone may be inconsistent."""


class ReplicaFreezer:
    """Freezes the replica of one worker."""

    def __init__(self) -> None:
        self._responses: MemoryObjectSendStream[control_protocol.Event] | None = None
        """The stream on which a freeze in progress waits for the worker's responses."""

    def on_message(self, message: control_protocol.Event) -> bool:
        """Pass a message from the worker to the freeze in progress, and return whether it concerns freezing."""
        if message.kind in _RESPONSE_KINDS and self._responses is not None:
            self._responses.send_nowait(message)
        return message.kind in _RESPONSE_KINDS

    @asynccontextmanager
    async def freeze(self, connection: WorkerConnection, age: float) -> AsyncIterator[float]:
        """Keep the replica unchanged for the duration of the block, and yield ``age``, the data's age in seconds.

        Raises :class:`ReplicaChanged` if the replica could not be frozen or did not stay frozen for long enough, and
        ``Refused`` if the worker does not respond.
        """
        sender, receiver = anyio.create_memory_object_stream[control_protocol.Event](math.inf)
        with sender, receiver:
            self._responses = sender
            try:
                await connection.send(control_protocol.Hold(MAX_FREEZE_SECONDS))
                if (response := await _receive(receiver)).kind != "Holds":
                    raise ReplicaChanged(response.text)
                try:
                    yield age
                finally:
                    await connection.send(control_protocol.GoOn())
                if reason := (await _receive(receiver)).text:
                    raise ReplicaChanged(reason)
            finally:
                self._responses = None


async def _receive(receiver: MemoryObjectReceiveStream[control_protocol.Event]) -> control_protocol.Event:
    try:
        with anyio.fail_after(RESPONSE_TIMEOUT_SECONDS):
            return await receiver.receive()
    except TimeoutError:
        raise Refused("the worker of its directories does not answer") from None
