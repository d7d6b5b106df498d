"""Test farms next to Mirror groups, with the real grantors and holders and all faults of Mirror groups.

A bucket must never be open on two nodes, and must soon be open on one.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

import pytest

from hasys.lease.arbiter_locks import ArbiterLocks
from hasys.lease.bucket_ownership import BucketTracker
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.timing import add_clock_drift_margin
from tests.proofs import proves
from tests.sim.grants.arbiter import FastArbiterHolder
from tests.sim.grants.farms import (
    MUTATIONS,
    AcceptsStaleGrants,
    ArbiterFarmSimulation,
    FarmSimulation,
    OutageMeter,
    TrustsReports,
    TrustsStaleKeepAlives,
    TwoNodeFarmSimulation,
    grantor_factory,
    holder_factory,
    run_simulation,
)
from tests.sim.grants.manual_farm import HIGH_BUCKETS, LOW_BUCKETS, ManualFarm
from tests.sim.grants.simulation import FAULT_PROFILES, TIMINGS, Components
from tests.sim.grants.tokens import TWO_NODE_PROFILES, token_components
from tests.sim.grants.world import Clock, Violation
from tests.sim.seeds import assert_caught, seed_range

pytestmark = proves("E1", "E2")


@pytest.mark.slow
@pytest.mark.parametrize("profile", FAULT_PROFILES)
def test_bucket_is_never_open_twice_and_all_clients_are_served_after_faults_end(profile: str) -> None:
    for seed in seed_range(4):
        FarmSimulation(seed, profile=profile).run()


@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_detected(mutation: str) -> None:
    assert_caught(
        lambda seed, make: run_simulation(seed, make), MUTATIONS[mutation], FarmSimulation, range(60), "E1|E2"
    )


@pytest.mark.slow
@pytest.mark.parametrize("profile", TWO_NODE_PROFILES)
def test_bucket_is_never_open_twice_on_two_nodes_without_witness(profile: str) -> None:
    for seed in seed_range(3):
        TwoNodeFarmSimulation(seed, focus=profile).run()


def test_freeing_buckets_by_timeout_is_unsafe_on_two_nodes() -> None:
    """An isolated node keeps serving indefinitely."""
    by_time = replace(token_components(), grantor=grantor_factory())
    assert_caught(
        lambda seed, components: TwoNodeFarmSimulation(seed, components).run(),
        by_time,
        token_components(),
        range(40),
        "E1",
    )


@proves("arbiter-11")
@pytest.mark.slow
def test_bucket_is_never_open_twice_with_arbiter_disk() -> None:
    for seed in seed_range(3):
        ArbiterFarmSimulation(seed, focus="takeovers").run()


class DeterministicPair(ArbiterFarmSimulation):
    """Two nodes with an arbiter disk. Only the phases of timers are random."""

    def configure(self) -> None:
        super().configure()
        self.lag_probability, self.freeze_probability, self.slow_disks = 0.0, 0.0, False

    def make_clock(self) -> Clock:
        return Clock(1.0, 0.0)

    def bucket_counts_after(self, seconds: float) -> dict[str, int]:
        """Run for ``seconds`` and return the number of buckets that each instance then serves."""
        self.world.run(self.world.now + seconds)
        return {group: buckets.bit_count() for group, buckets in self.world.served_buckets("web").items()}


@proves("arbiter-2", "L1")
def test_survivor_serves_all_clients_with_arbiter_until_peer_returns() -> None:
    pair = DeterministicPair(0)
    assert pair.bucket_counts_after(4.0) == {"web@n1": 128, "web@n2": 128}
    pair.set_power("n1", on=False)
    assert pair.bucket_counts_after(4.0) == {"web@n1": 0, "web@n2": 256}
    pair.set_power("n1", on=True)
    assert pair.bucket_counts_after(3.0) == {"web@n1": 128, "web@n2": 128}


def test_partitioned_node_takes_no_clients_from_live_peer() -> None:
    pair = DeterministicPair(1)
    pair.bucket_counts_after(4.0)
    pair.cut_link()
    for _ in range(50):
        assert pair.bucket_counts_after(0.2) == {"web@n1": 128, "web@n2": 128}


def test_taking_peer_clients_without_lock_is_detected() -> None:
    class Greedy(ArbiterLocks):
        def owns_whole_farm(self, farm: str, now: float) -> bool:
            return self.holder.is_isolated(now)

    pair = DeterministicPair(1, Components(holder=FastArbiterHolder, locks=Greedy))
    pair.bucket_counts_after(4.0)
    pair.cut_link()
    with pytest.raises(Violation, match="E1"):
        pair.bucket_counts_after(10.0)


# ---------------------------------------------------------------------- Single faults on a reliable network


class DeterministicFarm(FarmSimulation):
    """A farm of three nodes. Only the phases of timers are random."""

    def configure(self) -> None:
        super().configure()
        self.timing = TIMINGS["default"]
        self.nodes = self.voters = ("n1", "n2", "n3")
        self.weights = dict.fromkeys(self.nodes, 1)
        self.groups = ("db", "web@n1", "web@n2", "web@n3")
        self.lag_probability = self.freeze_probability = 0.0

    def make_clock(self) -> Clock:
        return Clock(1.0, 0.0)

    def start(self) -> OutageMeter:
        """Run until all three nodes serve, and return an outage meter."""
        self.world.run(3.0)
        assert sorted(buckets.bit_count() for buckets in self.world.served_buckets("web").values()) == [85, 85, 86]
        return OutageMeter(self)


def test_hole_1_isolated_node_is_fully_blocked_before_its_buckets_move() -> None:
    """Its open connections are blocked too, because the lease belongs to the address and buckets have none."""
    for seed in range(3):
        farm = DeterministicFarm(seed)
        outages = farm.start()
        n1_buckets = farm.world.served_buckets("web")["web@n1"]
        farm.world.cuts |= {pair for n in ("n2", "n3") for pair in ((n, "n1"), ("n1", n))}
        cut_at = farm.world.now
        while farm.world.active_node("web@n1"):
            outages.measure(0.01)
            assert not n1_buckets & (
                farm.world.served_buckets("web")["web@n2"] | farm.world.served_buckets("web")["web@n3"]
            )
        assert farm.world.now - cut_at <= farm.ttl
        outages.measure(1.0)
        served = farm.world.served_buckets("web")
        assert served["web@n2"] | served["web@n3"] == ALL_BUCKETS


@proves("L1")
def test_clients_of_dead_node_are_served_by_others_within_failover_bound() -> None:
    for seed in range(3):
        farm = DeterministicFarm(seed)
        outages = farm.start()
        # Its application stays healthy, so only this keeps its buckets from returning after the reboot.
        farm.weights["n2"] = 0
        farm.reboot("n2")
        assert outages.measure(2.5) <= add_clock_drift_margin(farm.ttl) + 0.1


def test_moved_bucket_is_unserved_for_less_than_100_ms() -> None:
    for seed in range(3):
        farm = DeterministicFarm(seed)
        outages = farm.start()
        farm.weights = {"n1": 1, "n2": 3, "n3": 0}
        assert outages.measure(1.0) < 0.1
        assert {node: buckets.bit_count() for node, buckets in farm.world.served_buckets("web").items()} == {
            "web@n1": 64,
            "web@n2": 192,
            "web@n3": 0,
        }


def test_guard_restarted_within_its_lease_keeps_its_clients() -> None:
    for seed in range(3):
        farm = DeterministicFarm(seed)
        outages = farm.start()
        served = farm.world.served_buckets("web")
        farm.machines["n1"].guard.stop()
        farm.world.at(farm.world.now + 0.1, lambda farm=farm: farm.start_guard("n1", wiped=False))
        for _ in range(10):
            assert outages.measure(0.1) < 0.01
            assert farm.world.served_buckets("web") == served, "no bucket went away and came back"


def test_hole_11_failed_application_refuses_no_client_and_costs_under_300_ms() -> None:
    for seed in range(3):
        farm = DeterministicFarm(seed)
        outages = farm.start()
        farm.set_application_health("n1", healthy=False)
        assert farm.world.served_buckets("web")["web@n1"] == 0, "without asking anybody"
        assert outages.measure(1.0) < 0.3
        assert farm.world.active_node("web@n1"), "open connections continue"
        farm.set_application_health("n1", healthy=True)
        outages.measure(1.0)
        assert farm.world.served_buckets("web")["web@n1"]


# ---------------------------------------------------------------------- Histories that need a specific order of events


def hole_4_late_report_restores_no_bucket(buckets: type[BucketTracker]) -> None:
    """n1's report is still its newest, but the bucket has since been granted to n2 and is now assigned to n1 again."""
    farm = buckets(0.0)
    for node in ("n1", "n2"):
        farm.on_keepalive(node, "b", 0, 0)
    farm.grant("n1", 1, LOW_BUCKETS, 10.0, 11.0)
    farm.grant("n2", 2, LOW_BUCKETS, 11.5, 12.5)
    farm.on_keepalive("n1", "b", 1, LOW_BUCKETS)
    if farm.grant("n1", 3, LOW_BUCKETS, 11.6, 12.6):
        raise Violation("E1: a report outweighs a grant")


