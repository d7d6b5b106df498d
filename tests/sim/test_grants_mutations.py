"""Test the checker: breaking any rule of the lease protocol must lead to a reported violation."""

from functools import partial

import pytest

from tests.proofs import proves
from tests.sim.grants.mutations import MUTATIONS
from tests.sim.grants.scripts import SCRIPTS
from tests.sim.grants.simulation import Components, run_simulation
from tests.sim.grants.world import Violation
from tests.sim.seeds import assert_caught

RANDOMLY_DETECTED = {
    "counts-from-receipt": ("freezes", "S1a"),
    "ignores-age": ("freezes", "S1a"),
    "any-nonce": ("freezes", "S1a"),
    "older-grants": ("moves", "authority goes back"),
    "looks-afterwards": ("freezes", "S1a"),
    "creates-first": ("freezes", "S1a"),
    "mutes-never": ("freezes", "S1a"),
    "ignores-silence": ("moves", "S1a"),
    "forgets-own-grants": ("freezes", "S1a"),
    "short-count": ("freezes", "S1a"),
    "grants-before-its-term": ("elections", "S1a"),
    "grants-without-rounds": ("elections", "S1a"),
}
"""For each mutation, a fault profile that exposes it quickly and the invariant that it violates."""
MAX_MUTATION_SEEDS = 250
FIRST_SEEDS = {"looks-afterwards": 160, "ignores-silence": 125}
"""The first seed for mutations that few histories expose, which saves searching for them on every run."""


def run_scripts(mutation: str) -> None:
    for seed in range(10):
        SCRIPTS[mutation](seed, MUTATIONS[mutation]()).run()


@pytest.mark.deep
@proves("S1a")
@pytest.mark.slow
@pytest.mark.parametrize("mutation", RANDOMLY_DETECTED)
def test_mutation_is_detected_in_random_histories(mutation: str) -> None:
    profile, invariant = RANDOMLY_DETECTED[mutation]
    first_seed = FIRST_SEEDS.get(mutation, 0)
    assert_caught(
        partial(run_simulation, profile=profile),
        MUTATIONS[mutation](),
        Components(),
        range(first_seed, first_seed + MAX_MUTATION_SEEDS),
        invariant,
    )


@proves("S1a")
@pytest.mark.slow
@pytest.mark.parametrize("mutation", SCRIPTS)
def test_mutation_is_detected_in_its_scripted_history(mutation: str) -> None:
    with pytest.raises(Violation, match="S1a"):
        run_scripts(mutation)


def test_every_mutation_is_covered() -> None:
    assert MUTATIONS.keys() == RANDOMLY_DETECTED.keys() | SCRIPTS.keys()
