"""Test the whole store in simulated histories: the invariants hold, seeds replay exactly, and failures shrink."""

import pytest

from tests.sim.seeds import seed_range
from tests.sim.store.mutations import MUTATIONS
from tests.sim.store.runner import HistoryStats, find_failure, run_plan, shrink
from tests.sim.store.schedule import STEP_KINDS, generate_plan

SEED_COUNT = 2
"""``make histories`` runs thirty times as many, and ``make sim`` runs for a given time."""


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_invariants_hold_in_random_histories_and_healed_cluster_converges() -> None:
    total = HistoryStats()
    for seed in seed_range(SEED_COUNT):
        total += run_plan(generate_plan(seed))
    assert total.acknowledged > 400
    assert total.reads > 20
    assert total.elections > 20
    assert total.crashes > 20
    assert total.compactions > 4
    assert total.handovers > 4
    assert total.resumed + total.relists > 4


def test_seed_replays_exactly() -> None:
    plan = generate_plan(3, 10.0)
    stats = [run_plan(plan) for _ in range(2)]
    assert stats[0] == stats[1]
    mutated = MUTATIONS["acknowledge before disk"].components
    failures = [find_failure(generate_plan(0, 20.0), mutated, trace=True) for _ in range(2)]
    assert failures[0] is not None
    assert failures[1] is not None
    assert failures[0].world.trace == failures[1].world.trace
    assert str(failures[0]) == str(failures[1])


def test_failing_history_shrinks_to_the_relevant_steps() -> None:
    mutated = MUTATIONS["snapshot without fsync"].components
    failure = next(f for seed in range(20) if (f := find_failure(generate_plan(seed, 20.0), mutated)) is not None)
    minimal = shrink(failure, mutated, tries=60)
    assert minimal.signature() == failure.signature()
    assert len(minimal.plan.steps) <= 3
    assert minimal.world.trace


def test_every_step_kind_is_generated() -> None:
    generated = {step.kind for seed in range(60) for step in generate_plan(seed).steps}
    assert generated == STEP_KINDS.keys()
