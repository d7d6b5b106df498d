"""Test that a member whose log lags finds the leader and catches up, and that it accepts no removed member then."""

import pytest

from hasys.config import Member
from hasys.store.log.membership import Membership
from hasys.store.raft import leader as leader_module
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import load_journal, open_journal
from hasys.store.raft.log import ENTRY_MEMBERSHIP
from hasys.v1 import raft_pb2 as pb
from tests.sim.raft_disk import SimulatedDisk
from tests.sim.raft_membership import MembershipWorld, commit_write, core_of, start_cluster
from tests.sim.raft_world import TIMING, RecordingStateMachine
from tests.support.memory_engine import voters


def open_core(name: str, seed: Membership) -> RaftCore:
    opened = open_journal(SimulatedDisk())  # type: ignore[arg-type]
    return RaftCore(name, seed, timing=TIMING, opened=opened, machine=RecordingStateMachine({}), now=0.0)


def replicate(core: RaftCore, leader: str, membership: Membership) -> None:
    """Deliver one committed membership change from the leader of term 1."""
    last = core.journal.last_index
    entry = pb.Entry(term=1, command=ENTRY_MEMBERSHIP + membership.encode())
    append = pb.Append(prev_index=last, prev_term=core.journal.last_term, entries=[entry], commit=last + 1)
    core.receive(core.now, leader, pb.Message(term=1, voting=True, append=append))
    core.advance(core.now)


def make_leader(world: MembershipWorld, name: str) -> None:
    world.change(lambda core, now: core.transfer_leadership(now, name) or 0)  # type: ignore[func-returns-value]
    world.run_until(lambda: world.leader() == name, 3.0)
    commit_write(world)


# ---------------------------------------------------------------------- Finding the leader
@pytest.mark.parametrize("has_log", [True, False])
def test_non_voting_member_follows_a_leader_that_joined_during_its_absence(has_log: bool) -> None:
    world = start_cluster(joiners=2)
    world.change(lambda core, now: core.add_member(now, Member("n5", "Voter", (), site="remote", copies=True)))
    commit_write(world)
    if has_log:
        world.start("n5")
        world.run_until(lambda: core_of(world, "n5").is_voting, 3.0)
        world.crash("n5", power=False)
    world.add_voter("n4")
    make_leader(world, "n4")

    world.start("n5")

    world.run_until(lambda: core_of(world, "n5").commit_index == core_of(world, "n4").commit_index, 5.0)
    assert world.leader() == "n4"


def test_member_keeps_its_leader_while_it_replays_a_membership_without_that_leader() -> None:
    core = open_core("n1", voters("n1", "n4", "n5"))
    replicate(core, "n4", voters("n1", "n2", "n3"))
    assert core.members_to_contact().names == ("n1", "n2", "n3", "n4")
    assert core.voters == ("n1", "n2", "n3")

    core.advance(core.next_deadline())
    core.advance(2 * TIMING.election_max)
    assert core.members_to_contact().names == ("n1", "n2", "n3")


def test_joining_member_contacts_its_configured_members_until_the_log_names_it() -> None:
    core = open_core("n7", voters("n4", "n5", "n6", "n7"))
    replicate(core, "n4", voters("n1", "n2", "n3"))
    core.advance(core.next_deadline())
    core.advance(2 * TIMING.election_max)  # The leader is lost, and no member of the replayed membership is left.
    assert core.leader is None
    assert {"n4", "n5", "n6"} <= set(core.members_to_contact().names)
    assert core.voters == ("n1", "n2", "n3")

    replicate(core, "n4", voters("n4", "n5", "n7"))
    assert core.members_to_contact().names == ("n4", "n5", "n7")


def test_removed_member_does_not_fall_back_to_its_configured_members() -> None:
    core = open_core("n1", voters("n1", "n2", "n3"))
    core.admission.become_voter()
    replicate(core, "n2", voters("n2", "n4"))
    assert core.members_to_contact().names == ("n2", "n4")


def test_reported_members_are_dropped_once_the_log_has_caught_up() -> None:
    core = open_core("n1", voters("n1", "n2", "n3"))
    replicate(core, "n2", voters("n1", "n2"))
    late = pb.PreVoteAnswer(members=pb.Membership.FromString(voters("n1", "n2", "n3").encode()))
    core.receive(0.0, "n2", pb.Message(term=1, voting=True, pre_vote_answer=late))

    core.receive(0.0, "n2", pb.Message(term=1, voting=True, heartbeat=pb.Heartbeat(round=1, commit=core.commit_index)))

    assert core.members_to_contact().names == ("n1", "n2")


