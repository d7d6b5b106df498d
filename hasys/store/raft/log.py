"""A member's Raft log: the journal's entries, the membership that they define, and the state machine behind them."""

from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from itertools import islice

from google.protobuf.message import DecodeError

from hasys.model.coded_messages import msg
from hasys.store.interfaces import ApplyResult, StateMachine
from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.membership import Membership, MembershipTracker, pack_snapshot, unpack_snapshot
from hasys.store.raft.journal import FIRST_INDEX, Journal
from hasys.v1 import raft_pb2 as pb

ENTRY_COMMAND, ENTRY_ADMISSION, ENTRY_MEMBERSHIP, ENTRY_END = bytes([0]), bytes([16]), bytes([17]), bytes([18])
"""Entry types, stored in the first byte of an entry.

They are a state machine command, the admission of a new incarnation as a voter, a membership change, and the end of
this cluster generation. Type 1 is the empty entry with which each term starts.
"""

ENTRY_DECODERS: dict[bytes, Callable[[bytes], object]] = {
    ENTRY_ADMISSION: pb.Admission.FromString,
    ENTRY_MEMBERSHIP: Membership.decode,
}
"""Decoders for the entries that the engine itself must understand.

The state machine answers an invalid command with an error when the entry is applied.
"""


class SafetyViolation(AssertionError):
    """An invariant of Raft was violated. The process must exit."""


class ProposalFailure(Enum):
    """Why a proposal has no result."""

    NOT_ACCEPTED = "not accepted: nothing changed"
    UNKNOWN = "the outcome is unknown"


ProposalCallback = Callable[[ApplyResult | ProposalFailure], None]
"""Called once, when a proposal has been applied on this member or has failed."""


class RaftLog:
    """Keeps the journal, the membership and the state machine consistent with each other."""

    def __init__(self, journal: Journal, members: MembershipTracker, machine: StateMachine) -> None:
        self.journal = journal
        self._members = members
        self._machine = machine
        if journal.snapshot is not None:
            self._restore_from_snapshot(journal.snapshot)
        self._replay_membership()

    def _restore_from_snapshot(self, snapshot: SnapshotFile) -> None:
        """Restore the state and membership from a snapshot.

        Raises ``ValueError``, with nothing changed, if it is invalid.
        """
        membership, state = unpack_snapshot(snapshot.data)
        self._machine.restore(snapshot.index, state)
        self._members.on_snapshot_restored(snapshot.index, membership)

    def _replay_membership(self) -> None:
        """Apply the membership changes in the entries after the snapshot."""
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

    # ------------------------------------------------------------ input from the leader
    def accept_entries(self, request: pb.Append, commit_index: int) -> int | None:
        """Append a leader's entries, and return the index up to which the log matches the leader's.

        Return None if the preceding entry does not match. Requests can arrive twice or late, so existing entries are
        left alone, and the log is truncated only where the terms differ. Raises ``ValueError``, with nothing changed,
        if the engine cannot decode an entry.
        """
        for index, entry in enumerate(request.entries, request.prev_index + 1):
            try:  # once in the journal, it would crash every start
                if decode := ENTRY_DECODERS.get(entry.command[:1]):
                    decode(entry.command[1:])
            except (DecodeError, ValueError) as e:
                raise ValueError(msg("raft.invalid_entry", "entry {index}: {error}", index=index, error=e)) from None
        journal = self.journal
        prev, entries = request.prev_index, list(request.entries)
        end = prev + len(entries)
        if prev < journal.first_index:  # entries in the snapshot are committed, so they match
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
        """Return the index from which the leader should resend after a rejection.

        That is the end of the local log, or the first entry of the conflicting term, but never a committed entry.
        """
        journal = self.journal
        if request.prev_index > journal.last_index:
            return journal.last_index + 1
        index = request.prev_index
        term = journal.term_at(index)
        while index - 1 > commit_index and journal.term_at(index - 1) == term:
            index -= 1
        return index

    def install_snapshot(self, snapshot: SnapshotFile) -> None:
        """Replace the state and log with a leader's snapshot.

        Raises ``ValueError``, with nothing changed, if it is invalid.
        """
        self._restore_from_snapshot(snapshot)
        self.journal.install_snapshot(snapshot)
        self._replay_membership()


