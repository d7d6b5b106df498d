"""Raft elections: timeout slots, pre-vote, and votes that report the voter's ``silence``.

PySyncObj decides whether a candidate gets the vote. This module adds:

- a pre-vote, so that a member that was partitioned does not disrupt a live leader;
- fixed slots instead of random timeouts, so that two candidates do not collide, and a tie-break by name if they do;
- a delay of the election if this member was paused itself, because the leader may have been paused with it;
- refusal to vote while a leader is alive, which serves stability only;
- counting each voter once, however many networks carry its response;
- the ``silence`` in each vote, from which a new leader learns when earlier grants expire
  (docs/development/architecture, "Why two nodes never hold a group").
"""

from collections.abc import Callable

from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

NEVER = float("-inf")
AFTER_CLOSE_SECONDS = 0.01
"""Delay between the closing of the leader's connections and a pre-vote, so that the other members notice it too."""
QUERY_ATTEMPT = 0
"""The attempt number of a pre-vote request that only asks for the membership. Real attempts start at 1."""


class Elections:
    """Requests and grants votes. The core performs the resulting role changes."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._leader_seen_at = NEVER
        self.had_leader_at = NEVER
        """When this member last led or heard from a leader. The status, and so a site takeover, relies on it."""
        self._attempt = 0
        self._pre_votes: set[str] = set()
        self._votes: set[str] = set()
        self.votes_requested_at = state.now
        """When this member last became a candidate."""
        self.last_ack = state.now
        """When this member last acknowledged a leader's heartbeat round or, as leader, sent one.

        Initially its start time.
        """
        self.silent_since = state.now
        """The time after which none of the voters in this member's last election acknowledged an earlier leader."""
        self.is_low_priority: Callable[[], bool] = lambda: False
        """Returns whether other voters should stand first, because this member would be a poorly reachable leader."""
        self.deadline = state.now + self._timeout(term=0)
        """The time at which this member may start an election or, if it is not electable, query the membership."""
        self._pause_check_at: float | None = None
        """When this member must be running for :attr:`deadline` to stand, or None if no check is pending."""

    # ------------------------------------------------------------ timers
    def _election_timeout_slot_width(self) -> float:
        return (self._state.timing.election_max - self._state.timing.election_min) / max(1, len(self._state.voters))

    def _election_timeout_slot(self, term: int) -> int:
        """Return this member's position in the order in which the voters' election timeouts expire.

        Positions rotate with the term, so that a slow voter is not always first.
        """
        voters = self._state.voters
        if self._state.name not in voters:
            return len(voters)
        return (voters.index(self._state.name) + term) % len(voters) + len(voters) * self.is_low_priority()

    def _timeout(self, term: int) -> float:
        return self._state.timing.election_min + self._election_timeout_slot(term) * self._election_timeout_slot_width()

    def restart_timer(self) -> None:
        self.deadline = self._state.now + self._timeout(self._state.term)
        self._pause_check_at = None

    def next_wakeup(self) -> float:
        """Return the latest time at which :meth:`has_timed_out` must be called."""
        return self.deadline if self._pause_check_at is None else self._pause_check_at

    def has_timed_out(self) -> bool:
        """Return whether the election timeout has expired.

        The last heartbeat interval of the leader's silence counts only while this member runs. A host pauses all of its
        virtual machines at once, and afterwards the leader needs a moment to send a heartbeat. An election needs three
        fsyncs in sequence, during which no lease is renewed.
        """
        if self._pause_check_at is not None and self._state.now >= self._pause_check_at:
            self.deadline += self._state.now - self._pause_check_at
            self._pause_check_at = None
        return self._state.now >= self.deadline

    def postpone_own_election(self) -> None:
        """Give the other members at least one full election timeout from now."""
        self.deadline = max(self.deadline, self._state.now + self._timeout(self._state.term))
        self._pause_check_at = None

    def time_since_leader(self) -> float:
        """Return the seconds since the last message from a leader."""
        return self._state.now - self._leader_seen_at

    def has_live_leader(self) -> bool:
        """Return whether this member leads or has heard from a leader so recently that no election is needed."""
        is_recent = self._state.leader is not None and self.time_since_leader() < self._state.timing.leader_fallback
        return self._state.is_leader or is_recent

    def on_leader_contact(self) -> None:
        self._leader_seen_at = self.had_leader_at = self._state.now
        self._attempt = 0
        self.restart_timer()
        self._pause_check_at = self._state.now + self._state.timing.election_min - self._state.timing.heartbeat

    def on_leader_process_exited(self) -> None:
        """Bring the election forward, because the leader's process has exited."""
        self._leader_seen_at, self._pause_check_at = NEVER, None
        soon = (
            self._state.now
            + AFTER_CLOSE_SECONDS
            + self._election_timeout_slot(self._state.term) * self._election_timeout_slot_width()
        )
        self.deadline = min(self.deadline, soon)

    # ------------------------------------------------------------ pre-vote
    def start_pre_vote(self) -> bool:
        """Ask whether a majority would vote for this member, which changes no term or vote.

        Return True if its own vote is already a majority.
        """
        self._attempt += 1
        self._pre_votes = {self._state.name}
        slots = min(self._attempt, 2 * len(self._state.voters))
        self.deadline = (
            self._state.now + slots * self._election_timeout_slot_width() + self._election_timeout_slot_width() / 2
        )
        self._broadcast_pre_vote(self._attempt)
        return self._has_won_pre_vote()

    def query_membership(self) -> None:
        """Ask the peers for a newer membership, on behalf of a member that has no leader and is not electable.

        The query is a pre-vote request whose grants are not counted, so that members of every release answer it.
        """
        self.deadline = self._state.now + self._state.timing.election_max
        self._broadcast_pre_vote(QUERY_ATTEMPT)

    def _broadcast_pre_vote(self, attempt: int) -> None:
        last_index, last_term = self._state.journal.last_index, self._state.journal.last_term
        self._state.broadcast(pre_vote=pb.PreVote(attempt=attempt, last_index=last_index, last_term=last_term))

    def on_pre_vote(self, peer: str, term: int, request: pb.PreVote) -> None:
        """Answer a pre-vote request."""
        journal, members = self._state.journal, self._state.members
        is_up_to_date = (request.last_term, request.last_index) >= (journal.last_term, journal.last_index)
        granted = not self.has_live_leader() and term >= self._state.term and is_up_to_date
        # Two members whose requests cross would both stand and split the vote. Only the first attempt gives way,
        # because the peer may be unable to win.
        if granted and request.attempt != QUERY_ATTEMPT and self._attempt == 1 and peer < self._state.name:
            self._pre_votes = set()
        response = pb.PreVoteAnswer(attempt=request.attempt, granted=granted)
        # The sender's membership may lack the leader. A log of an earlier term can miss a change however long it is.
        if members.changed_at and (request.last_index < members.changed_at or request.last_term < journal.last_term):
            response.members.ParseFromString(members.current.encode())
        self._state.send(peer, all_networks=True, pre_vote_answer=response)

    def on_pre_vote_answer(self, peer: str, answer: pb.PreVoteAnswer, *, voting: bool) -> bool:
        """Count a pre-vote. Return True if a majority would vote for this member and no leader is alive."""
        is_standing = self._state.name in self._pre_votes and not self._state.is_leader
        counts = voting and peer in self._state.voters and is_standing
        if not answer.granted or answer.attempt == QUERY_ATTEMPT or answer.attempt != self._attempt or not counts:
            return False
        self._pre_votes.add(peer)
        return self._has_won_pre_vote()

    def _has_won_pre_vote(self) -> bool:
        enough = len(self._pre_votes) >= self._state.members.majority
        return enough and not self.has_live_leader()

    # ------------------------------------------------------------ vote
    def request_votes(self, *, handed_over: bool) -> bool:
        """Request votes as a new candidate. Return True if its own vote is already a majority."""
        self._pre_votes, self._votes = set(), {self._state.name}
        self.silent_since, self.votes_requested_at = self.last_ack, self._state.now
        self.restart_timer()
        last_index, last_term = self._state.journal.last_index, self._state.journal.last_term
        self._state.broadcast(
            vote_request=pb.VoteRequest(last_index=last_index, last_term=last_term, handed_over=handed_over)
        )
        return self._state.members.majority == 1

    def on_vote_request(
        self, peer: str, term: int, request: pb.VoteRequest, takeover_check_age: float | None = None
    ) -> bool:
        """Answer a vote request, and return whether the vote was granted.

        ``Vote.silence`` is measured now, so any delay in sending the vote only makes it more conservative.
        ``takeover_check_age`` is the time since this member last knew that no other site had taken over.
        """
        granted = self._state.raft.try_vote(peer, term, request.last_index, request.last_term)
        if granted:
            self.restart_timer()
            self._state.send(
                peer, all_networks=True, vote=pb.Vote(silence=self._state.now - self.last_ack, sole=takeover_check_age)
            )
        return granted

    def on_vote(self, peer: str, vote: pb.Vote) -> bool:
        """Count a vote for this member in the current term. Return True once a majority has voted for it."""
        if peer not in self._state.voters or peer in self._votes:
            return False
        self._votes.add(peer)
        self.silent_since = max(self.silent_since, self._state.now - vote.silence)
        return len(self._votes) >= self._state.members.majority
