"""Test Raft membership changes: their guarantees, and random histories with many of them."""

import contextlib
import re
from types import SimpleNamespace
from typing import cast

import pytest

from hasys.api.server.call_context import CallContext, CommandWriter
from hasys.api.server.maintenance_service import MaintenanceService
from hasys.config import Member, NodeConfig
from hasys.model.errors import NotFound, Refused, Unavailable
from hasys.store.interfaces import ReconfigurableEngine
from hasys.store.log.membership import Membership, pack_snapshot, unpack_snapshot
from hasys.store.member_list_resolution import MemberRegistry
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2
from tests.proofs import proves
from tests.sim.raft_membership import MembershipWorld, commit_write, core_of, start_cluster
from tests.sim.raft_world import World
from tests.sim.seeds import seed_range
from tests.support.messages import english, pattern

pytestmark = proves("S2")

SLACK_SECONDS = 0.05
ADMIN = cast(CallContext, SimpleNamespace(caller=SimpleNamespace(require_admin=lambda what: None)))


def maintenance_service(world: World, leader: str) -> MaintenanceService:
    """Return the maintenance API of the member ``leader``, backed by its simulated core."""
    core, machine = core_of(world, leader), world.machines[leader]

    async def transfer_leadership() -> None:
        core.transfer_leadership(machine.to_local(world.now))
        world._pump(machine)

    engine = cast(
        ReconfigurableEngine,
        SimpleNamespace(
            members=lambda: core.membership.members,
            on_members_change=lambda callback: None,
            is_membership_committed=core.changer.is_latest_change_committed,
            live_voters=core.live_voters,
            learners=lambda: core.membership.learners,
            check_removal=lambda name: core.check_member_removable(machine.to_local(world.now), name),
            transfer_leadership=transfer_leadership,
        ),
    )
    voters = tuple(Member(name, "Voter", ()) for name in world.machines)
    config = cast(
        NodeConfig,
        SimpleNamespace(members=voters, voters=voters, name=leader, initial_policy="", policy_step=(0, 0), etcd=None),
    )
    state = ClusterStateMachine()
    directory = MemberRegistry(config, state, engine)
    directory.refresh()
    return MaintenanceService(config, state, engine, directory, cast(CommandWriter, None))


def followers(world: MembershipWorld) -> list[str]:
    return [n for n in world.voters() if n != world.leader()]


def test_isolated_learner_stops_naming_a_leader() -> None:
    """Otherwise the learner would redirect its clients to a former leader forever."""
    world = start_cluster()
    world.start("n4")
    world.add("n4")
    newcomer = core_of(world, "n4")
    world.run_until(lambda: newcomer.leader is not None, 3.0)
    world.isolate("n4")
    assert not newcomer.is_electable
    world.run(world.timing.election_max + SLACK_SECONDS)
    assert newcomer.leader is None
    world.heal()
    world.run_until(lambda: newcomer.leader is not None and newcomer.is_electable, 5.0)


def test_added_member_replicates_the_log_and_then_votes() -> None:
    world = start_cluster()
    for _ in range(100):
        commit_write(world)
    world.start("n4")
    world.run(1.0)
    assert core_of(world, "n4").role == "NonVoting"
    world.add("n4")
    assert "n4" not in world.voters(), "a learner does not count"
    world.run_until(lambda: "n4" in world.voters(), 5.0)
    world.run_until(lambda: core_of(world, "n4").is_electable, 1.0)
    recorder = world.machines["n4"].recorder
    assert recorder is not None
    assert all(recorder.entries[index] == command for command, index in world.acknowledged.items())


def test_remote_site_member_replicates_the_log_but_does_not_count_for_quorum() -> None:
    world = start_cluster()
    world.start("n4")
    world.change(lambda core, now: core.add_member(now, Member("n4", "Observer", (), site="busan", copies=True)))
    for _ in range(20):
        commit_write(world)
    recorder = world.machines["n4"].recorder
    assert recorder is not None
    world.run_until(
        lambda: all(recorder.entries.get(index) == command for command, index in world.acknowledged.items()), 5.0
    )
    assert (world.voters(), core_of(world, "n4").non_voting_reason()) == (("n1", "n2", "n3"), "")
    for name in world.voters()[:2]:
        world.crash(name, power=True)
    world.run(5.0)
    assert world.leader() is None


def test_added_member_that_never_starts_does_not_affect_quorum() -> None:
    world = start_cluster()
    world.add("n4")
    world.run(3.0)
    assert world.voters() == ("n1", "n2", "n3")
    world.crash(followers(world)[0], power=True)
    commit_write(world)
    world.remove("n4")
    world.run(0.5)
    assert "n4" not in core_of(world, str(world.leader())).membership.names


