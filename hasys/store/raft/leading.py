"""What a leader does: heartbeats, which prove that a majority still follows, never wait for a disk, and confirm reads;
replication of the log, and its commit; leadership transfer.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable

from hasys.store.port import LeadershipProof
from hasys.store.raft.elections import NEVER
from hasys.store.raft.log import ENTRY_MEMBERSHIP
from hasys.store.raft.progress import BATCH_BYTES, CHUNK_BYTES, Progress, ProgressTracker, SnapshotTransfer
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

MAX_TRACKED_ROUNDS = 256
ALL_NETWORKS_SECONDS = 1.3
"""Seconds at most between two rounds that go over every network, so that a silent network is noticed before it is
needed. Less than ``SILENT`` of the transport: what is answered on a network makes its path suspect until the next."""

ConfirmCallback = Callable[[bool], None]
"""Called once: did a majority confirm the leadership after it was asked?"""
MAX_UNCOMMITTED_BYTES = 32 * 1024 * 1024
"""More is refused: memory is bounded when a majority's disks do not keep up."""


class ReadQueue:
    """Reads that wait for a round which leaves after they came, so that nobody else led and wrote before them."""

    def __init__(self) -> None:
        self._unassigned: list[ConfirmCallback] = []
        self._assigned: deque[tuple[int, ConfirmCallback]] = deque()

    def add(self, on_done: ConfirmCallback) -> None:
        self._unassigned.append(on_done)

    def on_round_sent(self, round_number: int) -> bool:
        """A round leaves: it serves every read that came before. Does any wait?"""
        self._assigned.extend((round_number, on_done) for on_done in self._unassigned)
        self._unassigned.clear()
        return bool(self._assigned)

    def on_round_acked(self, round_number: int) -> bool:
        """A majority has answered that round. True: the others need another one now. One is under way for reads at a
        time; when it is lost, the next regular one serves."""
        while self._assigned and self._assigned[0][0] <= round_number:
            self._assigned.popleft()[1](True)
        return bool(self._unassigned) and not self._assigned

    def fail_all(self) -> None:
        """This member leads no longer."""
        waiting = [*(on_done for _, on_done in self._assigned), *self._unassigned]
        self._assigned.clear()
        self._unassigned.clear()
        for on_done in waiting:
            on_done(False)


