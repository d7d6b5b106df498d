"""Test S1a and the liveness of the lease protocol, with the real ``Grantor`` and ``LeaseHolder`` under all faults."""

import pytest

from hasys.model.timing import PROFILES
from tests.proofs import proves
from tests.sim.grants.scripts import SCRIPTS
from tests.sim.grants.simulation import FAULT_PROFILES, Components, LeaseSimulation, run_simulation
from tests.sim.seeds import seed_range

SEEDS_PER_PROFILE = 8
"""``make histories`` runs thirty times as many."""


@proves("S1a")
@pytest.mark.slow
@pytest.mark.parametrize("profile", FAULT_PROFILES)
def test_group_is_never_active_twice_and_is_served_after_faults_end(profile: str) -> None:
    for seed in seed_range(SEEDS_PER_PROFILE):
        run_simulation(seed, profile=profile)


class DefaultTimingSimulation(LeaseSimulation):
    """A history with the default timing profile, in which guards align their keep-alives with the leader's rounds."""

    def configure(self) -> None:
        super().configure()
        self.timing = PROFILES["default"]


@pytest.mark.slow
def test_group_is_never_active_twice_with_default_timing() -> None:
    for seed in seed_range(SEEDS_PER_PROFILE):
        DefaultTimingSimulation(seed).run()


class FastestTimingSimulation(LeaseSimulation):
    """A history with the profile ``fastest``, whose TTL is close to the delays of the network and the kernel."""

    def configure(self) -> None:
        super().configure()
        self.timing = PROFILES["fastest"]

    def stop_seconds(self) -> float:
        """Scale a graceful stop to the TTL, because the time for the recovery is counted in TTLs."""
        return super().stop_seconds() * self.timing.ttl


@proves("S1a")
@pytest.mark.slow
def test_group_is_never_active_twice_with_fastest_timing() -> None:
    for seed in seed_range(2 * len(FAULT_PROFILES)):
        FastestTimingSimulation(seed).run()


@proves("S1a", "row-36")
@pytest.mark.slow
@pytest.mark.parametrize("mutation", SCRIPTS)
def test_scripted_histories_never_have_two_holders(mutation: str) -> None:
    for seed in range(10):
        SCRIPTS[mutation](seed, Components()).run()


def test_seed_replays_exactly() -> None:
    traces = []
    for _ in range(2):
        simulation = LeaseSimulation(12, trace=True)
        simulation.run()
        traces.append(simulation.world.trace)
    assert traces[0] == traces[1]
    assert len(traces[0]) > 3


@pytest.mark.slow
def test_histories_exercise_failovers() -> None:
    """Groups must move, leaders change and leases expire. Otherwise a passing history would mean little."""
    traces = []
    for seed in range(24):
        simulation = LeaseSimulation(seed, trace=True)
        simulation.run()
        traces.append("\n".join(simulation.world.trace))
    assert sum(trace.count(" leads term ") > 1 for trace in traces) > 8
    assert sum(trace.count(" permitted ") > 2 for trace in traces) > 8
    assert sum(trace.count(" revokes ") for trace in traces) > 16
