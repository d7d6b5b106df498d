"""Test a guard under an operator's quorum override: what is persisted, what is reported, and what ends it."""

from pathlib import Path

import pytest

from hasys.guard.fence_plan_entries import AddressEntry, CgroupEntry
from hasys.guard.main import holder_state
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState, StateFile, StoredOverride
from hasys.guard.undelivered_reports import OverrideReport
from hasys.lease.holder_state import PlannedGroup
from hasys.model.errors import Refused
from hasys.model.timing import add_clock_drift_margin
from tests.support.guard.fakes import TIMING, GuardHarness
from tests.support.messages import english, pattern

IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
APP = CgroupEntry("/cg/groups/web/web-app", "web-app")
PLAN = Plan("web", 5, 7, (IP, APP))
START_DELAY_SECONDS = add_clock_drift_margin(TIMING.ttl) + TIMING.keepalive
"""The seconds after which a group under an override is permitted."""


@pytest.fixture
def harness() -> GuardHarness:
    harness = GuardHarness(PersistentState(agent=AgentProcess(7, 99, "/cg/agent"), released_epochs={"web": 4}))
    harness.guard.start()
    harness.guard.agent_connected = True
    return harness


def advance_isolated(harness: GuardHarness, seconds: float) -> None:
    """Advance the clock while the agent is alive and no leader answers."""
    end = harness.loop.time + seconds
    while harness.loop.time < end:
        harness.guard.agent_seen_at = harness.loop.time
        harness.loop.advance(min(0.5, end - harness.loop.time))


def serve_under_override(harness: GuardHarness) -> None:
    assert harness.guard.start_override("web", 1, "by root: fire") == 5
    assert harness.guard.plan(PLAN) == "pending"
    advance_isolated(harness, START_DELAY_SECONDS)
    assert harness.address_filter.held == {"web": {IP.address}}
    harness.machine.existing |= {IP.address, APP.path}


def override_reports(harness: GuardHarness) -> list[OverrideReport]:
    return [r for r in harness.state_file.saved.reports if isinstance(r, OverrideReport)]


def end_causes(harness: GuardHarness) -> list[str]:
    return [r.cause for r in override_reports(harness) if not r.begun]


def test_override_is_persisted_and_sent_to_agent_and_stores(harness: GuardHarness) -> None:
    harness.guard.start_override("web", 1, "by root: fire")
    assert harness.state_file.saved.overrides["web"].epoch == 5
    assert harness.events("oath") == [
        {"event": "oath", "group": "web", "epoch": 5, "leaving": False, "free": True, "byPolicy": False}
    ]
    assert harness.sockets.sent[-1].overrides == (("web", 5, True),)


def test_override_keeps_address_unblocked_without_leader(harness: GuardHarness) -> None:
    serve_under_override(harness)
    advance_isolated(harness, 60.0)
    assert harness.address_filter.held == {"web": {IP.address}}
    assert harness.loop.time < harness.address_filter.until["web"] <= harness.loop.time + TIMING.ttl


def test_override_has_no_effect_when_it_cannot_be_stored(harness: GuardHarness) -> None:
    harness.state_file.full = True
    with pytest.raises(Refused, match="No space left"):
        harness.guard.start_override("web", 1, "by root")
    harness.state_file.full = False
    advance_isolated(harness, 5.0)
    assert harness.holder.overrides() == {}
    assert harness.state_file.saved.overrides == {}


def test_override_is_refused_while_leader_answers(harness: GuardHarness) -> None:
    harness.grant()
    with pytest.raises(Refused, match=pattern("lease.quorum_exists")):
        harness.guard.start_override("web", 1, "by root")
    assert harness.state_file.saved.overrides == {}


def test_group_is_fenced_immediately_when_leader_does_not_adopt_override(harness: GuardHarness) -> None:
    serve_under_override(harness)
    harness.grant()
    assert harness.address_filter.held == {}
    assert harness.machine.existing == set()
    assert harness.state_file.saved.overrides == {}
    assert harness.state_file.saved.released_epochs == {"web": 5}
    assert end_causes(harness) == [english("lease.revoked", en_phrase="revoked by", node="n2", term=1)]


