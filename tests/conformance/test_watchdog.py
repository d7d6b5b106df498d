"""The fake watchdog of the guard's tests keeps what a real one keeps (``make vm-test`` asks softdog the same)."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.conformance.watchdog import CHECKS, OpenWatchdog
from tests.unit.guard.fakes import FakeWatchdog


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_fake_watchdog_conforms(check: Callable[[OpenWatchdog], None]) -> None:
    check(FakeWatchdog(lambda: 0.0).open)
