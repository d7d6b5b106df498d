"""Tests for the aggregation of related events into one incident, and for when an incident is due."""

import pytest

from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.incidents import (
    FAILOVER_QUIET_SECONDS,
    LATE_SECONDS,
    MAX_EVENTS,
    MAX_WAIT_SECONDS,
    QUIET_SECONDS,
    REPEAT_SECONDS,
    RESOLVES,
    IncidentAggregator,
    has_come,
)
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.event_catalog import CATALOG, Severity
from tests.support.manager.notifications.event_builders import MONDAY, event, failover


@pytest.fixture
def aggregator() -> IncidentAggregator:
    return IncidentAggregator(pb.Incident(cluster="c1", group="web"))


def _is_due(incidents: IncidentAggregator, now: float) -> bool:
    return (due := incidents.due_at()) is not None and has_come(due, now)


def _take_due(incidents: IncidentAggregator, now: float) -> pb.Incident:
    assert _is_due(incidents, now)
    return incidents.take(now, ["kim"])


def test_failover_is_one_incident_that_is_due_after_quiet_period(aggregator: IncidentAggregator) -> None:
    for item in failover():
        aggregator.add_event(item, 0.0, item.time.ToNanoseconds() / 1e9)
    assert aggregator.due_at() == MONDAY + 1.4 + FAILOVER_QUIET_SECONDS
    assert not _is_due(aggregator, MONDAY + FAILOVER_QUIET_SECONDS)
    incident = _take_due(aggregator, MONDAY + 1.4 + QUIET_SECONDS)
    assert [item.reason for item in incident.events] == ["FailoverStarted", "GroupGranted", "GroupRunning"]
    assert (incident.grade, incident.over) == (Severity.WARNING, True)
    assert aggregator.due_at() is None


def test_incident_is_due_after_max_wait_when_events_keep_arriving(aggregator: IncidentAggregator) -> None:
    for second in range(60):
        aggregator.add_event(event("ResourceRestarted"), 0.0, MONDAY + second)
    assert aggregator.due_at() == MONDAY + MAX_WAIT_SECONDS


def test_repeated_event_is_throttled_but_escalation_is_not(aggregator: IncidentAggregator) -> None:
    aggregator.add_event(event("ResourceFailed"), 0.0, MONDAY)
    _take_due(aggregator, MONDAY + QUIET_SECONDS)
    aggregator.add_event(event("ResourceFailed"), 0.0, MONDAY + 10)
    assert aggregator.due_at() == MONDAY + QUIET_SECONDS + REPEAT_SECONDS
    aggregator.add_event(event("GroupFailed", cause="db failed"), 0.0, MONDAY + 11)
    assert aggregator.due_at() == MONDAY + 11 + QUIET_SECONDS


def test_resolution_keeps_severity_of_the_problem(aggregator: IncidentAggregator) -> None:
    """The resolution must match the same rules as the problem, so that it reaches the same contacts."""
    aggregator.add_event(event("GroupFailed"), 0.0, MONDAY)
    _take_due(aggregator, MONDAY + QUIET_SECONDS)
    aggregator.add_event(event("GroupRunning"), 0.0, MONDAY + 60)
    incident = _take_due(aggregator, MONDAY + QUIET_SECONDS + REPEAT_SECONDS)
    assert (incident.grade, incident.over) == (Severity.CRITICAL, True)
    aggregator.add_event(event("GroupPaused"), 0.0, MONDAY + 1000)
    assert aggregator.incident.grade == Severity.NORMAL


def test_unrelated_recovery_event_does_not_resolve_problem(aggregator: IncidentAggregator) -> None:
    aggregator.add_event(event("RedundancyLost", cause="n2 is lost"), 0.0, MONDAY)
    aggregator.add_event(event("GroupRunning"), 0.0, MONDAY + 1)
    assert not aggregator.incident.over
    aggregator.add_event(event("RedundancyBack"), 0.0, MONDAY + 2)
    assert aggregator.incident.over


def test_incident_is_due_when_clock_is_set_back(aggregator: IncidentAggregator) -> None:
    aggregator.add_event(event("GroupFailed"), 0.0, MONDAY)
    assert _is_due(aggregator, MONDAY - 3 * 86400)


def test_late_incident_is_downgraded_when_already_resolved(aggregator: IncidentAggregator) -> None:
    aggregator.add_event(event("GroupFailed"), LATE_SECONDS + 1, MONDAY)
    assert (aggregator.incident.late, aggregator.incident.grade) == (True, Severity.CRITICAL)
    aggregator.add_event(event("GroupRunning"), LATE_SECONDS, MONDAY)
    assert aggregator.incident.grade == Severity.WARNING


def test_event_storm_is_truncated_but_keeps_first_and_last_event(aggregator: IncidentAggregator) -> None:
    aggregator.add_event(event("GroupFailed", cause="first"), 0.0, MONDAY)
    for number in range(1000):
        aggregator.add_event(event("ResourceStarted" if number % 2 else "ResourceFailed"), 0.0, MONDAY + number / 100)
    aggregator.add_event(event("GroupBlocked", cause="last"), 0.0, MONDAY + 11)
    events = aggregator.incident.events
    assert len(events) == MAX_EVENTS
    assert aggregator.incident.left_out == 1002 - MAX_EVENTS
    assert (events[0].cause, events[-1].cause) == ("first", "last")


def test_aggregator_becomes_idle_only_after_problem_is_resolved(aggregator: IncidentAggregator) -> None:
    aggregator.add_event(event("GroupFailed"), 0.0, MONDAY)
    _take_due(aggregator, MONDAY + QUIET_SECONDS)
    assert not aggregator.is_idle(MONDAY + 86400)
    aggregator.add_event(event("GroupRunning"), 0.0, MONDAY + 86400)
    _take_due(aggregator, MONDAY + 86400 + QUIET_SECONDS)
    assert not aggregator.is_idle(MONDAY + 86400 + QUIET_SECONDS + 1)
    assert aggregator.is_idle(MONDAY + 86400 + QUIET_SECONDS + REPEAT_SECONDS)


def test_resolution_table_uses_only_catalog_and_observed_reasons() -> None:
    reasons = {*RESOLVES, *(reason for resolved in RESOLVES.values() for reason in resolved)}
    assert sorted(reasons - CATALOG.keys()) == sorted(manager_event_reasons.SEVERITIES)
