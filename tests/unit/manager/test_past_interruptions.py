"""When a group served nobody, and whose wish that was."""

from __future__ import annotations

import pytest

from hasys.manager.past.events import Span
from hasys.manager.past.interruptions import Record, record
from hasys.v1 import objects_pb2 as pb
from tests.unit.manager.told import T0, event

APP = pb.Key(kind="Application", group="web", name="web-app")
HOUR = 3600.0


def web(reason: str, at: float, epoch: int = 1, *, cause: str = "", actor: str = "controller", took: float = 0.0,
        node: str = "n1", about: pb.Key | None = None) -> pb.Event:  # fmt: skip
    return event(
        1, reason, at, group="web", epoch=epoch, cause=cause, actor=actor, took=took, node=node, about=about
    )  # fmt: skip


RUNS = [web("GroupAssigned", -10), web("GroupRunning", -5)]
LOST = [
    web("FailoverStarted", 100, 2, node="n2", cause="n1 is lost", took=0.7),
    web("GroupRunning", 101, 2, node="n2"),
]


def hour(events: list[pb.Event], *, gaps: tuple[tuple[float, float], ...] = (), now: bool | None = None) -> Record:
    """Of the hour after T0."""
    missing = [(micros(begin), micros(end)) for begin, end in gaps]
    return record(events, Span(micros(0), micros(HOUR)), missing, now)


def micros(at: float) -> int:
    return round((T0 + at) * 1e6)


THERE = 10**9 + 2
"""An epoch of a site that has taken over."""
RIVAL = [web("GroupStopped", 100, THERE - 1), web("GroupRunning", 104, THERE, node="dr1")]


@pytest.mark.parametrize(
    ("events", "epoch", "down"),
    [
        (RIVAL, THERE, 4),
        ([*RIVAL, web("GroupUnassigned", 200, 2, actor="admin"), web("GroupStopped", 201, 2)], THERE, 0),
        ([*RIVAL, web("GroupUnassigned", 200, THERE + 1, actor="admin")], 1, 0),
        ([*RIVAL, web("GroupStopped", 200, THERE + 1), web("GroupFailed", 300), web("GroupRunning", 310)], 1, 10),
        ([*RIVAL, web("GroupStopped", 200, 2), web("GroupFailed", HOUR - 10, THERE)], THERE, 10),
        ([RIVAL[0], web("GroupStopped", 200, 2), web("GroupRunning", 230, THERE)], THERE, 30),
    ],
    ids=["disaster", "first site yields", "second site yields", "later fault at home", "later fault there", "no rival"],
)  # fmt: skip
def test_while_two_sites_serve_a_group_is_down_only_if_neither_runs_it(events, epoch, down) -> None:
    assert record([*RUNS, *events], Span(micros(0), micros(HOUR)), epoch_now=epoch).down == down * 10**6


def told(found: Record) -> list[tuple[float, float, str, bool]]:
    """Begin, length, cause, planned."""
    return [
        (round(one.begin / 1e6 - T0, 3), round(one.lasted / 1e6, 3), one.cause, one.planned)
        for one in found.interruptions
    ]


def test_a_failover_interrupts_from_the_last_sign_of_life_until_the_group_runs() -> None:
    found = hour([*RUNS, *LOST])
    assert told(found) == [(99.3, 1.7, "n1 is lost", False)]
    assert (found.known, found.planned) == (3600 * 10**6, 0)


CRASH = web("GroupInterrupted", 100, cause="web-app is Starting", actor="agent/n1")
DEGRADED, BACK = web("GroupDegraded", 100.1), web("GroupRestored", 130, actor="agent/n1")


@pytest.mark.parametrize(
    ("events", "down"),
    [
        pytest.param([CRASH, DEGRADED, BACK, web("GroupRunning", 130.1)], 30, id="it starts again"),
        pytest.param([CRASH, DEGRADED, BACK], 30, id="another fault keeps the group degraded"),
        pytest.param([web("GroupDegraded", 50), CRASH, BACK], 30, id="the group was degraded before"),
        pytest.param([CRASH, DEGRADED], HOUR - 100, id="it is still starting"),
        pytest.param([CRASH, DEGRADED, web("GroupFailed", 160), web("GroupRunning", 170)], 70, id="it gives up"),
        pytest.param([CRASH, web("Retrying", 101, 2), web("GroupDegraded", 160, 2)], 60, id="retry on another node"),
        pytest.param([CRASH, DEGRADED, web("GroupRunning", 120)], 20, id="the agent was replaced meanwhile"),
        pytest.param([DEGRADED], 0, id="a monitor or an optional resource fails"),
        pytest.param([web("GroupRunning", 50, 2), CRASH], 0, id="a former node reports late"),
        pytest.param([web("GroupRunning", 50, 10**9 + 2), CRASH, web("GroupFailed", 200)], 0, id="another site serves"),
    ],
)
def test_a_restart_on_the_node_is_one_interruption(events, down) -> None:
    assert told(hour([*RUNS, *events])) == ([(100, down, CRASH.cause, False)] if down else [])


