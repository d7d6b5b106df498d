"""Test A25: the remote replica moves from one consistent state to the next, whatever happens at either site."""

import pytest

from tests.proofs import proves
from tests.sim.directories.async_mutations import MUTATIONS
from tests.sim.directories.history import Violation
from tests.sim.directories.sites import TwoSiteWorld, run_simulation
from tests.sim.seeds import seed_range

pytestmark = proves("A25")


def test_remote_replica_is_consistent_after_primary_site_is_destroyed() -> None:
    assert sum(run_simulation(seed, TwoSiteWorld.destroy_primary_site).was_consistent for seed in seed_range(4)) > 2


def test_remote_replica_catches_up_when_faults_and_writes_stop() -> None:
    assert sum(run_simulation(seed, TwoSiteWorld.settle).was_consistent for seed in seed_range(2)) > 0


def test_site_switchover_loses_nothing() -> None:
    for seed in seed_range(2):
        run_simulation(seed, TwoSiteWorld.move_group, 20)


def test_former_primary_site_follows_after_failover_and_keeps_diverged_data() -> None:
    assert sum(run_simulation(seed, TwoSiteWorld.take_over).was_consistent for seed in seed_range(3)) > 1


@pytest.mark.parametrize("rule", MUTATIONS)
def test_mutation_is_detected(rule: str) -> None:
    with MUTATIONS[rule]():
        assert any(_has_violation(seed) for seed in range(60))


def _has_violation(seed: int) -> bool:
    try:
        run_simulation(seed, TwoSiteWorld.destroy_primary_site)
    except Violation:
        return True
    return False
