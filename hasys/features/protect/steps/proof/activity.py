"""Measure which units work while a request is answered."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

ROUNDS = 6
"""With this many requests and pauses, a unit whose load is unrelated counts as reached in under 1 % of the cases."""
_SETTLE_SECONDS = 0.02
"""The time in which a backend finishes its part after the response."""


class ActivityMeter:
    """Reads the CPU time of units. ``list_processes`` has a function for each unit."""

    def __init__(self, list_processes: Mapping[str, Callable[[], Iterable[int]]]) -> None:
        self._list_processes = list_processes

    def find_reached(self, request: Callable[[], object], minimum: int = 0, owner: str = "") -> list[str]:
        """Return the units that work for a request. Give up with [] once they are fewer than ``minimum``.

        ``owner`` is the unit that has the port. It comes last, and counts even if background work hides its part.
        """
        busy: list[dict[str, int]] = []
        idle: list[dict[str, int]] = []
        for _ in range(ROUNDS):
            started = time.monotonic()
            busy.append(self._measure(request))
            idle.append(self._measure(partial(time.sleep, max(0.0, time.monotonic() - started - _SETTLE_SECONDS))))
            units = [u for u in self._list_processes if is_reached([b[u] for b in busy], [i[u] for i in idle])]
            if owner:
                units = [*(unit for unit in units if unit != owner), owner]
            if len(units) < minimum:
                return []
        return units

    def _measure(self, action: Callable[[], object]) -> dict[str, int]:
        before = self._read()
        action()
        time.sleep(_SETTLE_SECONDS)
        return {
            unit: sum(max(0, used - before[unit].get(pid, 0)) for pid, used in times.items())
            for unit, times in self._read().items()
        }

    def _read(self) -> dict[str, dict[int, int]]:
        return {unit: _read_cpu_times(list_pids()) for unit, list_pids in self._list_processes.items()}


def is_reached(during_requests: Sequence[int], during_pauses: Sequence[int]) -> bool:
    """Return whether every request cost more than every pause, except for one pause with background work."""
    return min(during_requests) > max(sorted(during_pauses)[:-1], default=0)


def _read_cpu_times(pids: Iterable[int]) -> dict[int, int]:
    """Return nanoseconds by process. The ticks in /proc are too coarse for one query."""
    times = {}
    for pid in pids:
        with suppress(OSError):  # The process has exited.
            times[pid] = time.clock_gettime_ns(~pid << 3 | 2)  # The ID that clock_getcpuclockid(3) returns.
    return times
