"""Test that keep-alives are aligned to the leader's heartbeats without exceeding the configured period."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.lease.heartbeat_alignment import aligned_period
from hasys.model.timing import PROFILES, Timing

DEFAULT = PROFILES["default"]


@given(st.floats(0, 10), st.integers(0, 1000), st.sampled_from(list(PROFILES.values())))
def test_aligned_period_is_between_70_and_100_percent_of_keepalive_period(
    since: float, place: int, timing: Timing
) -> None:
    assert 0.7 * timing.keepalive <= aligned_period(timing, since, place) <= timing.keepalive


@given(st.floats(0, DEFAULT.heartbeat), st.integers(0, 120))
def test_keepalives_converge_to_just_before_heartbeat_within_three_seconds(since: float, place: int) -> None:
    now = since
    while now < 3.0:
        now += aligned_period(DEFAULT, now, place)
    assert -now % DEFAULT.heartbeat == pytest.approx(0.003 + 0.001 * (place % 100), abs=1e-6)
    assert aligned_period(DEFAULT, now, place) == pytest.approx(DEFAULT.heartbeat)


@pytest.mark.parametrize("profile", ["fast", "wan"])
def test_period_is_unchanged_when_heartbeats_are_much_more_frequent(profile: str) -> None:
    timing = PROFILES[profile]
    assert {aligned_period(timing, since / 100, 0) for since in range(100)} == {timing.keepalive}
