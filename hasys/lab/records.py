"""The recording in which a probe or watcher stores each request and, later, its response.

Records have a fixed size and are updated in place in an anonymous in-memory file, so no disk can delay the sender. The
lab can read the file at any time, and killing the writer loses nothing. Times are in nanoseconds of CLOCK_MONOTONIC,
which all namespaces share.
"""

import os
import struct
import time
from bisect import bisect_left
from dataclasses import dataclass

_RECORD = struct.Struct("<qqHHI")
_RECEIVED_FIELD = struct.Struct("<q")


@dataclass(frozen=True, slots=True)
class Question:
    """One request, with the arrival time of its response if there was one. Times are in monotonic seconds."""

    sent: float
    received: float | None
    target: int = 0
    """Identifies the destination, if there are several."""
    kind: int = 0
    """Identifies the type of request, if there are several."""


class Recorder:
    """Records the times of a lab probe's requests and responses in a file. Only one process may write to it."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self.count = 0

    def asked(self, sent: int, target: int = 0, kind: int = 0) -> int:
        """Record a request sent at ``sent`` (in nanoseconds), and return its number."""
        number = self.count
        os.pwrite(self._fd, _RECORD.pack(sent, 0, target, kind, 0), number * _RECORD.size)
        self.count += 1
        return number

    def answered(self, number: int, received: int) -> None:
        """Record the response to a request.

        A later call overwrites the time, so callers pass only the first response.
        """
        if 0 <= number < self.count:
            os.pwrite(self._fd, _RECEIVED_FIELD.pack(received), number * _RECORD.size + 8)


def read(fd: int, since: float = 0.0) -> list[Question]:
    """Return the requests sent from the time ``since`` onward, in the order in which they were sent."""
    count = os.fstat(fd).st_size // _RECORD.size
    first = bisect_left(range(count), since, key=lambda i: _sent_at(fd, i))
    data = os.pread(fd, (count - first) * _RECORD.size, first * _RECORD.size)
    return [
        Question(sent / 1e9, received / 1e9 if received else None, target, kind)
        for sent, received, target, kind, _ in _RECORD.iter_unpack(data)
    ]


def _sent_at(fd: int, number: int) -> float:
    """Return the time at which a request was sent. The records are sorted by this time."""
    nanoseconds: int = _RECORD.unpack(os.pread(fd, _RECORD.size, number * _RECORD.size))[0]
    return nanoseconds / 1e9


class Pacer:
    """Ticks at a fixed period without drift.

    After a delay it continues from the current time instead of catching up.
    """

    def __init__(self, period: float) -> None:
        self._period_ns = round(period * 1e9)
        self._next_tick_ns = time.monotonic_ns()

    def due(self) -> bool:
        """Return whether the next tick is due, and consume it if so."""
        now = time.monotonic_ns()
        if now < self._next_tick_ns:
            return False
        self._next_tick_ns += self._period_ns
        if self._next_tick_ns <= now:
            self._next_tick_ns = now + self._period_ns
        return True

    def remaining(self) -> float:
        """Return the number of seconds until the next tick."""
        return max(0, self._next_tick_ns - time.monotonic_ns()) / 1e9


def be_punctual(priority: int) -> None:
    """Switch this process to real-time scheduling with ``priority``, if the host permits it."""
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(priority))
    except PermissionError:
        return
