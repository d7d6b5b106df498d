"""The follower's side of Raft replication, and the forwarding of proposals to the leader.

A follower accepts the leader's entries and snapshots and acknowledges what is on its disk. A forwarded proposal is
resent until it is answered, and the leader appends it only once.
"""

import secrets
from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass

from hasys.model.coded_messages import msg
from hasys.store.interfaces import ApplyResult
from hasys.store.log.file_format import SnapshotFile
from hasys.store.raft.log import ENTRY_COMMAND, ProposalCallback, ProposalFailure
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

MAX_SNAPSHOT_BYTES = 512 * 1024 * 1024
RECENT_RESULTS = 1024
MAX_SEEN_PROPOSALS = 16_384
"""Number of forwarded proposals that the leader remembers in order to detect duplicates."""


class Follower:
    """Accepts the current leader's entries and snapshots, and tracks how far the local log matches the leader's."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.matched_index = 0
        """The index up to which the local log is known to match the current leader's log."""
        self._matched_term = 0
        """The term of that leader.

        Losing contact with the leader does not reset the match. The leader relies on earlier acknowledgements and does
        not probe again when contact returns.
        """
        self._ack_due = False
        self._ack_network: int | None = None
        self._last_request = 0
        """The number of the current leader's newest request that matched the local log."""
        self._acked_index = 0
        self._incoming_snapshot: tuple[tuple[int, int], bytearray] | None = None
        """The index and size of the snapshot that is being received, and the bytes received so far."""
        self.error = ""
        """Why the leader's last entries or snapshot could not be accepted, or ""."""

    def on_leader_contact(self, term: int) -> None:
        if term != self._matched_term:
            self._matched_term = term
            self.matched_index = self._last_request = self._acked_index = 0
            self._ack_due = False

    def on_leader_lost(self) -> None:
        self._incoming_snapshot = None

    def advance_commit(self, index: int) -> None:
        """Adopt the leader's commit index, as far as the local log is known to match."""
        self._state.raft.commit_index = max(self._state.commit_index, min(index, self.matched_index))

    # ------------------------------------------------------------ entries
    def on_append(self, peer: str, request: pb.Append, network: int) -> None:
        try:
            match = self._state.log.accept_entries(request, self._state.commit_index)
        except ValueError as e:
            self.error = msg("raft.entry_unreadable", "cannot read the leader's {error}", error=e)
            return
        self.error = ""
        if match is None:
            next_index = self._state.log.find_retry_index(request, self._state.commit_index)
            response = pb.AppendAnswer(request=request.request, refused=True, next=next_index)
            self._state.send(peer, network=network, append_answer=response)
            return
        self.matched_index = max(self.matched_index, match)
        self._last_request = max(self._last_request, request.request)
        self._ack_due, self._ack_network = True, network
        self.advance_commit(request.commit)

    def durable_match(self) -> int:
        """Return the index up to which the local log matches the leader's and is on disk."""
        return min(self.matched_index, self._state.journal.durable_index)

    def acknowledge_durable_entries(self) -> None:
        """Acknowledge the durable entries to the leader.

        This happens once all received entries are on disk, or earlier if there is progress and no disk job is running.
        """
        if not self._ack_due or self._state.leader is None or self._state.is_leader:
            return
        match = self.durable_match()
        if match >= self.matched_index:
            self._ack_due = False
        elif self._state.journal.is_writing or match <= self._acked_index:
            return
        self._acked_index = match
        response = pb.AppendAnswer(request=self._last_request, match=match)
        self._state.send(self._state.leader, network=self._ack_network, append_answer=response)

    # ------------------------------------------------------------ snapshot
    def on_snapshot_chunk(self, peer: str, chunk: pb.SnapshotChunk, network: int) -> None:
        if chunk.index <= self._state.commit_index or chunk.total > MAX_SNAPSHOT_BYTES:
            self.matched_index = max(self.matched_index, min(chunk.index, self._state.commit_index))
            self._ack_due = True
            return
        if self._incoming_snapshot is None or self._incoming_snapshot[0] != (chunk.index, chunk.total):
            self._incoming_snapshot = (chunk.index, chunk.total), bytearray()
        received = self._incoming_snapshot[1]
        if chunk.offset == len(received) and chunk.offset + len(chunk.data) <= chunk.total:
            received += chunk.data  # other chunks are dropped; the response says where to resume
        response = pb.SnapshotAnswer(index=chunk.index, received=len(received))
        self._state.send(peer, network=network, bulk=True, snapshot_answer=response)
        if len(received) == chunk.total:
            self._incoming_snapshot = None
            self._install_snapshot(SnapshotFile(chunk.index, chunk.index_term, bytes(received)))

    def _install_snapshot(self, snapshot: SnapshotFile) -> None:
        try:
            self._state.log.install_snapshot(snapshot)
        except ValueError as e:  # nothing has changed; a leader sends it again
            self.error = msg("raft.snapshot_unreadable", "cannot read the leader's snapshot: {error}", error=e)
            return
        self.error = ""
        self.matched_index = max(self.matched_index, snapshot.index)
        self._ack_due = True
        self._state.raft.on_snapshot_restored(snapshot.index)


