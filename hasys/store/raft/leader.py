"""The leader's side of Raft: heartbeats, log replication and commit, and leadership transfer.

Heartbeats prove that a majority still follows the leader, and confirm linearizable reads. They never wait for a disk.
"""

from collections import OrderedDict, deque
from collections.abc import Callable

from hasys.store.interfaces import LeadershipProof
from hasys.store.raft.elections import NEVER
from hasys.store.raft.log import ENTRY_MEMBERSHIP
from hasys.store.raft.progress import BATCH_BYTES, CHUNK_BYTES, FollowerProgress, ProgressTracker, SnapshotTransfer
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

MAX_TRACKED_ROUNDS = 256
OVERDUE_INTERVALS = 1.5
"""The heartbeat intervals after which a majority's response is overdue. It normally arrives once in each interval."""
ALL_NETWORKS_SECONDS = 1.3
"""Maximum interval between two rounds that use every network, so that a failed network is noticed before it is needed.

It must be less than the transport's ``PATH_TIMEOUT_SECONDS``: a follower that responds on a network regards that path
as suspect until the next message arrives there.
"""

ConfirmCallback = Callable[[bool], None]
"""Called once, with whether a majority confirmed the leadership after the request."""
MAX_UNCOMMITTED_BYTES = 32 * 1024 * 1024
"""Further entries are refused, which bounds the memory use when the disks of a majority cannot keep up."""


class ReadQueue:
    """Reads that wait for a heartbeat round that is sent after their arrival.

    That round proves that no other leader wrote before the read.
    """

    def __init__(self) -> None:
        self._unassigned: list[ConfirmCallback] = []
        self._assigned: deque[tuple[int, ConfirmCallback]] = deque()

    def add(self, on_done: ConfirmCallback) -> None:
        self._unassigned.append(on_done)

    @property
    def is_empty(self) -> bool:
        return not self._unassigned and not self._assigned

    def on_round_sent(self, round_number: int) -> bool:
        """Assign all new linearizable reads to the heartbeat round being sent. Return whether any read is waiting."""
        self._assigned.extend((round_number, on_done) for on_done in self._unassigned)
        self._unassigned.clear()
        return bool(self._assigned)

    def on_round_acked(self, round_number: int) -> bool:
        """Complete the linearizable reads that wait for this majority-acknowledged heartbeat round or an earlier one.

        Return whether the rest need a new round now.

        Only one round is in flight for reads at a time. If it is lost, the next regular round completes them.
        """
        while self._assigned and self._assigned[0][0] <= round_number:
            self._assigned.popleft()[1](True)
        return bool(self._unassigned) and not self._assigned

    def fail_all(self) -> None:
        """Fail all waiting reads, because this member no longer leads."""
        waiting = [*(on_done for _, on_done in self._assigned), *self._unassigned]
        self._assigned.clear()
        self._unassigned.clear()
        for on_done in waiting:
            on_done(False)