def test_cluster_survives_another_failure_after_dead_voter_is_replaced() -> None:
    world = start_cluster()
    dead = followers(world)[0]
    world.crash(dead, power=True)
    world.add_voter("n4")
    world.remove(dead)
    world.run_until(lambda: dead not in world.voters(), 2.0)
    assert len(world.voters()) == 3
    world.crash(followers(world)[0], power=True)
    commit_write(world)
    world.crash(str(world.leader()), power=True)
    world.run(5.0)
    assert world.leader() is None, "one of three is not a majority"


def test_removal_that_would_lose_quorum_is_refused_with_the_reason() -> None:
    world = start_cluster()
    world.crash(followers(world)[0], power=True)
    world.run(0.5)
    for alive in (n for n in world.initial_members if world.machines[n].core is not None):  # This includes the leader.
        with pytest.raises(Refused, match=pattern("raft.would_lose_quorum", count=2)):
            world.remove(alive)


def test_leader_is_not_removed_when_its_followers_just_disconnected() -> None:
    world = start_cluster()
    core = core_of(world, str(world.leader()))
    for progress in core.tracker.progress.values():
        progress.connected = False
    with pytest.raises(
        Refused,
        match=pattern(
            "raft.would_lose_quorum", names=re.compile(".*n2, n3"), cause=english("raft.none_reachable"), count=2
        ),
    ):
        core.check_member_removable(world.machines[core.name].to_local(world.now), core.name)


def test_leader_is_not_removed_before_transferring_leadership() -> None:
    world = start_cluster()
    with pytest.raises(Unavailable, match=pattern("consensus.leader_must_transfer")):
        world.remove(str(world.leader()))


def test_second_change_waits_for_the_first() -> None:
    world = start_cluster(joiners=2)
    world.add("n4")
    with pytest.raises(Unavailable, match=pattern("raft.membership_change_pending")):
        world.add("n5")
    world.run(0.5)
    with pytest.raises(Refused, match=pattern("raft.learner_behind")):
        world.add("n5")


def test_new_leader_refuses_changes_until_entry_of_its_term_is_committed() -> None:
    """Otherwise two leaders could each change an old membership, which is the known bug of single-server changes."""
    world = start_cluster()
    leader = str(world.leader())
    core = core_of(world, leader)
    core.heartbeats.term_start_index = core.applied_index + 1
    with pytest.raises(Unavailable, match=pattern("raft.not_leader_with_quorum")):
        core.add_member(world.machines[leader].to_local(world.now), Member("n4", "Voter", ()))


def test_uncommitted_change_is_rolled_back() -> None:
    world = start_cluster()
    old = str(world.leader())
    for other in world.initial_members:
        if other != old:
            world.cuts |= {(old, other), (other, old)}
    world.add("n4")
    assert "n4" in core_of(world, old).membership.names
    world.run_until(lambda: world.leader() not in (None, old), 3.0)
    world.heal()
    commit_write(world)
    world.run_until(lambda: core_of(world, old).leader == world.leader(), 3.0)
    world.run(0.5)
    assert core_of(world, old).membership.names == ("n1", "n2", "n3")


def test_member_that_missed_a_change_follows_an_unknown_leader() -> None:
    world = start_cluster()
    absent = followers(world)[0]
    world.crash(absent, power=True)
    world.add_voter("n4")
    old = str(world.leader())
    other = next(n for n in followers(world) if n not in (absent, "n4"))
    world.run_until(
        lambda: core_of(world, old).tracker.progress["n4"].match_index == core_of(world, old).journal.last_index, 2.0
    )
    world.cuts |= {(old, other), (other, old)}  # This makes n4 the target of the leadership transfer.
    machine = world.machines[old]
    core_of(world, old).tracker.progress[other].connected = False
    core_of(world, old).transfer_leadership(machine.to_local(world.now))
    world._pump(machine)
    world.run_until(lambda: world.leader() == "n4", 2.0)
    world.heal()
    world.start(absent)
    assert "n4" not in core_of(world, absent).membership.names
    world.run_until(lambda: "n4" in core_of(world, absent).membership.names, 10.0)
    assert core_of(world, absent).leader == "n4"


def test_membership_survives_snapshots_and_cluster_wide_power_loss() -> None:
    world = start_cluster()
    world.add_voter("n4")
    removed = next(n for n in followers(world) if n != "n4")
    world.remove(removed)
    world.run(0.5)
    for _ in range(100):
        commit_write(world)
    for name in world.machines:
        world.crash(name, power=True)
    for name in world.machines:
        if name != removed:
            world.start(name)
    world.run_until(lambda: world.leader() is not None, 5.0)
    assert core_of(world, "n4").journal.first_index > 1, "there must have been a snapshot"
    assert removed not in world.voters()
    assert "n4" in world.voters()
    commit_write(world)


def test_removed_member_does_not_disrupt_cluster_when_it_returns() -> None:
    world = start_cluster()
    removed = followers(world)[0]
    world.remove(removed)
    world.run(0.5)
    leader, term = world.leader(), core_of(world, str(world.leader())).term
    world.crash(removed, power=False)
    world.start(removed)
    world.run(5.0)
    assert (world.leader(), core_of(world, str(leader)).term) == (leader, term)


