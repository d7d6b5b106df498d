"""Test which of a leader's entries a follower accepts, and the index from which it asks for a retry."""

import pytest

from hasys.config import Member
from hasys.store.raft.log import ENTRY_COMMAND, ENTRY_MEMBERSHIP, RaftLog, SafetyViolation
from hasys.v1 import raft_pb2 as pb
from tests.support.memory_engine import voters
from tests.support.raft.support import member_state


def make_log(*terms: int) -> RaftLog:
    """Return a log whose entries 2, 3, ... have the given terms."""
    filled = member_state().log
    for term in terms:
        filled.append(ENTRY_COMMAND + b"x", term)
    return filled


def append_request(prev: tuple[int, int], *terms: int) -> pb.Append:
    """Return a request to append entries with the given terms after ``prev``, an (index, term) pair."""
    entries = [pb.Entry(term=term, command=ENTRY_COMMAND + b"x") for term in terms]
    return pb.Append(prev_index=prev[0], prev_term=prev[1], entries=entries)


@pytest.mark.parametrize(
    ("local_terms", "append", "match", "expected_terms"),
    [
        ((), append_request((1, 0), 1, 1), 3, [0, 1, 1]),
        ((1, 1), append_request((3, 1), 2), 4, [0, 1, 1, 2]),
        ((1, 1, 2), append_request((1, 0), 1), 2, [0, 1, 1, 2]),  # delayed request: later entries stay
        ((1, 1, 1), append_request((2, 1), 2), 3, [0, 1, 2]),  # new leader: truncate at the conflict
        ((1,), append_request((5, 1), 1), None, [0, 1]),
        ((1, 1), append_request((3, 2), 2), None, [0, 1, 1]),
    ],
)
def test_follower_log_converges_to_leader_log_when_previous_entry_matches(
    local_terms: tuple[int, ...], append: pb.Append, match: int | None, expected_terms: list[int]
) -> None:
    log = make_log(*local_terms)
    assert log.accept_entries(append, commit_index=1) == match
    assert [term for _, _, term in log.journal.items] == expected_terms


def test_committed_entries_are_never_truncated() -> None:
    with pytest.raises(SafetyViolation, match="entry 3 differs from the committed one"):
        make_log(1, 1).accept_entries(append_request((2, 1), 2), commit_index=3)


def test_retry_index_is_after_log_end_or_at_start_of_conflicting_term() -> None:
    assert make_log(1, 1).find_retry_index(append_request((9, 3)), commit_index=1) == 4
    assert make_log(1, 2, 2, 2).find_retry_index(append_request((5, 3)), commit_index=1) == 3
    assert make_log(1, 2, 2, 2).find_retry_index(append_request((5, 3)), commit_index=3) == 4


def test_membership_takes_effect_on_append_and_reverts_on_truncation() -> None:
    state = member_state()
    state.log.append(ENTRY_COMMAND, 1)
    state.log.append(ENTRY_MEMBERSHIP + state.membership.with_member(Member("n4", "Voter", ())).encode(), 1)
    assert state.members.peers == ("n2", "n3", "n4")
    assert state.voters == ("n1", "n2", "n3")
    assert state.members.at_index(2) is None
    state.log.accept_entries(append_request((2, 1), 2), commit_index=1)
    assert state.membership == voters("n1", "n2", "n3")
