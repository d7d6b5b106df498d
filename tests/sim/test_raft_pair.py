"""Test when one of two voters may elect the other after its own log was damaged."""

import pytest

from hasys.store.raft import pair_vote
from hasys.store.raft.state import RaftState
from tests.sim.raft_cluster import leader_of
from tests.sim.raft_membership import MembershipWorld, commit_write, core_of
from tests.support.messages import has_message

QUIET_SECONDS = 10.0
"""Many election timeouts."""


def start(count: int = 2, joiners: int = 0) -> tuple[MembershipWorld, str, list[str]]:
    """Return a cluster, its leader and the other voters."""
    world = MembershipWorld(count, joiners, seed=1)
    for name in world.initial_members:
        world.start(name)
    commit_write(world, 5.0)
    world.run(1.0)
    leader = leader_of(world)
    return world, leader, [name for name in world.initial_members if name != leader]


def damage(world: MembershipWorld, *names: str) -> None:
    for name in names:
        world.crash(name, power=True)
        world.machines[name].disk.corrupt("journal", 30)
    for name in names:
        world.start(name)


@pytest.mark.parametrize("was_leader", [True, False])
def test_damaged_member_elects_its_peer_and_votes_again(was_leader: bool) -> None:
    world, leader, (follower,) = start()
    damaged, intact = (leader, follower) if was_leader else (follower, leader)
    for _ in range(2):
        damage(world, damaged)
        assert not core_of(world, damaged).is_electable
        world.settle()
        assert world.leader() == intact
        world.run(1.0)


def test_damaged_member_still_elects_its_peer_after_a_restart() -> None:
    world, leader, _ = start()
    world.isolate(leader)
    damage(world, leader)
    world.run(1.0)
    world.crash(leader, power=True)
    world.settle()


def test_two_damaged_members_found_no_empty_cluster() -> None:
    world, leader, (follower,) = start()
    damage(world, leader, follower)
    world.run(QUIET_SECONDS)
    assert world.leader() is None


def test_damaged_member_does_not_elect_a_peer_whose_disk_was_replaced() -> None:
    world, leader, (follower,) = start()
    world.crash(follower, power=True, wipe=True)
    damage(world, leader)
    world.start(follower)
    core_of(world, follower).admission.become_voter()  # as the first start of a replacement does
    world.run(QUIET_SECONDS)
    assert world.leader() is None


def elects_outdated_peer_after_leading_alone() -> bool:
    world, leader, (follower,) = start()
    world.isolate(follower)
    world.remove(follower)
    commit_write(world)
    damage(world, leader)
    world.heal()
    deadline = world.now + QUIET_SECONDS
    while world.now < deadline and not core_of(world, follower).is_leader:
        world.run(0.001)
    return core_of(world, follower).is_leader


def test_member_that_has_committed_alone_elects_nobody() -> None:
    assert not elects_outdated_peer_after_leading_alone()


def test_mark_that_outlived_the_pair_would_lose_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    def keep_mark(state: RaftState, update=pair_vote.update_mark) -> None:
        if state.journal.pair is None:
            update(state)

    monkeypatch.setattr(pair_vote, "update_mark", keep_mark)
    assert elects_outdated_peer_after_leading_alone()


def test_member_that_cannot_elect_its_peer_names_the_way_out() -> None:
    world, leader, (follower,) = start()
    world.crash(follower, power=True, wipe=True)
    world.start(follower)
    world.run(QUIET_SECONDS)
    assert world.leader() is None
    assert has_message(core_of(world, follower).non_voting_reason(), "raft.nobody_to_admit", peer=leader)


def test_uncommitted_removal_of_the_third_voter_makes_no_pair() -> None:
    """The remaining voter may lack the entries that the other two have committed."""
    world, leader, (behind, third) = start(3)
    world.isolate(behind)
    commit_write(world, 0.2)
    world.machines[leader].core.changer._append_change(core_of(world, leader).membership.without_member(third))
    world.run(0.1)
    world.crash(third, power=True)
    damage(world, leader)
    world.heal()
    world.run(QUIET_SECONDS)
    assert world.leader() is None


def test_member_of_a_pair_that_has_grown_waits_for_its_admission() -> None:
    world, leader, (follower,) = start(joiners=1)
    world.add_voter("n3")
    world.run(1.0)
    damage(world, follower)
    assert not core_of(world, follower).relies_on(leader)
    world.settle()