class LogCompactor:
    """Replaces the start of the log with a snapshot, which it builds in steps so that heartbeats continue meanwhile.

    ``get_catch_up_positions`` returns the indexes after which followers that were sent a snapshot need entries.
    """

    threshold_bytes = 8 * 1024 * 1024
    """Log size since the last snapshot that triggers the next one.

    It is at least twice the size of the last snapshot.
    """
    threshold_entries = 20_000
    """Number of entries since the last snapshot that also triggers the next one."""
    keep_entries, keep_bytes = 1_000, 1024 * 1024
    """How much of the log before a snapshot is kept for followers that lag slightly."""
    catch_up_bytes = 32 * 1024 * 1024
    """How much of the log before a snapshot is kept for a follower that is catching up from an earlier snapshot.

    Without these entries, a follower whose transfer takes longer than the interval between two snapshots would need
    one snapshot after another. The limit bounds the memory that a stalled follower can hold on the leader.
    """
    parts_per_step = 4
    """Number of snapshot parts that are built per step. It covers all of a small state."""

    def __init__(
        self,
        journal: Journal,
        members: MembershipTracker,
        machine: StateMachine,
        get_catch_up_positions: Callable[[], Iterable[int]],
    ) -> None:
        self._journal, self._members, self._machine = journal, members, machine
        self._get_catch_up_positions = get_catch_up_positions
        self._builder: Iterator[None] | None = None
        self.is_requested = False
        """Whether to take a snapshot even though the log is still short."""

    def keep_log_short(self) -> None:
        """Take snapshots about ten times as often, and keep fewer entries before them."""
        self.threshold_bytes, self.threshold_entries = 512 * 1024, 1_000
        self.keep_entries, self.keep_bytes = 100, 128 * 1024

    @property
    def is_running(self) -> bool:
        return self._builder is not None

    def advance(self, applied_index: int) -> None:
        """Start a snapshot if one is due, and build its next parts."""
        if self._builder is None and self._is_snapshot_due(applied_index):
            self._builder, self.is_requested = self._build_snapshot(applied_index), False
        if self._builder is not None and len(list(islice(self._builder, self.parts_per_step))) < self.parts_per_step:
            self._builder = None

    def _build_snapshot(self, index: int) -> Iterator[None]:
        """Build and store a snapshot of the state at ``index``, yielding after each part."""
        term, members, parts = self._journal.term_at(index), self._members.at_index(index), list[bytes]()
        for part in self._machine.snapshot_parts():
            parts.append(part)
            yield
        if index > self._journal.first_index:  # otherwise a leader's snapshot was installed meanwhile
            snapshot = SnapshotFile(index, term, pack_snapshot(members, b"".join(parts)))
            self._journal.compact_with_snapshot(
                snapshot, self._entries_to_keep(index), keep_in_memory=self._entries_for_catch_up(index)
            )

    def _is_snapshot_due(self, applied_index: int) -> bool:
        """Return whether enough was written and applied since the last snapshot."""
        journal = self._journal
        snapshot = journal.snapshot
        threshold = max(self.threshold_bytes, 2 * len(snapshot.data) if snapshot else 0)
        has_many_entries = applied_index - (snapshot.index if snapshot else 0) >= self.threshold_entries
        is_wanted = self.is_requested and applied_index > (snapshot.index if snapshot else 0)
        return (
            journal.bytes_written > threshold or has_many_entries or is_wanted
        ) and applied_index > journal.first_index

    def _entries_for_catch_up(self, index: int) -> int:
        """Return how many entries up to ``index`` are needed by the slowest follower that is within the limit."""
        first, items = self._journal.first_index, self._journal.items
        for position in sorted(p for p in self._get_catch_up_positions() if first <= p < index):
            needed = items[position + 1 - first : index + 1 - first]
            if sum(len(command) for command, _, _ in needed) <= self.catch_up_bytes:
                return len(needed)
        return 0

    def _entries_to_keep(self, index: int) -> int:
        items = self._journal.items
        count = size = 0
        while count < min(self.keep_entries, index - self._journal.first_index) and size < self.keep_bytes:
            count += 1
            size += len(items[index - count + 1 - self._journal.first_index][0])
        return count
