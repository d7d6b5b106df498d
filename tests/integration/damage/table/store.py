"""The files of the store."""

from __future__ import annotations

from contextlib import closing
from functools import partial
from pathlib import Path

from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import JOURNAL_FILE, SNAPSHOT_FILE, Journal, open_journal
from tests.support.damage import Damage, Outcome, Specimen, StoredFile


def _flush(journal: Journal) -> None:
    while (job := journal.take_disk_job()) is not None:
        job.run()
        journal.complete_disk_job(job)


def _run_term(journal: Journal, term: int) -> None:
    """Vote, take a snapshot, and accept entries before and after it."""
    journal.set_term_and_vote(term, f"n{term}")
    for step in range(4):
        journal.append(b"command", journal.last_index + 1, term)
        if step == 1:
            journal.compact_with_snapshot(SnapshotFile(journal.last_index, term, b"state %d" % term), keep=0)
        _flush(journal)


def _prepare_log(name: str, root: Path) -> Specimen:
    with closing(LogDirectory(root)) as directory:
        written = Journal(directory, 7, voting=True)
        _run_term(written, 1)
        older = (root / name).read_bytes()
        _run_term(written, 2)

    def read() -> Outcome:
        with closing(LogDirectory(root)) as directory:
            opened = open_journal(directory)
        journal = opened.journal
        if opened.loss_reason:
            assert not journal.voting
            return Outcome.REPAIRED
        assert (journal.term, journal.voted_for, journal.voting) == (2, "n2", True)
        assert (journal.items, journal.snapshot) == (written.items, written.snapshot)
        return Outcome.UNAFFECTED

    return Specimen(root / name, older, read)


_LOG_WRITERS = ("store/log/file_operations.py:create",)
FILES = [
    StoredFile(f"data/{name}", _LOG_WRITERS, partial(_prepare_log, name), dict.fromkeys(Damage, Outcome.REPAIRED))
    for name in (JOURNAL_FILE, SNAPSHOT_FILE)
]
