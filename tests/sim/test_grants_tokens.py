"""Test two voters with ownership tokens: S1a in random histories, the two-node scenarios, and mutations."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

import pytest

from hasys.lease.grantor import Grantor
from hasys.lease.group_hold_rules import ReassignmentCondition
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect, TokenDropped
from hasys.lease.possible_holders import GrantRecord
from hasys.lease.wire import Grant
from tests.proofs import proves
from tests.sim.grants.simulation import Components
from tests.sim.grants.state import Assign
from tests.sim.grants.tokens import TWO_NODE_PROFILES, FastTokenHolder, TwoNodeSimulation
from tests.sim.grants.two_node_scenarios import TwoNodeScenario
from tests.sim.grants.world import Violation
from tests.sim.seeds import assert_caught, seed_range

SEEDS_PER_PROFILE = 8
"""``make histories`` runs thirty times as many."""
MAX_MUTATION_SEEDS = 400
FIRST_SEEDS = {"starts-what-it-knew": 220}
"""The first seed for mutations that few histories expose."""


def run_seeds(simulation_class: type[TwoNodeSimulation], seeds: int, components: Components | None = None) -> None:
    for seed in range(seeds):
        simulation_class(seed, components).run()


@proves("S1a", "safe-7")
@pytest.mark.slow
@pytest.mark.parametrize("profile", TWO_NODE_PROFILES)
def test_group_is_never_active_twice_and_is_served_after_nodes_reconnect(profile: str) -> None:
    for seed in seed_range(SEEDS_PER_PROFILE):
        TwoNodeSimulation(seed, focus=profile).run()


# ---------------------------------------------------------------------- Scenarios of docs/guides/two-servers.md


@pytest.fixture(params=range(5))
def scenario(request: pytest.FixtureRequest) -> TwoNodeScenario:
    created = TwoNodeScenario(request.param)
    created.start()
    return created


@proves("safe-1")
def test_link_cut_stops_and_starts_nothing(scenario: TwoNodeScenario) -> None:
    scenario.cut_link()
    scenario.assert_stays_active("n1", 20.0)
    scenario.world.cuts.clear()
    scenario.assert_stays_active("n1", 5.0)


def test_failed_active_is_not_taken_over_and_serves_again_on_return(scenario: TwoNodeScenario) -> None:
    scenario.set_power("n1", on=False)
    scenario.assert_stays_active(None, 20.0)
    scenario.set_power("n1", on=True)
    assert scenario.active_after(2.0) == "n1"


def test_store_restart_on_surviving_node_stops_nothing(scenario: TwoNodeScenario) -> None:
    scenario.set_power("n2", on=False)
    scenario.restart_store("n1")
    scenario.assert_stays_active("n1", 20.0)


def test_frozen_node_resumes_serving_without_quorum(scenario: TwoNodeScenario) -> None:
    scenario.set_power("n2", on=False)
    guard = scenario.machines["n1"].guard
    assert guard is not None
    guard.freeze(5.0)
    assert scenario.active_after(2.0) is None
    assert scenario.active_after(6.0) == "n1"


# ---------------------------------------------------------------------- Mutations


class FreesOnExpiry(Grantor):
    """Frees a group when its grant expires, as in a cluster in which a majority of three renews leases."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.rules = replace(self.rules, freed_by=ReassignmentCondition.EXPIRY)


class AssumesUnreachableHasNoToken(Grantor):
    """Assumes that a guard that has not reported in this term holds nothing."""

    def _is_group_absent_on(self, node: str, group: str) -> bool:
        return self._guards[node].last is None or super()._is_group_absent_on(node, group)


class RemembersEarlierTerms(Grantor):
    """Keeps relying on what a guard reported to this store in an earlier term."""

    def start_term(self, proof: Any) -> None:
        reports = {node: guard.last for node, guard in self._guards.items()}
        super().start_term(proof)
        for node, last in reports.items():
            self._guards[node].last = last

    def step_down(self) -> None:
        self._proof = None


class IgnoresGrantsInFlight(Grantor):
    """Does not count a grant that is still in flight."""

    def _has_grant_ended(self, node: str, boot: str, group: str, record: GrantRecord, now: float) -> bool:
        return True


class ReportsTokenDroppedEarly(FastTokenHolder):
    """Reports a token as dropped before it has been removed from the disk."""

    def _drop_ungranted_tokens(self, grant: Grant) -> list[Effect]:
        effects = super()._drop_ungranted_tokens(grant)
        for effect in effects:
            if isinstance(effect, TokenDropped):
                self._tokens.owned.pop(effect.group, None)
        return effects