class Heartbeats:
    """Sends the leader's heartbeats and derives its leadership proof from the responses.

    Heartbeat rounds are numbered within a term.
    """

    def __init__(self, state: RaftState, tracker: ProgressTracker) -> None:
        self._state, self._tracker = state, tracker
        self.reads = ReadQueue()
        self.round = 0
        self._sent_at: OrderedDict[int, float] = OrderedDict()
        self.next_round_at = self._all_networks_at = 0.0
        """When the next round is due, and when the next round on all networks is due."""
        self.term_start_index = 0
        """The index of the first entry of this leader's term."""
        self._silent_since = self._term_started_at = 0.0
        self._is_round_marked = False
        """Whether the latest round told the followers that no majority answers."""

    def start_term(self, silent_since: float) -> None:
        """Start a new term. None of this leader's voters has acknowledged an earlier leader since ``silent_since``."""
        self.term_start_index, self._silent_since = self._state.journal.last_index, silent_since
        self.round = 0
        self._sent_at.clear()
        self.next_round_at = self._all_networks_at = self._term_started_at = self._state.now

    def send(self, *, no_takeover: bool = False) -> bool:
        """Send a round of heartbeats to the followers if one is due, and return whether it was sent.

        ``no_takeover`` tells the followers that no other site has taken over.
        """
        now = self._state.now
        if now < self.next_round_at:
            return False
        self.next_round_at = now + self._state.timing.heartbeat
        unanswered = self._is_round_marked = self._is_majority_overdue()
        self.round += 1
        self._sent_at[self.round] = now
        if len(self._sent_at) > MAX_TRACKED_ROUNDS:
            self._sent_at.popitem(last=False)
        reads_waiting = self.reads.on_round_sent(self.round)
        all_networks = self.next_round_at > self._all_networks_at
        if all_networks:
            self._all_networks_at = now + ALL_NETWORKS_SECONDS
        peers = self._tracker.progress
        responders = set(peers) if all_networks else self._choose_responders(reads_waiting=reads_waiting)
        for peer, progress in peers.items():
            quiet = peer not in responders
            heartbeat = pb.Heartbeat(
                round=self.round, commit=self._state.commit_index, quiet=quiet, sole=no_takeover, unanswered=unanswered
            )
            self._state.send(peer, all_networks=all_networks or progress.has_unanswered_heartbeat, heartbeat=heartbeat)
            progress.sent_commit = self._state.commit_index
            if not quiet:
                progress.asked_round = self.round
        return True

    def _is_majority_overdue(self) -> bool:
        """Return whether a majority has been asked, and has been silent for longer than between two normal rounds.

        Only responses to heartbeats count, because other responses renew no lease.
        """
        now = self._state.now
        answered_at = self._tracker.highest_value_with_quorum(
            now, (p.report_at for p in self._tracker.admitted_voters())
        )
        silence = now - max(answered_at or NEVER, self._term_started_at)
        return silence > OVERDUE_INTERVALS * self._state.timing.heartbeat and self.unanswered_rounds() > 0

    def _choose_responders(self, *, reads_waiting: bool) -> set[str]:
        """Return the followers that must answer the round that is being sent.

        An idle leader asks just enough voters for a majority, in rotation, because more responses prove nothing more.
        It asks all voters while a read is waiting, and while any voter owes a response, so that a lost response costs
        only one round.
        """
        voters = self._tracker.voters()
        responders = {
            peer for peer, p in self._tracker.progress.items() if p.inflight or p.transfer or p.has_unanswered_heartbeat
        }
        if reads_waiting or any(p.has_unanswered_heartbeat or not p.voting for p in voters.values()):
            return responders | voters.keys()
        rotation = sorted(voters, key=lambda peer: voters[peer].answered_round)
        return responders.union(rotation[: self._state.members.majority - 1])

    def on_answer(self, progress: FollowerProgress, answer: pb.HeartbeatAnswer, network: int) -> None:
        now = self._state.now
        sent_at = self._sent_at.get(answer.round)
        if sent_at is not None and progress.voting:
            progress.round_sent_at = max(progress.round_sent_at or sent_at, sent_at)
        progress.answered_round = max(progress.answered_round, answer.round)
        progress.received_index = answer.received
        progress.report, progress.report_at = answer.sight if answer.HasField("sight") else None, now
        if self._is_round_marked and not self._is_majority_overdue():
            self.next_round_at = now  # The followers' election timers could expire before the next regular round.
        if answer.match:
            progress.on_ack(answer.match)
        if network != progress.network:
            progress.network = network
            if progress.has_lost_request(now, self._state.timing.heartbeat):  # it was sent on the network that failed
                progress.restart(self._tracker.last_request)

    def confirm_reads(self) -> None:
        """Complete the reads that a majority has confirmed, and bring the next round forward if more are waiting."""
        if self.reads.is_empty:
            return
        if self.reads.on_round_acked(self._newest_answered_round()):
            self.next_round_at = self._state.now

    def unanswered_rounds(self) -> int:
        """Return the number of rounds that were sent after the newest one that a majority answered."""
        return self.round - self._newest_answered_round()

    def _newest_answered_round(self) -> int:
        answered = (p.answered_round for p in self._tracker.admitted_voters())
        return self._tracker.highest_value_with_quorum(self.round, answered) or 0

    def leadership_proof(self) -> LeadershipProof | None:
        """Return the proof of leadership needed to grant leases, from the newest heartbeat that a majority answered.

        Return None unless this member leads and has applied an entry of its own term.
        """
        state = self._state
        if not state.is_leader or state.applied_index < self.term_start_index:
            return None
        newest = self._sent_at[self.round] if self.round else None
        t_q = self._tracker.highest_value_with_quorum(
            newest, (p.round_sent_at for p in self._tracker.admitted_voters())
        )
        if t_q is None:
            return None
        return LeadershipProof(state.term, state.applied_index, t_q, self._silent_since, len(state.voters) == 1)

    def is_follower_live(self, progress: FollowerProgress) -> bool:
        """Return whether the follower is admitted to vote, is connected, and has answered a recent heartbeat."""
        return progress.voting and progress.connected and progress.answered_round >= self.round - 2

    def live_voters(self) -> frozenset[str]:
        """Return this member and the voters that are answering."""
        live = {peer for peer, progress in self._tracker.progress.items() if self.is_follower_live(progress)}
        return frozenset(live | {self._state.name})


