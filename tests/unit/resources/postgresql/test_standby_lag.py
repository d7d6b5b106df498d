"""Tests for the lag of standbys and for the state of the archiver."""

import pytest

from hasys.resources.postgresql.replication_metrics import (
    MAX_SAMPLES,
    LagTracker,
    StandbyLag,
    StandbyPosition,
    archiver_status,
)


def test_standby_of_idle_primary_has_no_lag():
    tracker = LagTracker()
    tracker.observe(0, 100, {"n2": StandbyPosition(100, 100)})
    assert tracker.observe(3600, 100, {"n2": StandbyPosition(100, 90)}) == {"n2": StandbyLag(0, 10, 0)}


def test_lag_of_disconnected_standby_grows_from_first_missing_wal():
    tracker = LagTracker()
    tracker.observe(0, 100, {"n2": StandbyPosition(100, 100)})
    tracker.observe(50, 200, {})
    assert tracker.observe(60, 300, {}) == {"n2": StandbyLag(200, 200, 10)}


def test_age_stays_exact_for_standby_that_is_down_longer_than_samples_reach():
    tracker = LagTracker()
    tracker.observe(0, 100, {"n2": StandbyPosition(100, 100)})
    for second in range(1, 10 * MAX_SAMPLES):
        lags = tracker.observe(second, 100 + second, {})
    assert lags["n2"].seconds == 10 * MAX_SAMPLES - 2


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ({}, "Working"),
        ({"archive_mode": "off"}, "Off"),
        ({"is_standby": True}, "Off"),
        ({"is_standby": True, "archive_mode": "always"}, "Working"),
        ({"has_failed": True}, "Failing"),
        ({"idle_seconds": 61}, "Stalled"),
        ({"idle_seconds": 61, "pending": 0}, "Working"),
    ],
)
def test_archiver_state(changes, state):
    row = {"archive_mode": "on", "is_standby": False, "last_wal": "", "last_time": None, "pending": 1}
    assert archiver_status(row | {"has_failed": False, "idle_seconds": 0} | changes).state == state
