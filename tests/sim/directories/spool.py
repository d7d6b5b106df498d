"""Simulate the spool files in which asynchronous batches are built and received.

A spool file survives a power loss only if it was sealed before.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.messages import ToReceiver


class SpoolStorage:
    """The contents of a spool file, which outlive the node's processes."""

    def __init__(self) -> None:
        self.messages: list[ToReceiver] = []
        self.sealed = False
        self.durable: list[ToReceiver] | None = None
        self.capacity = 1 << 30
        self.completed_write = self.last_write = 0
        """The sequence numbers of the last completed and the last requested disk write."""

    def lose_power(self) -> None:
        self.sealed = self.durable is not None
        self.messages = list(self.durable or ())


class FakeSpoolFile:
    """One process's handle on a :class:`SpoolStorage`."""

    def __init__(self, storage: SpoolStorage, later: Callable[[float, Callback], None]) -> None:
        self._storage = storage
        self._later = later

    @property
    def size(self) -> int:
        return sum(len(m.data) if isinstance(m, Written) else 8 for m in self._storage.messages)

    @property
    def sealed(self) -> bool:
        return self._storage.sealed

    def free_bytes(self) -> int:
        return self._storage.capacity - self.size

    def add(self, message: ToReceiver) -> bool:
        assert not self._storage.sealed
        if isinstance(message, Written):
            message = replace(message, data=bytes(message.data))
        self._storage.messages.append(message)
        return self.free_bytes() >= 0

    def read(self, start: int = 0) -> Iterator[ToReceiver]:
        return iter(self._storage.messages[start:])

    def last_message(self) -> ToReceiver | None:
        return next(reversed(self._storage.messages), None)

    def seal(self, on_done: Callback) -> None:
        self._storage.sealed = True
        self._write(self._storage.messages, on_done)

    def clear(self, on_done: Callback = lambda: None) -> None:
        self._storage.messages, self._storage.sealed = [], False
        self._write(None, on_done)

    def _write(self, messages: list[ToReceiver] | None, on_done: Callback) -> None:
        storage = self._storage
        storage.last_write += 1
        number = storage.last_write

        def done() -> None:
            if number > storage.completed_write:
                storage.completed_write, storage.durable = number, messages
            on_done()

        self._later(0.002, done)