class LogReplicator:
    """Appends and commits entries, and brings every follower's log up to date with the leader's."""

    def __init__(self, state: RaftState, tracker: ProgressTracker) -> None:
        self._state, self._journal, self._tracker = state, state.journal, tracker
        self.uncommitted_bytes = 0
        """The size of this term's entries that are not on a majority yet."""

    # ------------------------------------------------------------ local log
    def fits_uncommitted_limit(self, size: int = 1) -> bool:
        """Return whether ``size`` more bytes fit within the limit on uncommitted log entries."""
        return self.uncommitted_bytes + size <= MAX_UNCOMMITTED_BYTES

    def append(self, command: bytes) -> int | None:
        """Append an entry and return its index, or None if too much is uncommitted."""
        if not self.fits_uncommitted_limit(len(command)):
            return None
        self.uncommitted_bytes += len(command)
        index = self._state.log.append(command, self._state.term)
        if command[:1] == ENTRY_MEMBERSHIP:
            self._tracker.sync_members(self._state.now)
        return index

    def advance_commit(self) -> None:
        """Advance the commit index to the highest entry that is durable on a majority.

        Only an entry of the current term is committed by counting replicas. It commits the earlier entries with it.
        """
        journal, committed = self._journal, self._state.commit_index
        if committed >= journal.last_index:
            return
        durable = self._tracker.highest_value_with_quorum(
            journal.durable_index, (p.match_index for p in self._tracker.admitted_voters())
        )
        index = min(durable or 0, journal.last_index)
        if index > committed and journal.term_at(index) == self._state.term:
            new_entries = journal.items[committed + 1 - journal.first_index : index + 1 - journal.first_index]
            self.uncommitted_bytes = max(0, self.uncommitted_bytes - sum(len(command) for command, _, _ in new_entries))
            self._state.raft.commit_index = index

    # ------------------------------------------------------------ followers' logs
    def send(self) -> None:
        """Send each follower the entries, snapshot chunk or commit index that it can receive now."""
        for peer, progress in self._tracker.progress.items():
            if progress.has_lost_request(self._state.now, self._state.timing.leader_fallback):
                progress.restart(self._tracker.last_request)
            while progress.is_append_due(self._journal.last_index):
                if progress.next_index <= self._journal.first_index:
                    assert self._journal.snapshot is not None, "the log has a base without a snapshot"
                    progress.transfer = SnapshotTransfer(self._journal.snapshot)
                    progress.is_catching_up = True
                    break
                self._send_entries(peer, progress)
            if progress.transfer is not None:
                self._send_snapshot_chunk(peer, progress.transfer)
            elif progress.match_index >= self._state.commit_index:
                progress.is_catching_up = False
            if progress.wants_commit and progress.sent_commit < self._state.commit_index:
                self._send_commit_index(peer, progress)

    def _send_entries(self, peer: str, progress: FollowerProgress) -> None:
        prev = progress.next_index - 1
        items = self._journal.entries_from(progress.next_index, BATCH_BYTES)
        self._tracker.last_request += 1
        progress.on_sent(prev + len(items), sum(len(command) for command, _, _ in items), self._state.now)
        self._send_append(peer, progress, prev, [pb.Entry(term=term, command=command) for command, _, term in items])

    def _send_commit_index(self, peer: str, progress: FollowerProgress) -> None:
        """Send an empty append outside the window. Only its commit index matters, and losing it costs one heartbeat."""
        progress.wants_commit = False
        self._send_append(
            peer, progress, min(max(progress.match_index, self._journal.first_index), self._journal.last_index), []
        )

    def _send_append(self, peer: str, progress: FollowerProgress, prev: int, entries: list[pb.Entry]) -> None:
        progress.sent_commit = self._state.commit_index
        append = pb.Append(
            request=self._tracker.last_request,
            prev_index=prev,
            prev_term=self._journal.term_at(prev),
            entries=entries,
            commit=self._state.commit_index,
        )
        self._state.send(peer, bulk=True, append=append)

    def on_append_answer(self, progress: FollowerProgress, answer: pb.AppendAnswer) -> None:
        if answer.refused:
            progress.on_reject(answer.request, answer.next, self._tracker.last_request)
        else:
            progress.on_ack(answer.match)

    # ------------------------------------------------------------ snapshot
    def _send_snapshot_chunk(self, peer: str, transfer: SnapshotTransfer) -> None:
        now, snapshot = self._state.now, transfer.snapshot
        if transfer.sent_at is not None and now - transfer.sent_at <= self._state.timing.leader_fallback:
            return
        transfer.sent_at = now
        offset = min(transfer.offset, max(0, len(snapshot.data) - 1))
        chunk = pb.SnapshotChunk(
            index=snapshot.index,
            index_term=snapshot.term,
            total=len(snapshot.data),
            offset=offset,
            data=snapshot.data[offset : offset + CHUNK_BYTES],
        )
        self._state.send(peer, bulk=True, snapshot_chunk=chunk)

    def on_snapshot_answer(self, progress: FollowerProgress, answer: pb.SnapshotAnswer) -> None:
        transfer = progress.transfer
        if transfer is None or transfer.snapshot.index != answer.index:
            return
        if answer.received != transfer.offset and answer.received < len(transfer.snapshot.data):
            transfer.offset = answer.received
            transfer.sent_at = None


