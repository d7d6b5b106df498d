"""Helpers for seeded simulations: choose how many seeds a test runs, and find a seed that detects a mutation."""

import os
import re
from collections.abc import Callable, Iterable

from tests.sim.grants.world import Violation

SEED_MULTIPLIER = int(os.environ.get("HASYS_TIMES") or 1)


def seed_range(count: int) -> range:
    """Return the seeds for a test that needs ``count`` histories. ``make histories`` multiplies the count."""
    return range(count * SEED_MULTIPLIER)


def assert_caught[VariantT](
    run: Callable[[int, VariantT], object],
    mutated: VariantT,
    correct: VariantT,
    seeds: Iterable[int],
    match: str = "",
    failure: type[Exception] = Violation,
) -> None:
    """Assert that some seed fails with the ``mutated`` variant and that the same seed passes with the ``correct`` one.

    The message of the failure must match the regular expression ``match``.
    """
    seed, message = _first_failure(lambda seed: run(seed, mutated), seeds, failure)
    assert re.search(match, message), f"seed {seed}: {message}"
    run(seed, correct)


def _first_failure(run: Callable[[int], object], seeds: Iterable[int], failure: type[Exception]) -> tuple[int, str]:
    for seed in seeds:
        try:
            run(seed)
        except failure as error:
            return seed, str(error)
    raise AssertionError(f"not caught in {seeds}")
