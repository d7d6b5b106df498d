"""Tests for deriving a group's interruptions from its events, and for classifying them as planned or not."""

import pytest

from hasys.manager.history.availability_calculation import AvailabilityRecord, compute_availability
from hasys.manager.history.event_store import TimeSpan
from hasys.manager.outages.tracker import GroupState, GroupStatePeriod
from hasys.v1 import objects_pb2 as pb
from tests.support.manager.event_builders import T0, event

APP = pb.Key(kind="Application", group="web", name="web-app")
HOUR = 3600.0


def web_event(reason: str, at: float, epoch: int = 1, *, cause: str = "", actor: str = "controller", took: float = 0.0,
        node: str = "n1", about: pb.Key | None = None) -> pb.Event:  # fmt: skip
    return event(
        1, reason, at, group="web", epoch=epoch, cause=cause, actor=actor, took=took, node=node, about=about
    )  # fmt: skip


RUNNING = [web_event("GroupAssigned", -10), web_event("GroupRunning", -5)]
FAILOVER = [
    web_event("FailoverStarted", 100, 2, node="n2", cause="n1 is lost", took=0.7),
    web_event("GroupRunning", 101, 2, node="n2"),
]


def availability(
    events: list[pb.Event], *, gaps: tuple[tuple[float, float], ...] = (), serving_now: bool | None = None
) -> AvailabilityRecord:
    """Compute the availability for the hour after ``T0``. ``serving_now`` is the group's current state, if known."""
    missing = [(micros(begin), micros(end)) for begin, end in gaps]
    return compute_availability(events, TimeSpan(micros(0), micros(HOUR)), missing, serving_now)


def micros(at: float) -> int:
    return round((T0 + at) * 1e6)


REMOTE_EPOCH = 10**9 + 2
"""An epoch of a remote site that has taken over."""
SITE_TAKEOVER = [
    web_event("GroupStopped", 100, REMOTE_EPOCH - 1),
    web_event("GroupRunning", 104, REMOTE_EPOCH, node="dr1"),
]


@pytest.mark.parametrize(
    ("events", "epoch", "down"),
    [
        (SITE_TAKEOVER, REMOTE_EPOCH, 4),
        ([*SITE_TAKEOVER, web_event("GroupUnassigned", 200, 2, actor="admin"), web_event("GroupStopped", 201, 2)],
         REMOTE_EPOCH, 0),
        ([*SITE_TAKEOVER, web_event("GroupUnassigned", 200, REMOTE_EPOCH + 1, actor="admin")], 1, 0),
        ([*SITE_TAKEOVER, web_event("GroupStopped", 200, REMOTE_EPOCH + 1), web_event("GroupFailed", 300),
          web_event("GroupRunning", 310)], 1, 10),
        ([*SITE_TAKEOVER, web_event("GroupStopped", 200, 2), web_event("GroupFailed", HOUR - 10, REMOTE_EPOCH)],
         REMOTE_EPOCH, 10),
        ([SITE_TAKEOVER[0], web_event("GroupStopped", 200, 2), web_event("GroupRunning", 230, REMOTE_EPOCH)],
         REMOTE_EPOCH, 30),
    ],
    ids=["disaster", "first site steps down", "second site steps down", "later fault at first site",
         "later fault at second site", "no overlap"],
)  # fmt: skip
def test_group_at_two_sites_is_down_only_when_neither_runs_it(events, epoch, down) -> None:
    assert (
        compute_availability([*RUNNING, *events], TimeSpan(micros(0), micros(HOUR)), current_epoch=epoch).downtime
        == down * 10**6
    )


def summarize(record: AvailabilityRecord) -> list[tuple[float, float, str, bool]]:
    """Return the start, duration, cause and planned flag of each interruption."""
    return [
        (round(item.begin / 1e6 - T0, 3), round(item.duration / 1e6, 3), item.cause, item.planned)
        for item in record.interruptions
    ]


def test_failover_interruption_lasts_from_last_contact_until_group_runs() -> None:
    record = availability([*RUNNING, *FAILOVER])
    assert summarize(record) == [(99.3, 1.7, "n1 is lost", False)]
    assert (record.known_time, record.planned_downtime) == (3600 * 10**6, 0)


CRASH = web_event("GroupInterrupted", 100, cause="web-app is Starting", actor="agent/n1")
DEGRADED, RESTORED = web_event("GroupDegraded", 100.1), web_event("GroupRestored", 130, actor="agent/n1")


