"""Mutations that each break one rule of the store. The checker proves nothing unless it detects all of them."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from google.protobuf.unknown_fields import UnknownFieldSet

from hasys.store.raft.core import RaftCore
from hasys.store.raft.elections import Elections
from hasys.store.raft.follower import Follower
from hasys.store.raft.journal import JOURNAL_FILE, SNAPSHOT_FILE, OpenedJournal, open_journal
from hasys.store.raft.leader import LogReplicator
from hasys.store.raft.log import RaftLog
from hasys.store.raft.progress import FollowerProgress
from hasys.store.raft.pysyncobj_adapter import PySyncObjAdapter
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.store.watch import WatchHub
from hasys.v1 import raft_pb2 as pb
from tests.sim.grants.mutations import CountsFromReceipt, IgnoresEarlierLeaders
from tests.sim.store.disk import FailingDisk
from tests.sim.store.world import Components, Member, StoreWorld

# ---------------------------------------------------------------------- Disk


class SkipsJournalFsync(FailingDisk):
    """Writes and announces entries but never syncs them."""

    def sync(self, name: str) -> None:
        if name != JOURNAL_FILE:
            super().sync(name)


class SkipsSnapshotFsync(FailingDisk):
    """Installs a snapshot without syncing its contents."""

    def sync(self, name: str) -> None:
        if not name.startswith(SNAPSHOT_FILE):
            super().sync(name)


class SkipsDirectorySync(FailingDisk):
    """Uses a replaced journal before its directory entry is durable."""

    def sync_directory(self) -> None:
        """Do nothing, so that a power cut can restore any earlier state of the directory."""


def open_trusting_page_cache(disk: FailingDisk) -> OpenedJournal:
    """Open the journal and announce everything that the crashed predecessor left as durable, whether synced or not."""
    opened = open_journal(disk)
    journal = opened.journal
    journal.durable_seq, journal.durable_index = journal.seq, journal.last_index
    return opened


def core_with(name: str, replacement: type) -> type[RaftCore]:
    """Return a core class whose component ``name`` is an instance of ``replacement``."""

    class MutatedCore(RaftCore):
        def __init__(self, *args: Any, **kwargs: Any) -> None:
            super().__init__(*args, **kwargs)
            getattr(self, name).__class__ = replacement

    return MutatedCore


class AcknowledgesBeforeSync(Follower):
    """A follower that acknowledges entries that are only in memory."""

    def durable_match(self) -> int:
        return self.matched_index


class CountsItselfBeforeSync(LogReplicator):
    """A leader that counts its own log before it is durable."""

    def advance_commit(self) -> None:
        durable, self._journal.durable_index = self._journal.durable_index, self._journal.last_index
        super().advance_commit()
        self._journal.durable_index = durable


class VotesBeforeSync(RaftCore):
    """Sends votes before the term and the vote are durable."""

    def send(self, peer: str, **kwargs: Any) -> None:
        before, self.journal.ballot_seq = self.journal.ballot_seq, 0
        super().send(peer, **kwargs)
        self.journal.ballot_seq = before


# ---------------------------------------------------------------------- Elections


class CountsVoteTwice(Elections):
    """Counts a vote that arrives over two networks as two votes."""

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        if peer in self._votes:
            self._votes.add(f"{peer} again")
        return super().on_vote(peer, vote) or len(self._votes) >= self._state.members.majority


class ForgetsItsVote(PySyncObjAdapter):
    """Votes a second time in the same term."""

    def try_vote(self, *args: Any) -> bool:
        if not self.is_candidate and not self.is_leader:
            self._raft._SyncObj__votedForNodeId = None
        return super().try_vote(*args)


class VotesForAnyLog(Elections):
    """Votes for a candidate whose log is behind its own."""

    def on_pre_vote(self, peer: str, term: int, request: pb.PreVote) -> None:
        request.last_term, request.last_index = 10**9, 10**9
        super().on_pre_vote(peer, term, request)

    def on_vote_request(
        self, peer: str, term: int, request: pb.VoteRequest, takeover_check_age: float | None = None
    ) -> bool:
        request.last_term, request.last_index = 10**9, 10**9
        return super().on_vote_request(peer, term, request, takeover_check_age)


class IgnoresVoterContact(Elections):
    """A new leader that bounds earlier proofs by its own last leader contact and ignores that of its voters."""

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        return super().on_vote(peer, pb.Vote(silence=1e6))


class OverstatesSilence(RaftCore):
    """A voter that reports a longer time without leader contact than is true."""

    def send(self, peer: str, **kwargs: Any) -> None:
        if "vote" in kwargs:
            kwargs["vote"] = pb.Vote(silence=kwargs["vote"].silence + 0.4)
        super().send(peer, **kwargs)


class SilenceBeyondUptime(RaftCore):
    """A voter that reports after a restart that it has had no leader contact for a very long time."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.elections.last_ack -= 100.0