@dataclass(slots=True)
class _ForwardedProposal:
    """A proposal that the leader has not answered yet."""

    command: bytes
    on_done: ProposalCallback
    sent_at: float


class ProposalForwarder:
    """Forwards proposals on a follower, and accepts forwarded proposals on the leader."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._in_flight: dict[int, _ForwardedProposal] = {}
        self._last_request = 1 << 60 | secrets.randbits(60)  # distinct from the IDs of earlier processes
        self.recent: deque[tuple[ApplyResult, int]] = deque(maxlen=RECENT_RESULTS)
        """Recent results with their terms, because a proposal's index may become known only after it was applied."""
        self._seen: OrderedDict[tuple[str, int], tuple[int | None, int]] = OrderedDict()

    # ------------------------------------------------------------ follower side
    def forward(self, leader: str, command: bytes, on_done: ProposalCallback) -> None:
        self._last_request += 1
        self._in_flight[self._last_request] = _ForwardedProposal(command, on_done, self._state.now)
        self._state.send(leader, bulk=True, proposal=pb.Proposal(request=self._last_request, command=command))

    def resend_overdue(self, leader: str) -> None:
        """Resend unanswered proposals on every network, since one may have failed. The leader detects duplicates."""
        for request, forwarded in self._in_flight.items():
            if self._state.now - forwarded.sent_at > self._state.timing.leader_fallback:
                forwarded.sent_at = self._state.now
                proposal = pb.Proposal(request=request, command=forwarded.command)
                self._state.send(leader, all_networks=True, bulk=True, proposal=proposal)

    def on_leader_lost(self) -> None:
        """Fail all unanswered proposals with an unknown outcome, since the leader may have appended them."""
        waiting, self._in_flight = self._in_flight, {}
        for forwarded in waiting.values():
            forwarded.on_done(ProposalFailure.UNKNOWN)

    def on_answer(self, answer: pb.ProposalAnswer) -> None:
        """Handle the leader's response, and complete the proposal now or when its entry is applied."""
        forwarded = self._in_flight.pop(answer.request, None)
        if forwarded is None:
            return
        if not answer.accepted:
            forwarded.on_done(ProposalFailure.NOT_ACCEPTED)
        elif answer.index > self._state.applied_index:
            self._state.raft.call_when_applied(answer.index, answer.term, forwarded.on_done)
        else:
            matches = [(applied, term) for applied, term in self.recent if applied.index == answer.index]
            applied, term = matches[-1] if matches else (ProposalFailure.UNKNOWN, answer.term)
            forwarded.on_done(applied if term == answer.term else ProposalFailure.NOT_ACCEPTED)

    # ------------------------------------------------------------ leader side
    def accept_forwarded_proposal(
        self, peer: str, proposal: pb.Proposal, append: Callable[[bytes], int | None]
    ) -> bool:
        """Append a follower's proposal, and return whether it was accepted.

        A duplicate gets the first response again.
        """
        key = (peer, proposal.request)
        if key not in self._seen:
            self._seen[key] = (append(ENTRY_COMMAND + proposal.command), self._state.term)
            if len(self._seen) > MAX_SEEN_PROPOSALS:
                self._seen.popitem(last=False)
        index, term = self._seen[key]
        response = pb.ProposalAnswer(request=proposal.request, accepted=index is not None)
        if index is not None:
            response.index, response.term = index, term
        self._state.send(peer, bulk=True, proposal_answer=response)
        return index is not None
