"""Test that a running guard adopts other watchdog settings only where that endangers no group."""

from __future__ import annotations

import pytest

from hasys.config import WatchdogConfig
from hasys.model.errors import Refused
from tests.support.guard.fakes import FakeFileWriter
from tests.support.messages import pattern
from tests.unit.guard.test_crash_log import boot_guard, hold_group


def test_active_can_arm_a_watchdog_and_is_not_fenced_if_it_has_none() -> None:
    harness = boot_guard(FakeFileWriter())
    hold_group(harness)
    harness.watchdog_device.present = False
    with pytest.raises(Refused, match=pattern("guard_watchdog.cannot_arm")):
        harness.watchdog.reconfigure(WatchdogConfig("required"), "n1")
    assert not harness.watchdog.error
    harness.watchdog_device.present = True
    harness.watchdog.reconfigure(WatchdogConfig("required"), "n1")
    assert (harness.watchdog.name, list(harness.guard.deps.holder.held_groups())) == ("watchdog 10s", ["web"])


@pytest.mark.parametrize("settings", [WatchdogConfig("off"), WatchdogConfig("required", timeout=30)])
def test_active_keeps_the_watchdog_that_the_leader_relies_on(settings: WatchdogConfig) -> None:
    harness = boot_guard(FakeFileWriter(), mode="required")
    hold_group(harness)
    pets = list(harness.watchdog_device.pets)
    with pytest.raises(Refused, match=pattern("guard_watchdog.in_use")):
        harness.watchdog.reconfigure(settings, "n1")
    assert (harness.watchdog.name, harness.watchdog_device.pets) == ("watchdog 10s", pets)


def test_idle_node_pets_a_new_watchdog_and_leaves_a_disabled_one_alone() -> None:
    harness = boot_guard(FakeFileWriter())
    harness.watchdog.reconfigure(WatchdogConfig("auto"), "n1")
    harness.loop.advance(30)
    assert harness.watchdog_device.resets_at > harness.loop.time + 9
    harness.watchdog.reconfigure(WatchdogConfig("off"), "n1")
    harness.loop.advance(30)
    assert not harness.watchdog_device.armed


def test_watchdog_that_cannot_be_disarmed_stays_in_use() -> None:
    harness = boot_guard(FakeFileWriter(), mode="auto")
    harness.watchdog_device.stoppable = False
    with pytest.raises(Refused, match=pattern("guard_watchdog.no_way_out")):
        harness.watchdog.reconfigure(WatchdogConfig("off"), "n1")
    harness.loop.advance(30)
    assert harness.watchdog_device.resets_at > harness.loop.time
