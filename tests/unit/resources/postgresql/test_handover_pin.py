"""Test the value of ``synchronous_standby_names`` that keeps commits synchronous during a handover."""

import pytest

from hasys.model.database_replica_record import StandbySet
from hasys.resources.postgresql.handover import pin
from hasys.resources.postgresql.replication_decisions import StandbyInfo
from hasys.resources.postgresql.settings import BLOCK_COMMITS
from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot, format_standby_names

MEMBERS = {"n2": "Pg-2", "n3": "n3"}


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("", ""),
        (BLOCK_COMMITS, ""),
        ("n3", 'FIRST 1 ("n3")'),
        ('"pg-2"', 'FIRST 1 ("n2", "Pg-2")'),
        ("*", 'FIRST 1 ("n2", "Pg-2", "n3")'),
        ('2 ("Pg-2",n3)', 'FIRST 2 ("n2", "Pg-2", "n3")'),
        ('ANY 2 ("n3", "gone")', 'FIRST 1 ("n3")'),
    ],
)
def test_pin_names_each_standby_under_both_names_and_is_stable(value: str, expected: str) -> None:
    assert pin.format_pin(pin.find_nodes(value, MEMBERS), MEMBERS) == expected
    assert pin.format_pin(pin.find_nodes(expected, MEMBERS), MEMBERS) == expected


def test_ordinary_values_are_no_pins() -> None:
    sets = (StandbySet(("n2",), 1), StandbySet(("n2", "n3"), 1))
    assert not any(map(pin.is_pin, ("", BLOCK_COMMITS, *map(format_standby_names, sets))))


def snapshot(first: int, second: int, *, is_waiting: bool = True) -> PrimarySnapshot:
    standbys = (StandbyInfo("n2", True, 1, first), StandbyInfo("n3", True, 2, second))
    return PrimarySnapshot('FIRST 1 ("n2", "n3")', False, True, 0, frozenset([1] * is_waiting), (), standbys, False)


def test_stall_depends_only_on_the_standby_that_commits_wait_for() -> None:
    detector, limit = pin.StallDetector(), pin.STALL_SECONDS
    assert not detector.is_stalled(snapshot(1, 1), 0)
    assert not detector.is_stalled(snapshot(2, 2), limit)
    assert detector.is_stalled(snapshot(2, 3), 2 * limit)
    assert not detector.is_stalled(snapshot(2, 3, is_waiting=False), 3 * limit)
    assert not detector.is_stalled(snapshot(2, 3), 4 * limit)
