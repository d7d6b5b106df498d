"""Test the order of the steps of an adoption under every kind of interruption."""

import random

import pytest

from hasys.model.adoption import AdoptionPhase, AdoptionProgress
from tests.proofs import proves

P = AdoptionPhase
NODES = ("n1", "n2", "n3")
MANAGER_AFTER = {P.PAUSING: "paused", P.STOPPING: "off", P.STARTING: "paused", P.RESUMING: "active"}


def begin(holders: str = "n1") -> AdoptionProgress:
    return AdoptionProgress(P.PAUSING, dict.fromkeys(NODES), frozenset(holders.split()))


def complete_phase(progress: AdoptionProgress) -> AdoptionProgress:
    for node in NODES:
        progress = progress.with_step_completed(node, progress.phase)
    return progress.advanced(())


def test_standbys_stop_first_and_resume_last() -> None:
    stopping = complete_phase(complete_phase(begin()))
    assert [node for node in NODES if stopping.is_turn_of(node, ())] == ["n2", "n3"]
    assert stopping.with_step_completed("n2", P.STOPPING).is_turn_of("n1", {"n3"})
    resuming = complete_phase(complete_phase(complete_phase(stopping).reversed(NODES, ["n2"])))
    assert [node for node in NODES if resuming.is_turn_of(node, ())] == ["n2"]


def test_takeover_never_continues_without_a_node() -> None:
    progress = begin().with_step_completed("n1", P.PAUSING).with_step_completed("n2", P.PAUSING)
    assert progress.advanced({"n3"}) == progress


def test_report_of_another_step_is_ignored() -> None:
    assert begin().with_step_completed("n1", P.STOPPING) == begin()


@proves("J10")
@pytest.mark.parametrize("seed", range(300))
def test_every_history_ends_with_exactly_one_manager(seed: int) -> None:
    """Nodes fail steps, are lost and return in random order. hasys never holds the service beside an active manager."""
    rng = random.Random(seed)
    progress, lost = begin(rng.choice(["n1", "n1 n2"])), set()
    manager, is_held = dict.fromkeys(NODES, "active"), dict.fromkeys(NODES, False)
    for tick in range(400):
        is_calm, node = tick >= 200, rng.choice(NODES)
        if is_calm or rng.random() < 0.03:
            lost = set() if is_calm else lost ^ {node}
        if progress.phase is P.ADOPTED and not is_calm and rng.random() < 0.2:
            progress = progress.reversed(NODES, [node])
        elif progress.can_abort and not is_calm and rng.random() < 0.03:
            progress = progress.aborted()
        elif node not in lost and (step := progress.next_step(node)) and progress.is_turn_of(node, lost):
            manager[node] = MANAGER_AFTER.get(step, manager[node])
            is_held[node] = step is P.TAKING_OVER or (is_held[node] and step is not P.DETACHING)
            if is_calm or rng.random() < 0.8:  # Otherwise the agent was killed before it reported.
                progress = progress.with_step_completed(node, step).advanced(lost)
        else:
            progress = progress.advanced(lost)
        is_lease_gone = progress.phase in (P.RESUMING, P.REVERTED)  # The group is unassigned then.
        assert is_lease_gone or not (any(is_held.values()) and "active" in manager.values())
    outcome = progress.phase, set(manager.values()), set(is_held.values())
    assert outcome in ((P.ADOPTED, {"off"}, {True}), (P.REVERTED, {"active"}, {False}))