def test_leader_epoch_replaces_override_without_interruption(harness: GuardHarness) -> None:
    serve_under_override(harness)
    harness.grant(web=(6, 7))
    assert harness.address_filter.held == {"web": {IP.address}}
    assert harness.guard.plan(Plan("web", 6, 7, (IP, APP))) == "permitted"
    assert harness.machine.existing == {IP.address, APP.path}
    assert harness.machine.agents_killed == 0
    assert harness.state_file.saved.overrides == {}
    assert harness.state_file.saved.plans["web"].permitted
    assert end_causes(harness) == [english("guard_override.adopted", epoch=6)]
    assert [report.adopted for report in override_reports(harness)] == [False, True]
    assert harness.events("oath-ended") == [{"event": "oath-ended", "group": "web", "epoch": 5}]


def test_fence_between_override_plan_and_leader_plan_kills_agent(harness: GuardHarness) -> None:
    """The plan for the leader's epoch is stored, but the running resources were permitted under the override."""
    serve_under_override(harness)
    assert harness.guard.plan(Plan("web", 6, 7, (IP, APP))) == "pending"
    harness.grant()
    assert harness.machine.agents_killed == 1
    assert harness.machine.existing == set()


def test_ended_override_lasts_until_agent_has_stopped_group(harness: GuardHarness) -> None:
    serve_under_override(harness)
    harness.guard.end_override("web", "by root")
    assert harness.events("oath")[-1]["leaving"]
    assert harness.address_filter.held == {"web": {IP.address}}
    harness.machine.existing.clear()
    assert harness.guard.release("web", 5) == []
    assert harness.state_file.saved.overrides == {}
    assert end_causes(harness) == [english("guard_override.stopped")]


def test_ended_override_is_fenced_when_no_agent_is_connected(harness: GuardHarness) -> None:
    serve_under_override(harness)
    harness.guard.agent_connected = False
    harness.guard.end_override("web", "by root")
    assert harness.machine.existing == set()
    assert end_causes(harness) == ["by root"]


def test_end_override_is_refused_without_override(harness: GuardHarness) -> None:
    with pytest.raises(Refused, match=pattern("guard_override.not_active")):
        harness.guard.end_override("web", "by root")


def test_override_reports_are_kept_until_acknowledged(harness: GuardHarness) -> None:
    serve_under_override(harness)
    (report,) = override_reports(harness)
    assert (report.group, report.epoch, report.begun, report.cause) == ("web", 5, True, "by root: fire")
    harness.grant()
    harness.guard.acknowledge_reports(OverrideReport, report.serial)
    assert [r.begun for r in override_reports(harness)] == [False]


def test_restarted_guard_ends_override_that_expired_in_kernel() -> None:
    harness = GuardHarness(PersistentState(overrides={"web": StoredOverride(5, 90.0)}))
    harness.guard.start()
    assert harness.state_file.saved.overrides == {}
    assert harness.state_file.saved.released_epochs == {"web": 5}
    assert end_causes(harness) == [english("guard_override.guard_down")]


def test_restarted_holder_keeps_override_epoch_and_no_other() -> None:
    """The agent may already have planned the leader's epoch, which no grant has named yet."""
    persistent = (
        PersistentState()
        .with_override("web", StoredOverride(5, 90.0), "by root", 1.0)
        .with_plan(PLAN)
        .with_permitted("web")
    )
    persistent = persistent.with_plan(Plan("web", 6, 8, (IP, APP)))
    state = holder_state(persistent)
    assert state.plans == {"web": PlannedGroup(5, 8)}
    assert (state.overrides["web"].epoch, state.overrides["web"].not_before) == (5, 90.0)


def test_overrides_and_reports_round_trip_through_state_file(tmp_path: Path) -> None:
    state_file = StateFile(tmp_path)
    persistent = PersistentState(
        overrides={"web": StoredOverride(5, 1.5, False, True)},
        reports=(OverrideReport(1, 2.5, "web", 5, True, "by root"),),
    )
    state_file.save(persistent)
    assert state_file.load() == persistent
