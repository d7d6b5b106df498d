"""Tests that the availability report covers the periods in which a cluster could not record events."""

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hasys.guard.client import FenceReport
from hasys.manager.database import Database
from hasys.manager.history.availability_calculation import AvailabilityRecord, compute_availability
from hasys.manager.history.event_store import ALL_TIME, TimeSpan
from hasys.manager.outages.no_quorum_polling import merge_responses
from hasys.manager.outages.outage_store import OutageLog
from hasys.manager.outages.tracker import NO_MAJORITY, UNREACHABLE, GroupStatePeriod, OutageTracker
from hasys.observation.reader import ServingGroup, serving_groups
from hasys.reconciler.guard.report_forwarder import note_to_event
from hasys.util import group_state_files
from hasys.util.group_state_files import GroupState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.event_builders import T0, event
from tests.support.manager.statuses import with_majority, without_majority

STARTED = [event(1, "GroupAssigned", -10, group="web", epoch=1), event(2, "GroupRunning", -5, group="web", epoch=1)]


class TrackerHarness:
    """An outage tracker in virtual time, which has observed the group serving on n1 for the first 100 seconds."""

    def __init__(self, policy: str = "") -> None:
        self.now = 0.0
        self.tracker = OutageTracker(0.0, T0)
        self._stored: dict[int, GroupStatePeriod] = {}
        self.run(100, with_majority(policy=policy))

    def run(self, seconds: float, *statuses: api.StatusResponse) -> None:
        """Advance by ``seconds``, deliver ``statuses`` every half second, and store the resulting periods."""
        for _ in range(round(seconds * 2)):
            self.now += 0.5
            for status in statuses:
                self.tracker.observe(status, self.now)
            self.tracker.tick(self.now)
            for (_, begin), period in self.tracker.take_unsaved_periods().items():
                self._stored.pop(begin, None)
                self._stored |= {begin: period} if period is not None else {}

    def serve(self, seconds: float, member: str, *, since: float, **options: Any) -> None:
        """Advance by ``seconds`` while ``member`` reports, without quorum, that it has served the group since
        ``since``.
        """
        for _ in range(round(seconds * 2)):
            self.run(0.5, without_majority(member, held=True, held_for=self.now + 0.5 - since, **options))

    def restart_after(self, seconds: float) -> None:
        checkpoint = self.tracker.serialize_checkpoint()
        self.now += seconds
        self.tracker = OutageTracker(self.now, T0)
        self.tracker.restore_checkpoint(checkpoint)

    def report(self, events: Sequence[objects.Event] = ()) -> AvailabilityRecord:
        periods = [self._stored[begin] for begin in sorted(self._stored)]
        return compute_availability(
            [*STARTED, *events], TimeSpan(T0 * 10**6, self.tracker.observed_until), observed=periods
        )

    def totals(self, events: Sequence[objects.Event] = ()) -> tuple[float, float]:
        """Return the seconds of downtime and of unobserved time."""
        report = self.report(events)
        return report.downtime / 1e6, report.unobserved_time / 1e6


def _restart_events(at: float) -> list[objects.Event]:
    return [
        event(3, "RestartOnNode", at - 1, group="web", epoch=2),
        event(4, "GroupRunning", at, group="web", epoch=2),
    ]


def _approx(down: float, unobserved: float = 0.0) -> object:
    return pytest.approx((down, unobserved), abs=1.0)


def test_quorum_loss_is_one_interruption_until_group_runs() -> None:
    harness = TrackerHarness()
    harness.run(300, without_majority("n2"))
    assert harness.totals() == _approx(300)
    harness.run(5, with_majority(term=2, phase="Starting", epoch=2))
    harness.run(100, with_majority(term=2, epoch=2))
    assert harness.totals(_restart_events(403)) == _approx(303)
    assert [item.cause for item in harness.report(_restart_events(403)).interruptions] == [NO_MAJORITY]


