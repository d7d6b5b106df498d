"""Tests for the checks of the lifecycle test, with synthetic histories."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from tests.e2e.randomized.lifecycle.checks import Violation, check_no_false_divergence, status_error, unexcused
from tests.e2e.randomized.lifecycle.reports import CLUSTER, downtime_errors, open_alerts, outages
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


@pytest.mark.parametrize(
    ("diverged", "served", "is_false"), [([], {1, 2}, False), (["n1"], {1}, False), (["n1"], {1, 2, 3}, True)]
)
def test_diverged_writes_need_a_write_that_has_left_the_service(diverged, served, is_false):
    workload = SimpleNamespace(
        name="db", writes=lambda: {1: None, 2: None}, serving_sites=lambda _: ["home"], served=lambda _: served
    )
    status = {"groups": [{"name": "db", "divergedWrites": diverged}]}
    world = SimpleNamespace(split_brains=[], leading_status=lambda: status, workloads=[workload])
    with pytest.raises(Violation) if is_false else nullcontext():
        check_no_false_divergence(world)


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


def test_alert_stays_open_until_recovery():
    def message(severity, reason, kind, name):
        event = {"type": severity, "reason": reason, "regarding": {"kind": kind, "name": name}}
        return Alert(0.0, "", {"incidents": [{"events": [event]}]})

    lost = [message("Critical", "MajorityLost", "Cluster", "demo"), message("Critical", "GroupDown", "Group", "db")]
    assert open_alerts(lost) == {CLUSTER, "db"}
    assert open_alerts([*lost, message("Normal", "MajorityRestored", "Cluster", "demo")]) == {"db"}
