"""Test that damage to the journal files is either detected or harmless.

A member never continues with less data, or other data, than it has acknowledged as durable.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hasys.store.log.file_format import SnapshotFile
from hasys.store.raft.journal import (
    JOURNAL_FILE,
    MARKERS_FILE,
    SNAPSHOT_FILE,
    Journal,
    LogItem,
    OpenedJournal,
    open_journal,
)
from tests.proofs import proves
from tests.sim.raft_disk import SimulatedDisk


@dataclass(frozen=True)
class JournalFiles:
    """The contents of the journal files and the state that must be recovered from them."""

    content: dict[str, bytes]
    expected: tuple[object, ...]

    def reopen(self, **changed: bytes | None) -> OpenedJournal:
        """Open the journal with some files replaced, or removed if their value is ``None``."""
        disk = SimulatedDisk()
        for name, data in {**self.content, **changed}.items():
            if data is not None:
                disk.create(name, data)
        return open_journal(disk)


def durable_state(journal: Journal) -> tuple[object, ...]:
    """Return the state that a member must never lose."""
    items: list[LogItem] = journal.items
    return (journal.term, journal.voted_for, journal.voting, journal.incarnation, journal.snapshot, *items)


def flush(journal: Journal) -> None:
    while (job := journal.take_disk_job()) is not None:
        job.run()
        journal.complete_disk_job(job)


def build_files() -> JournalFiles:
    disk = SimulatedDisk()
    journal = open_journal(disk).journal
    journal.become_voter()
    journal.set_term_and_vote(1, "n1")
    for index in range(2, 8):
        journal.append(b"\0entry %d" % index, index, 1)
        flush(journal)
    journal.compact_with_snapshot(SnapshotFile(5, 1, b"the state at 5"), keep=1)
    flush(journal)
    for index in range(8, 11):
        journal.set_term_and_vote(index, "n2")
        journal.append(b"\0entry %d" % index, index, 2)
        flush(journal)
    content = {name: disk.read(name) or b"" for name in (JOURNAL_FILE, SNAPSHOT_FILE, MARKERS_FILE)}
    return JournalFiles(content, durable_state(journal))


FILES = build_files()


def assert_detected(opened: OpenedJournal) -> None:
    assert opened.loss_reason
    assert not opened.existed
    assert not opened.journal.voting
    assert opened.journal.incarnation not in FILES.expected
    assert opened.journal.last_index == 1


def assert_detected_or_harmless(opened: OpenedJournal) -> None:
    if opened.loss_reason:
        assert_detected(opened)
    else:
        assert durable_state(opened.journal) == FILES.expected


def bit_flips(data: bytes) -> Iterator[bytes]:
    for bit in range(8 * len(data)):
        changed = bytearray(data)
        changed[bit // 8] ^= 1 << bit % 8
        yield bytes(changed)


def test_intact_files_restore_written_state() -> None:
    opened = FILES.reopen()
    assert not opened.loss_reason
    assert durable_state(opened.journal) == FILES.expected


@proves("T58")
@pytest.mark.parametrize("name", [JOURNAL_FILE, SNAPSHOT_FILE])
def test_every_bit_flip_is_detected(name: str) -> None:
    for changed in bit_flips(FILES.content[name]):
        assert_detected(FILES.reopen(**{name: changed}))


def test_every_bit_flip_in_markers_is_detected_or_harmless() -> None:
    for changed in bit_flips(FILES.content[MARKERS_FILE]):
        assert_detected_or_harmless(FILES.reopen(**{MARKERS_FILE: changed}))


@pytest.mark.parametrize("name", [JOURNAL_FILE, SNAPSHOT_FILE])
def test_every_truncation_is_detected(name: str) -> None:
    data = FILES.content[name]
    for length in range(len(data)):
        assert_detected(FILES.reopen(**{name: data[:length]}))


@pytest.mark.parametrize("name", [JOURNAL_FILE, SNAPSHOT_FILE, MARKERS_FILE])
def test_missing_file_is_detected(name: str) -> None:
    assert_detected(FILES.reopen(**{name: None}))


def test_duplicated_range_is_detected_or_harmless() -> None:
    data = FILES.content[JOURNAL_FILE]
    for start in range(0, len(data), 7):
        for end in range(start + 1, len(data) + 1, 5):
            assert_detected_or_harmless(FILES.reopen(journal=data[:end] + data[start:end] + data[end:]))


def test_zeroed_range_is_detected() -> None:
    """A file system can leave zeros in a block that it never wrote."""
    data = FILES.content[JOURNAL_FILE]
    for start in range(0, len(data), 3):
        for end in range(start + 1, len(data) + 1, 11):
            changed = data[:start] + bytes(end - start) + data[end:]
            if changed != data:
                assert_detected(FILES.reopen(journal=changed))


edits = st.lists(
    st.tuples(
        st.sampled_from([JOURNAL_FILE, SNAPSHOT_FILE, MARKERS_FILE]),
        st.floats(0, 1), st.floats(0, 1), st.binary(max_size=40) | st.none(),
    ),
    min_size=1, max_size=4,
)  # fmt: skip


@given(edits)
@settings(max_examples=400, deadline=None)
def test_any_edit_of_any_file_is_detected_or_harmless(changes: list[tuple[str, float, float, bytes | None]]) -> None:
    """Each edit replaces a range with random bytes or with bytes from elsewhere in the file."""
    content = dict(FILES.content)
    for name, target_fraction, source_fraction, data in changes:
        old = content[name]
        offset, source = int(target_fraction * len(old)), int(source_fraction * len(old))
        new = old[source : source + 30] if data is None else data
        content[name] = old[:offset] + new + old[offset + int(source_fraction * 20) :]
    opened = FILES.reopen(**content)
    if content[MARKERS_FILE] == FILES.content[MARKERS_FILE]:
        assert_detected_or_harmless(opened)
    elif not opened.loss_reason:  # with damaged markers, entries may be missing but never wrong
        assert set(opened.journal.items) <= set(FILES.expected)


@given(st.binary(max_size=300), st.binary(max_size=300), st.binary(max_size=600))
@settings(max_examples=200, deadline=None)
def test_garbage_files_are_detected(journal: bytes, snapshot: bytes, marks: bytes) -> None:
    assert_detected(FILES.reopen(journal=journal, snapshot=snapshot, marks=marks))
