"""Test two voters with an arbiter disk: S1a in random histories, the documented scenarios, and mutations."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

import pytest

from hasys.lease.disk_lock import DiskRound, LockClaim
from hasys.lease.grantor import Grantor
from tests.proofs import proves
from tests.sim.grants.arbiter import (
    ARBITER_PROFILES,
    AggressiveArbiterSimulation,
    AggressiveLocks,
    ArbiterSimulation,
    LeaderIgnoringHolder,
    aggressive_components,
)
from tests.sim.grants.simulation import Components
from tests.sim.grants.two_node_scenarios import AggressiveScenario, ArbiterScenario
from tests.sim.grants.world import Violation
from tests.sim.seeds import seed_range

SEEDS_PER_PROFILE = 8
"""``make histories`` runs thirty times as many."""
SEEDS_FOR_TAKEOVER = 25
"""Enough seeds for a takeover to occur in each fault profile."""
MAX_MUTATION_SEEDS = 60


@proves("arbiter-11")
@pytest.mark.slow
@pytest.mark.parametrize("profile", ARBITER_PROFILES)
def test_group_is_never_active_twice_and_is_served_after_faults_end(profile: str) -> None:
    taken_over = 0
    for seed in seed_range(SEEDS_FOR_TAKEOVER):
        simulation = ArbiterSimulation(seed, focus=profile)
        simulation.run()
        taken_over += simulation.takeover_count
    assert taken_over or profile == "moves", "nothing was ever taken over: the histories prove nothing"


@proves("S1a", "arbiter-11")
@pytest.mark.slow
@pytest.mark.parametrize("profile", ARBITER_PROFILES)
def test_group_is_never_active_twice_with_aggressive_claims(profile: str) -> None:
    for seed in seed_range(SEEDS_PER_PROFILE):
        AggressiveArbiterSimulation(seed, focus=profile).run()


# ---------------------------------------------------------------------- Scenarios of docs/guides/two-servers.md


@pytest.fixture(params=range(5))
def scenario(request: pytest.FixtureRequest) -> ArbiterScenario:
    created = ArbiterScenario(request.param)
    created.start()
    return created


@proves("arbiter-1")
def test_lock_holder_keeps_serving_when_link_is_cut(scenario: ArbiterScenario) -> None:
    scenario.cut_link()
    scenario.assert_stays_active("n1", 20.0)
    scenario.world.cuts.clear()
    scenario.assert_stays_active("n1", 5.0)


@proves("arbiter-2")
def test_failed_active_is_taken_over_and_returns_as_standby(scenario: ArbiterScenario) -> None:
    scenario.set_power("n1", on=False)
    assert scenario.active_after(5.0) == "n2"
    scenario.set_power("n1", on=True)
    scenario.assert_stays_active("n2", 10.0)


@proves("arbiter-7")
def test_disk_loss_moves_nothing_while_nodes_reach_each_other(scenario: ArbiterScenario) -> None:
    scenario.without_disk |= {"n1", "n2"}
    scenario.assert_stays_active("n1", 10.0)
    scenario.without_disk.clear()
    scenario.assert_stays_active("n1", 5.0)


@proves("arbiter-8")
def test_node_without_disk_and_peer_stops_and_peer_takes_over(scenario: ArbiterScenario) -> None:
    scenario.without_disk.add("n1")
    scenario.cut_link()
    assert scenario.active_after(6.0) == "n2"
    scenario.without_disk.clear()
    scenario.assert_stays_active("n2", 5.0)
    scenario.world.cuts.clear()
    scenario.assert_stays_active("n2", 5.0)


@proves("arbiter-9")
def test_service_stops_without_link_and_disk_and_resumes_when_link_returns(scenario: ArbiterScenario) -> None:
    scenario.without_disk |= {"n1", "n2"}
    scenario.cut_link()
    assert scenario.active_after(3.0) is None
    scenario.assert_stays_active(None, 10.0)
    scenario.world.cuts.clear()
    assert scenario.active_after(3.0) is not None


def test_frozen_isolated_active_is_taken_over_and_loses_its_lock(scenario: ArbiterScenario) -> None:
    scenario.cut_link()
    guard = scenario.machines["n1"].guard
    assert guard is not None
    guard.freeze(8.0)
    scenario.world.run(scenario.world.now + 2.0)
    assert scenario.active_after(5.0) in (None, "n2")
    scenario.active_after(3.0)
    scenario.assert_stays_active(scenario.world.active_node("web"), 5.0)


def test_former_active_does_not_start_alone_after_a_takeover(scenario: ArbiterScenario) -> None:
    """The disk records which node was Active last, which the ``safe`` policy cannot know."""
    scenario.set_power("n1", on=False)
    assert scenario.active_after(5.0) == "n2"
    scenario.set_power("n2", on=False)
    scenario.world.run(scenario.world.now + 1.0)
    scenario.cut_link()
    scenario.set_power("n1", on=True)
    scenario.assert_stays_active(None, 20.0)
    scenario.set_power("n2", on=True)
    assert scenario.active_after(6.0) == "n2"
    scenario.world.cuts.clear()
    scenario.assert_stays_active("n2", 5.0)


@proves("arbiter-10")
def test_stale_standby_does_not_take_over_after_active_continued_without_it(scenario: ArbiterScenario) -> None:
    scenario.cut_link()
    scenario.assert_stays_active("n1", 5.0)
    scenario.set_power("n1", on=False)
    assert scenario.active_after(2.0) is None
    scenario.assert_stays_active(None, 15.0)
    scenario.set_power("n1", on=True)
    scenario.world.cuts.clear()
    assert scenario.active_after(5.0) == "n1"


# ---------------------------------------------------------------------- Mutations


class OwnsImmediately(AggressiveLocks):
    """Treats a claim as owned as soon as it is written, regardless of what the peer may still hold."""

    def on_round(self, disk_round: DiskRound, now: float) -> Any:
        self.claim_table._extra_waits = dict.fromkeys(self.claim_table._extra_waits, -self.claim_table.lifetime)
        return super().on_round(disk_round, now)


class CountsFromRoundEnd(AggressiveLocks):
    """Counts a lock's lifetime from the delivery of its round instead of from the start of the read."""

    def on_round(self, disk_round: DiskRound, now: float) -> Any:
        return super().on_round(replace(disk_round, read_started=now), now)