def test_granted_membership_query_starts_no_election() -> None:
    core = open_core("n4", voters("n1", "n2", "n3"))
    core.admission.become_voter()
    core.advance(2 * TIMING.election_max)
    for peer in core.voters:
        core.receive(core.now, peer, pb.Message(voting=True, pre_vote_answer=pb.PreVoteAnswer(granted=True)))
    assert (core.term, core.raft.is_candidate) == (0, False)


def test_member_with_a_longer_but_outdated_log_is_sent_the_membership() -> None:
    world = start_cluster()
    world.add_voter("n4")
    core = core_of(world, "n4")
    request = pb.PreVote(attempt=1, last_index=core.journal.last_index + 100, last_term=core.journal.last_term - 1)

    core.receive(core.now, "n1", pb.Message(term=core.term, voting=True, pre_vote=request))

    (response,) = core.take_outgoing_messages()
    assert Membership.from_message(response.message.pre_vote_answer.members) == core.membership


def test_outdated_report_does_not_displace_the_reported_leader() -> None:
    core = open_core("n5", voters("n1", "n2", "n3"))
    # n3 was removed before n4 joined, but it still runs and responds last.
    for peer, reported in (("n1", voters("n1", "n2", "n4")), ("n3", voters("n1", "n2", "n3"))):
        answer = pb.PreVoteAnswer(members=pb.Membership.FromString(reported.encode()))
        core.receive(0.0, peer, pb.Message(voting=True, pre_vote_answer=answer))

    assert "n4" in core.members_to_contact().names
    assert core.voters == ("n1", "n2", "n3")


def test_membership_query_does_not_carry_a_failed_candidates_term_to_the_leader() -> None:
    core = open_core("n4", voters("n1", "n2", "n3"))
    replicate(core, "n1", voters("n1", "n2", "n3"))
    core.advance(2 * TIMING.election_max)

    core.receive(core.now, "n3", pb.Message(term=2, voting=True, pre_vote_answer=pb.PreVoteAnswer()))
    core.receive(core.now, "n1", pb.Message(term=1, voting=True, heartbeat=pb.Heartbeat(round=1)))

    assert (core.term, core.leader) == (1, "n1")


# ---------------------------------------------------------------------- Snapshot transfer under load
def write_steadily(world: MembershipWorld, leader: str, count: int) -> None:
    for _ in range(count):
        world.write(leader)
        world.run(0.01)


def start_slow_transfer(monkeypatch: pytest.MonkeyPatch) -> tuple[MembershipWorld, str]:
    """Return a cluster and its leader, which compacts its log several times while it sends a snapshot to n4."""
    monkeypatch.setattr(leader_module, "CHUNK_BYTES", 100)
    world = start_cluster()
    leader = world.leader()
    assert leader is not None
    write_steadily(world, leader, 400)
    world.start("n4")
    world.add("n4")
    world.run_until(lambda: core_of(world, leader).tracker.progress["n4"].transfer is not None, 1.0)
    return world, leader


def test_follower_needs_one_snapshot_although_the_leader_compacts_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader = start_slow_transfer(monkeypatch)
    core = core_of(world, leader)

    write_steadily(world, leader, 300)

    assert core.tracker.progress["n4"].transfer is None
    assert core_of(world, "n4").commit_index >= core.commit_index - 10
    assert len(core.journal.items) < 100, "the retained entries are released afterwards"


def test_stalled_transfer_retains_a_bounded_log(monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader = start_slow_transfer(monkeypatch)
    core = core_of(world, leader)
    core.compactor.catch_up_bytes = 5000
    world.isolate("n4")

    write_steadily(world, leader, 300)

    assert len(core.journal.items) < 100


def test_retained_entries_are_not_rewritten_to_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader = start_slow_transfer(monkeypatch)
    core = core_of(world, leader)
    world.isolate("n4")

    write_steadily(world, leader, 300)
    world.run(0.1)

    stored = load_journal(world.machines[leader].disk)  # type: ignore[arg-type]
    assert stored is not None
    assert len(core.journal.items) > 300
    assert len(stored.items) < 100
    assert stored.items[1:] == core.journal.items[1 - len(stored.items) :]
