"""Check that the fake watchdog behaves like a real one. ``make vm-test`` runs the same checks against softdog."""

from collections.abc import Callable

import pytest

from tests.conformance.watchdog import CHECKS, OpenWatchdog
from tests.support.guard.fakes import FakeWatchdog


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_fake_watchdog_conforms(check: Callable[[OpenWatchdog], None]) -> None:
    check(FakeWatchdog(lambda: 0.0).open)