def test_a_restart_counts_even_if_no_earlier_event_is_known() -> None:
    assert hour([CRASH, DEGRADED, BACK]).down == 30 * 10**6


def test_a_late_report_of_the_agent_does_not_end_a_later_outage() -> None:
    assert hour([*RUNS, CRASH, web("GroupBlocked", 110), BACK]).down == (HOUR - 100) * 10**6


def test_a_switchover_interrupts_from_the_first_stop_on_and_was_planned() -> None:
    moved = [
        web("MoveStarted", 100, 2, node="n2", cause="switchover by kim", actor="kim via office"),
        web("ResourceStopped", 102, took=1.5, about=APP, actor="agent/n1"),
        web("GroupRunning", 103, 2, node="n2"),
    ]
    found = hour([*RUNS, *moved])
    assert told(found) == [(100.5, 2.5, "switchover by kim", True)]
    assert found.planned == found.down


def test_a_move_because_something_failed_was_not_planned_though_it_was_orderly() -> None:
    moved = [
        web("ResourceFailed", 99.99, about=APP, actor="agent/n1"),
        web("MoveStarted", 100, 2, node="n2", cause="web-app failed on n1"),
        web("GroupRunning", 103, 2, node="n2"),
    ]
    assert told(hour([*RUNS, *moved])) == [(99.99, 3.01, "web-app failed on n1", False)]


def test_a_group_that_failed_is_down_until_it_runs_again_whatever_was_tried_meanwhile() -> None:
    tried = [
        web("ResourceFailed", 100, about=APP, actor="agent/n1"),
        web("GroupFailed", 101, cause="web-app: exit status 1"),
        web("RestartOnNode", 200, 2, cause="the back-off time passed"),
        web("GroupFailed", 201, 2, cause="web-app: exit status 1"),
        web("RestartOnNode", 300, 3, cause="retry by kim", actor="kim"),
        web("GroupRunning", 301, 3),
    ]
    assert told(hour([*RUNS, *tried])) == [(100, 201, "web-app: exit status 1", False)]


def test_a_stop_that_was_asked_for_is_planned_until_the_start_that_fails() -> None:
    stopped = [
        web("GroupUnassigned", 100, 2, cause="stopped by kim", actor="kim"),
        web("GroupStopped", 101, 2, cause="stopped by kim"),
        web("GroupAssigned", 200, 3, cause="started by kim", actor="kim"),
        web("GroupFailed", 210, 3, cause="exit status 1"),
        web("GroupRunning", 250, 3),
    ]
    assert told(hour([*RUNS, *stopped])) == [(100, 110, "stopped by kim", True), (210, 40, "exit status 1", False)]


def test_what_began_before_the_month_and_goes_on_after_it_counts_inside_alone() -> None:
    assert told(hour([web("GroupFailed", -500, cause="x")])) == [(0, HOUR, "x", False)]


@pytest.mark.parametrize(
    ("events", "now", "known", "down"),
    [
        ([], True, HOUR, 0),  # it ran all the time, and nothing is told of that
        ([], False, HOUR, HOUR),
        ([], None, 0, 0),
        (LOST, None, HOUR, 1.7),  # it ran before, as it was taken from a node
        ([web("GroupAssigned", 100), web("GroupRunning", 101)], None, HOUR - 101, 0),  # a new group
        ([*RUNS, web("GroupDeleted", 600)], None, 600, 0),
        ([*RUNS, web("OathAdopted", 100, 2), web("GroupRunning", 101, 2)], None, HOUR, 0),
        ([*RUNS, web("GroupDegraded", 100), web("GroupRunning", 200)], None, HOUR, 0),
    ],
)
def test_how_much_is_known_of_a_group(events: list[pb.Event], now: bool | None, known: float, down: float) -> None:
    found = hour(events, now=now)
    assert (found.known / 1e6, round(found.down / 1e6, 3)) == (known, down)


def test_a_time_of_which_nothing_is_known_counts_neither_as_well_nor_as_down() -> None:
    found = hour([*RUNS, web("GroupFailed", 100, cause="x")], gaps=((300, 1000),), now=True)
    assert told(found) == [(100, 200, "x", False)]
    assert found.known / 1e6 == HOUR - 700


def test_a_group_that_moves_all_the_time_is_judged_in_reasonable_time() -> None:
    events = list(RUNS)
    for number in range(2, 1500):
        events += [
            web("RestartOnNode", number * 2, number, cause="again", took=0.1),
            web("GroupRunning", number * 2 + 1, number),
        ]
    assert len(hour(events).interruptions) == 1498
