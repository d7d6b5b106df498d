"""Test the choice of the timeline, the WAL segments and the backup for a restore."""

from collections.abc import Mapping
from datetime import UTC, datetime

import pytest

from hasys.model.database_replica_record import Begin, Lead, Replace, ReplicaRecord, apply_change
from hasys.model.errors import Refused
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.resources.postgresql.backup.repository import Archive, Backup
from hasys.resources.postgresql.restore.backup_selection import choose_backup, find_candidates
from hasys.resources.postgresql.restore.recovery import Recovery
from hasys.resources.postgresql.restore.wal_inventory import WalChain, WalInventory, segment_name
from tests.support.messages import has_message

SIZE = 1 << 24


def position(segments: float) -> int:
    return int(segments * SIZE)


def names(timeline: int, *numbers: int) -> tuple[str, ...]:
    return tuple(segment_name(timeline, position(number), SIZE) for number in numbers)


def inventory(parents: Mapping[int, tuple[int, float]], segments: Mapping[int, tuple[int, ...]]) -> WalInventory:
    """Build an inventory from each timeline's parent and fork, and from its segment numbers."""
    histories: dict[int, dict[int, int]] = {1: {}}
    for timeline, (parent, fork) in sorted(parents.items()):
        histories[timeline] = {**histories[parent], parent: position(fork)}
    return WalInventory(histories, {name for t, numbers in segments.items() for name in names(t, *numbers)}, SIZE)


def backup(label: str, finished: int, timeline: int = 1, stop: float = 1, version: int = 15) -> Backup:
    archive = Archive(1, f"{version}-1", f"system-{version}", version)
    return Backup(label, "full", archive, finished - 1, finished, timeline, position(stop) - 1, position(stop), 1, 1)


def at(seconds: float) -> RecoveryTarget:
    return RecoveryTarget(time=datetime.fromtimestamp(seconds, UTC).isoformat())


def test_a_segment_with_forks_is_read_from_the_newest_timeline() -> None:
    wal = inventory({2: (1, 3.2), 4: (2, 3.7)}, {1: (1, 2, 3), 4: (3, 4)})
    assert wal.chain(4, position(1.5)) == WalChain((*names(1, 1, 2), *names(4, 3, 4)))


def test_the_parents_segment_never_replaces_the_first_one_of_a_timeline() -> None:
    wal = inventory({2: (1, 2.5)}, {1: (1, 2, 3, 4), 2: (3,)})
    assert wal.chain(2, position(1)) == WalChain(names(1, 1), missing=names(2, 2)[0])


def test_a_gap_differs_from_the_end_of_the_archive() -> None:
    assert inventory({}, {1: (1, 2, 4)}).chain(1, position(1)) == WalChain(names(1, 1, 2), names(1, 3)[0])
    assert inventory({}, {1: (1, 3, 4)}).chain(1, position(3)) == WalChain(names(1, 3, 4))


def test_segment_names_continue_beyond_four_gibibytes() -> None:
    chain = inventory({}, {1: (255, 256)}).chain(1, position(255))
    assert chain.segments == ("0000000100000000000000FF", "000000010000000100000000")


def test_failovers_form_one_branch() -> None:
    assert inventory({2: (1, 2.5), 3: (2, 2.6), 5: (3, 4.1)}, {1: (1,), 3: (2, 3), 5: (4,)}).branches(5) == [(1, 5)]


def test_each_restore_starts_a_branch() -> None:
    parents = {2: (1, 3.5), 3: (1, 2.5), 4: (3, 3.5), 5: (2, 4.5)}
    wal = inventory(parents, {1: (1, 2), 2: (3, 4, 5), 3: (2,), 4: (3, 4), 5: (4,)})
    assert wal.branches(5) == [(5, 5), (3, 4), (1, 2)]


def test_timelines_without_wal_and_foreign_ones_are_no_branches() -> None:
    wal = inventory({2: (1, 2.7), 3: (1, 2.5), 4: (3, 2.6)}, {1: (1,), 3: (2, 3), 4: (2,)})
    assert wal.branches(3) == [(1, 3)]


@pytest.mark.anyio
@pytest.mark.parametrize(("segments", "lsn"), [((1,), ""), ((1, 2), "0/2800000")])
async def test_latest_state_ends_at_a_fork_only_if_the_archive_reaches_it(segments: tuple[int, ...], lsn: str) -> None:
    wal = inventory({2: (1, 2.5)}, {1: segments})
    plan = await object.__new__(Recovery)._make_plan(RecoveryTarget(), [backup("a", 1, stop=1.5)], wal, 2)
    assert (plan.timeline, plan.target) == (1, RecoveryTarget(lsn=lsn))


def test_a_timeline_without_wal_ends_at_its_fork() -> None:
    wal = inventory({2: (1, 2.5)}, {1: (1, 2, 3)})
    assert (wal.nearest_with_wal(2), wal.nearest_with_wal(1)) == ((1, position(2.5)), (1, None))


def test_a_backup_must_have_ended_in_an_earlier_second_than_the_target() -> None:
    backups = [backup("a", 100), backup("b", 200)]
    assert [item.label for item in find_candidates(backups, at(200.9), 15)] == ["a"]
    assert [item.label for item in find_candidates(backups, at(201), 15)] == ["a", "b"]


def test_a_backup_of_an_abandoned_part_of_the_history_is_skipped() -> None:
    backups = [backup("a", 100, 1, 2), backup("past the fork", 200, 1, 4), backup("other branch", 300, 2, 3)]
    assert choose_backup(backups, 3, {1: position(3)}, None).label == "a"
    with pytest.raises(Refused):
        choose_backup(backups[1:], 3, {1: position(3)}, None)


@pytest.mark.parametrize(
    ("target", "code"),
    [
        (at(50), "postgresql_restore.target_too_early"),
        (RecoveryTarget(lsn="0/10"), "postgresql_restore.target_too_early"),
        (at(150), "postgresql_restore.other_version"),
        (RecoveryTarget(backup="old"), "postgresql_restore.other_version"),
        (RecoveryTarget(backup="typo"), "postgresql_restore.unknown_backup"),
    ],
)
def test_a_target_without_a_usable_backup_is_refused(target: RecoveryTarget, code: str) -> None:
    with pytest.raises(Refused) as raised:
        find_candidates([backup("old", 100, version=14), backup("new", 200)], target, 15)
    assert has_message(str(raised.value), code)


def test_replaced_data_excludes_the_other_replicas_and_gets_an_unused_timeline() -> None:
    record = ReplicaRecord("old", "n1", 4, "n2", line=3, number=3, floor=900, generation=7)
    for change in (Replace("restored", 9), Replace("restored", 9)):  # The first response was lost.
        record = apply_change(record, change, "n2", 6, record.generation)
    assert (record.can_serve("n1"), record.epoch, record.given_up) == (False, 4, 3)
    record = apply_change(record, Begin(2), "n2", 6, record.generation)
    record = apply_change(record, Lead(10, "restored", 100), "n2", 6, record.generation)
    assert (record.system, record.line, record.floor) == ("restored", 10, 100)


def test_an_outdated_replica_cannot_replace_the_data() -> None:
    with pytest.raises(Refused):
        apply_change(ReplicaRecord("old", "n1", generation=7), Replace("restored", 9), "n2", 6, 7)
