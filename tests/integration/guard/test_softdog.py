"""The guard arms softdog beside any other watchdog, and reports only a timeout within which the machine is reset."""

import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from hasys.config import WatchdogConfig
from hasys.guard import softdog
from hasys.guard.softdog import INTEL_TCO
from hasys.guard.watchdog import WatchdogCallbacks, WatchdogManager, load_driver
from tests.proofs import proves
from tests.support.guard.fakes import FakeWatchdog, GuardHarness
from tests.support.messages import has_message

pytestmark = proves("A27")

SOFTDOG = "Software Watchdog"
REQUIRED = WatchdogConfig("required", Path(os.devnull))
"""The device only has to be a character device. It is never opened."""


class Machine:
    """A machine whose first watchdog is Intel's."""

    def __init__(self, sysfs: Path) -> None:
        self.loop, self.sysfs, self.is_holding = GuardHarness().loop, sysfs, False
        self.first, self.second = FakeWatchdog(self.loop.now), FakeWatchdog(self.loop.now)
        self.first.identity = INTEL_TCO
        self.register("watchdog0", INTEL_TCO)

    def register(self, name: str, identity: str = SOFTDOG) -> None:
        (self.sysfs / name).mkdir(exist_ok=True)
        (self.sysfs / name / "identity").write_text(f"{identity}\n")

    def open(self, settings: WatchdogConfig, inherited_fd: int | None = None, *, held: bool = False) -> Any:
        device = self.second if settings.device.name == "watchdog1" else self.first
        return device.open(replace(settings, device=WatchdogConfig().device), inherited_fd, held=held)

    def start_guard(self, *inherited_fds: int) -> WatchdogManager:
        manager = WatchdogManager(REQUIRED, self.loop, 0.5, self.open, *inherited_fds)
        manager.start(WatchdogCallbacks(is_holding=lambda: self.is_holding))
        return manager


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    monkeypatch.setattr(softdog, "CLASS_DIR", tmp_path)
    return Machine(tmp_path)


def test_softdog_is_loaded_once_beside_another_device(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    loaded: list[list[str]] = []
    monkeypatch.setattr("subprocess.run", lambda argv, **_: loaded.append(argv))
    load_driver(replace(REQUIRED, mode="off"))
    load_driver(replace(REQUIRED, device=machine.sysfs / "watchdog0/identity"))
    assert not loaded
    load_driver(REQUIRED)
    machine.register("watchdog1")
    load_driver(REQUIRED)
    assert loaded == [["modprobe", "softdog"]]


def test_softdog_is_not_armed_beside_a_regular_file(machine: Machine) -> None:
    machine.register("watchdog1")
    settings = replace(REQUIRED, device=machine.sysfs / "watchdog0/identity")
    WatchdogManager(settings, machine.loop, 0.5, machine.open).start(WatchdogCallbacks())
    assert (machine.first.armed, machine.second.armed) == (True, False)


@proves("S1b")
def test_softdog_resets_within_the_reported_timeout_of_the_last_grant(machine: Machine) -> None:
    machine.register("watchdog1")
    manager = machine.start_guard()
    machine.loop.advance(30)
    assert min(machine.first.resets_at, machine.second.resets_at) > machine.loop.time + 9
    machine.is_holding, last_grant = True, machine.loop.time
    manager.on_grant()
    machine.loop.advance(5)
    machine.start_guard(FakeWatchdog.FD, FakeWatchdog.FD)
    machine.loop.advance(30)
    assert (manager.name, machine.second.armed, machine.second.resets_at) == ("null 10s", True, last_grant + 10)


def test_softdog_as_the_configured_device_is_opened_once(machine: Machine) -> None:
    machine.first.identity = SOFTDOG
    machine.register("watchdog0")
    manager = machine.start_guard()
    assert (manager.name, manager.softdog_descriptor) == ("null 10s", None)


@pytest.mark.parametrize("is_busy", [False, True])
def test_intel_watchdog_alone_counts_twice_on_a_physical_machine(machine: Machine, is_busy: bool) -> None:
    if is_busy:
        machine.register("watchdog1")
        machine.second.opened = True
    assert machine.start_guard().name == "null 20s"


def test_intel_watchdog_alone_is_declined_in_a_guest(machine: Machine, set_firmware: Callable[..., None]) -> None:
    set_firmware("QEMU", "Standard PC (Q35 + ICH9, 2009)")
    manager = machine.start_guard()
    assert (manager.name, machine.first.armed) == ("none", False)
    assert has_message(manager.error, "guard_watchdog.needs_softdog")
    machine.register("watchdog1")
    machine.loop.advance(11)
    assert manager.name == "null 10s"


def test_upgraded_guard_keeps_its_groups_without_softdog(machine: Machine, set_firmware: Callable[..., None]) -> None:
    set_firmware("QEMU", "Standard PC (Q35 + ICH9, 2009)")
    machine.first.timeout, machine.is_holding = 10.0, True
    manager = machine.start_guard(FakeWatchdog.FD)
    assert (manager.name, manager.hold_refusal_reason) == ("null 20s", "")


def test_changed_settings_reach_both_devices(machine: Machine) -> None:
    machine.register("watchdog1")
    manager = machine.start_guard()
    manager.reconfigure(replace(REQUIRED, timeout=30), "n1")
    assert (machine.first.timeout, machine.second.timeout) == (30, 30)
    manager.reconfigure(WatchdogConfig("off"), "n1")
    assert (machine.first.armed, machine.second.armed, manager.softdog_descriptor) == (False, False, None)


def test_softdog_is_disarmed_when_the_other_device_is_lost(machine: Machine) -> None:
    machine.register("watchdog1")
    manager = machine.start_guard()
    machine.first.present = False
    machine.loop.advance(1)
    assert (manager.name, machine.second.armed) == ("none", False)


@pytest.mark.parametrize(
    ("is_holding", "is_rolled_back", "stays_armed"), [(False, False, False), (True, False, True), (True, True, False)]
)
def test_stop_leaves_softdog_armed_only_for_a_guard_that_will_pet_it(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, is_holding: bool, is_rolled_back: bool, stays_armed: bool
) -> None:
    machine.register("watchdog1")
    manager = machine.start_guard()
    machine.is_holding = is_holding
    if is_rolled_back:
        monkeypatch.setattr(softdog, "__file__", str(machine.sysfs / "softdog.py"))
    manager.stop()
    assert (machine.second.armed, manager.softdog_descriptor is not None) == (stays_armed, stays_armed)
    assert machine.first.armed == is_holding
