"""Test when backups are due."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from hasys.api.schema.field_rules import fill_defaults
from hasys.resources.postgresql.backup.repository import Backup
from hasys.resources.postgresql.backup.schedule import DueBackup, is_overdue, next_backup
from hasys.v1 import objects_pb2 as pb
from tests.unit.resources.postgresql.backup.samples import backup

ZONE = "EST5EDT,M3.2.0,M11.1.0"
"""The rules of New York, which need no time zone database in this form."""


@pytest.fixture(autouse=True)
def local_zone() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", ZONE)
        time.tzset()
        yield
    time.tzset()


def at(text: str) -> int:
    return int(datetime.fromisoformat(f"2026-{text}").timestamp())


def taken(kind: str, text: str, seconds: int = 60) -> Backup:
    return backup(type=kind, started=at(text), finished=at(text) + seconds)


def spec(**hours: int) -> pb.PostgreSQLBackup:
    result = pb.PostgreSQLBackup(start_at="03:00")
    for name, value in hours.items():
        getattr(result, name).FromSeconds(value * 3600)
    fill_defaults(result)
    return result


def test_the_first_backup_is_full_and_due_at_once_unless_the_schedule_is_off() -> None:
    assert next_backup(spec(), [], at("01-04 15:00")) == DueBackup("full", 0)
    assert next_backup(spec(full_every=0), [], at("01-04 15:00")) is None


@pytest.mark.parametrize("first", ["01-04 15:00", "01-04 03:00:00", "01-04 03:00:02", "03-05 15:00", "10-29 23:59"])
def test_backups_run_every_night_and_every_seventh_is_full_also_when_the_clocks_change(first: str) -> None:
    backups = [taken("full", first)]
    for _ in range(14):
        due = next_backup(spec(), backups, backups[-1].finished)
        assert due is not None
        backups.append(backup(type=due.type, started=int(due.time) + 2, finished=int(due.time) + 60))
    starts = [datetime.fromtimestamp(item.started, UTC).astimezone() for item in backups]
    assert [item.type for item in backups[1:]] == (["diff"] * 6 + ["full"]) * 2
    assert {f"{start:%H:%M}" for start in starts[1:]} == {"03:00"}
    assert [(start.date() - starts[0].date()).days for start in starts] == list(range(15))


def test_a_short_interval_ignores_the_time_of_day() -> None:
    due = next_backup(spec(differential_every=6), [taken("full", "01-04 15:10")], at("01-04 16:00"))
    assert due == DueBackup("diff", at("01-04 21:10"))


def test_one_full_backup_makes_up_for_a_long_outage() -> None:
    assert next_backup(spec(), [taken("full", "01-04 03:00")], at("02-01 12:00")) == DueBackup(
        "full", at("01-11 03:00")
    )


def test_a_backup_with_a_date_in_the_future_does_not_suspend_the_schedule() -> None:
    backups = [taken("full", "01-04 03:00"), taken("diff", "12-01 03:00")]
    assert next_backup(spec(), backups, at("01-04 12:00")) == DueBackup("diff", at("01-05 03:00"))


def test_a_backup_is_overdue_after_an_hour_or_twice_the_longest_duration() -> None:
    due, quick, slow = (
        DueBackup("diff", at("01-05 03:00")),
        taken("full", "01-04 03:00"),
        taken("full", "01-04 03:00", 7200),
    )
    assert [is_overdue(due, [quick], at(now)) for now in ("01-05 03:59", "01-05 04:01")] == [False, True]
    assert [is_overdue(due, [slow], at(now)) for now in ("01-05 06:59", "01-05 07:01")] == [False, True]
