"""Test which files a new primary archives, skips or reports as lost."""

from collections.abc import Iterable

from hasys.resources.postgresql.backup.archive_repair import (
    PrimaryWal,
    RepairPlan,
    plan_repair,
)
from hasys.resources.postgresql.restore.wal_inventory import segment_name, segment_start
from tests.unit.resources.postgresql.backup.samples import backup

SIZE = 1 << 24


def name(timeline: int, number: int) -> str:
    return segment_name(timeline, number * SIZE, SIZE)


def history(timeline: int) -> str:
    return f"{timeline:08X}.history"


def wal(files: Iterable[str] = (), ready: Iterable[str] = ()) -> PrimaryWal:
    """Return WAL in segment 7 of timeline 5. Timeline 3 began and ended in segment 5, and 4 was never used."""
    forks = {1: 100, 2: 5 * SIZE + 10, 3: 5 * SIZE + 20}
    return PrimaryWal(5, 7 * SIZE + 1, SIZE, forks, frozenset(files), frozenset(ready))


HISTORIES = {history(number) for number in (2, 3, 4, 5)}
SEGMENTS = [name(2, 3), name(2, 4), name(5, 5), name(5, 6)]


def test_segment_names_depend_on_the_segment_size() -> None:
    assert segment_name(2, 0x101 * SIZE, SIZE) == "000000020000000100000001"
    assert segment_name(2, 0x1001 * (1 << 20), 1 << 20) == "000000020000000100000001"
    assert segment_start("000000020000000100000001", 1 << 20) == 0x1001 << 20


def test_a_recovery_reads_each_segment_from_the_newest_timeline_that_begins_in_it() -> None:
    assert wal().complete_segments(3 * SIZE + 40) == SEGMENTS


def test_a_timeline_that_ends_at_a_segment_boundary_owns_the_segment_before_it() -> None:
    state = PrimaryWal(2, 3 * SIZE, SIZE, {1: 2 * SIZE}, frozenset(), frozenset())
    assert state.complete_segments(SIZE) == [name(1, 1), name(2, 2)]


def test_only_backups_that_ended_before_their_timeline_did_are_in_the_history() -> None:
    cases = [(2, 5 * SIZE), (5, 6 * SIZE), (2, 6 * SIZE), (4, 5 * SIZE)]
    assert [wal().has_in_history(backup(timeline=t, stop_lsn=end)) for t, end in cases] == [True, True, False, False]


def test_missing_segments_are_archived_if_the_server_has_them_and_are_lost_otherwise() -> None:
    state = wal(files=SEGMENTS[1:], ready=SEGMENTS[3:])
    plan = plan_repair(state, SEGMENTS, 2, {*HISTORIES, SEGMENTS[2]})
    assert plan == RepairPlan(to_archive=(SEGMENTS[1],), lost=(SEGMENTS[0],))


def test_the_history_of_the_timeline_on_which_archiving_began_is_archived() -> None:
    assert plan_repair(wal(HISTORIES), [], 5, ()) == RepairPlan(to_archive=(history(5),))


def test_a_placeholder_is_archived_only_after_the_history_of_the_current_timeline() -> None:
    earlier = {history(2), history(3)}
    assert plan_repair(wal(HISTORIES, [history(5)]), [], 2, earlier) == RepairPlan(is_final=False)
    assert plan_repair(wal(), [], 2, {*earlier, history(5)}) == RepairPlan(to_archive=(history(4),))
    assert plan_repair(wal(HISTORIES), [], 2, HISTORIES) == RepairPlan()


def test_inherited_files_that_the_archive_has_are_skipped_but_a_conflict_on_the_own_timeline_is_not() -> None:
    ready = [name(2, 4), f"{name(3, 5)}.partial", name(5, 5)]
    assert plan_repair(wal(ready, ready), [], 2, {*HISTORIES, *ready}) == RepairPlan(to_skip=tuple(ready[:2]))


def test_wal_is_retained_from_the_oldest_waiting_segment() -> None:
    assert wal().first_unarchived_position == 7 * SIZE
    assert wal(ready=[history(5), name(5, 6), name(2, 4)]).first_unarchived_position == 4 * SIZE
