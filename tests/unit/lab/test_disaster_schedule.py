"""Tests for the schedule generator of ``make disasters``."""

from tests.e2e.randomized.disasters.schedule import (
    FIRST_ACTION_WEIGHTS,
    LATER_ACTION_WEIGHTS,
    PRIMARY_SITE_MEMBERS,
    REMOTE_NODE,
    generate_schedule,
)


def test_schedule_is_deterministic_and_covers_every_action() -> None:
    assert [generate_schedule(n) for n in range(50)] == [generate_schedule(n) for n in range(50)]
    rounds = [generate_schedule(n) for n in range(500)]
    kinds = {name for name, _ in (*FIRST_ACTION_WEIGHTS, *LATER_ACTION_WEIGHTS)} | {"all back"}
    assert {act.kind for acts in rounds for act in acts} == kinds


def test_last_step_restores_everything_in_random_order() -> None:
    last_steps = [generate_schedule(n)[-1] for n in range(200)]
    assert {frozenset(act.machines) for act in last_steps} == {frozenset((*PRIMARY_SITE_MEMBERS, REMOTE_NODE, "line"))}
    assert len({act.machines for act in last_steps}) > 50
