"""Test the emergency reset of a machine that can neither reach a leader nor release a disk.

The reset must happen before other nodes use the disk, and no earlier than necessary.
"""

import pytest

from hasys.guard.fence_plan_entries import AddressEntry, CgroupEntry, MountEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState, StoredPlan
from tests.proofs import proves
from tests.support.guard.fakes import TIMING, GuardHarness

pytestmark = proves("S1b")

DISK = MountEntry("/dev/sdb", "/srv/data", "disk")
APP = CgroupEntry("/cg/groups/web/app", "app")
IP = AddressEntry("eth0", "10.77.0.100", "ip")
PLAN = Plan("web", 1, 7, (IP, APP, DISK), patience=3.0)
AGENT = AgentProcess(7, 99, "/cg/agent")


def start_guard(state: PersistentState | None = None, **options: object) -> GuardHarness:
    harness = GuardHarness(state or PersistentState(agent=AGENT), **options)  # type: ignore[arg-type]
    harness.resets: list[float] = []  # type: ignore[attr-defined]
    harness.guard.deps.reset_machine = lambda: harness.resets.append(harness.loop.time)  # type: ignore[attr-defined]
    harness.guard.start()
    return harness


def hold_group(harness: GuardHarness) -> None:
    harness.grant(web=(1, 7))
    assert harness.guard.plan(PLAN) == "permitted"
    harness.machine.existing |= {IP.address, APP.path, DISK.path}


def test_hung_unmount_resets_machine_one_unmount_timeout_after_lease() -> None:
    harness = start_guard()
    hold_group(harness)
    harness.machine.unkillable.add(DISK.path)
    lease_end = harness.loop.time + TIMING.ttl
    harness.loop.advance(10)
    assert harness.resets[0] == pytest.approx(lease_end + PLAN.patience, abs=0.11)


def test_no_reset_when_unmount_finishes_in_time() -> None:
    harness = start_guard()
    hold_group(harness)
    harness.loop.advance(60)
    assert harness.resets == []
    assert harness.machine.existing == set()


def test_no_reset_for_unkillable_process_without_disk() -> None:
    harness = start_guard()
    harness.grant(web=(1, 7))
    assert harness.guard.plan(Plan("web", 1, 7, (IP, APP), patience=3.0)) == "permitted"
    harness.machine.existing |= {IP.address, APP.path}
    harness.machine.unkillable.add(APP.path)
    harness.loop.advance(60)
    assert harness.resets == []


def test_no_reset_for_hung_unmount_while_leader_is_reachable() -> None:
    harness = start_guard()
    hold_group(harness)
    harness.machine.unkillable.add(DISK.path)
    harness.advance(30)
    assert harness.resets == []
    assert harness.sockets.sent[-1].lingering == (("web", 1, True),)


def test_guard_that_wakes_too_late_resets_without_unmounting() -> None:
    """Other nodes may be using the disk by now, and an unmount would overwrite their data with old data."""
    harness = start_guard()
    hold_group(harness)
    harness.loop.time += 30
    harness.guard.tick()
    assert harness.resets == [harness.loop.time]
    assert DISK.path in harness.machine.existing


def test_restarted_guard_counts_from_lease_end_of_previous_guard() -> None:
    state = PersistentState({"web": StoredPlan(PLAN, permitted=True)}, agent=AGENT)
    harness = GuardHarness(state)
    harness.machine.existing |= {APP.path, DISK.path}
    harness.machine.unkillable.add(DISK.path)
    harness.holder.previous_lease_end = harness.loop.time - 1.0
    resets: list[float] = []
    harness.guard.deps.reset_machine = lambda: resets.append(harness.loop.time)
    started_at = harness.loop.time
    harness.guard.start()
    harness.loop.advance(10)
    assert resets[0] == pytest.approx(started_at - 1.0 + PLAN.patience, abs=0.11)


def test_restarted_guard_reports_lingering_groups_before_agent_connects() -> None:
    harness = start_guard()
    hold_group(harness)
    harness.machine.unkillable.add(DISK.path)
    restarted = GuardHarness(harness.state_file.saved)
    restarted.machine.existing, restarted.machine.unkillable = harness.machine.existing, harness.machine.unkillable
    restarted.guard.start()
    assert [(group, epoch) for group, epoch, _ in restarted.sockets.sent[-1].lingering] == [("web", 1)]


def test_disabled_reset_never_fires_and_is_reported_to_stores() -> None:
    harness = start_guard()
    harness.guard.deps.reset_machine = None
    hold_group(harness)
    harness.machine.unkillable.add(DISK.path)
    harness.loop.advance(60)
    assert harness.resets == []
    assert harness.sockets.sent[-1].cannot_self_fence


def test_no_reset_when_watchdog_is_armed() -> None:
    harness = start_guard(mode="required")
    hold_group(harness)
    harness.machine.unkillable.add(DISK.path)
    harness.loop.advance(60)
    assert harness.resets == []
    assert not harness.sockets.sent[-1].cannot_self_fence
