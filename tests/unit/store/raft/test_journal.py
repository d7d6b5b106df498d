"""Test the Raft journal: acknowledged writes survive any power cut, and damage is detected.

A torn write at the end of the journal does not count as damage.
"""

import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.store.log import file_format
from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import JOURNAL_FILE, SNAPSHOT_FILE, Journal, LogItem, open_journal
from tests.proofs import proves
from tests.sim.raft_disk import PowerCut, SimulatedDisk
from tests.support.messages import has_message


@dataclass
class Acknowledged:
    """The state that a journal has acknowledged as durable."""

    durable: int = 0
    durable_index: int = 1
    term: int = 0
    items: tuple[LogItem, ...] = ()


def flush(journal: Journal) -> None:
    while (job := journal.take_disk_job()) is not None:
        job.run()
        journal.complete_disk_job(job)


def workload(journal: Journal) -> Iterator[None]:
    """Append, vote, truncate, compact and install a leader's snapshot, yielding after each step."""
    for index in range(2, 12):
        journal.append(b"\0entry %d" % index, index, 1)
        yield
    journal.set_term_and_vote(2, "n2")
    journal.truncate(9)
    journal.append(b"\0other", 9, 2)
    yield
    journal.compact_with_snapshot(SnapshotFile(8, 1, b"state at 8"), keep=2)
    yield
    journal.append(b"\0more", 10, 2)
    journal.set_term_and_vote(3, "")
    yield
    journal.install_snapshot(SnapshotFile(40, 3, b"state at 40"))
    yield
    journal.append(b"\0last", 41, 3)
    yield


def run_workload(disk: SimulatedDisk, acked: Acknowledged) -> None:
    """Run the workload until it ends or the power fails, and record the durable state in ``acked``."""
    journal = open_journal(disk).journal
    for _ in workload(journal):
        job = journal.take_disk_job()
        pending = Acknowledged(0, journal.last_index, journal.term, tuple(journal.items))
        if job is not None:
            job.run()
            journal.complete_disk_job(job)
            acked.durable, acked.durable_index = journal.durable_seq, journal.durable_index
            acked.term, acked.items = pending.term, pending.items


def count_disk_operations() -> int:
    disk = SimulatedDisk()
    run_workload(disk, Acknowledged())
    return disk.operations


@proves("S2")
@pytest.mark.parametrize("fuse", range(count_disk_operations()))
def test_power_cut_at_any_operation_loses_no_acknowledged_write(fuse: int) -> None:
    for seed in range(8):
        disk, acked = SimulatedDisk(), Acknowledged()
        disk.operations_until_crash = fuse
        with pytest.raises(PowerCut):
            run_workload(disk, acked)
        disk.power_cut(random.Random(seed))
        opened = open_journal(disk)
        assert not opened.loss_reason
        assert opened.journal.term >= acked.term
        recovered = {index: (command, term) for command, index, term in opened.journal.items}
        snapshot = opened.journal.snapshot
        for command, index, term in acked.items[1:]:
            covered = snapshot is not None and index <= snapshot.index
            overwritten = index >= 9 and opened.journal.term > acked.term  # a later truncation, not acknowledged
            assert covered or overwritten or recovered[index] == (command, term)


def test_entries_become_durable_only_when_their_job_completes() -> None:
    journal = open_journal(SimulatedDisk()).journal
    flush(journal)
    journal.append(b"\0a", 2, 1)
    job = journal.take_disk_job()
    assert job is not None
    journal.append(b"\0b", 3, 1)
    job.run()
    assert journal.durable_index == 1
    journal.complete_disk_job(job)
    assert journal.durable_index == 2
    flush(journal)
    assert journal.durable_index == 3


def test_truncated_entries_are_not_durable_when_their_job_completes_late() -> None:
    journal = open_journal(SimulatedDisk()).journal
    flush(journal)
    journal.append(b"\0a", 2, 1)
    journal.append(b"\0b", 3, 1)
    job = journal.take_disk_job()
    assert job is not None
    journal.truncate(3)
    journal.append(b"\0c", 3, 2)
    job.run()
    journal.complete_disk_job(job)
    assert journal.durable_index == 2


