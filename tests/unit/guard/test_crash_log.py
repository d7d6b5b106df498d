"""Test what a guard records in its crash log before a possible reset, and what the next boot's guard reports."""

import json
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from hasys.guard import crash_log, worker_thread
from hasys.guard.client import parse_fence_reports
from hasys.guard.event_loop import EventLoop
from hasys.guard.fence_plan_entries import AddressEntry, CgroupEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState, StateFile
from hasys.guard.undelivered_reports import FenceReport, OverrideReport
from hasys.lease.holder_actions import SplitBrainDetected
from hasys.reconciler.guard.report_forwarder import note_to_event
from tests.proofs import proves
from tests.support.guard.fakes import FakeFileWriter, GuardHarness
from tests.support.messages import ends_with_message, english, has_message

IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
APP = CgroupEntry("/cg/groups/web/web-app", "web-app")
PLAN = Plan("web", 5, 7, (IP, APP))


def boot_guard(
    disk: FakeFileWriter, boot_id: str = "first", *, mode: str = "off", reset_by_watchdog: bool = False
) -> GuardHarness:
    """Start a guard in the machine's boot ``boot_id``, with the crash log that ``disk`` holds."""
    harness = GuardHarness(
        PersistentState(agent=AgentProcess(7, 99, "/cg/agent")),
        mode=mode,
        crash_log_file=disk.crash_log_file(boot_id, reset_by_watchdog=reset_by_watchdog),
    )
    harness.guard.start()
    return harness


def hold_group(harness: GuardHarness) -> None:
    harness.grant(web=(5, 7))
    assert harness.guard.plan(PLAN) == "permitted"
    harness.machine.existing |= {IP.address, APP.path}


def fence_reports(harness: GuardHarness) -> list[tuple[str, str]]:
    return [(r["reason"], r["cause"]) for r in harness.reports(FenceReport)]


def test_held_group_is_recorded_as_soon_as_it_is_permitted() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    assert disk.content["held"] == {}
    hold_group(harness)
    assert disk.content["held"] == {"web": 5}


def test_power_loss_while_holding_group_is_reported_after_boot() -> None:
    disk = FakeFileWriter()
    hold_group(boot_guard(disk))
    rebooted = boot_guard(disk, "second")
    assert fence_reports(rebooted) == [
        (
            "NodeWentDown",
            english("guard_report.power_loss", groups=english("guard_report.group_epoch", group="web", epoch=5)),
        )
    ]
    assert disk.content["held"] == {}


def test_split_brain_is_a_critical_event_of_the_group_even_after_a_power_loss() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    harness.guard.apply([SplitBrainDetected("web", 5, "n2")])
    assert {"event": "note"} in harness.pushed
    (report,) = parse_fence_reports({"notes": boot_guard(disk, "second").reports(FenceReport)})
    event = note_to_event(report, "n1")
    assert (event.reason, event.type, event.regarding.name) == ("SplitBrain", "Critical", "web")


def test_nothing_is_reported_when_machine_went_down_holding_nothing() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    hold_group(harness)
    harness.machine.existing.clear()
    harness.guard.release("web", 5)
    assert fence_reports(boot_guard(disk, "second")) == []


def test_guard_restart_in_same_boot_is_not_reported_as_reset() -> None:
    disk = FakeFileWriter()
    hold_group(boot_guard(disk))
    assert fence_reports(boot_guard(disk)) == []


def test_report_mentions_armed_watchdog_as_possible_cause() -> None:
    disk = FakeFileWriter()
    hold_group(boot_guard(disk, mode="required"))
    (report,) = fence_reports(boot_guard(disk, "second", mode="required"))
    assert report[0] == "NodeWentDown"
    assert ends_with_message(report[1], "guard_report.watchdog_armed", watchdog="watchdog 10s")


def test_reset_confirmed_by_watchdog_is_reported_as_self_fence() -> None:
    disk = FakeFileWriter()
    hold_group(boot_guard(disk, mode="required"))
    (report,) = fence_reports(boot_guard(disk, "second", mode="required", reset_by_watchdog=True))
    assert report == (
        "NodeFencedItself",
        english(
            "guard_report.watchdog_reset",
            watchdog="watchdog 10s",
            groups=english("guard_report.group_epoch", group="web", epoch=5),
        ),
    )


