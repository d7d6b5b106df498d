"""Let one of two voters elect the other after its own log was damaged.

A member without its log may vote only after a majority of the others has admitted it, which one of two voters is not.
However, two voters commit nothing without each other, so the peer has every committed entry, and no election is decided
without its vote. The damaged member may therefore vote for that peer and acknowledge its entries. It does not stand
itself before it has caught up. See docs/development/architecture/consensus.md.

The member must know that it was one of exactly two voters, which its damaged log cannot tell. A :class:`PairMark` says
so. It is written once that membership is committed, and removed before anything that contradicts it reaches the log.
"""

from hasys.store.log.file_format import PairMark
from hasys.store.raft.state import RaftState


def update_mark(state: RaftState) -> None:
    """Make the mark agree with the log. Call this before each disk job."""
    journal, mark, members = state.journal, state.journal.pair, state.members
    others = [name for name in state.voters if name != state.name]
    is_pair = len(others) == 1 and len(state.voters) == 2 and journal.voted_for in ("", *state.voters)
    identity = (others[0], members.current.generation_id) if is_pair else None
    is_same = mark is not None and (mark.peer, mark.generation_id) == identity
    is_durable_voter = state.is_voting and journal.ballot_seq <= journal.durable_seq
    if mark is not None and mark.is_log_lost and not is_durable_voter:
        if not is_same and members.changed_at > mark.index:  # Earlier memberships pass by while the log is copied.
            journal.pair = None
    elif identity is None or not state.is_voting:
        journal.pair = None
    elif mark is None or mark.is_log_lost or not is_same:
        is_committed = members.changed_at <= state.commit_index and _is_of_current_term(state, state.commit_index)
        journal.pair = PairMark(*identity, state.commit_index) if is_committed else None


def may_vote_for(state: RaftState, candidate: str, last_index: int) -> bool:
    """Return whether this member answers a candidate whose log ends at ``last_index``."""
    mark = state.journal.pair
    return state.is_voting or (state.relies_on(candidate) and mark is not None and last_index >= mark.index)


def has_caught_up(state: RaftState, leader: str, matched_index: int, leader_commit: int) -> bool:
    """Return whether this member has regained from its peer every entry that it may have acknowledged."""
    return state.relies_on(leader) and matched_index >= leader_commit and _is_of_current_term(state, leader_commit)


def has_overtaken(state: RaftState, candidate: str, last_term: int, last_index: int) -> bool:
    """Return whether this member has regained more than its peer has kept through a crash, so that only it can win."""
    return state.relies_on(candidate) and (state.journal.last_term, state.journal.last_index) > (last_term, last_index)


def _is_of_current_term(state: RaftState, index: int) -> bool:
    """Only the commit of such an entry shows that all earlier ones are committed, and with the present voters."""
    journal = state.journal
    return journal.first_index <= index <= journal.last_index and journal.term_at(index) == state.term > 0