class Heartbeats:
    """Rounds are numbered within a term."""

    def __init__(self, state: RaftState, tracker: ProgressTracker) -> None:
        self._state, self._tracker = state, tracker
        self.reads = ReadQueue()
        self.round = 0
        self._sent_at: OrderedDict[int, float] = OrderedDict()
        self.next_round_at = self._all_networks_at = 0.0
        """When the next round is due."""
        self.term_start_index = 0
        """Index of the first entry of our term."""
        self._silent_since = 0.0

    def start_term(self, silent_since: float) -> None:
        """A new term has begun. No leader of an earlier one has been acknowledged by our voters since then."""
        self.term_start_index, self._silent_since = self._state.journal.last_index, silent_since
        self.round = 0
        self._sent_at.clear()
        self.next_round_at = self._all_networks_at = self._state.now

    def send(self, *, no_takeover: bool = False) -> bool:
        """Send a round, if one is due. ``no_takeover``: it is known that no other site has taken over."""
        now = self._state.now
        if now < self.next_round_at:
            return False
        self.next_round_at = now + self._state.timing.heartbeat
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
            heartbeat = pb.Heartbeat(round=self.round, commit=self._state.commit_index, quiet=quiet, sole=no_takeover)
            self._state.send(peer, all_networks=all_networks or progress.owes_response, heartbeat=heartbeat)
            progress.sent_commit = self._state.commit_index
            if not quiet:
                progress.asked_round = self.round
        return True

    def _choose_responders(self, *, reads_waiting: bool) -> set[str]:
        """Who is to answer the round that leaves now. At rest as many as make a majority, by turns: more prove no more.
        Every voter while one owes an answer, so that a lost one costs no more than a round, or while a read waits."""
        voters = self._tracker.voters()
        responders = {peer for peer, p in self._tracker.progress.items() if p.inflight or p.transfer or p.owes_response}
        if reads_waiting or any(p.owes_response or not p.voting for p in voters.values()):
            return responders | voters.keys()
        rotation = sorted(voters, key=lambda peer: voters[peer].answered_round)
        return responders.union(rotation[: self._state.members.majority - 1])

    def on_answer(self, progress: Progress, answer: pb.HeartbeatAnswer, network: int) -> None:
        now = self._state.now
        sent_at = self._sent_at.get(answer.round)
        if sent_at is not None and progress.voting:
            progress.round_sent_at = max(progress.round_sent_at or sent_at, sent_at)
        progress.answered_round = max(progress.answered_round, answer.round)
        progress.received_index = answer.received
        progress.report, progress.report_at = answer.sight if answer.HasField("sight") else None, now
        if answer.match:
            progress.on_ack(answer.match)
        if network != progress.network:
            progress.network = network
            if progress.has_lost_request(
                now, self._state.timing.heartbeat
            ):  # it went with the network that has fallen silent
                progress.restart(self._tracker.last_request)

    def confirm_reads(self) -> None:
        answered = self._tracker.quorum_value(self.round, (p.answered_round for p in self._tracker.admitted_voters()))
        if self.reads.on_round_acked(answered or 0):
            self.next_round_at = self._state.now

    def leadership_proof(self) -> LeadershipProof | None:
        """Evidence for grants: the newest round that a majority has answered; see the port."""
        state = self._state
        if not state.is_leader or state.applied_index < self.term_start_index:
            return None
        newest = self._sent_at[self.round] if self.round else None
        t_q = self._tracker.quorum_value(newest, (p.round_sent_at for p in self._tracker.admitted_voters()))
        return LeadershipProof(state.term, state.applied_index, t_q, self._silent_since) if t_q is not None else None

    def is_live(self, progress: Progress) -> bool:
        """A voter that counts and has answered one of the last rounds."""
        return progress.voting and progress.connected and progress.answered_round >= self.round - 2

    def live_voters(self) -> frozenset[str]:
        """Voters that answer, and ourselves."""
        live = {peer for peer, progress in self._tracker.progress.items() if self.is_live(progress)}
        return frozenset(live | {self._state.name})