def test_stuck_fence_is_recorded_before_watchdog_resets_machine() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk, mode="required")
    hold_group(harness)
    harness.machine.unkillable.add(APP.path)
    harness.loop.advance(9.0)  # after the lease, before the watchdog reset
    assert harness.watchdog_device.resets_at > harness.loop.time
    (reason, cause), *_ = fence_reports(boot_guard(disk, "second", mode="required"))
    assert reason == "NodeFencedItself"
    assert has_message(cause, "guard_report.group_epoch", group="web", epoch=5)
    assert has_message(cause, "guard_fence.processes_alive", path="/cg/groups/web/web-app")
    assert has_message(cause, "guard_report.watchdog_armed", watchdog="watchdog 10s")


def test_fence_report_lists_duration_of_each_step_in_order() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    hold_group(harness)
    harness.loop.advance(2.0)
    ((reason, cause),) = fence_reports(harness)
    assert reason == "GuardFenced"
    steps = [step for step in ("agent", "muted", "addresses", "processes", "mounts") if f"{step} 0.0 ms" in cause]
    assert steps == ["agent", "muted", "addresses", "processes", "mounts"]
    assert sorted(steps, key=lambda step: cause.index(f"{step} 0.0 ms")) == steps
    assert harness.events("note")


def test_undelivered_report_survives_reboot_and_is_delivered_once() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    hold_group(harness)
    harness.loop.advance(2.0)
    rebooted = boot_guard(disk, "second")
    assert [reason for reason, _ in fence_reports(rebooted)] == ["GuardFenced"]
    rebooted.guard.acknowledge_reports(FenceReport, rebooted.reports(FenceReport)[-1]["serial"])
    assert fence_reports(rebooted) == []
    assert fence_reports(boot_guard(disk, "third")) == []


def test_override_report_survives_power_loss() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    harness.guard.start_override("web", 1, "by root: fire")
    rebooted = boot_guard(disk, "second")
    ((recovered,), (original,)) = rebooted.reports(OverrideReport), harness.reports(OverrideReport)
    assert recovered == original
    assert (recovered["group"], recovered["begun"], recovered["cause"]) == ("web", True, "by root: fire")
    rebooted.guard.acknowledge_reports(OverrideReport, recovered["serial"])
    assert boot_guard(disk, "third").reports(OverrideReport) == []


def test_undelivered_reports_are_loaded_from_files_of_older_versions(tmp_path: Path) -> None:
    """Older versions kept override reports only in the run directory and fence reports only on the disk.

    Each kind of report had its own serial numbers.
    """
    fence_report = {
        "serial": 9,
        "time": 1.5,
        "reason": "GuardFenced",
        "groups": "web (epoch 5)",
        "epoch": 5,
        "cause": "why",
    }
    disk = FakeFileWriter()
    disk.content = {"time": 2.0, "boot": "b", "held": {}, "watchdog": "none", "fencing": [], "reports": [fence_report]}
    state = {
        "plans": [], "floors": {}, "gate": [], "agent": None, "oaths": {},
        "reports": [[9, 2.5, "web", 5, True, "by root"], [10, 3.5, "web", 5, False, "revoked", 2.5, "by root"]],
    }  # fmt: skip
    (tmp_path / "plan.json").write_text(json.dumps(state))
    harness = GuardHarness(StateFile(tmp_path).load(), crash_log_file=disk.crash_log_file("b"))
    harness.guard.start()
    assert harness.reports(FenceReport) == [fence_report]
    assert [(r["serial"], r["begun"], r["since"], r["why"]) for r in harness.reports(OverrideReport)] == [
        (9, True, 0.0, ""), (10, False, 2.5, "by root"),
    ]  # fmt: skip


