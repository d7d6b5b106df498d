"""Tests for the ``watchdog`` section of node.yaml and for the watchdog check of ``hasys doctor``."""

import re
from pathlib import Path

import pytest

from hasys.config import WatchdogConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import ConfigRefused
from hasys.node.doctor import host_checks
from hasys.node.doctor.host_checks import BAD, GOOD, WARN
from tests.support.messages import english, has_message, pattern

BASE_CONFIG = "cluster: c\nclusterId: c1\nnode: n1\nmembers:\n- {name: n1, addresses: [127.0.0.1]}\n"
MODES = "off, auto, required"


def load_watchdog_config(directory: Path, yaml_text: str, profile: str = "default") -> WatchdogConfig:
    for secret in ("node.key", "node.secret"):
        (directory / secret).touch(mode=0o600)
    (directory / "node.yaml").write_text(f"{BASE_CONFIG}profile: {profile}\n{yaml_text}\n")
    return load(directory).watchdog


@pytest.mark.parametrize(
    ("yaml_text", "expected"),
    [
        ("", WatchdogConfig("off")),
        ("watchdog: off", WatchdogConfig("off")),
        ("watchdog: auto", WatchdogConfig("auto")),
        ("watchdog: required", WatchdogConfig("required", Path("/dev/watchdog"), 10)),
        (
            "watchdog: {mode: required, device: /dev/watchdog1, timeout: 1m}",
            WatchdogConfig("required", Path("/dev/watchdog1"), 60),
        ),
        ("watchdog: {mode: off}", WatchdogConfig("off")),
        ("watchdog: {mode: auto, driver: softdog}", WatchdogConfig("auto", driver="softdog")),
    ],
)
def test_valid_watchdog_settings_are_parsed(tmp_path: Path, yaml_text: str, expected: WatchdogConfig) -> None:
    assert load_watchdog_config(tmp_path, yaml_text) == expected


@pytest.mark.parametrize(
    ("yaml_text", "message"),
    [
        ("watchdog: on", "watchdog.mode: " + english("node_config.invalid_watchdog_mode", value=True, names=MODES)),
        (
            "watchdog: {device: /dev/watchdog}",
            "watchdog.mode: " + english("node_config.invalid_watchdog_mode", value=None, names=MODES),
        ),
        (
            "watchdog: {mode: [auto]}",
            "watchdog.mode: " + english("node_config.invalid_watchdog_mode", value="['auto']", names=MODES),
        ),
        (
            "watchdog: {mode: auto, petted: 1s}",
            "watchdog.petted: " + english("telemetry_config.unknown_field", names="mode, device, timeout, driver"),
        ),
        (
            "watchdog: {mode: auto, device: watchdog0}",
            "watchdog.device: " + english("node_config.invalid_watchdog_device", device="'watchdog0'"),
        ),
        (
            "watchdog: {mode: auto, timeout: 2.5s}",
            "watchdog.timeout: "
            + english(
                "node_config.invalid_watchdog_timeout",
                seconds=2.5,
                minimum=english("node_config.watchdog_minimum", seconds=2),
            ),
        ),
        ("watchdog: {mode: auto, timeout: 1s}", english("node_config.watchdog_minimum", seconds=2)),
        ("watchdog: {mode: auto, timeout: soon}", english("node_config.invalid_duration", value="'soon'")),
        ("watchdog: {mode: auto, driver: ../x}", english("node_config.invalid_watchdog_driver", driver="'../x'")),
    ],
)
def test_invalid_watchdog_setting_is_refused_with_field_name(tmp_path: Path, yaml_text: str, message: str) -> None:
    with pytest.raises(ConfigRefused, match=re.escape(message)):
        load_watchdog_config(tmp_path, yaml_text)


def test_timeout_too_short_for_long_lease_is_refused(tmp_path: Path) -> None:
    with pytest.raises(
        ConfigRefused,
        match=pattern(
            "node_config.invalid_watchdog_timeout", minimum=english("node_config.watchdog_minimum", seconds=10)
        ),
    ):
        load_watchdog_config(tmp_path, "watchdog: {mode: auto, timeout: 9s}", "wan")


def test_default_timeout_grows_with_lease_ttl(tmp_path: Path) -> None:
    timing = "timing: {ttl: 60s, electionMax: 30s}"
    assert load_watchdog_config(tmp_path, timing, "wan") == WatchdogConfig("off", timeout=120)
    assert load_watchdog_config(tmp_path, f"{timing}\nwatchdog: required", "wan") == WatchdogConfig(
        "required", timeout=120
    )


@pytest.mark.parametrize(("mode", "state"), [("off", GOOD), ("auto", WARN), ("required", BAD)])
def test_doctor_reports_missing_device(tmp_path: Path, mode: str, state: str) -> None:
    finding = host_checks.check_watchdog(WatchdogConfig(mode, tmp_path / "watchdog"))
    assert finding.state == state
    assert state == GOOD or has_message(finding.fix, "doctor.set_watchdog_driver")


def test_doctor_accepts_missing_device_when_guard_loads_driver(tmp_path: Path) -> None:
    finding = host_checks.check_watchdog(WatchdogConfig("required", tmp_path / "watchdog", driver="softdog"))
    assert (finding.state, "softdog" in finding.detail) == (GOOD, True)


@pytest.mark.parametrize(("holder", "state"), [("systemd", BAD), ("hasys", GOOD)])
def test_doctor_names_process_that_holds_device(monkeypatch: pytest.MonkeyPatch, holder: str, state: str) -> None:
    monkeypatch.setattr(host_checks, "_WATCHDOG_CLASS_DIR", Path("/dev"))  # This directory has a "null" entry.
    monkeypatch.setattr(host_checks, "_find_watchdog_holders", lambda _device: [f"{holder} (process 1)"])
    finding = host_checks.check_watchdog(WatchdogConfig("required", Path("/dev/null")))
    assert finding.state == state
    assert state == GOOD or finding.detail == english(
        "doctor.watchdog_in_use", device="/dev/null", names="systemd (process 1)"
    )


def test_doctor_does_not_arm_existing_watchdog() -> None:
    """Any device works for this test, because the check inspects the device but never opens it."""
    finding = host_checks.check_watchdog(WatchdogConfig("required", Path("/dev/null")))
    assert finding.state == GOOD
    assert finding.detail == english(
        "doctor.watchdog_ready",
        mode="required",
        identity=english("doctor.unnamed_watchdog"),
        device="/dev/null",
        seconds=10,
    )
