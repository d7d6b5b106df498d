"""Test that a member at the recovery site knows how long it has had no leader, even though no event wakes it."""

from types import SimpleNamespace
from typing import cast

import pytest

from hasys.store.log.transport import Transport
from hasys.store.raft.engine import build_status
from tests.proofs import proves
from tests.sim.raft_membership import core_of
from tests.sim.raft_sites import PRIMARY_SITE, start_two_sites

pytestmark = proves("A25")
NO_PEERS = cast(Transport, SimpleNamespace(peers={}, unreachable_addresses=dict, levels=dict, rejected_by=()))


def test_leaderless_time_keeps_growing_on_non_voting_member() -> None:
    world = start_two_sites(1)
    world.run(1.0)
    for name in PRIMARY_SITE:
        world.crash(name, power=True)
    world.run(700.0)
    status = build_status(core_of(world, "n4"), NO_PEERS, {}, world.machines["n4"].to_local(world.now))
    assert status.leaderless_seconds == pytest.approx(700.0, rel=0.02)


@pytest.mark.parametrize("has_leader_exited", [False, True])
def test_leaderless_time_counts_from_the_end_of_the_last_leadership(has_leader_exited: bool) -> None:
    """A former leader has not heard from one during its term, and the exit of a leader voids the election timer."""
    world = start_two_sites(1)
    world.run(60.0)
    (leader,) = (name for name in PRIMARY_SITE if core_of(world, name).is_leader)
    left = next(name for name in PRIMARY_SITE if (name != leader) == has_leader_exited)
    for name in set(PRIMARY_SITE) - {left}:
        world.crash(name, power=True)
    if has_leader_exited:
        core_of(world, left).elections.on_leader_process_exited()
    world.run(10.0)
    status = build_status(core_of(world, left), NO_PEERS, {}, world.machines[left].to_local(world.now))
    assert status.leaderless_seconds == pytest.approx(10.0, abs=2.0)