class MisreadsOlderVotes(Elections):
    """Treats a vote without ``time_since_leader``, as an older version sends it, as if the voter had never had a
    leader.
    """

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        return super().on_vote(peer, pb.Vote(silence=vote.silence or 1e6))


class RefusesNewerMessages(RaftCore):
    """Drops messages with fields that this version does not know."""

    def receive(self, now: float, peer: str, message: pb.Message, network: int = 0) -> None:
        if not len(UnknownFieldSet(message)):
            super().receive(now, peer, message, network)


# ---------------------------------------------------------------------- Replication


class IgnoresResponseTerm(RaftCore):
    """Treats responses from an earlier term as if they belonged to the current one."""

    def _responder_progress_if_current(self, peer: str, message: pb.Message) -> FollowerProgress | None:
        message.term = max(message.term, self.term)
        return super()._responder_progress_if_current(peer, message)


class CommitsByCount(LogReplicator):
    """Commits an entry of an earlier term by counting its replicas (figure 8 of the Raft paper)."""

    def advance_commit(self) -> None:
        matches = (p.match_index for p in self._tracker.progress.values() if p.voting)
        index = min(
            self._tracker.highest_value_with_quorum(self._journal.durable_index, matches) or 0, self._journal.last_index
        )
        self._state.raft.commit_index = max(self._state.commit_index, index)


class TruncatesOnEveryAppend(RaftLog):
    """A follower that truncates its log after the entries of each request, even without a conflict."""

    def accept_entries(self, request: pb.Append, commit_index: int) -> int | None:
        end = super().accept_entries(request, commit_index)
        if end is not None and self.journal.first_index < end < self.journal.last_index:
            self.journal.truncate(end + 1)
        return end


class CommitsUnverifiedEntries(Follower):
    """A follower that applies the leader's commit index to its own log, whether or not the logs match."""

    def advance_commit(self, index: int) -> None:
        self._state.raft.commit_index = max(self._state.commit_index, min(index, self._state.journal.last_index))


# ---------------------------------------------------------------------- State machine, watches, reads and leases


class ForgetsCommandIds(ClusterStateMachine):
    """Forgets which commands were applied when it is restored from a snapshot."""

    def restore(self, index: int, data: bytes) -> None:
        super().restore(index, data)
        self._outcomes.clear()


class SkipsChanges(WatchHub):
    """Withholds every 20th change from all watchers."""

    _count = 0

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        delivered = []
        for change in changes:
            self._count += 1
            if self._count % 20:
                delivered.append(change)
        if delivered or not changes:
            super()._on_change(index, delivered)


class ResumesOneLate(WatchHub):
    """Omits the first change of a resumed watch."""

    def _position_after(self, version: int) -> int:
        return min(super()._position_after(version) + 1, self._next_position)


def read_from_memory(world: StoreWorld, member: Member, on_done: Callable[[int | None], None]) -> None:
    """Answer a read immediately on any member that believes that it is the leader."""
    is_leader = member.core is not None and member.core.leadership_proof() is not None
    on_done(member.state.revision if is_leader else None)