def test_member_addresses_can_be_changed() -> None:
    world = start_cluster()
    moved = followers(world)[0]
    world.change(lambda core, now: core.add_member(now, Member(moved, "Voter", ("10.0.0.9",))))
    world.run(0.5)
    for name in world.initial_members:
        member = core_of(world, name).membership.get(moved)
        assert member is not None
        assert member.addresses == ("10.0.0.9",)
    assert len(world.voters()) == 3


@pytest.mark.parametrize("seed", seed_range(8))
def test_random_changes_and_crashes_lose_no_acknowledged_write(seed: int) -> None:
    """The world also checks after each step that a term has one leader, logs match, and an index has one command."""
    world = start_cluster(joiners=3, seed=1000 + seed)
    for _ in range(60):
        _random_action(world)
        world.run(world.rng.uniform(0.05, 0.6))
    world.heal()
    for name in world.machines:
        if world.machines[name].core is None:
            world.start(name)
    world.run_until(lambda: world.leader() is not None, 30.0)
    commit_write(world, 10.0)
    world.run(3.0)
    for name in world.voters():
        recorder = world.machines[name].recorder
        assert recorder is not None
        for command, index in world.acknowledged.items():
            assert recorder.entries.get(index) == command, f"{name} has lost entry {index}"


def _random_action(world: MembershipWorld) -> None:
    rng = world.rng
    choice = rng.random()
    running = sorted(n for n, m in world.machines.items() if m.core is not None)
    down = sorted(n for n, m in world.machines.items() if m.core is None)
    with contextlib.suppress(Refused, Unavailable):
        if choice < 0.4 and running:
            world.write(rng.choice(running))
        elif choice < 0.55 and world.non_members:
            name = rng.choice(sorted(world.non_members))
            if world.machines[name].core is None:
                world.start(name)
            world.add(name)
        elif choice < 0.7 and world.voters():
            world.remove(rng.choice(world.voters()))
        elif choice < 0.8 and len(down) < 2 and running:
            world.crash(rng.choice(running), power=rng.random() < 0.5)
        elif choice < 0.9 and down:
            world.start(rng.choice(down))
        elif choice < 0.95 and running:
            world.isolate(rng.choice(running))
        else:
            world.heal()


def test_snapshot_stores_membership_and_state_separately() -> None:
    membership = Membership(
        (Member("n1", "Voter", ("10.0.0.1",), 1, 2, 3), Member("w", "Witness", ())), frozenset({"w"}), 7
    )
    assert unpack_snapshot(pack_snapshot(membership, b"state")) == (membership, b"state")
    assert unpack_snapshot(pack_snapshot(None, b"state")) == (None, b"state")
    assert (membership.voters, membership.names, membership.majority) == (("n1",), ("n1", "w"), 1)


@proves("S2")
@pytest.mark.anyio
async def test_retried_removal_is_not_reported_as_done_before_it_is_committed() -> None:
    """A client whose first response was lost takes "no such member" as success, but an uncommitted removal can be
    undone.
    """
    world = World(3, 1)
    world.start_all()
    world.run_until(lambda: world.leader() is not None, 10)
    leader = world.leader()
    assert leader is not None
    core = world.machines[leader].core
    assert core is not None
    removed = next(name for name in world.machines if name != leader)
    core.remove_member(world.machines[leader].to_local(world.now), removed)  # Only the leader's log has this entry.
    maintenance = maintenance_service(world, leader)
    with pytest.raises(Unavailable, match=pattern("api.membership_change_pending")):
        await maintenance.remove_member(api_pb2.RemoveMemberRequest(name=removed), ADMIN)
    world.run_until(core.changer.is_latest_change_committed, 5)
    with pytest.raises(NotFound):
        await maintenance.remove_member(api_pb2.RemoveMemberRequest(name=removed), ADMIN)


@pytest.mark.anyio
async def test_removal_that_will_be_refused_does_not_transfer_leadership() -> None:
    """The next leader would refuse it too, and a client that asked through that member would lose the first
    response.
    """
    world = start_cluster()
    world.crash(followers(world)[0], power=True)
    world.run(0.5)
    leader = str(world.leader())
    maintenance = maintenance_service(world, leader)
    with pytest.raises(
        Refused, match=pattern("raft.would_lose_quorum", action=english("raft.action_remove", node=leader), count=2)
    ):
        await maintenance.remove_member(api_pb2.RemoveMemberRequest(name=leader), ADMIN)
    world.run(2.0)
    assert world.leader() == leader
    world.add_voter("n4")
    with pytest.raises(Unavailable, match=pattern("api.transferring_leadership", node=leader)):
        await maintenance.remove_member(api_pb2.RemoveMemberRequest(name=leader), ADMIN)
    world.run_until(lambda: world.leader() not in (None, leader), 2.0)
