"""A clock for leases that cannot be read after the machine has been suspended.

Leases tolerate a process that is frozen for any length of time, but only if its clock is accurate afterwards. A leader
whose clock lost time would grant leases on an outdated quorum. A voter whose clock gained time would overstate how long
ago it acknowledged a leader. After sleep or hibernation, Windows may correct its clocks from the battery clock, which
counts whole seconds. A new process makes no assumption about the time before its start, so the safe reaction is to
restart.
"""

from collections.abc import Callable
from typing import NoReturn

MIN_SUSPEND_SECONDS = 0.1
"""The shortest suspension that is detected. It exceeds the error of two readings of a clock with 15.6 ms ticks."""


class SuspendAwareClock:
    """Reads a precise clock, and calls ``on_resume`` instead of returning a time from after a suspension."""

    def __init__(
        self,
        precise: Callable[[], float],
        with_sleep: Callable[[], float],
        without_sleep: Callable[[], float],
        on_resume: Callable[[], NoReturn],
    ) -> None:
        """``with_sleep`` and ``without_sleep`` are coarse clocks that differ by the time spent suspended."""
        self._precise, self._on_resume = precise, on_resume
        self._with_sleep, self._without_sleep = with_sleep, without_sleep
        # The order of the two readings makes this an upper bound, and the value in now() a lower bound. A thread that
        # is preempted between them therefore never reports a suspension.
        self._limit = min(-without_sleep() + with_sleep() for _ in range(3)) + MIN_SUSPEND_SECONDS

    def now(self) -> float:
        """Return the time in seconds."""
        now = self._precise()
        if self._with_sleep() - self._without_sleep() > self._limit:
            self._on_resume()
        return now
