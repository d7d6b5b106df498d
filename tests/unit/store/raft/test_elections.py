"""Test election timers, pre-votes, the conditions for granting a vote, and the data that a vote carries."""

import pytest

from hasys.store.raft.elections import Elections
from hasys.v1 import raft_pb2 as pb
from tests.support.raft.support import TIMING, flush_journal, member_state, sent_messages


def test_election_timeouts_are_distinct_and_rotate_with_term() -> None:
    first = []
    for term in range(3):
        deadlines = {}
        for name in ("n1", "n2", "n3"):
            state = member_state(name)
            elections = Elections(state)
            state.raft.become_follower(term)
            elections.restart_timer()
            deadlines[name] = elections.deadline - state.now
        assert len(set(deadlines.values())) == 3
        assert all(TIMING.election_min <= timeout < TIMING.election_max for timeout in deadlines.values())
        first.append(min(deadlines, key=lambda name: deadlines[name]))
    assert sorted(first) == ["n1", "n2", "n3"]


def test_pre_vote_is_won_by_one_other_voter_granting_current_attempt() -> None:
    elections = Elections(member_state())
    assert not elections.start_pre_vote()
    grant = pb.PreVoteAnswer(attempt=1, granted=True)
    assert not elections.on_pre_vote_answer("n2", pb.PreVoteAnswer(attempt=0, granted=True), voting=True)
    assert not elections.on_pre_vote_answer("n2", grant, voting=False)
    assert not elections.on_pre_vote_answer("stranger", grant, voting=True)
    assert elections.on_pre_vote_answer("n2", grant, voting=True)


def test_vote_is_granted_once_per_term_and_sent_only_when_durable() -> None:
    state = member_state()
    elections = Elections(state)
    state.raft.become_follower(5)
    flush_journal(state)
    request = pb.VoteRequest(last_index=1, last_term=0)
    assert elections.on_vote_request("n2", 5, request)
    assert state.take_outgoing_messages() == []
    assert sent_messages(state) == [("n2", "vote")]
    assert not elections.on_vote_request("n3", 5, request)


@pytest.mark.parametrize(("last_index", "last_term", "granted"), [(2, 3, True), (9, 2, False), (1, 4, True)])
def test_candidate_with_outdated_log_gets_no_vote(last_index: int, last_term: int, granted: bool) -> None:
    state = member_state()
    state.log.append(b"\0x", 3)
    state.raft.become_follower(5)
    request = pb.VoteRequest(last_index=last_index, last_term=last_term)
    assert Elections(state).on_vote_request("n2", 5, request) is granted


def test_silent_since_is_latest_leader_contact_among_voters() -> None:
    state = member_state()
    elections = Elections(state)
    elections.last_ack = 90.0
    state.raft.become_candidate()
    assert not elections.request_votes(handed_over=False)
    assert elections.silent_since == 90.0
    assert elections.on_vote("n2", pb.Vote(silence=2.0))
    assert elections.silent_since == 98.0