@dataclass(frozen=True)
class StoreMutation:
    """A mutation, and how the simulation detects it."""

    components: Components
    caught_by: str
    """A regular expression for the start of the violation's message."""
    step_kinds: tuple[str, ...] = ()
    """The kinds of step that expose the mutation quickly. If it is empty, all kinds are used."""
    first_seed: int = 0
    """The first seed to run. For a mutation that few histories expose, it is a seed that is known to do so."""


MUTATIONS: Mapping[str, StoreMutation] = {
    "skip the fsync": StoreMutation(Components(disk=SkipsJournalFsync), "durability"),
    "snapshot without fsync": StoreMutation(Components(disk=SkipsSnapshotFsync), "durability"),
    "rename without sync": StoreMutation(Components(disk=SkipsDirectorySync), "durability"),
    "trust the page cache": StoreMutation(
        Components(open_disk=open_trusting_page_cache), "durability", ("crash_twice", "load"), 8
    ),
    "acknowledge before disk": StoreMutation(
        Components(core=core_with("follower", AcknowledgesBeforeSync)), "durability"
    ),
    "leader counts itself before disk": StoreMutation(
        Components(core=core_with("replication", CountsItselfBeforeSync)), "durability"
    ),
    "vote before disk": StoreMutation(Components(core=VotesBeforeSync), "durability|election safety"),
    "count a vote twice": StoreMutation(Components(core=core_with("elections", CountsVoteTwice)), "election safety"),
    "vote twice": StoreMutation(Components(core=core_with("raft", ForgetsItsVote)), "election safety", first_seed=6),
    "vote for any log": StoreMutation(Components(core=core_with("elections", VotesForAnyLog)), "leader completeness"),
    "silence ignored": StoreMutation(Components(core=core_with("elections", IgnoresVoterContact)), "term|leases"),
    "silence faked": StoreMutation(Components(core=OverstatesSilence), "term|leases", first_seed=18),
    "silence beyond uptime": StoreMutation(Components(core=SilenceBeyondUptime), "term|leases", first_seed=3),
    "an older version's vote misread": StoreMutation(
        Components(core=core_with("elections", MisreadsOlderVotes)), "term|leases", ("isolate",), 6
    ),
    "a newer version's messages refused": StoreMutation(Components(core=RefusesNewerMessages), "not within"),
    "skip the term tag": StoreMutation(
        Components(core=IgnoresResponseTerm),
        "term|durability|leader|log|leases",
        ("late_answers", "cut_one_way", "burst"),
        89,
    ),
    "commit an older term's entry by count": StoreMutation(
        Components(core=core_with("replication", CommitsByCount)), "durability|leader completeness", ("figure_8",)
    ),
    "cut committed entries": StoreMutation(
        Components(core=core_with("log", TruncatesOnEveryAppend)), "n[0-9]|durability|leader"
    ),
    "commit what was not compared": StoreMutation(
        Components(core=core_with("follower", CommitsUnverifiedEntries)), "log matching|state-machine|durability"
    ),
    "snapshot forgets command ids": StoreMutation(Components(state=ForgetsCommandIds), "state-machine safety"),
    "watch skips one change": StoreMutation(Components(hub=SkipsChanges), "watch"),
    "watch resumes one late": StoreMutation(Components(hub=ResumesOneLate), "watch"),
    "stale read": StoreMutation(
        Components(read=read_from_memory), "stale read", ("depose", "hand_over", "isolate", "load")
    ),
    "lease counted from receipt": StoreMutation(
        Components(holder=CountsFromReceipt), "leases", ("late_grants", "hand_over")
    ),
    "leader does not wait for earlier grants": StoreMutation(
        Components(grantor=IgnoresEarlierLeaders), "leases", ("moves_at_election", "hand_over")
    ),
}