def test_phase_stored_before_power_failure_does_not_end_outage() -> None:
    harness = TrackerHarness()
    harness.run(300)
    harness.run(20, with_majority(term=2, leased=False))
    harness.run(100, with_majority(term=2))
    running = [event(3, "GroupRunning", 422, group="web", epoch=1)]  # A rebooted node resumes its epoch.
    assert harness.totals(running) == _approx(322)
    assert [item.cause for item in harness.report(running).interruptions] == [UNREACHABLE]


def test_surviving_holder_counts_as_up_until_lease_expires() -> None:
    harness = TrackerHarness()
    harness.run(1, with_majority(lease=5))
    harness.run(5)
    harness.run(95, without_majority("n1"))
    assert harness.totals() == _approx(95)


def test_surviving_member_dates_failure_more_precisely_than_last_status() -> None:
    harness = TrackerHarness()
    harness.run(3.5)
    for no_contact_ms in (2800, 3300):
        response = without_majority("n2")
        response.cluster.silent.FromMilliseconds(no_contact_ms)
        harness.run(0.5, response)
    assert harness.report().interruptions[0].begin / 1e6 == pytest.approx(T0 + 101.2, abs=0.001)


@pytest.mark.parametrize("term", [1, 2], ids=["same leader", "no start event"])
def test_downtime_is_retracted_when_only_manager_was_partitioned(term: int) -> None:
    harness = TrackerHarness()
    harness.run(300)
    assert harness.totals() == _approx(300)
    harness.run(10, with_majority(term=term))
    assert harness.totals() == (0, 0)


def test_time_before_failover_is_unknown_when_manager_was_partitioned() -> None:
    harness = TrackerHarness()
    harness.run(300)
    harness.run(10, with_majority(term=2, epoch=2))
    assert harness.totals(_restart_events(200)) == _approx(1, 98.5)


def test_forced_failover_ends_downtime() -> None:
    harness = TrackerHarness()
    harness.run(60, without_majority("n2"))
    harness.serve(240, "n2", since=160, forced=True)
    harness.run(1, with_majority(term=2, phase="Blocked"))
    harness.run(100, with_majority(term=2, epoch=3, node="n2"))
    assert harness.totals() == _approx(60)
    app = objects.Key(kind="Application", group="web", name="app")
    assert harness.totals([event(3, "ResourceStarted", 390, about=app, node="n2", epoch=2)]) == _approx(60)


@pytest.mark.parametrize("since", [100.7, 103])
def test_move_that_completes_after_quorum_loss_needs_no_event(since: float) -> None:
    """The new Active is shut down before it can report that the group runs."""
    harness = TrackerHarness("safe")
    harness.run(1, with_majority(epoch=2, phase="Starting", node="n2", policy="safe"))
    harness.run(4)
    harness.serve(95, "n2", since=since, policy="safe")
    harness.run(50)
    assert harness.totals([event(3, "MoveStarted", 100, group="web", epoch=2)]) == _approx(since - 100 + 50)


def test_downtime_is_kept_when_group_resumes_after_guard_blocked_it() -> None:
    harness = TrackerHarness("safe")
    harness.serve(20, "n1", since=0, policy="safe")
    harness.run(10, without_majority("n1", policy="safe"))
    harness.serve(20, "n1", since=0, policy="safe")
    assert harness.totals() == _approx(10)


def test_group_kept_running_by_two_node_policy_is_up() -> None:
    harness = TrackerHarness("safe")
    harness.run(4)
    harness.serve(300, "n1", since=0, policy="safe")
    assert harness.totals() == (0, 0)


def test_group_is_up_once_started_after_peer_has_left() -> None:
    harness = TrackerHarness("safe")
    harness.run(1, with_majority(epoch=2, phase="Starting", policy="safe"))
    harness.run(2, without_majority("n1", policy="safe"))
    harness.serve(298, "n1", since=103, policy="safe")
    harness.run(1, with_majority(term=2, epoch=2, phase="Starting", policy="safe"))
    harness.run(10, with_majority(term=2, epoch=2, policy="safe"))
    app = objects.Key(kind="Application", group="web", name="app")
    events = [
        event(3, "MoveStarted", 100, group="web", epoch=2),
        event(4, "ResourceStarted", 103, about=app, epoch=2),
        event(5, "GroupRunning", 402, group="web", epoch=2),
    ]
    assert harness.totals(events) == _approx(3)


