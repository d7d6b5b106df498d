"""Run the tests in virtual time, on trio's mock clock, which jumps ahead whenever all tasks are waiting."""

import math
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from hasys.resources import disk_threads
from hasys.util import waiting

__all__ = ["anyio_backend"]


class _TrioClock(waiting.Clock):
    def loop_time(self) -> float:
        return trio.current_time()

    async def sleep_async(self, seconds: float) -> None:
        await trio.sleep(seconds)


@pytest.fixture
def anyio_backend(monkeypatch: pytest.MonkeyPatch) -> tuple[str, dict[str, Any]]:
    monkeypatch.setattr(waiting, "clock", _TrioClock())
    for name in ("TIMEOUT_SECONDS", "LONG_TIMEOUT_SECONDS"):  # The clock would jump to them while a thread runs.
        monkeypatch.setattr(disk_threads, name, math.inf)
    return "trio", {"clock": MockClock(autojump_threshold=0)}
