"""A member's durable Raft log: entries, term, vote and voting status, with group commit and compaction.

Every record takes effect in memory at once and becomes durable later, in the same order. Each record has a sequence
number, and a message that depends on a record waits until ``durable_seq`` reaches that number. At most one disk job
runs at a time, and it carries all records since the previous job (group commit). The owner may run the job anywhere,
such as in a worker thread or a simulator. The journal itself is used by one thread.

A record is never changed in place: truncation is itself a record, and compaction replaces the whole file atomically.
After a power failure, the file therefore holds a prefix of the records that includes all that were reported as durable.

A file of sync markers records how much was reported as durable. A marker is written before the report, but is synced
only with each new journal file. It is exact after a process crash, and may be older after a power failure (the kernel
writes it within half a minute). A journal that was cut short, restored from a copy or replaced is therefore not
mistaken for one with a torn tail.
"""

import secrets
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial

from google.protobuf.message import DecodeError

from hasys.model.coded_messages import msg
from hasys.store.log import file_format
from hasys.store.log.file_format import CorruptData, DurableBatchMarker, PairMark, SnapshotFile
from hasys.store.log.file_operations import LogDirectory, replace_atomically
from hasys.v1 import raft_pb2 as pb

JOURNAL_FILE = "journal"
SNAPSHOT_FILE = "snapshot"
MARKERS_FILE = "marks"
PAIR_FILE = "pair"
FIRST_INDEX = 1
"""The index of the placeholder entry of term 0 with which every log begins."""

LogItem = tuple[bytes, int, int]
"""An entry as (command, index, term), the form in which PySyncObj keeps its log."""


@dataclass(frozen=True, slots=True)
class WriteJob:
    """The disk writes of one group commit."""

    seq: int
    """The sequence number up to which records are durable once the job is done."""
    run: Callable[[], None]
    """Performs the writes, blocking.

    After an ``OSError`` the file's state is unknown, and the journal must not be used.
    """


