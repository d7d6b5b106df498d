"""Seeded faults: each breaks one rule of the store on purpose. The checker catches every one, or it proves nothing."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from google.protobuf.unknown_fields import UnknownFieldSet

from hasys.store.machine import ClusterStateMachine, ObjectChange
from hasys.store.raft.core import RaftCore
from hasys.store.raft.elections import Elections
from hasys.store.raft.following import Follower
from hasys.store.raft.journal import JOURNAL_FILE, SNAPSHOT_FILE, OpenedJournal, open_journal
from hasys.store.raft.leading import LogReplicator
from hasys.store.raft.library import PySyncObjAdapter
from hasys.store.raft.log import RaftLog
from hasys.store.raft.progress import Progress
from hasys.store.watch import WatchHub
from hasys.v1 import raft_pb2 as pb
from tests.sim.grants.faults import CountsFromReceipt, IgnoresEarlierLeaders
from tests.sim.store.disk import FailingDisk
from tests.sim.store.world import Components, Member, StoreWorld

# ---------------------------------------------------------------------- disk


class SkipsJournalFsync(FailingDisk):
    """Entries are written and announced, and never synced."""

    def sync(self, name: str) -> None:
        if name != JOURNAL_FILE:
            super().sync(name)


class SkipsSnapshotFsync(FailingDisk):
    """A snapshot is put in place without a sync of its content."""

    def sync(self, name: str) -> None:
        if not name.startswith(SNAPSHOT_FILE):
            super().sync(name)


class SkipsDirectorySync(FailingDisk):
    """A replaced journal is used before its name is on disk."""

    def sync_names(self) -> None:
        """Nothing is promised: a power cut may bring any earlier folder back."""


def open_trusting_page_cache(disk: FailingDisk) -> OpenedJournal:
    """What a process finds after its predecessor died is announced as durable at once, synced or not."""
    opened = open_journal(disk)
    journal = opened.journal
    journal.durable_seq, journal.durable_index = journal.seq, journal.last_index
    return opened


def core_with(name: str, replacement: type) -> type[RaftCore]:
    """A core one of whose parts is of this class instead."""

    class MutatedCore(RaftCore):
        def __init__(self, *args: Any, **kwargs: Any) -> None:
            super().__init__(*args, **kwargs)
            getattr(self, name).__class__ = replacement

    return MutatedCore


class AcknowledgesBeforeSync(Follower):
    """A follower acknowledges entries that are in memory."""

    def durable_match(self) -> int:
        return self.matched_index


class CountsItselfBeforeSync(LogReplicator):
    """A leader counts its own log before it is durable."""

    def advance_commit(self) -> None:
        durable, self._journal.durable_index = self._journal.durable_index, self._journal.last_index
        super().advance_commit()
        self._journal.durable_index = durable


class VotesBeforeSync(RaftCore):
    """Votes leave before term and vote are durable."""

    def send(self, peer: str, **kwargs: Any) -> None:
        before, self.journal.ballot_seq = self.journal.ballot_seq, 0
        super().send(peer, **kwargs)
        self.journal.ballot_seq = before


# ---------------------------------------------------------------------- elections


class CountsVoteTwice(Elections):
    """A vote that comes over two networks counts as two."""

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        if peer in self._votes:
            self._votes.add(f"{peer} again")
        return super().on_vote(peer, vote) or len(self._votes) >= self._state.members.majority


class ForgetsItsVote(PySyncObjAdapter):
    """Votes again in the same term."""

    def try_vote(self, *args: Any) -> bool:
        if not self.is_candidate and not self.is_leader:
            self._raft._SyncObj__votedForNodeId = None
        return super().try_vote(*args)


class VotesForAnyLog(Elections):
    """Votes for a candidate whose log is behind."""

    def on_pre_vote(self, peer: str, term: int, request: pb.PreVote) -> None:
        request.last_term, request.last_index = 10**9, 10**9
        super().on_pre_vote(peer, term, request)

    def on_vote_request(
        self, peer: str, term: int, request: pb.VoteRequest, takeover_check_age: float | None = None
    ) -> bool:
        request.last_term, request.last_index = 10**9, 10**9
        return super().on_vote_request(peer, term, request, takeover_check_age)


class IgnoresVoterContact(Elections):
    """A new leader counts earlier proofs from what it heard itself."""

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        return super().on_vote(peer, pb.Vote(silence=1e6))


class OverstatesSilence(RaftCore):
    """A voter says that it was silent for longer than it was."""

    def send(self, peer: str, **kwargs: Any) -> None:
        if "vote" in kwargs:
            kwargs["vote"] = pb.Vote(silence=kwargs["vote"].silence + 0.4)
        super().send(peer, **kwargs)


class SilenceBeyondUptime(RaftCore):
    """After a restart a voter says that it heard no leader for ever."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.elections.last_ack -= 100.0