class IgnoresPeerClaims(AggressiveLocks):
    """Keeps a lock even when the peer claims it."""

    def on_round(self, disk_round: DiskRound, now: float) -> Any:
        peer = disk_round.peer
        if peer is not None:
            claims = {g: c for g, c in peer.claims.items() if not self.claim_table.is_lock_held(g)}
            disk_round = replace(disk_round, peer=replace(peer, claims=claims))
        return super().on_round(disk_round, now)


class HidesItsClaims(LeaderIgnoringHolder):
    """Does not report claims to the stores, so their grants to the peer have no basis."""

    def make_keepalive(self, now: float, *args: Any) -> Any:
        message, stores = super().make_keepalive(now, *args)
        retained = tuple(
            (g, e) for g, e in message.retained or () if g not in self.claim_table.claims or g in self._tokens.owned
        )
        return replace(message, retained=retained), stores


class RemembersClaimsAsOwned(AggressiveLocks):
    """Treats a claim that was still pending as owned after a restart, and acts on it at once."""

    def _suspend_claims_without_token(self) -> None:
        pass

    def on_round(self, disk_round: DiskRound, now: float) -> Any:
        if disk_round.written is None and disk_round.own is not None:
            claims = {g: LockClaim(c.ballot, owned=True) for g, c in disk_round.own.claims.items()}
            disk_round = replace(disk_round, own=replace(disk_round.own, claims=claims))
        return super().on_round(disk_round, now)


class IgnoresPeerReport(Grantor):
    """Bases grants on the heartbeat round alone."""

    def _proof_time(self, keepalive: Any, *, probe: bool) -> float:
        return super()._proof_time(keepalive, probe=True)


def claim_unheard(cluster: AggressiveScenario) -> None:
    """n1 serves on grants alone, and no store receives n2's claims."""
    cluster.without_disk.add("n1")
    cluster.unheard_guards.add("n2")
    cluster.claims_enabled = True
    cluster.active_after(8.0)


def restart_while_claiming(cluster: AggressiveScenario) -> None:
    """n1 serves on its lock, and n2's guard restarts right after claiming that lock."""
    cluster.cut_link()
    cluster.active_after(2.0)
    cluster.claims_enabled = True
    deadline = cluster.world.now + 20.0
    while cluster.world.now < deadline:
        cluster.world.run(cluster.world.now + 0.01)
        claim = cluster.blocks["n2"].claims.get("web")
        if claim is not None and not claim.owned and cluster.world.active_node("web") == "n1":
            break
    cluster.without_disk.add("n1")
    guard = cluster.machines["n2"].guard
    assert guard is not None
    guard.stop()
    cluster.start_guard("n2", wiped=False)
    cluster.active_after(3.0)


def delay_round_results(cluster: AggressiveScenario) -> None:
    """n1 serves on a long-lived lock, and the results of its reads are delivered long after the reads."""
    for machine in cluster.machines.values():
        assert machine.guard is not None
        machine.guard.holder.claim_table.lifetime = 3.0 * cluster.ttl
    cluster.active_after(2.0)
    cluster.cut_link()
    cluster.claims_enabled = True
    for _ in range(6):
        cluster.round_delays["n1"] = 2.4 * cluster.ttl
        cluster.active_after(3.0)


MUTATIONS: Mapping[str, tuple[Callable[[], Components], Callable[[AggressiveScenario], None] | None]] = {
    "owns-at-once": (lambda: aggressive_components(locks=OwnsImmediately), None),
    "does-not-look": (lambda: aggressive_components(locks=IgnoresPeerClaims), None),
    "hides-its-claims": (lambda: aggressive_components(holder=HidesItsClaims), None),
    "counts-from-the-end": (lambda: aggressive_components(locks=CountsFromRoundEnd), delay_round_results),
    "remembers-claims-as-owned": (lambda: aggressive_components(locks=RemembersClaimsAsOwned), restart_while_claiming),
    "needs-no-word": (lambda: aggressive_components(grantor=IgnoresPeerReport), claim_unheard),
}


def run_seeds(components: Components, script: Callable[[AggressiveScenario], None] | None, seeds: int) -> None:
    for seed in range(seeds):
        if script is None:
            AggressiveArbiterSimulation(seed, components).run()
        else:
            cluster = AggressiveScenario(seed, components)
            cluster.start()
            script(cluster)


@proves("S1a", "arbiter-11")
@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_detected(mutation: str) -> None:
    components, script = MUTATIONS[mutation]
    with pytest.raises(Violation, match="S1a"):
        run_seeds(components(), script, MAX_MUTATION_SEEDS)


@pytest.mark.parametrize("script", [s for _, s in MUTATIONS.values() if s is not None])
def test_mutation_scripts_pass_without_mutation(script: Callable[[AggressiveScenario], None]) -> None:
    run_seeds(aggressive_components(), script, 12)