class Journal:
    """The in-memory state of the durable log, and the source of its disk jobs. Create it with :func:`open_journal`."""

    def __init__(self, directory: LogDirectory, incarnation: int, voting: bool) -> None:
        self._directory = directory
        self.items: list[LogItem] = [(b"", FIRST_INDEX, 0)]
        """The entries, starting with the base entry, whose command is covered by the snapshot."""
        self.term = 0
        self.voted_for = ""
        self.incarnation = incarnation
        self.voting = voting
        self.snapshot: SnapshotFile | None = None
        self.pair: PairMark | None = None
        """A change of this mark is durable before the next batch is written."""
        self._stored_pair: PairMark | None = None
        self.seq = 0
        self.durable_seq = 0
        self.durable_index = FIRST_INDEX
        """The index up to which the entries, in their current form, are durable."""
        self.ballot_seq = 0
        """The sequence number of the latest record of the term, vote or voting status."""
        self.bytes_written = 0
        """The bytes of commands that were appended since the file was last replaced."""
        self._salt = file_format.new_salt()
        self._serial = 0
        self._marker_pair: int | None = None
        """The pair of marker slots that belongs to the current journal file, or None if there are no markers yet."""
        self._pending: list[pb.Record] = []
        self._unsynced: deque[tuple[int, int]] = deque()  # (sequence number, last index at that point)
        self._rewrite_due = True
        self._file_base = 0
        """The index up to which a rewritten file omits the entries, even if they are still in memory."""
        self._snapshot_due = False
        self._job: WriteJob | None = None

    # ------------------------------------------------------------ reading
    @property
    def first_index(self) -> int:
        """The index of the base entry, the oldest entry whose term is known."""
        return self.items[0][1]

    @property
    def last_index(self) -> int:
        return self.items[-1][1]

    @property
    def last_term(self) -> int:
        return self.items[-1][2]

    def term_at(self, index: int) -> int:
        """Return the term of an entry. Raises ``IndexError`` outside of ``first_index`` to ``last_index``."""
        if not self.first_index <= index <= self.last_index:
            raise IndexError(index)
        return self.items[index - self.first_index][2]

    def entries_from(self, start: int, max_bytes: int) -> list[LogItem]:
        """Return about ``max_bytes`` of entries from ``start`` on, and at least one entry if any exists.

        ``start`` must be after the base entry.
        """
        entries: list[LogItem] = []
        size = 0
        for position in range(start - self.first_index, len(self.items)):
            item = self.items[position]
            size += len(item[0])
            if entries and size > max_bytes:
                break
            entries.append(item)
        return entries

    @property
    def is_writing(self) -> bool:
        """Whether a disk job is in progress."""
        return self._job is not None

    # ------------------------------------------------------------ recording
    def append(self, command: bytes, index: int, term: int) -> None:
        if index != self.last_index + 1:
            raise AssertionError(f"entry {index} after {self.last_index}")
        self.items.append((command, index, term))
        self._queue_record(pb.Record(entry=pb.LogEntry(index=index, term=term, command=command)))
        self.bytes_written += len(command)
        self._unsynced.append((self.seq, index))

    def truncate(self, index: int) -> None:
        """Drop the entries from ``index`` on."""
        if not self.first_index < index <= self.last_index:
            raise AssertionError(f"truncate at {index} of {self.first_index}..{self.last_index}")
        del self.items[index - self.first_index :]
        self._queue_record(pb.Record(truncate=index))
        self.durable_index = min(self.durable_index, index - 1)
        self._unsynced = deque((seq, min(last, index - 1)) for seq, last in self._unsynced)

    def set_term_and_vote(self, term: int, voted_for: str) -> None:
        """Record the current term and the vote that was cast in it."""
        if (term, voted_for) == (self.term, self.voted_for):
            return
        if term < self.term:
            raise AssertionError(f"term {term} after {self.term}")
        self.term, self.voted_for = term, voted_for
        self._queue_record(pb.Record(ballot=pb.Ballot(term=term, voted_for=voted_for)))
        self.ballot_seq = self.seq

    def become_voter(self) -> None:
        self.voting = True
        self._queue_record(pb.Record(standing=pb.Standing(incarnation=self.incarnation, voting=True)))
        self.ballot_seq = self.seq

    def compact_with_snapshot(self, snapshot: SnapshotFile, keep: int, keep_in_memory: int = 0) -> None:
        """Store a local snapshot, and drop the entries that precede it by more than ``keep``.

        Up to ``keep_in_memory`` entries before the snapshot stay readable but are left out of the file, because
        encoding many entries would block the event loop for longer than a leader may be silent.
        """
        self.snapshot = snapshot
        self._file_base = snapshot.index - keep
        base = max(self.first_index, snapshot.index - max(keep, keep_in_memory))
        term = self.term_at(base)
        self.items = [(b"", base, term), *self.items[base + 1 - self.first_index :]]
        self._request_rewrite()

    def install_snapshot(self, snapshot: SnapshotFile) -> None:
        """Store a snapshot from the leader. Later entries are kept only if the log agrees with the snapshot."""
        self.snapshot = snapshot
        agrees = self.first_index <= snapshot.index <= self.last_index and self.term_at(snapshot.index) == snapshot.term
        tail = self.items[snapshot.index + 1 - self.first_index :] if agrees else []
        self.items = [(b"", snapshot.index, snapshot.term), *tail]
        self._file_base = snapshot.index
        if not agrees:
            self.durable_index = min(self.durable_index, snapshot.index - 1)
            self._unsynced.clear()
        self._request_rewrite()
        self._unsynced.append((self.seq, snapshot.index))

    def _request_rewrite(self) -> None:
        self.seq += 1
        self.bytes_written = 0
        self._rewrite_due = self._snapshot_due = True

    def _queue_record(self, record: pb.Record) -> None:
        self.seq += 1
        self._pending.append(record)

    # ------------------------------------------------------------ disk
    def take_disk_job(self) -> WriteJob | None:
        """Return the next group commit, or None while one is in progress or if there is nothing to write."""
        if self._job is None and self.pair != self._stored_pair:
            self._stored_pair = self.pair
            self._job = WriteJob(self.durable_seq, partial(_write_pair_mark, self._directory, self.pair))
            return self._job
        if self._job is not None or (not self._pending and not self._rewrite_due):
            return None
        if self._rewrite_due:
            self._job = self._build_rewrite_job()
        else:
            self._serial += 1
            payload = pb.Batch(records=self._pending).SerializeToString()
            data = file_format.encode_batch(self._salt, self._serial, payload)
            self._job = WriteJob(self.seq, _AppendBatch(self._directory, data, self._current_sync_marker()))
        self._pending = []
        return self._job

    def _build_rewrite_job(self) -> WriteJob:
        """Return the disk job that replaces the journal file with one that holds the current in-memory log.

        The new file uses the other pair of slots in the sync marker file, which records how much of a journal is
        durable.
        """
        base = max(0, self._file_base - self.first_index)
        _, index, term = self.items[base]
        records = [
            pb.Record(base=pb.Base(index=index, term=term)),
            pb.Record(standing=pb.Standing(incarnation=self.incarnation, voting=self.voting)),
            pb.Record(ballot=pb.Ballot(term=self.term, voted_for=self.voted_for)),
        ]
        records += [pb.Record(entry=pb.LogEntry(index=i, term=t, command=c)) for c, i, t in self.items[base + 1 :]]
        self._salt, self._serial = file_format.new_salt(), 1
        data = file_format.encode_header(self._salt)
        data += file_format.encode_batch(self._salt, 1, pb.Batch(records=records).SerializeToString())
        snapshot = self.snapshot if self._snapshot_due else None
        self._rewrite_due = self._snapshot_due = False
        is_first, self._marker_pair = (
            self._marker_pair is None,
            0 if self._marker_pair is None else 1 - self._marker_pair,
        )
        before = DurableBatchMarker(2 * self._marker_pair, self._salt, 0)
        return WriteJob(
            self.seq, _RewriteJournal(self._directory, data, snapshot, before, self._current_sync_marker(), is_first)
        )

    def _current_sync_marker(self) -> DurableBatchMarker:
        """Return the sync marker that records the journal as durable up to its latest batch.

        It goes to the second slot of the pair. The first slot stays as it was synced, whatever a power failure does to
        the second.
        """
        assert self._marker_pair is not None
        return DurableBatchMarker(2 * self._marker_pair + 1, self._salt, self._serial)

    def mark_loaded_as_not_durable(self) -> None:
        """Treat everything that was read back as not yet durable.

        What an earlier process wrote may exist only in the page cache. None of it may be relied on or sent to a peer
        until the first job has written it again.
        """
        self.seq = self.ballot_seq = 1
        self._unsynced.append((1, self.last_index))

    def set_loaded_pair_mark(self, mark: PairMark | None) -> None:
        self.pair = self._stored_pair = mark

    def set_sync_marker_slot(self, slot: int) -> None:
        """Record which pair of slots in the sync marker file says how much of the current journal file is durable."""
        self._marker_pair = slot // 2

    def complete_disk_job(self, job: WriteJob) -> None:
        """Advance the durable position after a disk job has finished."""
        if job is not self._job:
            raise AssertionError("the completed job is not the running one")
        self._job = None
        self.durable_seq = job.seq
        while self._unsynced and self._unsynced[0][0] <= job.seq:
            self.durable_index = max(self.durable_index, self._unsynced.popleft()[1])