class MisreadsOlderVotes(Elections):
    """A vote without ``time_since_leader``, as an older version gives it, counts as one of a voter that never heard a leader."""

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        return super().on_vote(peer, pb.Vote(silence=vote.silence or 1e6))


class RefusesNewerMessages(RaftCore):
    """What has fields that this version does not know is not read."""

    def receive(self, now: float, peer: str, message: pb.Message, network: int = 0) -> None:
        if not len(UnknownFieldSet(message)):
            super().receive(now, peer, message, network)


# ---------------------------------------------------------------------- replication


class IgnoresResponseTerm(RaftCore):
    """Answers of an earlier term count as if they were of this one."""

    def _accept_response(self, peer: str, message: pb.Message) -> Progress | None:
        message.term = max(message.term, self.term)
        return super()._accept_response(peer, message)


class CommitsByCount(LogReplicator):
    """An entry of an earlier term is committed by counting where it is (figure 8 of the Raft paper)."""

    def advance_commit(self) -> None:
        matches = (p.match_index for p in self._tracker.progress.values() if p.voting)
        index = min(self._tracker.quorum_value(self._journal.durable_index, matches) or 0, self._journal.last_index)
        self._state.raft.commit_index = max(self._state.commit_index, index)


class TruncatesOnEveryAppend(RaftLog):
    """A follower drops whatever follows the entries of a request, though nothing differs."""

    def accept_entries(self, request: pb.Append, commit_index: int) -> int | None:
        end = super().accept_entries(request, commit_index)
        if end is not None and self.journal.first_index < end < self.journal.last_index:
            self.journal.truncate(end + 1)
        return end


class CommitsUnverifiedEntries(Follower):
    """A follower takes the leader's commit index for its own log, equal or not."""

    def advance_commit(self, index: int) -> None:
        self._state.raft.commit_index = max(self._state.commit_index, min(index, self._state.journal.last_index))


# ---------------------------------------------------------------------- state, watches, reads, leases


class ForgetsCommandIds(ClusterStateMachine):
    """Restored from a snapshot, it does not know which commands were applied."""

    def restore(self, index: int, data: bytes) -> None:
        super().restore(index, data)
        self._outcomes.clear()


class SkipsChanges(WatchHub):
    """Every 20th change reaches no watcher."""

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
    """A resumed watch leaves out the first change it should bring."""

    def _position_after(self, version: int) -> int:
        return min(super()._position_after(version) + 1, self._next_position)


def read_from_memory(world: StoreWorld, member: Member, on_done: Callable[[int | None], None]) -> None:
    """Whoever believes that it leads answers at once."""
    is_leader = member.core is not None and member.core.leadership_proof() is not None
    on_done(member.state.revision if is_leader else None)


@dataclass(frozen=True)
class StoreMutation:
    """What is broken, and what catches it."""

    components: Components
    caught_by: str
    """How the message of the violation begins."""
    step_kinds: tuple[str, ...] = ()
    """Kinds of steps that reach it soon; none: any."""
    first_seed: int = 0
    """Seed of the first history that is played: a fault that few histories reach is looked for where it was found."""


MUTATIONS: Mapping[str, StoreMutation] = {
    "skip the fsync": StoreMutation(Components(disk=SkipsJournalFsync), "durability"),
    "snapshot without fsync": StoreMutation(Components(disk=SkipsSnapshotFsync), "durability"),
    "rename without sync": StoreMutation(Components(disk=SkipsDirectorySync), "durability"),
    "trust the page cache": StoreMutation(
        Components(open_disk=open_trusting_page_cache), "durability", ("crash_twice", "load"), 8
    ),
    "acknowledge before disk": StoreMutation(
        Components(core=core_with("following", AcknowledgesBeforeSync)), "durability"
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
        Components(core=core_with("following", CommitsUnverifiedEntries)), "log matching|state-machine|durability"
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
