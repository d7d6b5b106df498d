"""Tests for the fault schedule generator of ``make chaos`` and for its model of when a damaged cluster must serve."""

import pytest

from tests.e2e.randomized.storm.fault_state import FaultState
from tests.e2e.randomized.storm.schedule import generate_schedule


def test_schedule_is_deterministic_and_differs_between_seeds() -> None:
    assert [generate_schedule(n) for n in range(50)] == [generate_schedule(n) for n in range(50)]
    assert len({tuple(generate_schedule(n)) for n in range(200)}) > 150


def test_schedules_have_one_to_three_faults_and_cover_every_kind() -> None:
    rounds = [generate_schedule(n) for n in range(500)]
    assert {len(r) for r in rounds} == {1, 2, 3}
    assert len({s.kind for r in rounds for s in r}) == 14


@pytest.fixture
def damage() -> FaultState:
    return FaultState(("n1", "n2", "w"), ("n1", "n2"))


def test_undamaged_cluster_must_serve(damage: FaultState) -> None:
    assert damage.must_serve()


@pytest.mark.parametrize("lost", ["n1", "n2", "w"])
def test_two_of_three_nodes_must_serve_but_one_need_not(damage: FaultState, lost: str) -> None:
    damage.off = {lost}
    assert damage.must_serve()
    damage.impaired = {"n2"} - {lost} or {"n1"}
    assert not damage.must_serve()


def test_partitioned_nodes_must_serve_while_one_reaches_witness(damage: FaultState) -> None:
    damage.partitioned = {frozenset(("n1", "n2"))}
    assert damage.must_serve()
    damage.partitioned.add(frozenset(("n1", "w")))
    assert damage.must_serve()
    damage.partitioned.add(frozenset(("n2", "w")))
    assert not damage.must_serve()


def test_majority_unreachable_by_clients_need_not_serve(damage: FaultState) -> None:
    damage.unplugged = {("n1", "public"), ("n2", "public")}
    assert not damage.must_serve()
    damage.unplugged.remove(("n2", "public"))
    assert damage.must_serve()


def test_machines_without_common_network_cannot_reach_each_other(damage: FaultState) -> None:
    damage.unplugged = {("n1", "public"), ("n2", "heartbeat")}
    assert not damage.can_reach("n1", "n2")
    assert damage.can_reach("n1", "w")
