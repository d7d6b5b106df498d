"""Test weekly time windows."""

from datetime import datetime

import pytest

from hasys.model.weekly_hours import WeeklyHours


@pytest.mark.parametrize(
    ("time", "is_included"),
    [
        ("2026-03-28T05:00+01:00", False),
        ("2026-03-28T22:00+01:00", True),
        ("2026-03-29T05:59+02:00", True),
        ("2026-03-29T06:00+02:00", False),
        ("2026-03-29T22:00+02:00", False),
    ],
)
def test_saturday_night_follows_the_change_to_daylight_saving_time(time: str, is_included: bool) -> None:
    hours = WeeklyHours((6,), "22:00", "06:00", "Europe/Berlin")
    assert hours.includes(datetime.fromisoformat(time).timestamp()) == is_included
