"""Elections: timeout slots, pre-vote, the vote with its ``silence``.

Who may have a vote decides PySyncObj. Added around it: a pre-vote, so that a member that was cut off does not disturb a
living leader; slots instead of random timeouts, so that two candidates do not meet; refusal while a leader is heard
(stability only); each voter counts once, however many networks its answer takes; and silence (design, "A new leader
does not know earlier grants").
"""

from __future__ import annotations

from collections.abc import Callable

from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

NEVER = float("-inf")
AFTER_CLOSE_SECONDS = 0.01
"""Seconds between the leader's connection closing and a pre-vote: the others should have seen it close too."""


class Elections:
    """Asks for votes and gives them; the change of role is the core's."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._leader_seen_at = NEVER
        self._attempt = 0
        self._pre_votes: set[str] = set()
        self._votes: set[str] = set()
        self.last_ack = state.now
        """When this member last acknowledged a leader's round or, leading, sent one; at first: when it started."""
        self.silent_since = state.now
        """Who voted for us last has acknowledged no earlier leader since."""
        self.is_low_priority: Callable[[], bool] = lambda: False
        """Let the others come first: as a leader this one would not be heard where it matters."""
        self.deadline = state.now + self._timeout(term=0)
        """When this voter may ask for votes."""

    # ------------------------------------------------------------ time
    def _slot_width(self) -> float:
        return (self._state.timing.election_max - self._state.timing.election_min) / max(1, len(self._state.voters))

    def _slot(self, term: int) -> int:
        """Rotates with the term, so that one slow voter does not always come first."""
        voters = self._state.voters
        if self._state.name not in voters:
            return len(voters)
        return (voters.index(self._state.name) + term) % len(voters) + len(voters) * self.is_low_priority()

    def _timeout(self, term: int) -> float:
        return self._state.timing.election_min + self._slot(term) * self._slot_width()

    def restart_timer(self) -> None:
        self.deadline = self._state.now + self._timeout(self._state.term)

    def postpone(self) -> None:
        """Leave the others a whole timeout from now on."""
        self.deadline = max(self.deadline, self._state.now + self._timeout(self._state.term))

    def time_since_leader(self) -> float:
        """Seconds since a leader was heard."""
        return self._state.now - self._leader_seen_at

    def has_live_leader(self) -> bool:
        """A leader was heard so lately that no election is wanted."""
        is_recent = self._state.leader is not None and self.time_since_leader() < self._state.timing.leader_fallback
        return self._state.is_leader or is_recent

    def on_leader_contact(self) -> None:
        self._leader_seen_at = self._state.now
        self._attempt = 0
        self.restart_timer()

    def on_leader_closed(self) -> None:
        """The leader's process is gone."""
        self._leader_seen_at = NEVER
        soon = self._state.now + AFTER_CLOSE_SECONDS + self._slot(self._state.term) * self._slot_width()
        self.deadline = min(self.deadline, soon)

    # ------------------------------------------------------------ pre-vote
    def start_pre_vote(self) -> bool:
        """Would a majority vote for us? Nothing changes by asking. True: our own vote is a majority."""
        self._attempt += 1
        self._pre_votes = {self._state.name}
        slots = min(self._attempt, 2 * len(self._state.voters))
        self.deadline = self._state.now + slots * self._slot_width() + self._slot_width() / 2
        last_index, last_term = self._state.journal.last_index, self._state.journal.last_term
        self._state.broadcast(pre_vote=pb.PreVote(attempt=self._attempt, last_index=last_index, last_term=last_term))
        return self._would_win()

    def on_pre_vote(self, peer: str, term: int, request: pb.PreVote) -> None:
        journal, members = self._state.journal, self._state.members
        is_up_to_date = (request.last_term, request.last_index) >= (journal.last_term, journal.last_index)
        granted = not self.has_live_leader() and term >= self._state.term and is_up_to_date
        response = pb.PreVoteAnswer(attempt=request.attempt, granted=granted)
        if request.last_index < members.changed_at:  # it does not know all members, maybe not even the leader
            response.members.ParseFromString(members.current.encode())
        self._state.send(peer, all_networks=True, pre_vote_answer=response)

    def on_pre_vote_answer(self, peer: str, answer: pb.PreVoteAnswer, *, voting: bool) -> bool:
        """True: a majority would vote for us, and no leader is heard."""
        counts = voting and peer in self._state.voters and not self._state.is_leader
        if not answer.granted or answer.attempt != self._attempt or not counts:
            return False
        self._pre_votes.add(peer)
        return self._would_win()

    def _would_win(self) -> bool:
        enough = len(self._pre_votes) >= self._state.members.majority
        return enough and not self.has_live_leader() and not self._state.raft.is_candidate

    # ------------------------------------------------------------ vote
    def request_votes(self, *, handed_over: bool) -> bool:
        """As a new candidate. True: our own vote is a majority."""
        self._pre_votes, self._votes = set(), {self._state.name}
        self.silent_since = self.last_ack
        self.restart_timer()
        last_index, last_term = self._state.journal.last_index, self._state.journal.last_term
        self._state.broadcast(
            vote_request=pb.VoteRequest(last_index=last_index, last_term=last_term, handed_over=handed_over)
        )
        return self._state.members.majority == 1

    def on_vote_request(
        self, peer: str, term: int, request: pb.VoteRequest, takeover_check_age: float | None = None
    ) -> bool:
        """True: it has our vote. Silence is taken at once: what delays the vote only makes it count less. ``takeover_check_age``:
        seconds since it was known that no other site has taken over."""
        granted = self._state.raft.try_vote(peer, term, request.last_index, request.last_term)
        if granted:
            self.restart_timer()
            self._state.send(
                peer, all_networks=True, vote=pb.Vote(silence=self._state.now - self.last_ack, sole=takeover_check_age)
            )
        return granted

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        """For us, in this term. True: a majority has voted for us."""
        if peer not in self._state.voters or peer in self._votes:
            return False
        self._votes.add(peer)
        self.silent_since = max(self.silent_since, self._state.now - vote.silence)
        return len(self._votes) >= self._state.members.majority