@pytest.mark.parametrize(
    ("events", "down"),
    [
        pytest.param([CRASH, DEGRADED, RESTORED, web_event("GroupRunning", 130.1)], 30, id="restarts"),
        pytest.param([CRASH, DEGRADED, RESTORED], 30, id="another fault keeps the group degraded"),
        pytest.param([web_event("GroupDegraded", 50), CRASH, RESTORED], 30, id="the group was degraded before"),
        pytest.param([CRASH, DEGRADED], HOUR - 100, id="still starting"),
        pytest.param(
            [CRASH, DEGRADED, web_event("GroupFailed", 160), web_event("GroupRunning", 170)],
            70,
            id="restarts are exhausted",
        ),
        pytest.param(
            [CRASH, web_event("Retrying", 101, 2), web_event("GroupDegraded", 160, 2)], 60, id="retry on another node"
        ),
        pytest.param([CRASH, DEGRADED, web_event("GroupRunning", 120)], 20, id="the agent was replaced meanwhile"),
        pytest.param([DEGRADED], 0, id="a monitor or an optional resource fails"),
        pytest.param([web_event("GroupRunning", 50, 2), CRASH], 0, id="a former node reports late"),
        pytest.param(
            [web_event("GroupRunning", 50, 10**9 + 2), CRASH, web_event("GroupFailed", 200)],
            0,
            id="another site serves",
        ),
    ],
)
def test_local_restart_is_one_interruption(events, down) -> None:
    assert summarize(availability([*RUNNING, *events])) == ([(100, down, CRASH.cause, False)] if down else [])


def test_commit_wait_counts_from_its_start_although_a_new_agent_reports_it_late() -> None:
    adoption = [web_event("GroupDegraded", 102), web_event("GroupRestored", 104), web_event("GroupRunning", 104.1)]
    wait = [web_event("GroupInterrupted", 105, cause="commits wait", took=5), web_event("GroupRestored", 106.5)]
    assert summarize(availability([*RUNNING, *adoption, *wait])) == [(100, 6.5, "commits wait", False)]


def test_commit_wait_that_is_reported_twice_is_counted_once() -> None:
    first, second = web_event("GroupInterrupted", 102, took=2), web_event("GroupInterrupted", 111, took=11)
    assert availability([*RUNNING, first, web_event("GroupRunning", 110), second, RESTORED]).downtime == 30 * 10**6


def test_restart_counts_without_earlier_events() -> None:
    assert availability([CRASH, DEGRADED, RESTORED]).downtime == 30 * 10**6


def test_late_agent_report_does_not_end_later_outage() -> None:
    assert availability([*RUNNING, CRASH, web_event("GroupBlocked", 110), RESTORED]).downtime == (HOUR - 100) * 10**6


def test_switchover_is_planned_interruption_from_first_resource_stop() -> None:
    moved = [
        web_event("MoveStarted", 100, 2, node="n2", cause="switchover by kim", actor="kim via office"),
        web_event("ResourceStopped", 102, took=1.5, about=APP, actor="agent/n1"),
        web_event("GroupRunning", 103, 2, node="n2"),
    ]
    record = availability([*RUNNING, *moved])
    assert summarize(record) == [(100.5, 2.5, "switchover by kim", True)]
    assert record.planned_downtime == record.downtime


def test_graceful_move_after_failure_is_unplanned() -> None:
    moved = [
        web_event("ResourceFailed", 99.99, about=APP, actor="agent/n1"),
        web_event("MoveStarted", 100, 2, node="n2", cause="web-app failed on n1"),
        web_event("GroupRunning", 103, 2, node="n2"),
    ]
    assert summarize(availability([*RUNNING, *moved])) == [(99.99, 3.01, "web-app failed on n1", False)]


def test_failed_group_is_down_until_it_runs_despite_retries() -> None:
    retries = [
        web_event("ResourceFailed", 100, about=APP, actor="agent/n1"),
        web_event("GroupFailed", 101, cause="web-app: exit status 1"),
        web_event("RestartOnNode", 200, 2, cause="the back-off time passed"),
        web_event("GroupFailed", 201, 2, cause="web-app: exit status 1"),
        web_event("RestartOnNode", 300, 3, cause="retry by kim", actor="kim"),
        web_event("GroupRunning", 301, 3),
    ]
    assert summarize(availability([*RUNNING, *retries])) == [(100, 201, "web-app: exit status 1", False)]


def test_stop_that_a_survivor_has_recorded_is_planned() -> None:
    stopped = [web_event("GroupStopped", 100, cause="on request", actor="agent/n1"), web_event("GroupRunning", 130)]
    assert summarize(availability([*RUNNING, *stopped])) == [(100, 30, "on request", True)]