def _write_pair_mark(directory: LogDirectory, mark: PairMark | None) -> None:
    replace_atomically(directory, PAIR_FILE, file_format.encode_pair_mark(mark))


def _write_marker(directory: LogDirectory, marker: DurableBatchMarker) -> None:
    directory.overwrite(
        MARKERS_FILE, marker.slot * file_format.MARKER_SLOT_BYTES, file_format.encode_marker(marker.salt, marker.serial)
    )


@dataclass(frozen=True, slots=True)
class _AppendBatch:
    """The disk job that appends one batch to the journal file."""

    directory: LogDirectory
    data: bytes
    marker: DurableBatchMarker

    def __call__(self) -> None:
        self.directory.append(JOURNAL_FILE, self.data)
        self.directory.sync(JOURNAL_FILE)
        _write_marker(self.directory, self.marker)


@dataclass(frozen=True, slots=True)
class _RewriteJournal:
    """The disk job that replaces the journal file, and the snapshot if it has changed."""

    disk: LogDirectory
    data: bytes
    snapshot: SnapshotFile | None
    marker_before: DurableBatchMarker
    """Identifies the new file before it exists, because a journal that no marker identifies is rejected."""
    marker_after: DurableBatchMarker
    is_first: bool

    def __call__(self) -> None:
        """Write the snapshot first, because a journal whose base has no snapshot would have lost its entries."""
        if self.snapshot is not None:
            replace_atomically(self.disk, SNAPSHOT_FILE, file_format.encode_snapshot(self.snapshot))
        if self.is_first:
            replace_atomically(self.disk, MARKERS_FILE, file_format.new_marker_file(self.marker_before.salt))
        else:
            self.disk.sync_directory()  # or a power failure could restore a journal without its marker
            _write_marker(self.disk, self.marker_before)
            self.disk.sync(MARKERS_FILE)
        replace_atomically(self.disk, JOURNAL_FILE, self.data)
        _write_marker(self.disk, self.marker_after)


