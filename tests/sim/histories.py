"""Histories by their seeds: how many a test plays, and which one catches a broken rule."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable
from typing import TypeVar

from tests.sim.grants.world import Violation

SEED_MULTIPLIER = int(os.environ.get("HASYS_TIMES") or 1)
VariantT = TypeVar("VariantT")


def seed_range(count: int) -> range:
    """The seeds of a test that wants ``count`` histories; ``make histories`` asks for more of each."""
    return range(count * SEED_MULTIPLIER)


def assert_caught(
    run: Callable[[int, VariantT], object],
    mutated: VariantT,
    correct: VariantT,
    seeds: Iterable[int],
    match: str = "",
    failure: type[Exception] = Violation,
) -> None:
    """One of the histories finds the broken rule, as what ``match`` says, and nothing wrong with the right one."""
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
