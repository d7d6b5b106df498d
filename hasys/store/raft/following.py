"""What a follower does: it takes entries and snapshots of the leader, acknowledges what is on disk, and passes
proposals on, which are sent again until they are answered, and taken once.
"""

from __future__ import annotations

import secrets
from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass

from hasys.store.port import ApplyResult
from hasys.store.raft.frames import SnapshotFile
from hasys.store.raft.log import ENTRY_COMMAND, ProposalCallback, ProposalFailure
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

MAX_SNAPSHOT_BYTES = 512 * 1024 * 1024
RECENT_RESULTS = 1024
MAX_SEEN_PROPOSALS = 16_384
"""Proposals of followers that are remembered, in case they are repeated."""


class Follower:
    """What is known of our log in relation to that of the present leader."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.matched_index = 0
        """Up to here our log is known to equal that of the present leader."""
        self._matched_term = 0
        """The term of that leader. Its loss undoes nothing of this: it believes what we have acknowledged, and does not
        ask again when we hear it again."""
        self._ack_due = False
        self._ack_network: int | None = None
        self._last_request = 0
        """Newest request of the present leader that our log matched."""
        self._acked_index = 0
        self._incoming_snapshot: tuple[tuple[int, int], bytearray] | None = None
        """Index and size of the snapshot that arrives in chunks, and what has come of it."""
        self.error = ""
        """Why the leader's snapshot or entries were not taken."""

    def on_leader_contact(self, term: int) -> None:
        if term != self._matched_term:
            self._matched_term = term
            self.matched_index = self._last_request = self._acked_index = 0
            self._ack_due = False

    def on_leader_lost(self) -> None:
        self._incoming_snapshot = None

    def advance_commit(self, index: int) -> None:
        """The leader has committed so much: so have we, as far as our log is known to be equal."""
        self._state.raft.commit_index = max(self._state.commit_index, min(index, self.matched_index))

    # ------------------------------------------------------------ entries
    def on_append(self, peer: str, request: pb.Append, network: int) -> None:
        try:
            match = self._state.log.accept_entries(request, self._state.commit_index)
        except ValueError as e:
            self.error = f"cannot read the leader's {e}"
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
        """Up to here our log equals the leader's and is on disk."""
        return min(self.matched_index, self._state.journal.durable_index)

    def acknowledge(self) -> None:
        """Tell the leader what is on disk, once everything it sent is, or as far as it is."""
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
            received += chunk.data  # one that is not the next is dropped; the answer says where to go on
        response = pb.SnapshotAnswer(index=chunk.index, received=len(received))
        self._state.send(peer, network=network, bulk=True, snapshot_answer=response)
        if len(received) == chunk.total:
            self._incoming_snapshot = None
            self._install(SnapshotFile(chunk.index, chunk.index_term, bytes(received)))

    def _install(self, snapshot: SnapshotFile) -> None:
        try:
            self._state.log.install(snapshot)
        except ValueError as e:  # nothing has changed; the leader, or the next one, sends it again
            self.error = f"cannot read the leader's snapshot: {e}"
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
    """Both sides: the follower's and the leader's."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._in_flight: dict[int, _ForwardedProposal] = {}
        self._last_request = 1 << 60 | secrets.randbits(60)  # not the numbers of an earlier process, or boot
        self.recent: deque[tuple[ApplyResult, int]] = deque(maxlen=RECENT_RESULTS)
        """Applied entries with their terms: a proposal's place in the log may become known later."""
        self._seen: OrderedDict[tuple[str, int], tuple[int | None, int]] = OrderedDict()

    # ------------------------------------------------------------ following
    def forward(self, leader: str, command: bytes, on_done: ProposalCallback) -> None:
        self._last_request += 1
        self._in_flight[self._last_request] = _ForwardedProposal(command, on_done, self._state.now)
        self._state.send(leader, bulk=True, proposal=pb.Proposal(request=self._last_request, command=command))

    def resend_overdue(self, leader: str) -> None:
        """What has no answer went, or came back, over a network that is silent. The leader knows repetitions."""
        for request, forwarded in self._in_flight.items():
            if self._state.now - forwarded.sent_at > self._state.timing.leader_fallback:
                forwarded.sent_at = self._state.now
                proposal = pb.Proposal(request=request, command=forwarded.command)
                self._state.send(leader, all_networks=True, bulk=True, proposal=proposal)

    def on_leader_lost(self) -> None:
        """Who had it may have taken what is open, or not."""
        waiting, self._in_flight = self._in_flight, {}
        for forwarded in waiting.values():
            forwarded.on_done(ProposalFailure.UNKNOWN)

    def on_answer(self, answer: pb.ProposalAnswer) -> None:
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

    # ------------------------------------------------------------ leading
    def on_proposal(self, peer: str, proposal: pb.Proposal, append: Callable[[bytes], int | None]) -> bool:
        """A follower's. It may come more than once: it gets the first answer again. True: yes."""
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