class LogReplicator:
    """Brings every follower's log up to ours."""

    def __init__(self, state: RaftState, tracker: ProgressTracker) -> None:
        self._state, self._journal, self._tracker = state, state.journal, tracker
        self.uncommitted_bytes = 0
        """Bytes of this term's entries that no majority has yet."""

    # ------------------------------------------------------------ our log
    def has_capacity(self, size: int = 1) -> bool:
        """May so many more bytes wait for a majority?"""
        return self.uncommitted_bytes + size <= MAX_UNCOMMITTED_BYTES

    def append(self, command: bytes) -> int | None:
        """The index of the new entry; None when it cannot be taken now."""
        if not self.has_capacity(len(command)):
            return None
        self.uncommitted_bytes += len(command)
        index = self._state.log.append(command, self._state.term)
        if command[:1] == ENTRY_MEMBERSHIP:
            self._tracker.sync_members(self._state.now)
        return index

    def advance_commit(self) -> None:
        """Only an entry of the own term is committed by counting; it takes the earlier ones along."""
        journal, committed = self._journal, self._state.commit_index
        durable = self._tracker.quorum_value(
            journal.durable_index, (p.match_index for p in self._tracker.admitted_voters())
        )
        index = min(durable or 0, journal.last_index)
        if index > committed and journal.term_at(index) == self._state.term:
            new_entries = journal.items[committed + 1 - journal.first_index : index + 1 - journal.first_index]
            self.uncommitted_bytes = max(0, self.uncommitted_bytes - sum(len(command) for command, _, _ in new_entries))
            self._state.raft.commit_index = index

    # ------------------------------------------------------------ theirs
    def send(self) -> None:
        """Whatever a follower may get now."""
        for peer, progress in self._tracker.progress.items():
            if progress.has_lost_request(self._state.now, self._state.timing.leader_fallback):
                progress.restart(self._tracker.last_request)
            while progress.can_send(self._journal.last_index):
                if progress.next_index <= self._journal.first_index:
                    assert self._journal.snapshot is not None, "the log has a base without a snapshot"
                    progress.transfer = SnapshotTransfer(self._journal.snapshot)
                    break
                self._send_entries(peer, progress)
            if progress.transfer is not None:
                self._send_chunk(peer, progress.transfer)
            if progress.wants_commit and progress.sent_commit < self._state.commit_index:
                self._send_commit(peer, progress)

    def _send_entries(self, peer: str, progress: Progress) -> None:
        prev = progress.next_index - 1
        items = self._journal.entries_from(progress.next_index, BATCH_BYTES)
        self._tracker.last_request += 1
        progress.on_sent(prev + len(items), sum(len(command) for command, _, _ in items), self._state.now)
        self._send_append(peer, progress, prev, [pb.Entry(term=term, command=command) for command, _, term in items])

    def _send_commit(self, peer: str, progress: Progress) -> None:
        """An empty request, outside of the window: only the commit index matters, and losing it costs one heartbeat."""
        progress.wants_commit = False
        self._send_append(
            peer, progress, min(max(progress.match_index, self._journal.first_index), self._journal.last_index), []
        )

    def _send_append(self, peer: str, progress: Progress, prev: int, entries: list[pb.Entry]) -> None:
        progress.sent_commit = self._state.commit_index
        append = pb.Append(
            request=self._tracker.last_request,
            prev_index=prev,
            prev_term=self._journal.term_at(prev),
            entries=entries,
            commit=self._state.commit_index,
        )
        self._state.send(peer, bulk=True, append=append)

    def on_append_answer(self, progress: Progress, answer: pb.AppendAnswer) -> None:
        if answer.refused:
            progress.on_reject(answer.request, answer.next, self._tracker.last_request)
        else:
            progress.on_ack(answer.match)

    # ------------------------------------------------------------ snapshot
    def _send_chunk(self, peer: str, transfer: SnapshotTransfer) -> None:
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

    def on_snapshot_answer(self, progress: Progress, answer: pb.SnapshotAnswer) -> None:
        transfer = progress.transfer
        if transfer is None or transfer.snapshot.index != answer.index:
            return
        if answer.received != transfer.offset and answer.received < len(transfer.snapshot.data):
            transfer.offset = answer.received
            transfer.sent_at = None


class LeadershipTransfer:
    """While one is pending no entries are taken: until somebody else leads, or until that takes too long."""

    def __init__(self, state: RaftState, tracker: ProgressTracker, heartbeats: Heartbeats) -> None:
        self._state, self._tracker, self._heartbeats = state, tracker, heartbeats
        self.deadline: float | None = None
        """None: no transfer is pending."""
        self._requested_at = NEVER
        self._successor = ""
        """Who shall lead after this one; empty: the best."""

    def begin(self, successor: str = "") -> None:
        if self.deadline is None and self._tracker.progress:
            self.deadline = self._state.now + self._state.timing.election_max
            self._requested_at, self._successor = NEVER, successor

    def advance(self, *, is_unfit: bool) -> None:
        """Ask a follower that is ready; one at a time: two would split the votes. ``is_unfit``: anybody leads better."""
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
            and self._heartbeats.is_live(progress)
            and progress.match_index == self._state.journal.last_index
        ]
        if ready and self._state.now >= self._requested_at + self._state.timing.heartbeat:
            self._requested_at = self._state.now
            self._state.send(max(ready)[1], all_networks=True, timeout_now=pb.TimeoutNow())
