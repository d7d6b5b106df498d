"""Run a few rounds of ``make disasters`` with fixed seeds (A25)."""

import sys
from collections.abc import Iterator

import pytest

from hasys.lab.lab import missing
from tests.e2e.randomized.disasters.environment import DisasterEnv, disaster_env
from tests.e2e.randomized.disasters.round import run_round
from tests.e2e.randomized.disasters.schedule import generate_schedule
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900), proves("A25")]


@pytest.fixture(scope="module")
def env() -> Iterator[DisasterEnv]:
    if reason := missing():
        pytest.skip(reason)
    with disaster_env() as environment:
        yield environment


@pytest.mark.usefixtures("two_may_run")  # Only after a false confirmation; the round checks other cases.
@pytest.mark.parametrize("seed", [3, 8])
def test_a25_one_site_serves_and_no_data_is_overwritten_after_disaster(env: DisasterEnv, seed: int) -> None:
    run_round(env, generate_schedule(seed), lambda line: print(line, file=sys.stderr))
