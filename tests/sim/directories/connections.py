"""Simulate connections whose frames arrive in order, late or never, and whose ends detect a failure at different
times.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from unittest.mock import patch

from hasys.directories.protocol import async_sender, change_stream, receiver_session, wire
from hasys.directories.protocol.environment_interfaces import Buffer
from hasys.directories.protocol.messages import Message
from tests.sim.directories.clock import Clock, Process


@dataclass(frozen=True, slots=True)
class _Frame:
    """A message that is passed without serialization, which would take half of the simulation's run time."""

    number: int
    message: Message


class Transport:
    """The global setting that says whether messages are serialized."""

    as_bytes = True


@contextmanager
def skip_serialization() -> Iterator[None]:
    """Pass messages as objects while the context is active."""

    def pack(message: Message, number: int = 0) -> tuple[_Frame]:
        return (_Frame(number, message),)

    with (
        patch.object(change_stream, "pack", pack),
        patch.object(receiver_session, "pack", pack),
        patch.object(async_sender, "pack", pack),
        patch.object(Transport, "as_bytes", False),
    ):
        yield


class Endpoint:
    """One end of a simulated connection, with the interface that the replication protocol uses."""

    def __init__(self, clock: Clock, rng: random.Random, process: Process) -> None:
        self.process = process
        self.peer: Endpoint
        self.pair: frozenset[str] = frozenset()
        self.on_message: Callable[[Endpoint, int, object], None]
        """The callback for each received message."""
        self.on_idle: Callable[[Endpoint], None]
        self.on_disconnected: Callable[[Endpoint], None]
        self.open = True
        self.stalled_until = 0.0
        """Data that is sent before this time arrives only after it."""
        self._clock = clock
        self._rng = rng
        self._in_flight: list[Buffer] = []
        self._delivery_scheduled = False
        self._congestion_probability = rng.choice((0, 0, 0.3))
        """How often the reported backlog is so large that a resync must limit its memory use."""
        self._decoder = wire.FrameDecoder()

    def send(self, parts: Sequence[Buffer]) -> None:
        if not self.open:
            return
        self._in_flight += parts
        if not self._delivery_scheduled:
            self._delivery_scheduled = True
            self._clock.at(
                max(self._clock.now + self._rng.choice((0.0002, 0.001, 0.02)), self.stalled_until), self._deliver
            )

    def _deliver(self) -> None:
        if self._clock.now < self.stalled_until:
            self._clock.at(self.stalled_until, self._deliver)
        elif self.peer.process.alive and self._clock.now < self.peer.process.suspended_until:
            self._clock.at(self.peer.process.suspended_until, self._deliver)
        else:
            data, self._in_flight, self._delivery_scheduled = self._in_flight, [], False
            if self.peer.open and self.peer.process.alive:
                self.peer.receive(data)

    def receive(self, parts: Sequence[Buffer]) -> None:
        frames = self._decoder.feed(b"".join(parts)) if Transport.as_bytes else ((f.number, f.message) for f in parts)
        for number, message in frames:
            if not self.open:
                return
            self.on_message(self, number, message)
        if self.open:
            self.on_idle(self)

    def backlog(self) -> int:
        return 1 << 30 if self._congestion_probability and self._rng.random() < self._congestion_probability else 0

    def close(self, reason: str) -> None:
        if self.open:
            self.open = False
            self.peer.fail_after(self._rng.choice((0.001, 0.5)))

    def fail_after(self, seconds: float) -> None:
        """Let this end detect after ``seconds`` that the connection is broken."""

        def on_timeout() -> None:
            if self.open:
                self.open = False
                self.on_disconnected(self)

        self.process.later(seconds, on_timeout)


def connect(clock: Clock, rng: random.Random, client: Process, server: Process) -> tuple[Endpoint, Endpoint]:
    endpoints = Endpoint(clock, rng, client), Endpoint(clock, rng, server)
    endpoints[0].peer, endpoints[1].peer = endpoints[1], endpoints[0]
    return endpoints