def report_from_earlier_term_frees_nothing(make_grantor: Callable[..., Grantor]) -> None:
    """n1's report that nothing is open reaches the next leader after the previous leader has granted n1 all buckets."""
    farm = ManualFarm(make_grantor)
    farm.start_serving("n1", "n2", "n3")
    late = farm.nodes["n1"].make_keepalive(farm.now)
    farm.set_shares(n1=ALL_BUCKETS)
    farm.exchange("n1")
    assert farm.open_buckets()["n1"] == ALL_BUCKETS
    farm.change_leader()
    farm.set_shares(n2=ALL_BUCKETS)
    farm.exchange("n3", "n3")
    farm.receive_keepalive("n1", late)
    farm.exchange("n2", "n2", "n2")


def superseded_grant_opens_nothing(make_holder: Callable[..., LeaseHolder]) -> None:
    """The grant has the version that n1 knows. The application was healthy when it was issued, and is healthy again."""
    farm = ManualFarm(make_holder=make_holder, n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    late = farm.receive_keepalive("n1")
    farm.nodes["n1"].set_ready(ready=False)
    farm.exchange("n1", "n1")
    farm.nodes["n1"].set_ready()
    farm.set_shares(n2=ALL_BUCKETS)
    farm.exchange("n2")
    assert farm.open_buckets()["n2"] == ALL_BUCKETS
    farm.deliver(late)


SCRIPTED_HISTORIES: Mapping[str, tuple[Callable[[], None], Callable[[], None]]] = {
    "hole-4": (
        partial(hole_4_late_report_restores_no_bucket, BucketTracker),
        partial(hole_4_late_report_restores_no_bucket, TrustsReports),
    ),
    "earlier-term": (
        partial(report_from_earlier_term_frees_nothing, Grantor),
        partial(report_from_earlier_term_frees_nothing, TrustsStaleKeepAlives),
    ),
    "overtaken": (
        partial(superseded_grant_opens_nothing, LeaseHolder),
        partial(superseded_grant_opens_nothing, holder_factory(AcceptsStaleGrants)),
    ),
}


@pytest.mark.parametrize("history", SCRIPTED_HISTORIES)
def test_scripted_history_is_safe_only_with_its_rule(history: str) -> None:
    correct, mutated = SCRIPTED_HISTORIES[history]
    correct()
    with pytest.raises(Violation, match="E1"):
        mutated()


def test_hole_3_extending_address_lease_does_not_reopen_revoked_bucket() -> None:
    """A revoked bucket stays closed, however often the lease of its address is extended."""
    farm = ManualFarm(n1=ALL_BUCKETS)
    farm.start_serving("n1")
    farm.set_shares(n1=LOW_BUCKETS)
    farm.exchange("n1")
    farm.wait(2.0, "n1")
    assert farm.open_buckets()["n1"] == LOW_BUCKETS
