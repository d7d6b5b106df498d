"""Test A25: after an outage of the whole primary site, a two-site group starts only once the other site is ruled
out.
"""

import pytest

from hasys.store.raft.competing_sites import CHECK_VALID_SECONDS, must_yield
from hasys.store.raft.state import OutgoingMessage
from tests.proofs import proves
from tests.sim.raft_membership import MembershipWorld, commit_write, core_of
from tests.sim.raft_sites import PRIMARY_SITE, awaited_members, start_two_sites
from tests.sim.seeds import SEED_MULTIPLIER

pytestmark = proves("A25")


class WanWorld(MembershipWorld):
    """A cluster in which messages to and from n4 take 50 ms and one in a hundred is lost."""

    def _transmit(self, sender: str, out: OutgoingMessage) -> None:
        saved = self.delay, self.loss
        if "n4" in (sender, out.peer):
            self.delay, self.loss = (0.05, 0.055), 0.01
        super()._transmit(sender, out)
        self.delay, self.loss = saved


@pytest.mark.parametrize("seed", range(4))
def test_remote_site_must_answer_after_primary_site_power_loss(seed: int) -> None:
    world = start_two_sites(seed)
    assert awaited_members(world) == ()
    for name in (*PRIMARY_SITE, "n4"):
        world.crash(name, power=True)
    for name in PRIMARY_SITE:
        world.start(name)
    commit_write(world, 5.0)
    world.run(20.0)
    assert awaited_members(world) == ("n4",)
    world.start("n4")
    world.run_until(lambda: awaited_members(world) == (), 5.0)


@pytest.mark.parametrize("cut", [False, True])
def test_wan_link_never_brings_a_lease_close_to_expiry(cut: bool) -> None:
    """Leases stay valid while the leader's proof of quorum is recent. ``make histories`` simulates an hour."""
    world = start_two_sites(1, WanWorld)
    leader, oldest = world.leader(), 0.0
    if cut:
        world.cuts.add(("n4", str(leader)))
    for number in range(SEED_MULTIPLIER * 1200):
        if number % 10 == 0:
            world.write(str(leader))
        world.run(0.1)
        proof = core_of(world, str(leader)).leadership_proof()
        assert proof is not None
        machine = world.machines[str(leader)]
        oldest = max(oldest, machine.to_local(world.now) - proof.t_q)
    assert world.leader() == leader, "no other member became the leader"
    assert oldest < world.timing.ttl / 3


@pytest.mark.parametrize("seed", range(4))
def test_rolling_restart_needs_no_answer_from_unreachable_remote_site(seed: int) -> None:
    """Members that stayed up pass on what they know, so neither restarted members nor new leaders wait for an
    answer.
    """
    world = start_two_sites(seed)
    world.isolate("n4")
    for name in PRIMARY_SITE * 2:
        world.crash(name, power=True)
        commit_write(world, 5.0)
        assert awaited_members(world) == ()
        world.start(name)
        world.run(2.0)
        assert awaited_members(world) == ()


def test_vote_that_waits_for_a_slow_disk_does_not_extend_the_takeover_check() -> None:
    world = start_two_sites(1)
    world.isolate("n4")
    world.delay = (0.001, 0.001)
    world.crash(str(world.leader()), power=True)
    fsync = 0.6 * CHECK_VALID_SECONDS  # The check is valid when the vote is cast, and has expired when it is sent.
    survivors = [core for name in PRIMARY_SITE if (core := world.machines[name].core) is not None]
    for core in survivors:
        world.machines[core.name].disk_delay = (fsync, fsync)
    world.run_until(lambda: any(core.is_leader for core in survivors), 3 * fsync)
    assert [core.competitors.awaited_members() for core in survivors if core.is_leader] == [("n4",)]


def test_takeover_check_expires() -> None:
    world = start_two_sites(1)
    core = core_of(world, "n2")
    assert core.competitors.takeover_check_age is not None
    core.now += CHECK_VALID_SECONDS + 1
    assert core.competitors.takeover_check_age is None


@pytest.mark.parametrize(
    ("own_generation", "is_serving", "peer_generation", "peer_is_serving", "yields"),
    [
        (0, False, 1, True, True),
        (0, False, 1, False, True),
        (1, False, 0, False, False),
        (1, False, 0, True, True),
        (0, True, 1, True, False),
        (1, True, 0, True, False),
        (0, True, 1, False, False),
        (1, False, 1, False, False),
    ],
)
def test_idle_generation_yields_to_serving_or_newer_one(
    own_generation: int, is_serving: bool, peer_generation: int, peer_is_serving: bool, yields: bool
) -> None:
    assert must_yield(own_generation, is_serving, peer_generation, peer_is_serving) is yields
    assert not (yields and must_yield(peer_generation, peer_is_serving, own_generation, is_serving)), "never both"