def test_two_node_active_that_reboots_alone_is_down_until_it_serves() -> None:
    harness = TrackerHarness("safe")
    harness.run(50)
    harness.run(10, without_majority("n1", policy="safe"))
    harness.serve(100, "n1", since=160, policy="safe")
    harness.run(10, with_majority(term=2, policy="safe"))
    assert harness.totals() == _approx(60)


def test_groups_are_unknown_when_older_two_node_member_cannot_report_them() -> None:
    harness = TrackerHarness("safe")
    harness.run(100, without_majority("", policy="safe"))
    assert harness.totals() == _approx(0, 100)


def test_manager_downtime_is_unknown_when_group_restarted_meanwhile() -> None:
    harness = TrackerHarness()
    harness.restart_after(1000)
    harness.run(10, with_majority(term=2, epoch=2))
    assert harness.totals(_restart_events(600)) == _approx(1, 499)


@pytest.mark.parametrize(("policy", "term", "unknown"), [("", 1, 0), ("", 2, 0), ("safe", 1, 0), ("safe", 2, 1000)])
def test_manager_downtime_counts_as_up_only_with_proof(policy: str, term: int, unknown: int) -> None:
    harness = TrackerHarness(policy)
    harness.restart_after(1000)
    harness.run(10, with_majority(term=term, policy=policy))
    assert harness.totals() == _approx(0, unknown)


def test_manager_restart_during_outage_keeps_observed_downtime() -> None:
    harness = TrackerHarness()
    harness.run(100, without_majority("n2"))
    harness.restart_after(50)
    harness.run(100, without_majority("n2"))
    assert harness.totals() == pytest.approx((197, 53), abs=1.0)


def test_frozen_manager_raises_no_alert_when_it_resumes() -> None:
    harness = TrackerHarness()
    harness.now += 600
    harness.run(3)
    assert not harness.tracker.is_quorum_lost
    harness.run(1, with_majority())
    assert harness.totals() == (0, 0)


@pytest.mark.anyio
async def test_periods_and_checkpoint_survive_restart(database: Database) -> None:
    harness = TrackerHarness()
    harness.run(100)
    await OutageLog(database, [cast(Any, SimpleNamespace(id="a", outages=harness.tracker))]).save()
    cluster = cast(Any, SimpleNamespace(id="a", outages=OutageTracker(500.0, T0)))
    log = OutageLog(database, [cluster])
    await log.load_checkpoints()
    log.restore_tracker(cluster)
    assert [item.state for item in (await log.periods("a", ALL_TIME))["web"]] == ["down", "unknown"]
    cluster.outages.observe(with_majority(), 501.0)
    assert await log.periods("a", ALL_TIME) == {}


def test_merged_status_shows_group_that_any_member_runs_without_quorum() -> None:
    responses = {"n2": without_majority("n2", held=True, forced=True), "w": without_majority("w")}
    (view,) = merge_responses(responses).groups
    assert (view.phase, view.active, view.forced) == ("Degraded", "n2", True)


def test_member_reports_only_groups_that_are_permitted_and_serving(tmp_path: Path) -> None:
    groups = [{"group": name, "permitted": name != "fenced"} for name in ("web", "db", "fenced", "failed", "starting")]
    for name in ("web", "db", "fenced", "failed", "starting"):
        group_state_files.write(tmp_path, name, GroupState.SERVING)
    since = group_state_files.read(tmp_path, GroupState.SERVING)
    for name, state in (("db", GroupState.SERVING), ("failed", GroupState.FAILED), ("starting", GroupState.INACTIVE)):
        group_state_files.write(tmp_path, name, state)
    serving = group_state_files.read(tmp_path, GroupState.SERVING)
    overrides = [{"group": "web", "byPolicy": False}, {"group": "db", "byPolicy": True}]
    assert serving_groups({"groups": groups, "oaths": overrides}, serving, lambda _: False) == {
        "web": ServingGroup(True, since["web"]),
        "db": ServingGroup(False, since["db"]),
    }


