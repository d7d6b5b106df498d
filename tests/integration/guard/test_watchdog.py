"""Test when the watchdog is petted, when it is left to reset the machine, and what is allowed without one."""

import errno
import os
import re
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from hasys.config import WatchdogConfig
from hasys.guard.fence_plan_entries import AddressEntry, CgroupEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState
from hasys.guard.watchdog import WatchdogDevice, load_driver
from hasys.model.errors import Refused
from tests.proofs import proves
from tests.support.guard.fakes import GuardHarness
from tests.support.messages import has_message, pattern

pytestmark = proves("A27")

IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
APP = CgroupEntry("/cg/groups/web/web-app", "web-app")
PLAN = Plan("web", 1, 7, (IP, APP))


def start_guard(mode: str = "required", *, present: bool = True, stoppable: bool = True) -> GuardHarness:
    harness = GuardHarness(PersistentState(agent=AgentProcess(7, 99, "/cg/agent")), mode=mode)
    harness.watchdog_device.present, harness.watchdog_device.stoppable = present, stoppable
    harness.guard.start()
    return harness


def hold_group(harness: GuardHarness) -> None:
    harness.grant(web=(1, 7))
    assert harness.guard.plan(PLAN) == "permitted"
    harness.machine.existing |= {IP.address, APP.path}


def test_mode_off_never_pets_watchdog() -> None:
    harness = start_guard("off")
    hold_group(harness)
    harness.advance(3.0, web=(1, 7))
    assert not harness.watchdog_device.pets
    assert harness.guard.health().watchdog == "none"


def test_armed_watchdog_is_reported_with_its_timeout() -> None:
    assert start_guard().guard.health().watchdog == "watchdog 10s"


@proves("S1b")
def test_stuck_fence_resets_machine_within_one_timeout_of_last_grant() -> None:
    """A leader waits this long before it lets another node start anything other than an address."""
    harness = start_guard()
    hold_group(harness)
    harness.advance(2.0, web=(1, 7))
    last_grant = harness.loop.time
    harness.machine.unkillable.add(APP.path)
    harness.loop.advance(30.0)  # no more replies, and the fence is stuck
    assert harness.guard.fences.jobs
    assert harness.watchdog_device.resets_at <= last_grant + 10.0


@proves("S1b")
def test_grant_that_omits_held_group_does_not_pet() -> None:
    harness = start_guard()
    hold_group(harness)
    harness.guard.plan(Plan("db", 1, 7, ()))
    harness.grant(web=(1, 7), db=(1, 7))
    harness.advance(0.5, web=(1, 7), db=(1, 7))
    assert harness.guard.persistent_state.held == {"web", "db"}
    last_pet = harness.watchdog_device.pets[-1]
    harness.machine.unkillable.add(APP.path)
    harness.advance(1.0, db=(1, 7))  # web is revoked and does not die
    assert harness.watchdog_device.pets[-1] - last_pet < 0.1


def test_node_without_quorum_is_not_reset_once_all_groups_are_released() -> None:
    harness = start_guard()
    hold_group(harness)
    harness.loop.advance(60.0)
    assert not harness.guard.persistent_state.held
    assert harness.watchdog_device.resets_at > harness.loop.time


def test_guard_that_wakes_too_late_does_not_pet() -> None:
    harness = start_guard()
    last_pet = harness.watchdog_device.pets[-1]
    harness.loop.lag.record(0.6, harness.loop.time)  # more than half a TTL
    harness.loop.advance(0.6)
    assert harness.watchdog_device.pets[-1] == last_pet
    assert harness.watchdog.skipped_pets
    harness.loop.lag.record(0.001, harness.loop.time)
    harness.loop.advance(0.6)
    assert harness.watchdog_device.pets[-1] > last_pet


def test_plan_is_refused_with_reason_when_required_watchdog_is_missing() -> None:
    harness = start_guard(present=False)
    harness.grant(web=(1, 7))
    with pytest.raises(
        Refused, match=pattern("guard_watchdog.required", error="/dev/watchdog: No such file or directory")
    ):
        harness.guard.plan(PLAN)
    health = harness.guard.health()
    assert not health.armed
    assert has_message(health.message, "guard_watchdog.required")


@proves("S1b")
def test_inherited_groups_are_fenced_when_required_watchdog_is_missing() -> None:
    previous = start_guard("off")
    hold_group(previous)
    harness = GuardHarness(previous.guard.persistent_state, {"web": 0.9}, mode="required")
    harness.watchdog_device.present = False
    harness.machine.existing |= {IP.address, APP.path}
    harness.guard.start()
    assert not harness.guard.persistent_state.held
    assert not harness.machine.existing


