"""Test which snapshots expire, and which one a time or an ID selects."""

from dataclasses import replace

import pytest

from hasys.features.backups.restic.retention import find_expired
from hasys.model.errors import NotFound, Refused
from hasys.model.snapshots import UNDO, Snapshot, select_snapshot

DAY = 86_400


def on(day: int) -> Snapshot:
    return Snapshot(f"{day:04}", day * DAY, owner="us", files=9, previous=f"{day - 1:04}")


def days_left(last_day: int, *special: Snapshot, pinned: tuple[str, ...] = ()) -> list[int]:
    """Take a snapshot every day, and expire those older than three days after each."""
    stored: list[Snapshot] = []
    for day in range(1, last_day + 1):
        stored.append(next((item for item in special if int(item.id) == day), on(day)))
        expired = find_expired(stored, "us", day * DAY + 60, every=DAY, keep=3 * DAY, pinned=pinned)
        stored = [item for item in stored if item not in expired]
    return [int(item.id) for item in stored]


def test_snapshots_cover_the_whole_period() -> None:
    assert days_left(10) == [7, 8, 9, 10]


def test_pinned_foreign_and_future_snapshots_stay_and_expire_no_others() -> None:
    special = replace(on(2), owner="them"), replace(on(3), time=9000 * DAY)
    assert days_left(10, *special, pinned=("0001", "")) == [1, 2, 3, 4, 7, 8, 9, 10]


def test_snapshot_before_the_first_of_two_mass_changes_stays_30_days_longer() -> None:
    waves = replace(on(3), mass_changes=("/srv",), labels={"intact": "0001"}), replace(on(5), mass_changes=("/srv",))
    assert days_left(36, *waves)[:5] == [1, 2, 3, 4, 5]
    assert days_left(39, *waves) == [36, 37, 38, 39]


def test_undo_snapshot_stays_for_a_week() -> None:
    assert 2 in days_left(9, replace(on(2), reason=UNDO))
    assert 2 not in days_left(10, replace(on(2), reason=UNDO))


def test_last_snapshot_with_files_never_expires() -> None:
    assert days_left(50, *(replace(on(day), files=0) for day in range(3, 51)))[0] == 2


@pytest.mark.parametrize("every", [0, DAY])
def test_jump_of_the_clock_does_not_expire_the_history(every: int) -> None:
    assert not find_expired([*map(on, range(20)), on(900)], "us", 900 * DAY, every=every, keep=30 * DAY)


def test_only_its_id_selects_an_undo_snapshot() -> None:
    snapshots = [replace(on(1), time=DAY + 0.7), on(2), replace(on(3), reason=UNDO)]
    assert select_snapshot(snapshots) == select_snapshot(snapshots, time=4 * DAY) == on(2)
    assert select_snapshot(snapshots, time=DAY).id == "0001"
    assert select_snapshot(snapshots, backup_id="0003").reason == UNDO
    with pytest.raises(NotFound):
        select_snapshot(snapshots, time=DAY - 1)
    with pytest.raises(Refused):
        select_snapshot(snapshots, backup_id="000")


def test_latest_is_neither_misdated_nor_from_another_running_cluster() -> None:
    snapshots = [replace(on(1), owner="lost"), replace(on(2), time=900 * DAY), on(3), replace(on(5), owner="them")]
    assert select_snapshot(snapshots, owner="us") == on(3)
    assert select_snapshot(snapshots, owner="us", time=DAY).owner == "lost"