@pytest.mark.parametrize(
    ("serving", "relay", "balancer", "is_held"),
    [(True, True, False, True), (True, False, True, True), (True, False, False, False), (False, True, True, False)],
    ids=["relay here", "external balancer", "the relay has died", "the application has failed"],
)
def test_member_reports_farm_only_when_it_serves_clients(serving, relay, balancer, is_held) -> None:
    groups = [{"group": "farm@n1", "permitted": True, "serving": serving}, {"group": "farm", "permitted": relay}]
    assert ("farm" in serving_groups({"groups": groups}, {}, lambda _: balancer)) == is_held


@pytest.mark.parametrize("gap", ["no status", "manager restart"])
def test_gap_during_recovery_does_not_erase_outage(gap: str) -> None:
    harness = TrackerHarness()
    harness.run(300)
    harness.run(10, with_majority(term=2, leased=False))
    harness.run(3) if gap == "no status" else harness.restart_after(3)
    harness.run(17, with_majority(term=2, leased=False))
    harness.run(100, with_majority(term=2))
    assert harness.totals([event(3, "GroupRunning", 432, group="web", epoch=1)]) == _approx(332)


def test_start_reported_only_after_node_reboot_does_not_end_outage() -> None:
    """The node lost power just after a failover. The next leader first records the node's earlier report."""
    harness = TrackerHarness()
    harness.run(1, with_majority(epoch=2, phase="FailingOver"))
    harness.run(30)
    harness.run(5, with_majority(term=2, epoch=2, phase="Starting"))
    harness.run(100, with_majority(term=2, epoch=2))
    app = objects.Key(kind="Application", group="web", name="app")
    events = [
        event(3, "FailoverStarted", 100, group="web", epoch=2),
        event(4, "ResourceStarted", 101.6, about=app, epoch=2),
        event(5, "GroupRunning", 131, group="web", epoch=2),
        event(6, "GroupPermitted", 133, group="web", epoch=2),
        event(7, "ResourceStarted", 136, about=app, epoch=2),
        event(8, "GroupRunning", 136.1, group="web", epoch=2),
    ]
    assert harness.totals(events) == _approx(36)


def test_planned_move_after_status_gap_does_not_turn_gap_into_downtime() -> None:
    harness = TrackerHarness("safe")
    harness.run(4)
    harness.run(1, with_majority(term=2, policy="safe"))
    harness.run(1, with_majority(term=2, epoch=2, phase="Stopping", policy="safe"))
    harness.run(10, with_majority(term=2, epoch=2, node="n2", policy="safe"))
    app = objects.Key(kind="Application", group="web", name="app")
    events = [
        event(3, "MoveStarted", 105, group="web", epoch=2),
        event(4, "ResourceStopped", 105.2, about=app, epoch=1),
        event(5, "GroupRunning", 106, group="web", epoch=2),
    ]
    assert harness.totals(events) == _approx(1)


def _with_version(status: api.StatusResponse, version: int) -> api.StatusResponse:
    status.resource_version = version
    return status


def test_out_of_order_status_does_not_end_outage() -> None:
    """The status stream overtakes the response to a probe. The start then fails, and another node takes over."""
    harness = TrackerHarness()
    harness.run(30, without_majority("n2"))
    starting = _with_version(with_majority(term=2, phase="Starting"), 12)
    harness.run(0.5, starting, _with_version(with_majority(term=2), 11))
    harness.run(9.5, starting)
    harness.run(100, _with_version(with_majority(term=2, epoch=2, node="n2"), 20))
    assert harness.totals(_restart_events(140)) == _approx(40)


def test_outage_shown_by_leader_counts_without_start_event() -> None:
    harness = TrackerHarness()
    harness.run(30, without_majority("n2"))
    harness.run(10, with_majority(term=2, phase="Starting"))
    harness.run(100, with_majority(term=2))
    assert harness.totals() == _approx(40)


def test_second_quorum_loss_keeps_first_outage() -> None:
    harness = TrackerHarness()
    harness.run(300, without_majority("n2"))
    harness.run(2, with_majority(term=2, leased=False))
    harness.run(60, without_majority("n2"))
    assert harness.totals() == _approx(362)


