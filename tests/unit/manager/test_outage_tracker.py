"""The availability report covers the times in which a cluster could record no events."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hasys import groupstates
from hasys.api.server.localgroups import HeldGroup, held_groups
from hasys.groupstates import GroupState
from hasys.manager.database import Database
from hasys.manager.outages.log import OutageLog
from hasys.manager.outages.probe import merge_answers
from hasys.manager.outages.tracker import NO_MAJORITY, UNREACHABLE, OutageTracker, Period
from hasys.manager.past.events import ALWAYS, Span
from hasys.manager.past.interruptions import Record, record
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.unit.manager.statuses import with_majority, without_majority
from tests.unit.manager.told import T0, event

STARTED = [event(1, "GroupAssigned", -10, group="web", epoch=1), event(2, "GroupRunning", -5, group="web", epoch=1)]


class Observer:
    """A tracker in virtual time. It has seen the group serve on n1 for the first 100 seconds."""

    def __init__(self, policy: str = "") -> None:
        self.now = 0.0
        self.tracker = OutageTracker(0.0, T0)
        self._stored: dict[int, Period] = {}
        self.run(100, with_majority(policy=policy))

    def run(self, seconds: float, *statuses: api.StatusResponse) -> None:
        for _ in range(round(seconds * 2)):
            self.now += 0.5
            for status in statuses:
                self.tracker.see(status, self.now)
            self.tracker.tick(self.now)
            for (_, begin), period in self.tracker.take_changes().items():
                self._stored.pop(begin, None)
                self._stored |= {begin: period} if period is not None else {}

    def serve(self, seconds: float, member: str, *, since: float, **options: Any) -> None:
        """The member answers without a majority that the group has served there since that time."""
        for _ in range(round(seconds * 2)):
            self.run(0.5, without_majority(member, held=True, held_for=self.now + 0.5 - since, **options))

    def restart_after(self, seconds: float) -> None:
        checkpoint = self.tracker.checkpoint()
        self.now += seconds
        self.tracker = OutageTracker(self.now, T0)
        self.tracker.restore(checkpoint)

    def report(self, events: Sequence[objects.Event] = ()) -> Record:
        periods = [self._stored[begin] for begin in sorted(self._stored)]
        return record([*STARTED, *events], Span(T0 * 10**6, self.tracker.observed_until), observed=periods)

    def totals(self, events: Sequence[objects.Event] = ()) -> tuple[float, float]:
        """Return the seconds of downtime and of unobserved time."""
        report = self.report(events)
        return report.down / 1e6, report.unobserved / 1e6


def _restart(at: float) -> list[objects.Event]:
    return [
        event(3, "RestartOnNode", at - 1, group="web", epoch=2),
        event(4, "GroupRunning", at, group="web", epoch=2),
    ]


def _about(down: float, unobserved: float = 0.0) -> object:
    return pytest.approx((down, unobserved), abs=1.0)


def test_time_without_a_majority_is_one_interruption_that_ends_when_the_group_runs() -> None:
    observer = Observer()
    observer.run(300, without_majority("n2"))
    assert observer.totals() == _about(300)
    observer.run(5, with_majority(term=2, phase="Starting", epoch=2))
    observer.run(100, with_majority(term=2, epoch=2))
    assert observer.totals(_restart(403)) == _about(303)
    assert [one.cause for one in observer.report(_restart(403)).interruptions] == [NO_MAJORITY]


def test_the_phase_stored_before_a_power_failure_does_not_end_the_outage() -> None:
    observer = Observer()
    observer.run(300)
    observer.run(20, with_majority(term=2, leased=False))
    observer.run(100, with_majority(term=2))
    running = [event(3, "GroupRunning", 422, group="web", epoch=1)]  # a node that was rebooted resumes its epoch
    assert observer.totals(running) == _about(322)
    assert [one.cause for one in observer.report(running).interruptions] == [UNREACHABLE]


def test_a_holder_that_survives_serves_until_its_lease_expires() -> None:
    observer = Observer()
    observer.run(1, with_majority(lease=5))
    observer.run(5)
    observer.run(95, without_majority("n1"))
    assert observer.totals() == _about(95)


def test_a_surviving_member_dates_the_failure_more_exactly_than_the_last_status() -> None:
    observer = Observer()
    observer.run(3.5)
    for silent in (2800, 3300):
        answer = without_majority("n2")
        answer.cluster.silent.FromMilliseconds(silent)
        observer.run(0.5, answer)
    assert observer.report().interruptions[0].begin / 1e6 == pytest.approx(T0 + 101.2, abs=0.001)


@pytest.mark.parametrize("term", [1, 2], ids=["same leader", "no start event"])
def test_a_manager_that_was_only_cut_off_takes_the_downtime_back(term: int) -> None:
    observer = Observer()
    observer.run(300)
    assert observer.totals() == _about(300)
    observer.run(10, with_majority(term=term))
    assert observer.totals() == (0, 0)


def test_a_failover_while_the_manager_was_cut_off_leaves_the_time_before_it_unknown() -> None:
    observer = Observer()
    observer.run(300)
    observer.run(10, with_majority(term=2, epoch=2))
    assert observer.totals(_restart(200)) == _about(1, 98.5)


def test_a_forced_failover_ends_the_downtime() -> None:
    observer = Observer()
    observer.run(60, without_majority("n2"))
    observer.serve(240, "n2", since=160, forced=True)
    observer.run(1, with_majority(term=2, phase="Blocked"))
    observer.run(100, with_majority(term=2, epoch=3, node="n2"))
    assert observer.totals() == _about(60)
    app = objects.Key(kind="Application", group="web", name="app")
    assert observer.totals([event(3, "ResourceStarted", 390, about=app, node="n2", epoch=2)]) == _about(60)


@pytest.mark.parametrize("since", [100.7, 103])
def test_a_move_that_ends_after_the_majority_is_lost_needs_no_event(since: float) -> None:
    """The new Active is shut down before it can report that the group runs."""
    observer = Observer("safe")
    observer.run(1, with_majority(epoch=2, phase="Starting", node="n2", policy="safe"))
    observer.run(4)
    observer.serve(95, "n2", since=since, policy="safe")
    observer.run(50)
    assert observer.totals([event(3, "MoveStarted", 100, group="web", epoch=2)]) == _about(since - 100 + 50)


def test_a_group_that_serves_again_after_its_guard_blocked_it_keeps_the_downtime() -> None:
    observer = Observer("safe")
    observer.serve(20, "n1", since=0, policy="safe")
    observer.run(10, without_majority("n1", policy="safe"))
    observer.serve(20, "n1", since=0, policy="safe")
    assert observer.totals() == _about(10)


def test_a_group_that_a_two_node_policy_keeps_running_is_up() -> None:
    observer = Observer("safe")
    observer.run(4)
    observer.serve(300, "n1", since=0, policy="safe")
    assert observer.totals() == (0, 0)


def test_a_group_that_finishes_starting_after_its_peer_has_left_is_up_from_then_on() -> None:
    observer = Observer("safe")
    observer.run(1, with_majority(epoch=2, phase="Starting", policy="safe"))
    observer.run(2, without_majority("n1", policy="safe"))
    observer.serve(298, "n1", since=103, policy="safe")
    observer.run(1, with_majority(term=2, epoch=2, phase="Starting", policy="safe"))
    observer.run(10, with_majority(term=2, epoch=2, policy="safe"))
    app = objects.Key(kind="Application", group="web", name="app")
    events = [
        event(3, "MoveStarted", 100, group="web", epoch=2),
        event(4, "ResourceStarted", 103, about=app, epoch=2),
        event(5, "GroupRunning", 402, group="web", epoch=2),
    ]
    assert observer.totals(events) == _about(3)


def test_a_two_node_active_that_reboots_alone_is_down_until_it_serves_again() -> None:
    observer = Observer("safe")
    observer.run(50)
    observer.run(10, without_majority("n1", policy="safe"))
    observer.serve(100, "n1", since=160, policy="safe")
    observer.run(10, with_majority(term=2, policy="safe"))
    assert observer.totals() == _about(60)


def test_an_older_two_node_member_cannot_report_its_groups_so_they_are_unknown() -> None:
    observer = Observer("safe")
    observer.run(100, without_majority("", policy="safe"))
    assert observer.totals() == _about(0, 100)


def test_time_in_which_the_manager_did_not_run_is_unknown_if_the_group_restarted() -> None:
    observer = Observer()
    observer.restart_after(1000)
    observer.run(10, with_majority(term=2, epoch=2))
    assert observer.totals(_restart(600)) == _about(1, 499)


@pytest.mark.parametrize(("policy", "term", "unknown"), [("", 1, 0), ("", 2, 0), ("safe", 1, 0), ("safe", 2, 1000)])
def test_time_in_which_the_manager_did_not_run_is_up_only_with_a_proof(policy: str, term: int, unknown: int) -> None:
    observer = Observer(policy)
    observer.restart_after(1000)
    observer.run(10, with_majority(term=term, policy=policy))
    assert observer.totals() == _about(0, unknown)


def test_a_restart_of_the_manager_during_an_outage_keeps_what_it_observed() -> None:
    observer = Observer()
    observer.run(100, without_majority("n2"))
    observer.restart_after(50)
    observer.run(100, without_majority("n2"))
    assert observer.totals() == pytest.approx((197, 53), abs=1.0)


def test_a_frozen_manager_raises_no_alert_when_it_continues() -> None:
    observer = Observer()
    observer.now += 600
    observer.run(3)
    assert not observer.tracker.is_lost
    observer.run(1, with_majority())
    assert observer.totals() == (0, 0)


@pytest.mark.anyio
async def test_periods_and_the_checkpoint_survive_a_restart(database: Database) -> None:
    observer = Observer()
    observer.run(100)
    await OutageLog(database, [cast(Any, SimpleNamespace(id="a", outages=observer.tracker))]).save()
    cluster = cast(Any, SimpleNamespace(id="a", outages=OutageTracker(500.0, T0)))
    log = OutageLog(database, [cluster])
    await log.load()
    log.restore(cluster)
    assert [one.state for one in (await log.periods("a", ALWAYS))["web"]] == ["down", "unknown"]
    cluster.outages.see(with_majority(), 501.0)
    assert await log.periods("a", ALWAYS) == {}


def test_the_page_shows_a_group_that_any_member_runs_without_a_majority() -> None:
    answers = {"n2": without_majority("n2", held=True, forced=True), "w": without_majority("w")}
    (view,) = merge_answers(answers).groups
    assert (view.phase, view.active, view.forced) == ("Degraded", "n2", True)


def test_a_member_reports_the_groups_that_its_guard_permits_and_that_serve(tmp_path: Path) -> None:
    groups = [{"group": name, "permitted": name != "fenced"} for name in ("web", "db", "fenced", "failed", "starting")]
    for name in ("web", "db", "fenced", "failed", "starting"):
        groupstates.write(tmp_path, name, GroupState.SERVING)
    since = groupstates.read(tmp_path, GroupState.SERVING)
    for name, state in (("db", GroupState.SERVING), ("failed", GroupState.FAILED), ("starting", GroupState.INACTIVE)):
        groupstates.write(tmp_path, name, state)
    serving = groupstates.read(tmp_path, GroupState.SERVING)
    oaths = [{"group": "web", "byPolicy": False}, {"group": "db", "byPolicy": True}]
    assert held_groups({"groups": groups, "oaths": oaths}, serving, lambda _: False) == {
        "web": HeldGroup(True, since["web"]),
        "db": HeldGroup(False, since["db"]),
    }


@pytest.mark.parametrize(
    ("serving", "relay", "balancer", "is_held"),
    [(True, True, False, True), (True, False, True, True), (True, False, False, False), (False, True, True, False)],
    ids=["relay here", "external balancer", "the relay has died", "the application has failed"],
)
def test_a_member_reports_a_farm_only_if_it_serves_clients(serving, relay, balancer, is_held) -> None:
    groups = [{"group": "farm@n1", "permitted": True, "serving": serving}, {"group": "farm", "permitted": relay}]
    assert ("farm" in held_groups({"groups": groups}, {}, lambda _: balancer)) == is_held


@pytest.mark.parametrize("gap", ["no status", "manager restart"])
def test_a_gap_during_the_recovery_does_not_erase_the_outage(gap: str) -> None:
    observer = Observer()
    observer.run(300)
    observer.run(10, with_majority(term=2, leased=False))
    observer.run(3) if gap == "no status" else observer.restart_after(3)
    observer.run(17, with_majority(term=2, leased=False))
    observer.run(100, with_majority(term=2))
    assert observer.totals([event(3, "GroupRunning", 432, group="web", epoch=1)]) == _about(332)


def test_a_start_that_is_reported_only_after_the_reboot_of_its_node_does_not_end_the_outage() -> None:
    """The node lost power just after a failover. The next leader first records what the node had reported before."""
    observer = Observer()
    observer.run(1, with_majority(epoch=2, phase="FailingOver"))
    observer.run(30)
    observer.run(5, with_majority(term=2, epoch=2, phase="Starting"))
    observer.run(100, with_majority(term=2, epoch=2))
    app = objects.Key(kind="Application", group="web", name="app")
    events = [
        event(3, "FailoverStarted", 100, group="web", epoch=2),
        event(4, "ResourceStarted", 101.6, about=app, epoch=2),
        event(5, "GroupRunning", 131, group="web", epoch=2),
        event(6, "GroupPermitted", 133, group="web", epoch=2),
        event(7, "ResourceStarted", 136, about=app, epoch=2),
        event(8, "GroupRunning", 136.1, group="web", epoch=2),
    ]
    assert observer.totals(events) == _about(36)


def test_a_planned_move_just_after_a_gap_in_the_status_does_not_turn_the_gap_into_downtime() -> None:
    observer = Observer("safe")
    observer.run(4)
    observer.run(1, with_majority(term=2, policy="safe"))
    observer.run(1, with_majority(term=2, epoch=2, phase="Stopping", policy="safe"))
    observer.run(10, with_majority(term=2, epoch=2, node="n2", policy="safe"))
    app = objects.Key(kind="Application", group="web", name="app")
    events = [
        event(3, "MoveStarted", 105, group="web", epoch=2),
        event(4, "ResourceStopped", 105.2, about=app, epoch=1),
        event(5, "GroupRunning", 106, group="web", epoch=2),
    ]
    assert observer.totals(events) == _about(1)


def _version(status: api.StatusResponse, version: int) -> api.StatusResponse:
    status.resource_version = version
    return status


def test_a_status_that_arrives_late_does_not_end_the_outage() -> None:
    """The answer to a probe is overtaken by the stream. The start then fails, and another node takes over."""
    observer = Observer()
    observer.run(30, without_majority("n2"))
    starting = _version(with_majority(term=2, phase="Starting"), 12)
    observer.run(0.5, starting, _version(with_majority(term=2), 11))
    observer.run(9.5, starting)
    observer.run(100, _version(with_majority(term=2, epoch=2, node="n2"), 20))
    assert observer.totals(_restart(140)) == _about(40)


def test_an_outage_that_the_leader_has_shown_counts_even_without_the_event_of_the_start() -> None:
    observer = Observer()
    observer.run(30, without_majority("n2"))
    observer.run(10, with_majority(term=2, phase="Starting"))
    observer.run(100, with_majority(term=2))
    assert observer.totals() == _about(40)


def test_a_second_loss_of_the_majority_keeps_the_first_outage() -> None:
    observer = Observer()
    observer.run(300, without_majority("n2"))
    observer.run(2, with_majority(term=2, leased=False))
    observer.run(60, without_majority("n2"))
    assert observer.totals() == _about(362)


def test_a_planned_move_right_after_a_gap_shows_that_the_group_ran_during_the_gap() -> None:
    """The Active's store restarted, so no member could report the group."""
    observer = Observer("safe")
    observer.run(8, without_majority("n2", policy="safe"))
    observer.run(10, with_majority(term=2, epoch=2, policy="safe"))
    moved = [
        event(3, "MoveStarted", 108, group="web", epoch=2),
        event(4, "ResourceStopped", 108.1, group="web", epoch=1),
        event(5, "GroupRunning", 109, group="web", epoch=2),
    ]
    assert observer.totals(moved) == _about(1)


