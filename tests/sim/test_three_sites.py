"""With voters at three sites, two of them resume service after a reboot without an answer from the third."""

from __future__ import annotations

import pytest

from hasys.config import Member
from hasys.store.raft.core import Core
from hasys.store.raft.journal import open_journal
from hasys.store.raft.membership import Membership
from hasys.store.raft.rivals import SETTLED, SITE_MAJORITY_WAIT
from hasys.v1 import raft_pb2 as pb
from tests.proofs import proves
from tests.sim.raft_world import Ledger, Machine
from tests.sim.test_raft_members import ChangingWorld, cluster, core_of, wrote
from tests.sim.test_sites import asked

pytestmark = proves("A25")


class ThreeSites(ChangingWorld):
    sites = ("", "daejeon", "busan")

    def make_core(self, machine: Machine) -> Core:
        machine.ledger = Ledger(self.truth)
        members = [Member(name, "Voter", (), site=site) for name, site in zip(self.seeded, self.sites, strict=True)]
        if machine.name not in self.seeded:
            members.append(Member(machine.name, "Voter", ()))
        return Core(
            machine.name, Membership(tuple(members)), timing=self.timing, opened=open_journal(machine.disk),
            machine=machine.ledger, now=machine.local(self.now),
        )  # fmt: skip


class TwoSites(ThreeSites):
    sites = ("", "", "busan")


def reboot_n1_and_n2(world: ChangingWorld) -> ChangingWorld:
    """Cut the power of every member, and start the first two again."""
    for name, machine in world.machines.items():
        if machine.core is not None:
            world.crash(name, power=True)
    for name in ("n1", "n2"):
        world.start(name)
    wrote(world, 5.0)
    return world


@pytest.mark.parametrize("seed", range(3))
def test_two_of_three_sites_decide_once_they_had_time_to_meet_the_third(seed: int) -> None:
    world = reboot_n1_and_n2(cluster(seed=seed, kind=ThreeSites))
    world.run(SETTLED)
    assert asked(world) == ("n3",)
    world.run(SITE_MAJORITY_WAIT - SETTLED + 1)
    assert asked(world) == ()


def test_two_of_three_sites_do_not_decide_against_a_third_that_serves() -> None:
    world = reboot_n1_and_n2(cluster(kind=ThreeSites))
    for _ in range(round(SITE_MAJORITY_WAIT) + 2):
        core_of(world, str(world.leader())).rivals.met("n3", pb.Hello(number=1, serves=True))
        world.run(1.0)
    assert asked(world) == ("n3",)


def test_a_majority_of_votes_at_one_of_two_sites_still_waits() -> None:
    world = reboot_n1_and_n2(cluster(kind=TwoSites))
    world.run(SITE_MAJORITY_WAIT + 2)
    assert asked(world) == ("n3",)


def test_a_recovery_site_without_votes_must_still_answer() -> None:
    world = cluster(kind=ThreeSites)
    world.start("n4")
    world.change(lambda core, now: core.add_member(now, Member("n4", "Observer", (), site="jeju", copies=True)))
    wrote(world)
    reboot_n1_and_n2(world).run(SITE_MAJORITY_WAIT + 2)
    assert asked(world) == ("n4",)