# ---------------------------------------------------------------- opening
@dataclass(frozen=True, slots=True)
class OpenedJournal:
    """The result of :func:`open_journal`."""

    journal: Journal
    existed: bool
    """Whether a journal was found, which means that this member has been part of the cluster before."""
    loss_reason: str
    """Why an earlier journal could not be used and was quarantined, or ""."""


def open_journal(directory: LogDirectory) -> OpenedJournal:
    """Read the journal from disk, or create an empty one. This blocks, and raises ``OSError``.

    A damaged journal is quarantined, and the member starts as a new incarnation that does not vote, because it may have
    acknowledged entries that it no longer has.
    """
    pair, loss_reason = file_format.decode_pair_mark(directory.read(PAIR_FILE) or b""), ""
    try:
        loaded = load_journal(directory)
    except CorruptData as e:
        loaded, loss_reason = None, str(e)
        if pair is not None:
            _write_pair_mark(directory, pair := replace(pair, is_log_lost=True))
        _quarantine_damaged_files(directory)
    journal = loaded or _new_journal(directory)
    journal.set_loaded_pair_mark(pair)
    return OpenedJournal(journal, existed=loaded is not None, loss_reason=loss_reason)


def load_journal(directory: LogDirectory) -> Journal | None:
    """Read the journal without changing any file. Return None if there never was one. Raises :class:`CorruptData`."""
    data = directory.read(JOURNAL_FILE)
    raw_snapshot = directory.read(SNAPSHOT_FILE)
    markers = file_format.decode_markers(directory.read(MARKERS_FILE) or b"")
    if data is None:
        _check_never_written(raw_snapshot is not None, markers)
        return None
    return _rebuild_journal_from_bytes(
        directory, data, file_format.decode_snapshot(raw_snapshot) if raw_snapshot is not None else None, markers
    )


def _new_journal(directory: LogDirectory) -> Journal:
    return Journal(directory, secrets.randbits(64), voting=False)


def _check_never_written(has_snapshot: bool, markers: list[DurableBatchMarker]) -> None:
    """Raise :class:`CorruptData` if other files show that the missing journal once existed.

    A power failure during the very first start can leave only the marker file, but no marker with a durable batch.
    """
    if has_snapshot:
        raise CorruptData(msg("raft_journal.only_snapshot", "there is a snapshot but no journal"))
    if any(marker.serial for marker in markers):
        raise CorruptData(msg("raft_journal.missing", "the journal is missing"))