def test_losing_required_watchdog_fences_all_groups_until_it_returns() -> None:
    harness = start_guard()
    hold_group(harness)
    harness.watchdog_device.present = False
    harness.advance(0.5, web=(1, 7))
    assert not harness.guard.persistent_state.held
    assert not harness.guard.health().armed
    harness.watchdog_device.present = True
    harness.loop.advance(11.0)
    assert harness.guard.health().armed


def test_mode_auto_continues_without_watchdog() -> None:
    harness = start_guard("auto", present=False)
    hold_group(harness)
    harness.advance(0.5, web=(1, 7))
    health = harness.guard.health()
    assert health.armed
    assert health.watchdog == "none"
    assert harness.watchdog.error


def test_graceful_stop_disarms_watchdog_unless_group_is_held() -> None:
    harness = start_guard()
    assert harness.watchdog.stop() == ""
    assert not harness.watchdog_device.armed
    harness = start_guard()
    hold_group(harness)
    assert "stays armed" in harness.watchdog.stop()
    assert harness.watchdog_device.armed


def test_stop_reports_watchdog_that_cannot_be_disarmed() -> None:
    assert "cannot be disarmed" in start_guard(stoppable=False).watchdog.stop()


def restart_guard(previous: GuardHarness, mode: str = "required", *, supervisor_has_fd: bool = True) -> GuardHarness:
    """Kill the previous guard and start a new one.

    ``supervisor_has_fd`` is whether the process that starts the guards also holds the watchdog's descriptor.
    """
    device = previous.watchdog_device
    device.supervisor_has_fd = supervisor_has_fd
    device.close()
    state = previous.state_file.saved
    harness = GuardHarness(state, {}, watchdog=device, inherited_fd=device.FD if supervisor_has_fd else None, mode=mode)
    harness.loop.time = previous.loop.time
    device.clock = lambda: harness.loop.time
    harness.machine.existing, harness.machine.unkillable = previous.machine.existing, previous.machine.unkillable
    harness.guard.start()
    return harness


@pytest.mark.parametrize("uptime", [0.1, 1.0, 4.0])
def test_guard_crash_loop_does_not_postpone_reset(uptime: float) -> None:
    """Closing the last descriptor of an armed watchdog pets it, and so does setting its timeout."""
    harness = start_guard()
    hold_group(harness)
    harness.advance(2.0, web=(1, 7))
    last_grant = harness.loop.time
    harness.machine.unkillable.add(APP.path)
    while harness.loop.time < last_grant + 9.0:  # partitioned, and the held group does not die
        harness.loop.advance(uptime)
        harness = restart_guard(harness)
    assert harness.watchdog_device.resets_at <= last_grant + 10.0


def test_guard_crash_loop_causes_no_reset_when_nothing_is_held() -> None:
    harness = start_guard()
    for _ in range(100):
        harness.loop.advance(0.2)
        harness = restart_guard(harness)
    assert harness.watchdog_device.resets_at > harness.loop.time + 9.0


def test_watchdog_is_disarmed_when_no_longer_configured() -> None:
    harness = restart_guard(start_guard(), "off")
    assert harness.watchdog.descriptor is None
    harness.watchdog_device.close_supervisor_fd()  # the guard's first message says that it is not needed
    assert not harness.watchdog_device.armed


def test_watchdog_with_fixed_timeout_below_two_ttls_is_not_used() -> None:
    harness = GuardHarness(mode="required")
    harness.watchdog_device.fixed_timeout = 1.0
    harness.guard.start()
    assert harness.watchdog.name == "none"
    assert has_message(
        harness.guard.health().message,
        "guard_watchdog.timeout_too_short",
        seconds=1,
        min_seconds=re.compile(r"2[\d.]*"),
    )


class FakeDriver:
    """A watchdog driver backed by a regular file. It implements three ioctls, and the file records all writes."""

    SET, GET, SUPPORT, MAGIC_CLOSE = 0xC0045706, 0x80045707, 0x80285700, 0x0100

    def __init__(
        self, file: Path, *, timeout: int = 60, settable: bool = True, options: int = MAGIC_CLOSE, name: str = "stub"
    ) -> None:
        self.file, self.timeout, self.settable, self.options, self.name = file, timeout, settable, options, name
        self.requests: list[int] = []
        file.write_bytes(b"")

    def ioctl(self, _descriptor: int, request: int, value: bytes) -> bytes:
        self.requests.append(request)
        if request == self.SUPPORT:
            return struct.pack("II32s", self.options, 0, self.name.encode())
        if request == self.SET and self.settable:
            (self.timeout,) = struct.unpack("i", value)
        if request not in (self.SET, self.GET) or not self.timeout or (request == self.SET and not self.settable):
            raise OSError(errno.EOPNOTSUPP, "Operation not supported")
        return struct.pack("i", self.timeout)

    def open(self, inherited_fd: int | None = None, *, held: bool = False) -> WatchdogDevice:
        return WatchdogDevice(WatchdogConfig("auto", self.file, 10), inherited_fd, held=held)