def test_one_job_writes_all_pending_records() -> None:
    disk = SimulatedDisk()
    journal = open_journal(disk).journal
    flush(journal)
    before = disk.operations
    for index in range(2, 100):
        journal.append(b"\0x", index, 1)
    flush(journal)
    assert disk.operations - before == 3  # one append, one sync, one marker


def fill_journal(disk: SimulatedDisk, batches: int = 5) -> None:
    journal = open_journal(disk).journal
    for index in range(2, 2 + batches):
        journal.append(b"\0entry", index, 1)
        flush(journal)


def test_mid_file_damage_starts_new_non_voting_incarnation() -> None:
    disk = SimulatedDisk()
    journal = open_journal(disk).journal
    journal.become_voter()
    flush(journal)
    fill_journal(disk)
    content = disk.read(JOURNAL_FILE)
    assert content is not None
    disk.corrupt(JOURNAL_FILE, len(content) // 2)
    opened = open_journal(disk)
    assert has_message(opened.loss_reason, "raft_journal.damaged")
    assert not opened.existed
    assert not opened.journal.voting
    assert opened.journal.incarnation != journal.incarnation
    assert disk.read(JOURNAL_FILE) is None
    assert disk.read(JOURNAL_FILE + ".damaged") is not None


@pytest.mark.parametrize("offset", range(20, 60, 3))
def test_damaged_first_batch_is_not_mistaken_for_torn_tail(offset: int) -> None:
    disk = SimulatedDisk()
    fill_journal(disk)
    disk.corrupt(JOURNAL_FILE, offset)
    assert open_journal(disk).loss_reason


def test_unacknowledged_torn_write_is_truncated_without_loss() -> None:
    disk = SimulatedDisk()
    fill_journal(disk, batches=5)
    journal = open_journal(disk).journal
    flush(journal)
    journal.append(b"\0never announced", 7, 1)
    job = journal.take_disk_job()
    assert job is not None
    disk.operations_until_crash = 1
    with pytest.raises(PowerCut):
        job.run()
    disk.operations_until_crash = None
    content = disk.read(JOURNAL_FILE)
    assert content is not None
    disk.create(JOURNAL_FILE, content[:-3])
    opened = open_journal(disk)
    assert not opened.loss_reason
    assert opened.journal.last_index == 6
    flush(opened.journal)
    assert open_journal(disk).journal.last_index == 6


def test_missing_acknowledged_tail_is_detected() -> None:
    disk = SimulatedDisk()
    fill_journal(disk, batches=5)
    content = disk.read(JOURNAL_FILE)
    assert content is not None
    disk.create(JOURNAL_FILE, content[:-3])
    opened = open_journal(disk)
    assert has_message(opened.loss_reason, "raft_journal.truncated")
    assert not opened.journal.voting


def test_restored_older_journal_file_is_detected() -> None:
    disk = SimulatedDisk()
    fill_journal(disk, batches=2)
    earlier = disk.read(JOURNAL_FILE)
    assert earlier is not None
    for index in range(4, 7):  # each start writes a new file
        journal = open_journal(disk).journal
        journal.append(b"\0x", index, 1)
        flush(journal)
    disk.create(JOURNAL_FILE, earlier)
    assert has_message(open_journal(disk).loss_reason, "raft_journal.replaced")


def test_missing_journal_file_is_detected() -> None:
    disk = SimulatedDisk()
    fill_journal(disk)
    disk.rename(JOURNAL_FILE, "elsewhere")
    assert has_message(open_journal(disk).loss_reason, "raft_journal.missing")


def test_damaged_snapshot_starts_new_incarnation() -> None:
    disk = SimulatedDisk()
    journal = open_journal(disk).journal
    for index in range(2, 9):
        journal.append(b"\0x", index, 1)
    journal.compact_with_snapshot(SnapshotFile(8, 1, b"state"), keep=0)
    flush(journal)
    disk.corrupt(SNAPSHOT_FILE, 30)
    assert has_message(open_journal(disk).loss_reason, "raft_journal.snapshot_damaged")


def test_journal_without_its_snapshot_is_rejected() -> None:
    disk = SimulatedDisk()
    journal = open_journal(disk).journal
    for index in range(2, 9):
        journal.append(b"\0x", index, 1)
    journal.compact_with_snapshot(SnapshotFile(8, 1, b"state"), keep=0)
    flush(journal)
    disk.rename(SNAPSHOT_FILE, "elsewhere")
    assert has_message(open_journal(disk).loss_reason, "raft_journal.snapshot_missing")


def test_command_that_resembles_batch_is_not_parsed_as_one() -> None:
    disk = SimulatedDisk()
    journal = open_journal(disk).journal
    flush(journal)
    forged = file_format.encode_batch(bytes(8), 3, b"") * 3
    journal.append(b"\0" + forged, 2, 1)
    job = journal.take_disk_job()
    assert job is not None
    disk.operations_until_crash = 1
    with pytest.raises(PowerCut):
        job.run()
    content = disk.read(JOURNAL_FILE)
    assert content is not None
    disk.operations_until_crash = None
    disk.create(JOURNAL_FILE, content[:-20])
    assert not open_journal(disk).loss_reason


def test_empty_directory_gives_new_non_voting_journal(tmp_path: Path) -> None:
    directory = LogDirectory(tmp_path)
    opened = open_journal(directory)
    directory.close()
    assert not opened.existed
    assert not opened.journal.voting


def test_real_directory_persists_term_vote_entries_and_voter_status(tmp_path: Path) -> None:
    directory = LogDirectory(tmp_path / "data")
    journal = open_journal(directory).journal
    journal.become_voter()
    journal.set_term_and_vote(7, "n2")
    flush(journal)
    journal.append(b"\0a", 2, 7)
    flush(journal)
    directory.close()
    reopened = LogDirectory(tmp_path / "data")
    opened = open_journal(reopened)
    reopened.close()
    assert opened.existed
    assert (opened.journal.term, opened.journal.voted_for, opened.journal.voting) == (7, "n2", True)
    assert opened.journal.items[-1] == (b"\0a", 2, 7)
    assert opened.journal.incarnation == journal.incarnation


def test_directory_lock_is_exclusive(tmp_path: Path) -> None:
    first, second = LogDirectory(tmp_path), LogDirectory(tmp_path)
    assert first.try_lock()
    assert not second.try_lock()
    first.close()
    assert second.try_lock()
    second.close()


def test_unsynced_data_of_dead_process_is_durable_only_after_rewrite() -> None:
    """The process died between write and sync. The bytes are readable, but a power cut can still lose them."""
    disk = SimulatedDisk()
    journal = open_journal(disk).journal
    flush(journal)
    journal.append(b"\0entry", 2, 1)
    journal.set_term_and_vote(1, "n2")
    job = journal.take_disk_job()
    assert job is not None
    disk.operations_until_crash = 1  # the append happens, the sync does not
    with pytest.raises(PowerCut):
        job.run()
    disk.operations_until_crash = None
    reopened = open_journal(disk).journal
    assert (reopened.last_index, reopened.term, reopened.voted_for) == (2, 1, "n2")
    assert reopened.durable_index < 2
    assert reopened.durable_seq < reopened.ballot_seq
    flush(reopened)
    assert reopened.durable_index == 2
    assert reopened.durable_seq == reopened.ballot_seq


def test_acknowledged_writes_survive_repeated_startup_crashes_and_power_cut() -> None:
    """The power cut can undo a rename by a crashed process, so the previous journal must still be recognized."""
    disk = SimulatedDisk()
    fill_journal(disk)
    start = disk.operations
    flush(open_journal(disk).journal)
    fuses = range(1, disk.operations - start)
    for first, second, seed in itertools.product(fuses, fuses, range(6)):
        rng = random.Random(seed)
        disk = SimulatedDisk()
        fill_journal(disk)
        disk.power_cut(rng)
        for fuse in (first, second):
            journal = open_journal(disk).journal
            disk.operations_until_crash = fuse
            with pytest.raises(PowerCut):
                flush(journal)
            disk.operations_until_crash = None
        disk.power_cut(rng)
        opened = open_journal(disk)
        assert (opened.loss_reason, opened.journal.last_index) == ("", 6), (first, second, seed)
