"""Test that S1a holds under a justified quorum override, and that the checker detects an unjustified one."""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace

import pytest

from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect
from hasys.lease.holder_state import QuorumOverride
from hasys.lease.leader_view_of_guards import LeadershipProof
from hasys.lease.wire import KeepAlive
from tests.proofs import proves
from tests.sim.grants.overrides import CleanReturnSimulation, OverrideSimulation, UnjustifiedOverrideSimulation
from tests.sim.grants.simulation import Components
from tests.sim.grants.world import Violation
from tests.sim.seeds import assert_caught, seed_range

pytestmark = proves("S1a")

SEED_COUNT = 8
"""``make histories`` runs thirty times as many."""
MAX_MUTATION_SEEDS = 300
"""Each mutation is detected within this many seeds."""


def run_seeds(simulation_class: type[OverrideSimulation], seeds: range) -> None:
    for seed in seeds:
        simulation_class(seed).run()


@pytest.mark.slow
def test_justified_override_never_activates_two_nodes_and_ends_with_one_serving() -> None:
    run_seeds(OverrideSimulation, seed_range(SEED_COUNT))


@pytest.mark.slow
def test_histories_exercise_overrides() -> None:
    """Overrides must start, serve and be adopted by a leader. Otherwise a passing history would mean little."""
    simulations = [OverrideSimulation(seed, trace=True) for seed in range(20)]
    for simulation in simulations:
        simulation.run()
    assert sum(simulation.was_active for simulation in simulations) > 7
    assert sum(any(re.search("above=[1-9]", line) for line in simulation.world.trace) for simulation in simulations) > 5


@proves("L3")
@pytest.mark.slow
def test_overridden_group_keeps_serving_when_others_return_despite_reordering() -> None:
    run_seeds(CleanReturnSimulation, seed_range(SEED_COUNT))


@pytest.mark.slow
def test_unjustified_override_activates_two_nodes() -> None:
    with pytest.raises(Violation, match="S1a"):
        run_seeds(UnjustifiedOverrideSimulation, range(MAX_MUTATION_SEEDS))


class StartsImmediately(LeaseHolder):
    """Starts an override without waiting for earlier leases to expire."""

    def start_override(self, group: str, epoch: int, now: float) -> QuorumOverride:
        override = super().start_override(group, epoch, now)
        override = replace(override, not_before=now)
        self._held[group] = replace(self._held[group], override=override)
        return override


class KeepsOverrideAfterFreeze(LeaseHolder):
    """Keeps using an override after the guard was frozen beyond its expiry."""

    def expire(self, now: float) -> list[Effect]:
        for group, override in self.overrides().items():
            if override.self_renewing:
                held = self._held[group]
                self._held[group] = replace(
                    held, until=max(held.until, now + 2 * self.fence_budget), permitted_version=None
                )
        return super().expire(now)


class RenewsDespiteLeader(LeaseHolder):
    """Keeps renewing an override after a leader's first answer."""

    def self_renew(self, now: float) -> list[Effect]:
        for group, override in self.overrides().items():
            self._held[group] = replace(self._held[group], override=replace(override, self_renewing=True))
        return super().self_renew(now)


class IgnoresOverrideRenewals(Grantor):
    """Counts only its own grants, and ignores what an override renewed before the first answer arrived."""

    def _track_overrides(self, guard: object, keepalive: KeepAlive, now: float) -> None:
        return


class ForgetsOverrides(Grantor):
    """Forgets the overrides that this store learned of before it became leader."""

    def start_term(self, proof: LeadershipProof) -> None:
        super().start_term(proof)
        for guard in self._guards.values():
            guard.overrides = {}


MUTATIONS: Mapping[str, Callable[[], Components]] = {
    "begins-at-once": lambda: Components(holder=StartsImmediately),
    "sleeps-and-goes-on": lambda: Components(holder=KeepsOverrideAfterFreeze),
    "renews-beside-a-leader": lambda: Components(holder=RenewsDespiteLeader),
    "counts-from-rounds": lambda: Components(grantor=IgnoresOverrideRenewals),
    "forgets-overrides": lambda: Components(grantor=ForgetsOverrides),
}


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_detected(mutation: str) -> None:
    assert_caught(
        lambda seed, components: OverrideSimulation(seed, components).run(),
        MUTATIONS[mutation](),
        Components(),
        range(MAX_MUTATION_SEEDS),
    )
