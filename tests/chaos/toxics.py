"""A proxied TCP connection and the toxics that act on it. The semantics follow the Toxiproxy README."""

import asyncio
import random
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

CHUNK_BYTES = 32 * 1024
"""The maximum size of one read."""
MAX_QUEUED_CHUNKS = 64
"""The number of chunks that can be in flight in one direction before the sender must wait."""
BANDWIDTH_SLICE_SECONDS = 0.05
"""The amount of transmission time that the bandwidth toxic releases in one write."""

TOXIC_ATTRIBUTES: dict[str, dict[str, int]] = {
    "latency": {"latency": 0, "jitter": 0},
    "bandwidth": {"rate": 0},
    "slow_close": {"delay": 0},
    "timeout": {"timeout": 0},
    "reset_peer": {"timeout": 0},
    "limit_data": {"bytes": 0},
}
"""The supported toxic types, with their attributes and default values (in milliseconds, KB/s or bytes)."""


@dataclass(slots=True, eq=False)
class Toxic:
    """A fault that applies to one direction of every connection of a proxy."""

    name: str
    type: str
    stream: str
    toxicity: float
    attributes: dict[str, int]

    def seconds(self, attribute: str) -> float:
        """Return the value of a millisecond attribute in seconds."""
        return self.attributes[attribute] / 1000

    def to_json(self) -> dict[str, object]:
        """Return the representation that the HTTP API uses."""
        return {
            "attributes": self.attributes, "name": self.name, "type": self.type, "stream": self.stream,
            "toxicity": self.toxicity,
        }  # fmt: skip


@dataclass(eq=False)
class Link:
    """One direction of a connection. It forwards data from ``reader`` to ``writer`` and applies the toxics."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    toxics: Callable[[], list[Toxic]]
    """Returns the current toxics of this direction."""
    drop: Callable[[bool], None]
    """Closes the entire connection, with a reset if the argument is true."""
    _applies: dict[Toxic, bool] = field(default_factory=dict)
    _sent: dict[Toxic, int] = field(default_factory=dict)
    _timers: dict[Toxic, asyncio.TimerHandle] = field(default_factory=dict)
    _queue: asyncio.Queue[tuple[float, bytes]] = field(default_factory=lambda: asyncio.Queue(MAX_QUEUED_CHUNKS))

    async def run(self) -> None:
        """Forward data until either end closes."""
        self.on_toxics_changed()
        reader_task = asyncio.create_task(self._read())
        try:
            await self._write()
        finally:
            reader_task.cancel()
            for timer in self._timers.values():
                timer.cancel()
            self.writer.close()

    def on_toxics_changed(self) -> None:
        """Start and cancel the timers of timeout toxics, which also act on an idle connection.

        Removing a timeout toxic closes the connection, because the discarded data cannot be recovered.
        """
        timeouts = {toxic for toxic in self._active_toxics() if toxic.type == "timeout"}
        for toxic in [t for t in self._timers if t not in timeouts]:
            self._timers.pop(toxic).cancel()
            self.drop(False)
        loop = asyncio.get_running_loop()
        for toxic in timeouts - set(self._timers):
            delay = toxic.seconds("timeout") or 1e9
            self._timers[toxic] = loop.call_later(delay, self.drop, False)

    def _active_toxics(self) -> list[Toxic]:
        """Return the toxics that apply to this connection. Toxicity is the probability that a toxic applies at all."""
        for toxic in self.toxics():
            if toxic not in self._applies:
                self._applies[toxic] = random.random() < toxic.toxicity
        return [toxic for toxic in self.toxics() if self._applies[toxic]]

    async def _read(self) -> None:
        loop, data = asyncio.get_running_loop(), b"-"
        while data:
            try:
                data = await self.reader.read(CHUNK_BYTES)
            except OSError:
                data = b""
            await self._queue.put((loop.time(), data))

    async def _write(self) -> None:
        data = b"-"
        with suppress(OSError):
            while data:
                read_at, data = await self._queue.get()
                if not await self._forward(read_at, data):
                    return

    async def _forward(self, read_at: float, data: bytes) -> bool:
        """Pass one chunk through every toxic and send it. An empty chunk marks the end of the stream.

        Return false if the connection has ended.
        """
        for toxic in self._active_toxics():
            if toxic.type == "timeout":
                return bool(data)  # The data is discarded.
            if toxic.type == "reset_peer":
                await asyncio.sleep(toxic.seconds("timeout"))
                self.drop(True)
                return False
            if toxic.type == "latency" and data:
                await self._delay(toxic, read_at)
            elif toxic.type == "slow_close" and not data:
                await asyncio.sleep(toxic.seconds("delay"))
            elif toxic.type == "limit_data" and data:
                data = data[: self._take_quota(toxic, len(data))]
                if not data:
                    self.drop(False)
                    return False
        await self._send(data)
        return self._enforce_limits(data)

    async def _delay(self, toxic: Toxic, read_at: float) -> None:
        jitter = toxic.seconds("jitter")
        due = read_at + toxic.seconds("latency") + random.uniform(-jitter, jitter)
        await asyncio.sleep(max(0.0, due - asyncio.get_running_loop().time()))

    def _take_quota(self, toxic: Toxic, requested: int) -> int:
        """Deduct up to ``requested`` bytes from the quota of a ``limit_data`` toxic, and return the number granted."""
        sent = self._sent.get(toxic, 0)
        allowed = max(0, min(requested, toxic.attributes["bytes"] - sent))
        self._sent[toxic] = sent + allowed
        return allowed

    def _enforce_limits(self, data: bytes) -> bool:
        """Close the connection if a data limit has been reached. Return whether forwarding continues."""
        if any(t.type == "limit_data" and self._sent.get(t, 0) >= t.attributes["bytes"] for t in self._active_toxics()):
            self.drop(False)
            return False
        return bool(data)

    async def _send(self, data: bytes) -> None:
        rates = [t.attributes["rate"] for t in self._active_toxics() if t.type == "bandwidth"]
        if not rates:
            self.writer.write(data)
            await self.writer.drain()
            return
        rate = max(1, min(rates)) * 1000
        slice_bytes = max(1, int(rate * BANDWIDTH_SLICE_SECONDS))
        for offset in range(0, len(data), slice_bytes):
            part = data[offset : offset + slice_bytes]
            await asyncio.sleep(len(part) / rate)
            self.writer.write(part)
            await self.writer.drain()


class ProxiedConnection:
    """Both directions of a connection through a proxy."""

    def __init__(
        self, client: tuple[asyncio.StreamReader, asyncio.StreamWriter],
        server: tuple[asyncio.StreamReader, asyncio.StreamWriter], toxics: Callable[[str], list[Toxic]],
    ) -> None:  # fmt: skip
        self._writers = (client[1], server[1])
        self.links = (
            Link(client[0], server[1], lambda: toxics("upstream"), self.drop),
            Link(server[0], client[1], lambda: toxics("downstream"), self.drop),
        )

    async def run(self) -> None:
        """Forward data until both directions have ended."""
        await asyncio.gather(*(link.run() for link in self.links))

    def on_toxics_changed(self) -> None:
        """Update the timeout timers of both directions."""
        for link in self.links:
            link.on_toxics_changed()

    def drop(self, reset: bool) -> None:
        """Close both ends immediately, with RST instead of FIN if ``reset`` is true."""
        for writer in self._writers:
            sock = writer.get_extra_info("socket")
            if reset and sock is not None:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            if reset:
                writer.transport.abort()
            else:
                writer.close()