def _quarantine_damaged_files(directory: LogDirectory) -> None:
    for name in (SNAPSHOT_FILE, JOURNAL_FILE, MARKERS_FILE):
        if directory.read(name) is not None:
            directory.rename(name, name + ".damaged")
    directory.sync_directory()


def _rebuild_journal_from_bytes(
    directory: LogDirectory, data: bytes, snapshot: SnapshotFile | None, markers: list[DurableBatchMarker]
) -> Journal:
    journal = Journal(directory, 0, voting=False)
    payloads = file_format.decode_journal(data)
    _check_no_durable_batch_lost(
        journal, len(payloads), [marker for marker in markers if marker.salt == file_format.salt_of(data)]
    )
    for payload in payloads:
        for record in _decode_records(payload):
            _replay_record(journal, record)
    if snapshot is None and journal.first_index > FIRST_INDEX:
        raise CorruptData(msg("raft_journal.snapshot_missing", "the snapshot on which the journal is based is missing"))
    if snapshot is not None:
        _attach_snapshot(journal, snapshot)
    journal.mark_loaded_as_not_durable()
    return journal


def _check_no_durable_batch_lost(journal: Journal, batches: int, markers: list[DurableBatchMarker]) -> None:
    """Raise :class:`CorruptData` if batches that were reported as durable are missing at the end of the journal."""
    if not markers:
        raise CorruptData(msg("raft_journal.replaced", "the journal is not the one that this member last wrote"))
    newest = max(markers, key=lambda marker: marker.serial)
    if batches < newest.serial:
        raise CorruptData(
            msg(
                "raft_journal.truncated",
                "the journal ends after write {last}, but write {acknowledged} was acknowledged",
                last=batches,
                acknowledged=newest.serial,
            )
        )
    journal.set_sync_marker_slot(newest.slot)


def _decode_records(payload: bytes) -> Iterable[pb.Record]:
    try:
        return pb.Batch.FromString(payload).records
    except DecodeError:
        raise CorruptData(
            msg("raft_journal.invalid_batch", "the journal contains a batch that cannot be decoded")
        ) from None


def _replay_record(journal: Journal, record: pb.Record) -> None:
    kind = record.WhichOneof("record")
    if kind == "entry":
        entry = record.entry
        if entry.index != journal.last_index + 1:
            raise CorruptData(
                msg(
                    "raft_journal.entry_out_of_order", t"the journal has entry {entry.index} after {journal.last_index}"
                )
            )
        journal.items.append((entry.command, entry.index, entry.term))
        journal.bytes_written += len(entry.command)
    elif kind == "truncate":
        if not journal.first_index < record.truncate <= journal.last_index:
            raise CorruptData(
                msg(
                    "raft_journal.invalid_truncation",
                    "the journal truncates entries {first_index}..{last_index} at {index}",
                    first_index=journal.first_index,
                    last_index=journal.last_index,
                    index=record.truncate,
                )
            )
        del journal.items[record.truncate - journal.first_index :]
    elif kind == "ballot":
        journal.term, journal.voted_for = record.ballot.term, record.ballot.voted_for
    elif kind == "base":
        journal.items = [(b"", record.base.index, record.base.term)]
    elif kind == "standing":
        journal.incarnation, journal.voting = record.standing.incarnation, record.standing.voting


def _attach_snapshot(journal: Journal, snapshot: SnapshotFile) -> None:
    """Attach the snapshot. It may be newer than the journal's base, since the two files are replaced one after the
    other.
    """
    if snapshot.index < journal.first_index:
        raise CorruptData(
            msg(
                "raft_journal.gap_after_snapshot",
                "the snapshot ends at entry {index}, but the journal begins after entry {first_index}",
                index=snapshot.index,
                first_index=journal.first_index,
            )
        )
    journal.snapshot = snapshot
    if snapshot.index > journal.last_index or journal.term_at(snapshot.index) != snapshot.term:
        journal.items = [(b"", snapshot.index, snapshot.term)]
        journal.term = max(journal.term, snapshot.term)
