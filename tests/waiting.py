"""Waiting for what happens in the test's own loop, on a machine that may be busy."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from hasys.model.timing import PROFILES

LIMIT_SECONDS = 60.0
"""Seconds, far above what anything takes on a busy machine: only a fault reaches it."""
RELAXED_TIMING = replace(PROFILES["default"], ttl=3.0, leader_fallback=1.2, election_min=1.3, election_max=1.5)
"""For engines once one leads: that this process waits for a processor for a second then causes no election. How long
elections take is measured in virtual time, in tests/sim."""
STABLE_TIMING = replace(RELAXED_TIMING, ttl=20.0, leader_fallback=10.0, election_min=10.1, election_max=10.3)
"""For Raft tests that assume one leader: a process or disk stall of less than ten seconds causes no election. A leader
that stops is still replaced immediately, because its connections close."""


async def until(condition: Callable[[], bool], describe_state: Callable[[], object]) -> None:
    """Return when the condition holds. Raises :class:`TimeoutError` with what ``describe_state`` says."""
    deadline = asyncio.get_running_loop().time() + LIMIT_SECONDS
    while not condition():
        if asyncio.get_running_loop().time() > deadline:
            raise TimeoutError(f"not so within {LIMIT_SECONDS:g} s: {describe_state()}")
        await asyncio.sleep(0.005)
