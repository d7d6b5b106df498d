"""What belongs together is told once."""

from __future__ import annotations

import pytest

from hasys.manager.telling import observed
from hasys.manager.telling.incidents import AGAIN, ENDS, LONGEST, MOST, OLD, QUIET, Gathering
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.events import CATALOGUE, Grade
from tests.unit.manager.telling.happenings import MONDAY, event, failover


@pytest.fixture
def web() -> Gathering:
    return Gathering(pb.Incident(cluster="c1", group="web"))


def _tell(gathering: Gathering, now: float) -> pb.Incident:
    assert gathering.is_due(now)
    return gathering.take(now, told=True)


def test_a_whole_failover_is_one_incident_told_when_it_has_gone_quiet(web: Gathering) -> None:
    for one in failover():
        web.add(one, 0.0, one.time.ToNanoseconds() / 1e9)
    assert web.due() == MONDAY + 1.4 + QUIET
    assert not web.is_due(MONDAY + QUIET)
    told = _tell(web, MONDAY + 1.4 + QUIET)
    assert [one.reason for one in told.events] == ["FailoverStarted", "GroupGranted", "GroupRunning"]
    assert (told.grade, told.over) == (Grade.WARNING, True)
    assert web.due() is None


def test_an_incident_that_never_goes_quiet_is_told_all_the_same(web: Gathering) -> None:
    for second in range(60):
        web.add(event("ResourceRestarted"), 0.0, MONDAY + second)
    assert web.due() == MONDAY + LONGEST


def test_what_gets_worse_is_told_at_once_and_what_repeats_is_not(web: Gathering) -> None:
    web.add(event("ResourceFailed"), 0.0, MONDAY)
    _tell(web, MONDAY + QUIET)
    web.add(event("ResourceFailed"), 0.0, MONDAY + 10)
    assert web.due() == MONDAY + QUIET + AGAIN
    web.add(event("GroupFailed", cause="db failed"), 0.0, MONDAY + 11)
    assert web.due() == MONDAY + 11 + QUIET


def test_the_end_of_a_trouble_is_for_those_who_were_told_of_it(web: Gathering) -> None:
    web.add(event("GroupFailed"), 0.0, MONDAY)
    _tell(web, MONDAY + QUIET)
    web.add(event("GroupRunning"), 0.0, MONDAY + 60)
    told = _tell(web, MONDAY + QUIET + AGAIN)
    assert (told.grade, told.over) == (Grade.CRITICAL, True)
    web.add(event("GroupPaused"), 0.0, MONDAY + 1000)
    assert web.incident.grade == Grade.NORMAL


def test_other_good_news_does_not_end_a_trouble(web: Gathering) -> None:
    web.add(event("RedundancyLost", cause="n2 is lost"), 0.0, MONDAY)
    web.add(event("GroupRunning"), 0.0, MONDAY + 1)
    assert not web.incident.over
    web.add(event("RedundancyBack"), 0.0, MONDAY + 2)
    assert web.incident.over


def test_a_clock_that_was_set_back_holds_nothing_up(web: Gathering) -> None:
    web.add(event("GroupFailed"), 0.0, MONDAY)
    assert web.is_due(MONDAY - 3 * 86400)


def test_what_was_over_long_ago_wakes_nobody(web: Gathering) -> None:
    web.add(event("GroupFailed"), OLD + 1, MONDAY)
    assert (web.incident.late, web.incident.grade) == (True, Grade.CRITICAL)
    web.add(event("GroupRunning"), OLD, MONDAY)
    assert web.incident.grade == Grade.WARNING


def test_a_storm_keeps_its_beginning_its_end_and_what_is_wrong(web: Gathering) -> None:
    web.add(event("GroupFailed", cause="first"), 0.0, MONDAY)
    for number in range(1000):
        web.add(event("ResourceStarted" if number % 2 else "ResourceFailed"), 0.0, MONDAY + number / 100)
    web.add(event("GroupBlocked", cause="last"), 0.0, MONDAY + 11)
    events = web.incident.events
    assert len(events) == MOST
    assert web.incident.left_out == 1002 - MOST
    assert (events[0].cause, events[-1].cause) == ("first", "last")


def test_a_quiet_group_is_forgotten_and_a_failed_one_is_not(web: Gathering) -> None:
    web.add(event("GroupFailed"), 0.0, MONDAY)
    _tell(web, MONDAY + QUIET)
    assert not web.is_past(MONDAY + 86400)
    web.add(event("GroupRunning"), 0.0, MONDAY + 86400)
    _tell(web, MONDAY + 86400 + QUIET)
    assert not web.is_past(MONDAY + 86400 + QUIET + 1)
    assert web.is_past(MONDAY + 86400 + QUIET + AGAIN)


def test_every_reason_that_begins_or_ends_a_trouble_is_in_the_catalogue() -> None:
    named = {*ENDS, *(reason for ended in ENDS.values() for reason in ended)}
    assert sorted(named - CATALOGUE.keys()) == sorted(observed.GRADES)
