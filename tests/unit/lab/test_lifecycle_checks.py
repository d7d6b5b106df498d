"""Tests for the checks of the lifecycle test, with synthetic histories."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from tests.e2e.randomized.lifecycle.checks import status_error, unexcused
from tests.e2e.randomized.lifecycle.reports import CLUSTER, agent_waits, downtime_errors, open_alerts, outages
from tests.e2e.randomized.lifecycle.workloads import Write
from tests.e2e.randomized.lifecycle.world import AnnouncedLoss
from tests.support.lab.manager import Alert


def test_announced_loss_excuses_only_writes_within_it():
    writes = {number: Write(number, number + 0.1) for number in range(10, 20)}
    assert unexcused([1, 12, 15, 18], writes, [AnnouncedLoss("db", 14, 16)]) == [1, 12, 18]


@pytest.mark.parametrize(
    ("phases", "is_served", "agrees"),
    [
        (["Running"], True, True),
        (["Running"], False, False),
        (["Blocked"], True, False),
        (["Blocked", "Running"], True, True),
        (["Starting"], False, False),
        ([], False, True),
        ([], True, False),
    ],
)
def test_status_must_agree_with_the_client(phases, is_served, agrees):
    statuses = [{"groups": [{"name": "db", "phase": phase, "reason": ""}]} for phase in phases]
    assert (status_error("db", statuses, is_served) == "") is agrees


def test_outages_include_those_at_both_ends():
    assert outages([5.0, 5.1, 9.0, 9.1], 0.0, 12.0) == [(0.0, 5.0), (5.1, 9.0), (9.1, 12.0)]


@pytest.mark.parametrize(
    ("measured", "reported", "unobserved", "is_wrong"),
    [
        ([(10, 30)], [(11, 31)], 0, False),
        ([(10, 30)], [], 0, True),
        ([(10, 30)], [(10, 20)], 0, True),
        ([(10, 30)], [(10, 20)], 10, False),
        ([(10, 30), (40, 60)], [(10, 20), (40, 50)], 10, True),
        ([], [(10, 30)], 0, True),
        ([(10, 11)], [], 0, False),
        ([(10, 30)], [(40, 60)], 0, True),
    ],
)
def test_each_outage_must_be_reported_with_its_length(measured, reported, unobserved, is_wrong):
    assert bool(downtime_errors(measured, reported, unobserved)) is is_wrong


def _event(reason, moment, cause="", node="n2", kind="PostgreSQL", group="db"):
    time = datetime.fromtimestamp(moment, UTC).isoformat()
    return {"reason": reason, "time": time, "cause": cause, "node": node, "regarding": {"kind": kind, "group": group}}


def _no_agent(moment, node="n2", cause="its agent is not running"):
    return _event("NodeNotReady", moment, cause, node, "Node", "")


def _dropped(moment, cause="commits are waiting, and the standby acknowledges no WAL", **fields):
    return _event("PartnerDropped", moment, cause, **fields)


_ADOPTED = _event("ResourceAdopted", 51.6)


@pytest.mark.parametrize(
    ("events", "pause", "is_wrong"),
    [
        pytest.param([_dropped(53.5), _ADOPTED, _no_agent(40.6)], (47.2, 53.6), False, id="agent-restarts"),
        pytest.param([_dropped(53.5)], (47.2, 53.6), True, id="agent-runs"),
        pytest.param([_no_agent(40.6, "n1"), _ADOPTED, _dropped(53.5)], (47.2, 53.6), True, id="other-node"),
        pytest.param([_no_agent(40.6, cause="disk"), _ADOPTED, _dropped(53.5)], (47.2, 53.6), True, id="other-fault"),
        pytest.param([_no_agent(40.6), _ADOPTED], (47.2, 53.6), True, id="no-drop"),
        pytest.param([_no_agent(40.6), _ADOPTED, _dropped(53.5, "left")], (47.2, 53.6), True, id="other-drop"),
        pytest.param([_no_agent(40.6), _ADOPTED, _dropped(53.5, group="x")], (47.2, 53.6), True, id="other-group"),
        pytest.param([_no_agent(40.6), _ADOPTED, _dropped(90)], (47.2, 53.6), True, id="unrelated-drop"),
        pytest.param([_no_agent(40.6), _ADOPTED, _dropped(56)], (47.2, 56.1), True, id="slow-drop"),
        pytest.param([_no_agent(51), _ADOPTED, _dropped(53.5)], (47.2, 53.6), True, id="pause-before-agent-loss"),
        pytest.param([_no_agent(30), _ADOPTED, _dropped(53.5)], (31, 53.6), True, id="slow-restart"),
    ],
)
def test_only_the_wait_for_an_agent_to_drop_a_lost_standby_is_excused(events, pause, is_wrong):
    assert bool(downtime_errors([pause], [], waits=agent_waits(events, "db", [pause]))) is is_wrong


def test_wait_that_is_also_reported_counts_once():
    assert downtime_errors([(10, 26)], [(10, 18)], waits=[(10, 18)])


def test_alert_stays_open_until_recovery():
    def message(severity, reason, kind, name):
        event = {"type": severity, "reason": reason, "regarding": {"kind": kind, "name": name}}
        return Alert(0.0, "", {"incidents": [{"events": [event]}]})

    lost = [message("Critical", "MajorityLost", "Cluster", "demo"), message("Critical", "GroupDown", "Group", "db")]
    assert open_alerts(lost) == {CLUSTER, "db"}
    assert open_alerts([*lost, message("Normal", "MajorityRestored", "Cluster", "demo")]) == {"db"}