def test_planned_move_right_after_gap_proves_group_ran_during_gap() -> None:
    """The Active's store restarted, so no member could report the group."""
    harness = TrackerHarness("safe")
    harness.run(8, without_majority("n2", policy="safe"))
    harness.run(10, with_majority(term=2, epoch=2, policy="safe"))
    moved = [
        event(3, "MoveStarted", 108, group="web", epoch=2),
        event(4, "ResourceStopped", 108.1, group="web", epoch=1),
        event(5, "GroupRunning", 109, group="web", epoch=2),
    ]
    assert harness.totals(moved) == _approx(1)


def _stop_events(at: float) -> list[objects.Event]:
    app = objects.Key(kind="Application", group="web", name="app")
    return [
        event(3, "GroupUnassigned", at, group="web", epoch=2),
        event(4, "ResourceStopped", at + 0.1, about=app, epoch=1),
        event(5, "GroupStopped", at + 0.2, group="web", epoch=2),
    ]


@pytest.mark.parametrize("by_user", [True, False], ids=["stop", "shutdown of the only eligible node"])
@pytest.mark.parametrize(("gap", "counted"), [(5, 0), (60, 61)], ids=["short gap", "long enough for a reboot"])
def test_graceful_stop_right_after_short_gap_proves_group_ran(by_user: bool, gap: int, counted: int) -> None:
    harness = TrackerHarness("safe")
    harness.run(gap)
    harness.run(1, with_majority(term=2, policy="safe"))
    stopped = with_majority(term=2, epoch=2, phase="Stopped", policy="safe")
    stopped.groups[0].stopped = by_user
    harness.run(30, stopped)
    harness.run(10, with_majority(term=2, epoch=3, policy="safe"))
    events = [*_stop_events(101 + gap), event(6, "GroupRunning", 131 + gap, group="web", epoch=3)]
    assert harness.totals(events) == _approx(30 + counted)


def test_stop_that_finds_nothing_running_does_not_hide_earlier_outage() -> None:
    harness = TrackerHarness("safe")
    harness.run(6)
    stopped = with_majority(term=2, epoch=2, phase="Stopped", policy="safe")
    stopped.groups[0].stopped = True
    harness.run(30, stopped)
    assert harness.totals([item for item in _stop_events(106) if item.reason != "ResourceStopped"]) == _approx(36)


@pytest.mark.parametrize(("gap", "first"), [(6, "StartFailed"), (60, "MoveStarted")])
def test_move_after_reboot_does_not_hide_outage(gap: int, first: str) -> None:
    harness = TrackerHarness("safe")
    harness.run(gap, without_majority("n2", policy="safe"))
    harness.run(10, with_majority(term=2, epoch=2, policy="safe"))
    reasons = [*dict.fromkeys((first, "MoveStarted")), "ResourceStopped", "GroupRunning"]
    moved = [event(3 + n, reason, 100 + gap + n / 10, group="web", epoch=2) for n, reason in enumerate(reasons)]
    assert harness.totals(moved) == _approx(gap)


def test_reboot_of_a_survivor_is_one_interruption_although_its_store_responds_before_its_guard() -> None:
    harness = TrackerHarness("gateway")
    harness.serve(20, "n1", since=0, policy="gateway")
    harness.run(5)
    harness.run(1, without_majority("", policy="gateway"))
    harness.run(12, without_majority("n1", policy="gateway"))
    harness.serve(20, "n1", since=harness.now, policy="gateway")
    assert [item.duration / 1e6 for item in harness.report().interruptions] == [pytest.approx(18, abs=1)]


def test_freeze_that_a_guard_reports_is_unplanned_and_has_its_cause() -> None:
    notes = (("GroupInterrupted", 50, "lease expired"), ("GroupRestored", 60, ""))
    events = [
        note_to_event(FenceReport(serial=at, time=T0 + at, reason=reason, groups="web", epoch=1, cause=cause), "n1")
        for reason, at, cause in notes
    ]
    (interruption,) = TrackerHarness("gateway").report(events).interruptions
    assert (interruption.cause, interruption.planned) == ("lease expired", False)
