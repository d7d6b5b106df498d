"""The files of the store."""

from contextlib import closing
from functools import partial
from pathlib import Path

from hasys.config import Member
from hasys.config.state import records
from hasys.node.shared_witness import restore_detection
from hasys.store import service_record
from hasys.store.log.file_format import PairMark, SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership
from hasys.store.log.shutdown_reasons import NodeReplaced
from hasys.store.main import report_failure
from hasys.store.raft import awaited_survivor_file
from hasys.store.raft.awaited_survivor_file import Wait
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, PAIR_FILE, SNAPSHOT_FILE, Journal, open_journal
from hasys.store.service_record import ServiceRecord
from hasys.store.sites import generations
from hasys.v1 import histories_pb2 as pb
from tests.integration.damage.places import node_config
from tests.support.damage import Damage, Outcome, Specimen, StoredFile, outcomes, record_files


def _flush(journal: Journal) -> None:
    while (job := journal.take_disk_job()) is not None:
        job.run()
        journal.complete_disk_job(job)


def _run_term(journal: Journal, term: int) -> None:
    """Vote, take a snapshot, and accept entries before and after it."""
    journal.set_term_and_vote(term, f"n{term}")
    journal.pair = PairMark("n2", 0, term)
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
            assert journal.pair == PairMark("n2", 0, 2, is_log_lost=True)
            return Outcome.REPAIRED
        assert (journal.term, journal.voted_for, journal.voting) == (2, "n2", True)
        assert (journal.items, journal.snapshot) == (written.items, written.snapshot)
        assert journal.pair in (None, PairMark("n2", 0, 1), written.pair), "the core makes it agree with the log"
        return Outcome.UNAFFECTED

    return Specimen(root / name, older, read)


def _schedule(root: Path, version: int) -> None:
    with closing(LogDirectory(root / "data")) as directory:
        generations.write_transition(directory, pb.Todo(name=f"old-{version}", join=_members(version).encode()))


def _members(count: int) -> Membership:
    return Membership(tuple(Member(f"n{n}", "Voter", (f"192.0.2.{n}",), 1, 2, 3) for n in range(1, count + 1)))


def _yield(root: Path, version: int) -> None:
    _schedule(root, version)
    _start(root)


def _start(root: Path) -> object:
    with closing(LogDirectory(root / "data")) as directory:
        return generations.run_pending_transition(directory).members


def _read_transition(root: Path) -> object:
    with closing(LogDirectory(root / "data")) as directory:
        return generations._read_transition(directory)


def _prepare_witness_stamp(root: Path) -> Specimen:
    (root / JOURNAL_FILE).touch()
    restore_detection.discard_restored_journal(root)

    def read() -> Outcome:
        is_discarded = restore_detection.discard_restored_journal(root)
        assert (root / JOURNAL_FILE).exists() != is_discarded
        return Outcome.REPAIRED if is_discarded else Outcome.UNAFFECTED

    return Specimen(root / restore_detection.RECORD_FILE, b"1\n", read)


_LOG_WRITERS = (
    "store/log/file_operations.py:create",
    "store/raft/journal.py:__call__",
    "store/raft/journal.py:_write_pair_mark",
)
_OUTCOMES = {
    JOURNAL_FILE: Outcome.REPAIRED,
    SNAPSHOT_FILE: Outcome.REPAIRED,
    MARKERS_FILE: Outcome.REPAIRED | Outcome.UNAFFECTED,  # It is mostly padding, and has two slots for each journal.
    PAIR_FILE: Outcome.UNAFFECTED,
}
FILES = [
    StoredFile(
        "data/stamp.ctime",
        ("node/shared_witness/restore_detection.py:discard_restored_journal",),
        _prepare_witness_stamp,
        outcomes(Outcome.REPAIRED, cut=Outcome.REPAIRED | Outcome.UNAFFECTED, remove=Outcome.UNAFFECTED),
    ),
    *(
        StoredFile(f"data/{name}", _LOG_WRITERS, partial(_prepare_log, name), dict.fromkeys(Damage, outcome))
        for name, outcome in _OUTCOMES.items()
    ),
    *record_files(
        "data/history.todo",
        ("store/sites/generations.py:write_transition",),
        _schedule,
        _read_transition,
        Outcome.DROPPED,
    ),
    *record_files("data/history.joins", ("store/sites/generations.py:run_pending_transition",), _yield, _start),
    *record_files(
        "data/history.awaited",
        ("store/raft/awaited_survivor_file.py:write",),
        lambda root, version: awaited_survivor_file.write(root / "data", 9, Wait(frozenset({f"n{version}"}))),
        lambda root: awaited_survivor_file.read(root / "data", 9),
    ),
    *record_files(
        "data/history.served",
        ("store/service_record.py:write",),
        lambda root, version: service_record.write(root / "data", ServiceRecord(9, True, (f"n{version}",))),
        lambda root: service_record.read(root / "data"),
    ),
    *record_files(
        "data/replaced",
        ("store/main.py:report_failure", "guard/key_generation_watcher.py:_apply"),
        lambda root, _: report_failure(node_config(root), [NodeReplaced("replaced")]),
        lambda root: records.is_marked(node_config(root).replaced_marker),
    ),
]