def _stop(at: float) -> list[objects.Event]:
    app = objects.Key(kind="Application", group="web", name="app")
    return [
        event(3, "GroupUnassigned", at, group="web", epoch=2),
        event(4, "ResourceStopped", at + 0.1, about=app, epoch=1),
        event(5, "GroupStopped", at + 0.2, group="web", epoch=2),
    ]


@pytest.mark.parametrize("by_user", [True, False], ids=["stop", "shutdown of the only eligible node"])
@pytest.mark.parametrize(("gap", "counted"), [(5, 0), (60, 61)], ids=["short gap", "long enough for a reboot"])
def test_an_orderly_stop_right_after_a_short_gap_shows_that_the_group_ran(
    by_user: bool, gap: int, counted: int
) -> None:
    observer = Observer("safe")
    observer.run(gap)
    observer.run(1, with_majority(term=2, policy="safe"))
    stopped = with_majority(term=2, epoch=2, phase="Stopped", policy="safe")
    stopped.groups[0].stopped = by_user
    observer.run(30, stopped)
    observer.run(10, with_majority(term=2, epoch=3, policy="safe"))
    events = [*_stop(101 + gap), event(6, "GroupRunning", 131 + gap, group="web", epoch=3)]
    assert observer.totals(events) == _about(30 + counted)


def test_a_stop_that_finds_nothing_running_does_not_hide_the_outage_before_it() -> None:
    observer = Observer("safe")
    observer.run(6)
    stopped = with_majority(term=2, epoch=2, phase="Stopped", policy="safe")
    stopped.groups[0].stopped = True
    observer.run(30, stopped)
    assert observer.totals([one for one in _stop(106) if one.reason != "ResourceStopped"]) == _about(36)


@pytest.mark.parametrize(("gap", "first"), [(6, "StartFailed"), (60, "MoveStarted")])
def test_a_move_after_a_reboot_does_not_hide_the_outage(gap: int, first: str) -> None:
    observer = Observer("safe")
    observer.run(gap, without_majority("n2", policy="safe"))
    observer.run(10, with_majority(term=2, epoch=2, policy="safe"))
    reasons = [*dict.fromkeys((first, "MoveStarted")), "ResourceStopped", "GroupRunning"]
    moved = [event(3 + n, reason, 100 + gap + n / 10, group="web", epoch=2) for n, reason in enumerate(reasons)]
    assert observer.totals(moved) == _about(gap)