class LeadershipTransfer:
    """A leadership transfer. While one is pending, no entries are accepted, until another member leads or it times
    out.
    """

    def __init__(self, state: RaftState, tracker: ProgressTracker, heartbeats: Heartbeats) -> None:
        self._state, self._tracker, self._heartbeats = state, tracker, heartbeats
        self.deadline: float | None = None
        """When the pending transfer times out, or None if there is none."""
        self._requested_at = NEVER
        self._successor = ""
        """The member that should lead next, or "" for the best follower."""

    def begin(self, successor: str = "") -> None:
        if self.deadline is None and self._tracker.progress:
            self.deadline = self._state.now + self._state.timing.election_max
            self._requested_at, self._successor = NEVER, successor

    def advance(self, *, is_unfit: bool) -> None:
        """Ask one follower that is ready to start an election. Asking two would split the votes.

        ``is_unfit`` means that any other member would be a better leader, and starts a transfer if none is pending.
        """
        if is_unfit and self._tracker.progress:
            self.deadline = self.deadline or self._state.now + self._state.timing.election_max
            self._successor = ""
        if self.deadline is None:
            return
        if self._state.now >= self.deadline:
            self.deadline = None
            return
        ready = [
            (progress.answered_round, peer)
            for peer, progress in self._tracker.voters().items()
            if self._successor in ("", peer)
            and self._heartbeats.is_follower_live(progress)
            and progress.match_index == self._state.journal.last_index
        ]
        if ready and self._state.now >= self._requested_at + self._state.timing.heartbeat:
            self._requested_at = self._state.now
            self._state.send(max(ready)[1], all_networks=True, timeout_now=pb.TimeoutNow())