def test_driver_is_loaded_only_when_device_is_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    loaded: list[list[str]] = []
    monkeypatch.setattr("subprocess.run", lambda argv, **_: loaded.append(argv))
    load_driver(WatchdogConfig("auto", tmp_path / "none"))
    load_driver(WatchdogConfig("off", tmp_path / "none", driver="softdog"))
    load_driver(WatchdogConfig("auto", tmp_path, driver="softdog"))  # the device exists
    load_driver(WatchdogConfig("auto", tmp_path / "none", driver="softdog"))
    assert loaded == [["modprobe", "softdog"]]


@pytest.fixture
def make_driver(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., FakeDriver]:
    def make(**options: Any) -> FakeDriver:
        stub = FakeDriver(tmp_path / "watchdog", **options)
        monkeypatch.setattr("fcntl.ioctl", stub.ioctl)
        return stub

    return make


def test_device_is_petted_by_write_and_disarmed_by_magic_character(make_driver: Callable[..., FakeDriver]) -> None:
    stub = make_driver()
    device = stub.open()
    device.pet()
    assert (stub.file.read_bytes(), device.timeout) == (b"\0", 10.0)
    device.disarm()
    assert stub.file.read_bytes()[-1:] == b"V"


def test_driver_timeout_is_used_when_it_cannot_be_set(make_driver: Callable[..., FakeDriver]) -> None:
    device = make_driver(settable=False).open()
    assert device.timeout == 60.0
    device.disarm()


def test_device_without_known_timeout_is_refused(make_driver: Callable[..., FakeDriver]) -> None:
    with pytest.raises(OSError, match=pattern("guard_watchdog.no_timeout")):
        make_driver(settable=False, timeout=0).open()


def test_device_without_magic_close_is_refused(make_driver: Callable[..., FakeDriver]) -> None:
    """Such a watchdog stops when its guard dies."""
    stub = make_driver(options=0)
    with pytest.raises(OSError, match=pattern("guard_watchdog.no_magic_close")):
        stub.open()
    assert stub.file.read_bytes() == b"V"


def test_ipmi_watchdog_is_accepted_and_started_on_open(make_driver: Callable[..., FakeDriver]) -> None:
    """``ipmi_watchdog`` advertises no features and starts with the first pet
    (``drivers/char/ipmi/ipmi_watchdog.c``).
    """
    stub = make_driver(options=0, name="IPMI")
    device = stub.open()
    assert stub.file.read_bytes() == b"\0"
    device.disarm()


def test_inherited_device_keeps_its_timeout_while_group_is_held(make_driver: Callable[..., FakeDriver]) -> None:
    stub = make_driver(timeout=30)
    inherited_fd = os.open(stub.file, os.O_WRONLY)
    device = stub.open(inherited_fd, held=True)
    assert (device.fileno(), device.timeout, stub.SET in stub.requests) == (inherited_fd, 30.0, False)
    device.disarm()


# ---------------------------------------------------------------------- Changes while the guard runs


def test_active_can_arm_a_watchdog_and_is_not_fenced_if_it_has_none() -> None:
    harness = start_guard("off")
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
    harness = start_guard("required")
    hold_group(harness)
    pets = list(harness.watchdog_device.pets)
    with pytest.raises(Refused, match=pattern("guard_watchdog.in_use")):
        harness.watchdog.reconfigure(settings, "n1")
    assert (harness.watchdog.name, harness.watchdog_device.pets) == ("watchdog 10s", pets)


def test_idle_node_pets_a_new_watchdog_and_leaves_a_disabled_one_alone() -> None:
    harness = start_guard("off")
    harness.watchdog.reconfigure(WatchdogConfig("auto"), "n1")
    harness.loop.advance(30)
    assert harness.watchdog_device.resets_at > harness.loop.time + 9
    harness.watchdog.reconfigure(WatchdogConfig("off"), "n1")
    harness.loop.advance(30)
    assert not harness.watchdog_device.armed


def test_watchdog_that_cannot_be_disarmed_stays_in_use() -> None:
    harness = start_guard("auto")
    harness.watchdog_device.stoppable = False
    with pytest.raises(Refused, match=pattern("guard_watchdog.no_way_out")):
        harness.watchdog.reconfigure(WatchdogConfig("off"), "n1")
    harness.loop.advance(30)
    assert harness.watchdog_device.resets_at > harness.loop.time
