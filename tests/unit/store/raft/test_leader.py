"""Test the components of a leader: reads, leadership proof by heartbeats, replication and leadership transfer."""

from hasys.store.raft.leader import Heartbeats, LeadershipTransfer, LogReplicator, ReadQueue
from hasys.store.raft.log import ENTRY_COMMAND
from hasys.store.raft.progress import ProgressTracker
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb
from tests.support.raft.support import TIMING, flush_journal, member_state, sent_messages


def new_leader() -> tuple[RaftState, ProgressTracker]:
    """Return a newly elected leader that is connected to both other voters."""
    state = member_state()
    followers = ProgressTracker(state.members, state.journal)
    followers.connected = {"n2", "n3"}
    state.raft.become_candidate()
    followers.start_term(state.now)
    state.raft.become_leader()
    for peer in followers.progress:
        followers.on_response(peer, pb.Message(voting=True, incarnation=1), state.now)
    flush_journal(state)
    return state, followers


def test_read_is_served_by_round_sent_after_it_arrived() -> None:
    reads, first, second = ReadQueue(), list[bool](), list[bool]()
    reads.add(first.append)
    assert reads.on_round_acked(7), "a round is needed"
    assert reads.on_round_sent(8)
    reads.add(second.append)
    assert not reads.on_round_acked(7)
    assert first == []
    assert reads.on_round_acked(8), "another round is needed for the second one"
    assert (first, second) == ([True], [])
    reads.fail_all()
    assert (first, second) == ([True], [False])


def test_leadership_proof_dates_from_newest_round_acked_by_majority() -> None:
    state, followers = new_leader()
    heartbeats = Heartbeats(state, followers)
    heartbeats.start_term(silent_since=42.0)
    assert heartbeats.send()
    assert not heartbeats.send(), "the next one is not due"
    heartbeats.on_answer(followers.progress["n2"], pb.HeartbeatAnswer(round=1), network=0)
    assert heartbeats.leadership_proof() is None, "no entry of this term is applied"
    state.raft.commit_index = state.journal.last_index
    state.raft.apply_committed()
    state.now += 1.0
    heartbeats.send()
    proof = heartbeats.leadership_proof()
    assert proof is not None
    assert (proof.t_q, proof.silent_since) == (100.0, 42.0)


def test_only_entry_of_current_term_is_committed_by_counting_replicas() -> None:
    state = member_state()
    state.log.append(ENTRY_COMMAND, 1)
    state.raft.become_follower(1)
    followers = ProgressTracker(state.members, state.journal)
    state.raft.become_candidate()
    followers.start_term(state.now)
    state.raft.become_leader()
    flush_journal(state)
    replication = LogReplicator(state, followers)
    follower = followers.on_response("n2", pb.Message(voting=True), state.now)
    for match, committed in ((2, 1), (3, 3)):
        replication.on_append_answer(follower, pb.AppendAnswer(match=match))
        replication.advance_commit()
        assert state.commit_index == committed


def test_transfer_asks_exactly_one_up_to_date_follower_to_lead() -> None:
    state, followers = new_leader()
    heartbeats = Heartbeats(state, followers)
    transfer = LeadershipTransfer(state, followers, heartbeats)
    transfer.begin()
    transfer.advance(is_unfit=False)
    assert sent_messages(state) == [], "no follower has the complete log"
    for progress in followers.progress.values():
        progress.match_index = state.journal.last_index
    transfer.advance(is_unfit=False)
    transfer.advance(is_unfit=False)
    assert sent_messages(state) == [("n3", "timeout_now")]
    state.now += TIMING.election_max
    transfer.advance(is_unfit=False)
    assert transfer.deadline is None, "it takes proposals again"