class StartsWithoutToken(FastTokenHolder):
    """Starts, while isolated, every group that its agent last knew as its own, with or without a token."""

    def self_renew(self, now: float) -> list[Effect]:
        if self.is_isolated(now):
            for group, plan in self.epochs.plans.items():
                self._tokens.owned.setdefault(group, plan.epoch)
        return super().self_renew(now)


class HidesHeldGroups(FastTokenHolder):
    """Does not report groups that are held, being fenced, or waiting with a token."""

    def make_keepalive(self, now: float, *args: Any) -> Any:
        message, stores = super().make_keepalive(now, *args)
        return replace(message, held=(), retained=()), stores


MUTATIONS: Mapping[str, tuple[Callable[..., Grantor], Callable[..., LeaseHolder]]] = {
    "frees-by-time": (FreesOnExpiry, FastTokenHolder),
    "takes-silence-for-absence": (AssumesUnreachableHasNoToken, FastTokenHolder),
    "says-gone-too-early": (Grantor, ReportsTokenDroppedEarly),
    "starts-what-it-knew": (Grantor, StartsWithoutToken),
    "hides-what-it-holds": (Grantor, HidesHeldGroups),
}


@proves("S1a", "safe-7")
@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_detected(mutation: str) -> None:
    grantor_class, holder_class = MUTATIONS[mutation]
    first_seed = FIRST_SEEDS.get(mutation, 0)
    assert_caught(
        lambda seed, components: TwoNodeSimulation(seed, components).run(),
        Components(grantor=grantor_class, holder=holder_class),
        Components(holder=FastTokenHolder),
        range(first_seed, first_seed + MAX_MUTATION_SEEDS),
        "S1a|two disks",
    )


class GrantInFlight(TwoNodeScenario):
    """The leader n1 assigns ``web`` to n2. The grant is delayed, and all later grants to n2 are lost.

    The move back to n1 must wait until n2 itself reports that it will not use the grant. n2 has the plan, and takes two
    seconds to stop a group that never ran.
    """

    grant_delayed = False

    def next_command(self, store: Any, group: str) -> Any:
        return None

    def stop_seconds(self) -> float:
        return 2.0

    def deliver(self, leader: str, grant: Grant) -> None:
        if grant.node == "n2" and self.grant_delayed:
            return
        if grant.node == "n2" and grant.groups:
            self.grant_delayed = True
            self.later(0.6, lambda: super(GrantInFlight, self).deliver(leader, grant))
        else:
            super().deliver(leader, grant)

    def run(self) -> None:
        self.world.at(1.9, self.stores["n1"].campaign)
        self.world.at(3.0, lambda: self.stores["n1"].propose(Assign("web", 0, "n2", True)))
        self.world.at(3.2, lambda: self.stores["n1"].propose(Assign("web", 1, "n1", False)))
        self.world.run(6.0)


class StaleReportScenario(TwoNodeScenario):
    """n2's guard reports to the leader n1 that it holds nothing, and then n2 becomes leader and assigns ``web`` to
    itself.

    n2's guard then freezes, and n1 leads again and moves ``web``. The report from two terms ago says nothing about n2's
    token.
    """

    def next_command(self, store: Any, group: str) -> Any:
        return None

    def run(self) -> None:
        self.world.at(1.9, self.stores["n1"].campaign)
        self.world.at(2.5, self.stores["n2"].campaign)
        self.world.at(3.0, lambda: self.stores["n2"].propose(Assign("web", 0, "n2", True)))
        self.world.run(3.6)
        assert self.disks == {"n1": {}, "n2": {"web": 1}}
        guard = self.machines["n2"].guard
        assert guard is not None
        guard.freeze(3.0)
        self.world.at(3.7, self.stores["n1"].campaign)
        self.world.at(4.0, lambda: self.stores["n1"].propose(Assign("web", 1, "n1", True)))
        self.world.run(6.5)
        assert self.world.active_node("web") is None
        self.world.run(9.0)
        assert self.world.active_node("web") == "n1"


def test_report_from_earlier_term_does_not_free_a_token() -> None:
    with pytest.raises(Violation, match="S1a"):
        run_seeds(StaleReportScenario, 10, Components(grantor=RemembersEarlierTerms, holder=FastTokenHolder))
    run_seeds(StaleReportScenario, 10)


def test_grant_in_flight_is_counted() -> None:
    components = Components(grantor=IgnoresGrantsInFlight, holder=FastTokenHolder)
    with pytest.raises(Violation, match="S1a"):
        run_seeds(GrantInFlight, 10, components)
    run_seeds(GrantInFlight, 10)