def test_current_files_keep_reports_where_older_version_expects_them(tmp_path: Path) -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    hold_group(harness)
    harness.loop.advance(2.0)
    harness.guard.start_override("db", 1, "by root")
    older_fields = {"serial", "time", "reason", "groups", "epoch", "cause"}
    # Older versions ignore the fields of a report that they do not know.
    assert [set(r) for r in disk.content["reports"]] == [older_fields | {"codes"}]
    StateFile(tmp_path).save(harness.guard.persistent_state)
    (stored,) = json.loads((tmp_path / "plan.json").read_text())["reports"]
    assert stored[2:] == ["db", 1, True, "by root", stored[1], "by root", False]


def test_hanging_disk_does_not_delay_fence() -> None:
    disk = FakeFileWriter(hangs=True)
    harness = boot_guard(disk)
    hold_group(harness)
    harness.loop.advance(2.0)
    assert not harness.machine.existing
    assert not harness.guard.fences.jobs


def test_failed_crash_log_write_is_retried() -> None:
    disk = FakeFileWriter()
    harness = boot_guard(disk)
    disk.error = OSError(28, "No space left on device")
    hold_group(harness)
    disk.error = None
    harness.advance(crash_log.RETRY_SECONDS + 0.1, web=(5, 7))
    assert disk.content["held"] == {"web": 5}
    assert harness.guard.counts["note not written"]


@pytest.mark.parametrize("text", ["", "{", "[]", '"x"', '{"held": [], "fencing": {}, "reports": [{}], "boot": 7}'])
def test_corrupt_crash_log_does_not_prevent_start(tmp_path: Path, text: str) -> None:
    (tmp_path / "guard.notes").write_text(text)
    disk = FakeFileWriter()
    disk.content = dict(crash_log.read(tmp_path / "guard.notes"))
    assert fence_reports(boot_guard(disk)) == []


@pytest.mark.parametrize(
    "overrides",
    [
        {"fencing": [{"groups": {"web": 5}, "reason": 7, "blockers": 5}]},
        {"fencing": [{"groups": [], "blockers": None}]},
        {"held": {"web": 10**30}},
        {"held": {"web": -1}},
        {"held": {"web": True}},
        {"held": {"\ud800\n": 5}},
        {"held": {f"g{i}" * 50: 1 for i in range(1000)}},
    ],
)
def test_malformed_crash_log_of_earlier_boot_yields_deliverable_reports(overrides: dict[str, Any]) -> None:
    disk = FakeFileWriter()
    disk.content = {"boot": "first", "held": {}, "watchdog": "none", "fencing": [], "reports": [], **overrides}
    for report in boot_guard(disk, "second").reports(FenceReport):
        assert 0 <= report["epoch"] < 2**63
        assert len(report["groups"]) + len(report["cause"]) < 5000
        assert report["groups"].isprintable()


@proves("T63")
@pytest.mark.parametrize(
    "invalid_fields",
    [
        {"serial": float("inf")}, {"serial": 10**30}, {"serial": -1}, {"serial": True}, {"serial": 1.5},
        {"epoch": 10**30}, {"epoch": -1}, {"time": float("nan")}, {"time": 1e300}, {"time": -1.0}, {"time": 10**400},
        {"cause": "a\nb"}, {"groups": "\ud800"}, {"cause": "x" * 9999}, {"groups": "x" * 9999},
        {"reason": "x" * 9999},
    ],
)  # fmt: skip
def test_stored_report_that_cannot_be_delivered_is_dropped(invalid_fields: dict[str, Any]) -> None:
    valid = {"serial": 9, "time": 1.5, "reason": "GuardFenced", "groups": "web (epoch 5)", "epoch": 5, "cause": "why"}
    disk = FakeFileWriter()
    disk.content = {"boot": "first", "reports": [{**valid, **invalid_fields}, valid]}
    assert boot_guard(disk).reports(FenceReport) == [valid]


def test_crash_log_is_written_to_disk_completely(tmp_path: Path) -> None:
    file = tmp_path / "data" / "guard.notes"
    loop, written = EventLoop(lambda: 0.0), threading.Event()
    writer = worker_thread.start_file_writer(file, loop)
    content: Mapping[str, Any] = {"boot": "b", "held": {"web": 5}, "reports": [{"cause": "é"}]}
    writer.submit(content, lambda error: written.set() if error is None else None)
    while not written.is_set():
        loop.run_once()
    assert crash_log.read(file) == content
    assert json.loads(file.read_bytes()) == content
