"""Run the tests in virtual time, on trio's mock clock, which jumps ahead whenever all tasks are waiting."""

from __future__ import annotations

from typing import Any

import pytest
from trio.testing import MockClock

__all__ = ["anyio_backend"]


@pytest.fixture
def anyio_backend() -> tuple[str, dict[str, Any]]:
    return "trio", {"clock": MockClock(autojump_threshold=0)}
