"""Test the checker: breaking any rule of the store must lead to a violation within a few random histories."""

from functools import cache

import pytest

from tests.sim.seeds import assert_caught
from tests.sim.store.mutations import MUTATIONS
from tests.sim.store.runner import HistoryFailed, run_plan
from tests.sim.store.schedule import generate_plan
from tests.sim.store.world import Components

MAX_SEEDS = 200
HISTORY_SECONDS = 30.0


@cache
def run_cached(seed: int, step_kinds: tuple[str, ...], components: Components) -> None:
    """Run a history only once. One seed often detects several mutations, and its unmutated run is the same for all."""
    run_plan(generate_plan(seed, HISTORY_SECONDS, step_kinds), components)


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", MUTATIONS)
def test_mutation_is_detected(name: str) -> None:
    mutation = MUTATIONS[name]
    assert_caught(
        lambda seed, components: run_cached(seed, mutation.step_kinds, components),
        mutation.components,
        Components(),
        range(mutation.first_seed, mutation.first_seed + MAX_SEEDS),
        rf"^seed \d+: \w+: (?:{mutation.caught_by})",
        HistoryFailed,
    )
