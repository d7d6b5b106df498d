"""Tests for the start and stop order of a group's resources (B7), in hasys/placement/start_order.py."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.placement.start_order import Step, StepState, explain_wait, startable, stoppable_steps, topological_layers
from tests.proofs import proves
from tests.support.messages import english

pytestmark = proves("B7")


def step(name: str, progress: StepState = StepState.WAITING, after: str = "", tolerated: bool = False) -> Step:
    return Step(name, progress, frozenset(after.split()), tolerated)


def test_step_starts_only_when_all_dependencies_are_up() -> None:
    steps = [
        step("a", StepState.UP),
        step("b", StepState.BUSY),
        step("c", after="a"),
        step("d", after="a b"),
        step("e"),
    ]
    assert startable(steps) == ("c", "e")


@proves("B8")
def test_failed_step_blocks_dependents_unless_tolerated() -> None:
    assert startable([step("a", StepState.FAILED), step("b", after="a")]) == ()
    assert startable([step("a", StepState.FAILED, tolerated=True), step("b", after="a")]) == ("b",)


def test_unknown_dependency_blocks_nothing() -> None:
    assert startable([step("b", after="deleted")]) == ("b",)


def test_step_stops_when_no_dependent_is_left() -> None:
    steps = [step("a", StepState.UP), step("b", StepState.UP, after="a"), step("c", StepState.FAILED)]
    assert stoppable_steps(steps) == ("b", "c")
    assert stoppable_steps([steps[0], step("b", after="a")]) == ("a",)


def test_wait_reason_names_failed_dependency_first() -> None:
    steps = [step("a", StepState.FAILED), step("b", StepState.BUSY), step("c", after="a b"), step("d", after="b")]
    assert explain_wait("c", steps) == english("placement.step_dependency_failed", names="a")
    assert explain_wait("d", steps) == english("placement.step_waiting", names="b")
    assert explain_wait("b", steps) == ""


def test_cycle_error_names_its_steps() -> None:
    with pytest.raises(ValueError, match="cycle among a, b"):
        topological_layers([step("a", after="b"), step("b", after="a"), step("c")])


NAMES = "abcdefgh"
GRAPHS = st.builds(
    lambda arrows: [step(n, after=" ".join(b for b in NAMES[:i] if (b, n) in arrows)) for i, n in enumerate(NAMES)],
    st.sets(st.tuples(st.sampled_from(NAMES), st.sampled_from(NAMES))),
)


@given(GRAPHS)
def test_flow_starts_every_step_after_its_dependencies(steps: list[Step]) -> None:
    up: list[str] = []
    while len(up) < len(steps):
        ready = startable(
            [step(s.name, StepState.UP if s.name in up else s.progress, " ".join(s.after)) for s in steps]
        )
        assert ready
        assert all(s.after <= set(up) for s in steps if s.name in ready)
        up += ready
    assert {name for layer in topological_layers(steps) for name in layer} == set(up)
