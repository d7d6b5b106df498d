"""Test the lease protocol with leader election through etcd: S1a, liveness, and the guarantees of leadership proofs."""

from collections.abc import Mapping

import pytest

from hasys.store.etcd.election import Election, ElectionTxn
from tests.proofs import proves
from tests.sim.grants.etcd import ETCD_PROFILES, EtcdSimulation, EtcdStore
from tests.sim.grants.simulation import Components
from tests.sim.seeds import assert_caught, seed_range

SEEDS_PER_PROFILE = 4
"""``make histories`` runs thirty times as many."""


@proves("S1a")
@pytest.mark.slow
@pytest.mark.parametrize("profile", ETCD_PROFILES)
def test_group_is_never_active_twice_and_is_served_after_faults_end(profile: str) -> None:
    for seed in seed_range(SEEDS_PER_PROFILE):
        EtcdSimulation(seed, focus=profile).run()


# ---------------------------------------------------------------- Mutations
class CountsFromResponse(Election):
    """Sets ``t_q`` to the time of etcd's response instead of the time of the request."""

    def on_success(self, now: float, txn: ElectionTxn, revision: int, *, marked: bool = True) -> None:
        super().on_success(now, txn, revision, marked=marked)
        if self._own_record is not None and txn.leader == self._own_record:
            self.t_q = now


class UnderestimatesEarlierProof(Election):
    """Assumes that the previous leader's proof is older by the minimum election timeout."""

    def _become_leader(self, claim: ElectionTxn, revision: int, silent_since: float) -> None:
        super()._become_leader(claim, revision, silent_since - self.timing.election_min)


class IgnoresMark(Election):
    """Treats a predecessor that proved its leadership by reads as if it had proved it by writes."""

    def on_success(self, now: float, txn: ElectionTxn, revision: int, *, marked: bool = True) -> None:
        super().on_success(now, txn, revision)


class GrantsBeforeCatchingUp(Election):
    """Issues grants from a state that lacks the decisions of the previous leader."""

    def has_proof(self, now: float, applied_revision: int) -> bool:
        return super().has_proof(now, 1 << 62)


class ResumesExpiredTerm(Election):
    """Continues a term after its proof has expired."""

    def has_proof(self, now: float, applied_revision: int) -> bool:
        lifetime = self.timing.ttl - self.timing.fence_budget
        return self._own_record is not None and applied_revision >= self._start_revision and now < self.t_q + lifetime

    def _expire_term(self, now: float) -> None:
        pass


MUTATIONS: Mapping[type[Election], tuple[str, int, str]] = {
    CountsFromResponse: ("everything", 31, "had proof of"),
    UnderestimatesEarlierProof: ("elections", 0, "had proof of"),
    IgnoresMark: ("full", 2, "had proof of"),
    GrantsBeforeCatchingUp: ("elections", 47, "there were more"),
    ResumesExpiredTerm: ("stalls", 0, "came back"),
}
"""For each mutation: a fault profile that exposes it quickly, the first seed, and the expected message."""


@proves("S1a")
@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_detected(mutation: type[Election]) -> None:
    profile, first_seed, message = MUTATIONS[mutation]

    def run(seed: int, leadership: type[Election]) -> None:
        store = type("Broken", (EtcdStore,), {"leadership_class": leadership})
        EtcdSimulation(seed, Components(store=store), profile).run()

    assert_caught(run, mutation, Election, range(first_seed, first_seed + 100), message)
