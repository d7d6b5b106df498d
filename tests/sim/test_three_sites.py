"""Test that, with voters at three sites, two of them resume service after a reboot without an answer from the third."""

import pytest

from hasys.config import Member
from hasys.store.log.membership import Membership
from hasys.store.raft.competing_sites import SITE_MAJORITY_WAIT_SECONDS, STARTUP_GRACE_SECONDS
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import open_journal
from hasys.v1 import raft_pb2 as pb
from tests.proofs import proves
from tests.sim.raft_membership import MembershipWorld, commit_write, core_of, start_cluster
from tests.sim.raft_sites import awaited_members
from tests.sim.raft_world import Machine, RecordingStateMachine

pytestmark = proves("A25")


class ThreeSites(MembershipWorld):
    """A cluster with one voter at each of three sites."""

    sites = ("", "daejeon", "busan")

    def make_core(self, machine: Machine) -> RaftCore:
        machine.recorder = RecordingStateMachine(self.applied_commands)
        members = [
            Member(name, "Voter", (), site=site) for name, site in zip(self.initial_members, self.sites, strict=True)
        ]
        if machine.name not in self.initial_members:
            members.append(Member(machine.name, "Voter", ()))
        return RaftCore(
            machine.name, Membership(tuple(members)), timing=self.timing, opened=open_journal(machine.disk),
            machine=machine.recorder, now=machine.to_local(self.now),
        )  # fmt: skip


class TwoSites(ThreeSites):
    """A cluster with two voters at the primary site and one at a second site."""

    sites = ("", "", "busan")


def reboot_n1_and_n2(world: MembershipWorld) -> MembershipWorld:
    """Cut the power of every member, and start the first two again."""
    for name, machine in world.machines.items():
        if machine.core is not None:
            world.crash(name, power=True)
    for name in ("n1", "n2"):
        world.start(name)
    commit_write(world, 5.0)
    return world


@pytest.mark.parametrize("seed", range(3))
def test_two_of_three_sites_proceed_after_waiting_for_the_third(seed: int) -> None:
    world = reboot_n1_and_n2(start_cluster(seed=seed, world_class=ThreeSites))
    world.run(STARTUP_GRACE_SECONDS)
    assert awaited_members(world) == ("n3",)
    world.run(SITE_MAJORITY_WAIT_SECONDS - STARTUP_GRACE_SECONDS + 1)
    assert awaited_members(world) == ()


def test_two_of_three_sites_keep_waiting_while_the_third_serves() -> None:
    world = reboot_n1_and_n2(start_cluster(world_class=ThreeSites))
    for _ in range(round(SITE_MAJORITY_WAIT_SECONDS) + 2):
        core_of(world, str(world.leader())).competitors.on_other_generation("n3", pb.Hello(number=1, serves=True))
        world.run(1.0)
    assert awaited_members(world) == ("n3",)


def test_majority_at_one_of_two_sites_still_waits() -> None:
    world = reboot_n1_and_n2(start_cluster(world_class=TwoSites))
    world.run(SITE_MAJORITY_WAIT_SECONDS + 2)
    assert awaited_members(world) == ("n3",)


def test_recovery_site_without_votes_must_still_answer() -> None:
    world = start_cluster(world_class=ThreeSites)
    world.start("n4")
    world.change(lambda core, now: core.add_member(now, Member("n4", "Observer", (), site="jeju", copies=True)))
    commit_write(world)
    reboot_n1_and_n2(world).run(SITE_MAJORITY_WAIT_SECONDS + 2)
    assert awaited_members(world) == ("n4",)
