"""The log of a member: the journal's entries, the members that they name, and the state machine behind them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import Enum
from itertools import islice

from google.protobuf.message import DecodeError

from hasys.store.port import ApplyResult, StateMachine
from hasys.store.raft.frames import SnapshotFile
from hasys.store.raft.journal import FIRST_INDEX, Journal
from hasys.store.raft.membership import Membership, MembershipTracker, pack_snapshot, unpack_snapshot
from hasys.v1 import raft_pb2 as pb

ENTRY_COMMAND, ENTRY_ADMISSION, ENTRY_MEMBERSHIP, ENTRY_END = bytes([0]), bytes([16]), bytes([17]), bytes([18])
"""First byte of an entry: a command of the state machine; a new incarnation votes; the members; this history is over.
(1: nothing. With such an entry each term begins.)"""

ENTRY_DECODERS: dict[bytes, Callable[[bytes], object]] = {
    ENTRY_ADMISSION: pb.Admission.FromString,
    ENTRY_MEMBERSHIP: Membership.decode,
}
"""What the engine itself must understand. (What the state machine cannot it answers when the entry is applied.)"""


class SafetyViolation(AssertionError):
    """Something that the algorithm excludes has happened. The process must end, not go on."""


class ProposalFailure(Enum):
    """Why a proposal has no answer."""

    NOT_ACCEPTED = "not accepted: nothing changed"
    UNKNOWN = "the outcome is unknown"


ProposalCallback = Callable[[ApplyResult | ProposalFailure], None]
"""Called once, when a proposal is applied here or has failed."""


class RaftLog:
    """Keeps journal, members and state machine in step."""

    def __init__(self, journal: Journal, members: MembershipTracker, machine: StateMachine) -> None:
        self.journal = journal
        self._members = members
        self._machine = machine
        if journal.snapshot is not None:
            self._restore(journal.snapshot)
        self._replay_membership()

    def _restore(self, snapshot: SnapshotFile) -> None:
        """State and members of a snapshot. Raises ValueError, and has changed nothing, when it cannot be read."""
        membership, state = unpack_snapshot(snapshot.data)
        self._machine.restore(snapshot.index, state)
        self._members.on_restore(snapshot.index, membership)

    def _replay_membership(self) -> None:
        """Those that entries after the snapshot name."""
        snapshot_index = self.journal.snapshot.index if self.journal.snapshot is not None else FIRST_INDEX
        for command, index, _ in self.journal.items[1:]:
            if index > snapshot_index and command[:1] == ENTRY_MEMBERSHIP:
                self._members.on_append(index, Membership.decode(command[1:]))

    def append(self, command: bytes, term: int) -> int:
        index = self.journal.last_index + 1
        self.journal.append(command, index, term)
        if command[:1] == ENTRY_MEMBERSHIP:
            self._members.on_append(index, Membership.decode(command[1:]))
        return index

    # ------------------------------------------------------------ from a leader
    def accept_entries(self, request: pb.Append, commit_index: int) -> int | None:
        """Put a leader's entries into the log; answer up to where it equals the leader's, or None when the entry before
        them differs. Requests may come twice or late: what is there already is left alone, and the log is cut only
        where the terms differ. Raises ValueError, and has changed nothing, when the engine cannot read one of them."""
        for index, entry in enumerate(request.entries, request.prev_index + 1):
            try:  # in the journal it would stop this member again at each start
                if decode := ENTRY_DECODERS.get(entry.command[:1]):
                    decode(entry.command[1:])
            except (DecodeError, ValueError) as e:
                raise ValueError(f"entry {index}: {e}") from None
        journal = self.journal
        prev, entries = request.prev_index, list(request.entries)
        end = prev + len(entries)
        if prev < journal.first_index:  # all of it, or its beginning, is in our snapshot, hence committed, hence equal
            if end <= journal.first_index:
                return end
            entries = entries[journal.first_index - prev :]
            prev = journal.first_index
        elif prev > journal.last_index or journal.term_at(prev) != request.prev_term:
            return None
        for index, entry in enumerate(entries, prev + 1):
            if index <= journal.last_index:
                if journal.term_at(index) == entry.term:
                    continue
                if index <= commit_index:
                    raise SafetyViolation(f"the leader's entry {index} differs from the committed one")
                journal.truncate(index)
                self._members.on_truncate(index)
            self.append(entry.command, entry.term)
        return end

    def find_retry_index(self, request: pb.Append, commit_index: int) -> int:
        """After a refusal: behind our log, or before all entries of the term that differs; never what is committed."""
        journal = self.journal
        if request.prev_index > journal.last_index:
            return journal.last_index + 1
        index = request.prev_index
        term = journal.term_at(index)
        while index - 1 > commit_index and journal.term_at(index - 1) == term:
            index -= 1
        return index

    def install(self, snapshot: SnapshotFile) -> None:
        """Replace state and log by a leader's snapshot. Raises ValueError, and has changed nothing, when it cannot be
        read."""
        self._restore(snapshot)
        self.journal.install(snapshot)
        self._replay_membership()


class LogCompactor:
    """Replaces the log's beginning by a snapshot, piece by piece: a leader must be heard meanwhile."""

    threshold_bytes = 8 * 1024 * 1024
    """Bytes of log since the last snapshot that ask for the next one (or twice the snapshot, if that is more)."""
    threshold_entries = 20_000
    """So many ask for it too."""
    keep_entries, keep_bytes = 1_000, 1024 * 1024
    """Of the log behind a snapshot, for followers that are a little behind."""
    parts_per_step = 4
    """Pieces of a snapshot that are made in one turn: all of a small state."""

    def __init__(self, journal: Journal, members: MembershipTracker, machine: StateMachine) -> None:
        self._journal, self._members, self._machine = journal, members, machine
        self._builder: Iterator[None] | None = None

    @property
    def is_running(self) -> bool:
        return self._builder is not None

    def advance(self, applied_index: int) -> None:
        """Make the next pieces of a snapshot, if one is due."""
        if self._builder is None and self._is_due(applied_index):
            self._builder = self._build_snapshot(applied_index)
        if self._builder is not None and len(list(islice(self._builder, self.parts_per_step))) < self.parts_per_step:
            self._builder = None

    def _build_snapshot(self, index: int) -> Iterator[None]:
        """Stops after each piece of the state, which is that of the beginning."""
        term, members, parts = self._journal.term_at(index), self._members.at_index(index), list[bytes]()
        for part in self._machine.snapshot_parts():
            parts.append(part)
            yield
        if index > self._journal.first_index:  # else the leader's snapshot came in between
            snapshot = SnapshotFile(index, term, pack_snapshot(members, b"".join(parts)))
            self._journal.compact(snapshot, self._entries_to_keep(index))

    def _is_due(self, applied_index: int) -> bool:
        """Enough was written and applied since the last snapshot."""
        journal = self._journal
        snapshot = journal.snapshot
        threshold = max(self.threshold_bytes, 2 * len(snapshot.data) if snapshot else 0)
        has_many_entries = applied_index - (snapshot.index if snapshot else 0) >= self.threshold_entries
        return (journal.bytes_written > threshold or has_many_entries) and applied_index > journal.first_index

    def _entries_to_keep(self, index: int) -> int:
        items = self._journal.items
        count = size = 0
        while count < min(self.keep_entries, index - self._journal.first_index) and size < self.keep_bytes:
            count += 1
            size += len(items[index - count + 1 - self._journal.first_index][0])
        return count
