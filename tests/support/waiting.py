"""Helpers for waiting on conditions in the test's own event loop, on a machine that may be busy."""

import asyncio
from collections.abc import Callable
from dataclasses import replace

from hasys.model.timing import PROFILES
from hasys.util.waiting import Clock

LIMIT_SECONDS = 60.0
"""A timeout far above what any operation takes on a busy machine, so that only a real failure reaches it."""
RELAXED_TIMING = replace(PROFILES["default"], ttl=3.0, leader_fallback=1.2, election_min=1.3, election_max=1.5)
"""The timing for engines that have elected a leader. It causes no election if this process waits a second for a CPU.

The duration of elections is measured in virtual time, in tests/sim.
"""
STABLE_TIMING = replace(RELAXED_TIMING, ttl=20.0, leader_fallback=10.0, election_min=10.1, election_max=10.3)
"""The timing for Raft tests that assume a single leader.

A process or disk stall of under ten seconds causes no election.

A leader that stops is still replaced immediately, because its connections close.
"""


async def until(condition: Callable[[], bool], describe_state: Callable[[], object]) -> None:
    """Wait until the condition holds. On timeout, raise :class:`TimeoutError` with the result of ``describe_state``."""
    deadline = asyncio.get_running_loop().time() + LIMIT_SECONDS
    while not condition():
        if asyncio.get_running_loop().time() > deadline:
            raise TimeoutError(f"not so within {LIMIT_SECONDS:g} s: {describe_state()}")
        await asyncio.sleep(0.005)


class InstantClock(Clock):
    """A clock for the product's waits that only their pauses advance. The pauses take no real time."""

    seconds = 0.0

    def now(self) -> float:
        return self.seconds

    def sleep(self, seconds: float) -> None:
        self.seconds += seconds

    def loop_time(self) -> float:
        return self.seconds

    async def sleep_async(self, seconds: float) -> None:
        end = self.seconds + seconds  # The pauses of concurrent waits overlap.
        await asyncio.sleep(0)
        self.seconds = max(self.seconds, end)