def test_requested_stop_is_planned_until_next_start_fails() -> None:
    stopped = [
        web_event("GroupUnassigned", 100, 2, cause="stopped by kim", actor="kim"),
        web_event("GroupStopped", 101, 2, cause="stopped by kim"),
        web_event("GroupAssigned", 200, 3, cause="started by kim", actor="kim"),
        web_event("GroupFailed", 210, 3, cause="exit status 1"),
        web_event("GroupRunning", 250, 3),
    ]
    assert summarize(availability([*RUNNING, *stopped])) == [
        (100, 110, "stopped by kim", True),
        (210, 40, "exit status 1", False),
    ]


def test_interruption_is_clipped_to_time_span() -> None:
    assert summarize(availability([web_event("GroupFailed", -500, cause="x")])) == [(0, HOUR, "x", False)]


@pytest.mark.parametrize(
    ("events", "serving_now", "known", "down"),
    [
        ([], True, HOUR, 0),  # It ran throughout, so there are no events.
        ([], False, HOUR, HOUR),
        ([], None, 0, 0),
        (FAILOVER, None, HOUR, 1.7),  # A failover implies that it ran before.
        ([web_event("GroupAssigned", 100), web_event("GroupRunning", 101)], None, HOUR - 101, 0),  # a new group
        ([*RUNNING, web_event("GroupDeleted", 600)], None, 600, 0),
        ([*RUNNING, web_event("OathAdopted", 100, 2), web_event("GroupRunning", 101, 2)], None, HOUR, 0),
        ([*RUNNING, web_event("GroupDegraded", 100), web_event("GroupRunning", 200)], None, HOUR, 0),
    ],
)
def test_known_time_and_downtime_depend_on_events_and_current_state(
    events: list[pb.Event], serving_now: bool | None, known: float, down: float
) -> None:
    record = availability(events, serving_now=serving_now)
    assert (record.known_time / 1e6, round(record.downtime / 1e6, 3)) == (known, down)


def test_event_gap_counts_as_neither_uptime_nor_downtime() -> None:
    record = availability([*RUNNING, web_event("GroupFailed", 100, cause="x")], gaps=((300, 1000),), serving_now=True)
    assert summarize(record) == [(100, 200, "x", False)]
    assert record.known_time / 1e6 == HOUR - 700


def test_availability_handles_many_restarts_in_reasonable_time() -> None:
    events = list(RUNNING)
    for number in range(2, 1500):
        events += [
            web_event("RestartOnNode", number * 2, number, cause="again", took=0.1),
            web_event("GroupRunning", number * 2 + 1, number),
        ]
    assert len(availability(events).interruptions) == 1498


@pytest.mark.parametrize("is_taken_over", [True, False])
def test_loss_of_the_active_during_a_requested_restart_is_unplanned(is_taken_over: bool) -> None:
    restart = web_event("GroupInterrupted", 100, actor="agent/n1")
    restart.MergeFrom(pb.Event(id="restart", requested=True))
    takeover = [web_event("FailoverStarted", 110, 2, node="n2", cause="n1 is lost")] * is_taken_over
    observed = [GroupStatePeriod(micros(110), micros(400), GroupState.DOWN, "n1 is lost")] * (not is_taken_over)
    events = [*RUNNING, restart, *takeover, web_event("GroupRunning", 400, 2, node="n2")]
    record = compute_availability(events, TimeSpan(micros(0), micros(HOUR)), observed=observed)
    assert summarize(record) == [(100, 10, "", True), (110, 290, "n1 is lost", False)]


@pytest.mark.parametrize(("later", "unplanned"), [(GroupState.UP, 90), (GroupState.DOWN, 290)])
def test_periods_after_a_loss_during_a_restart_count_as_observed(later: GroupState, unplanned: int) -> None:
    restart = web_event("GroupInterrupted", 100, actor="agent/n1")
    restart.MergeFrom(pb.Event(id="restart", requested=True))
    observed = [
        GroupStatePeriod(micros(110), micros(200), GroupState.DOWN, "n1 is lost"),
        GroupStatePeriod(micros(200), micros(400), later),
    ]
    events = [*RUNNING, restart, web_event("GroupRunning", 400, 2)]
    record = compute_availability(events, TimeSpan(micros(0), micros(HOUR)), observed=observed)
    assert summarize(record) == [(100, 10, "", True), (110, unplanned, "n1 is lost", False)]
