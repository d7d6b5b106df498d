"""Test what n1 does when it meets a generation that n2 has started without it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.config import NodeConfig
from hasys.store.log.membership import Membership
from hasys.store.raft import awaited_survivor_file
from hasys.store.raft.competing_survivors import CompetingSurvivors, first_term_after
from hasys.v1.raft_pb2 import Hello
from tests.support.store.backups import config

__all__ = ["config"]

OWN_TERM, OTHER_TERM = first_term_after(7, 0), first_term_after(7, 1)


@pytest.fixture
def state(config: NodeConfig) -> Any:
    others = frozenset({"n2"})
    membership = Membership(config.members, others, 9, 2, OWN_TERM, others)
    return SimpleNamespace(name="n1", now=0.0, term=OWN_TERM + 1, is_leader=True, membership=membership)


@pytest.fixture
def survivors(state: Any) -> CompetingSurvivors:
    elections: Any = SimpleNamespace(has_live_leader=lambda: state.is_leader)
    return CompetingSurvivors(state, elections, 15.0)


def meet(survivors: CompetingSurvivors, number: int = 2) -> bool:
    return survivors.on_survivor("n2", Hello(number=number, survivor_term=OTHER_TERM), is_past_grace=True)


def test_only_an_earlier_generation_yields_to_a_survivor(state: Any, survivors: CompetingSurvivors) -> None:
    state.membership = state.membership.with_learner_promoted("n2")
    assert [meet(survivors, number) for number in (1, 2, 3)] == [False, False, True]
    assert not survivors.awaited


def test_learner_changes_sides_only_after_its_survivor_has_gone(state: Any, survivors: CompetingSurvivors) -> None:
    state.membership = replace(state.membership, learners={"n1", "n2"}, left_behind={"n1", "n2"})
    assert not meet(survivors)
    state.is_leader = False
    assert meet(survivors)


@pytest.mark.parametrize("number", [1, 2, 3])
def test_idle_survivor_waits_until_the_other_has_joined(state: Any, survivors: CompetingSurvivors, number: int) -> None:
    assert not meet(survivors, number)
    assert (survivors.present, survivors.awaited) == ("n2", "n2")
    state.now = 3600.0
    assert (survivors.present, survivors.awaited, survivors.may_compete("n2")) == ("", "n2", True)
    survivors.on_message("n2")
    assert (survivors.awaited, survivors.may_compete("n2")) == ("", False)


@pytest.mark.parametrize(("reports", "awaited"), [([True, False], ""), ([False, True], "n2")])
def test_only_groups_from_before_the_meeting_count(
    survivors: CompetingSurvivors, reports: list[bool], awaited: str
) -> None:
    meet(survivors)
    for is_holding in reports:
        assert survivors.admit_guard("n1", OWN_TERM, is_holding=is_holding, has_joined=True)
    assert survivors.awaited == awaited


def test_guard_of_the_other_survivor_is_answered_only_after_it_has_yielded(survivors: CompetingSurvivors) -> None:
    terms = 0, 7, OWN_TERM + 1, OTHER_TERM + 1
    admitted = [survivors.admit_guard("n2", term, is_holding=True, has_joined=False) for term in terms]
    assert admitted == [True, True, True, False]
    assert survivors.admit_guard("n2", OTHER_TERM + 1, is_holding=False, has_joined=True)
    assert survivors.find_term_above(OTHER_TERM + 1) > OTHER_TERM + 1
    assert not survivors.find_term_above(OWN_TERM + 5), "a deposed leader must not disturb its successor"


def test_saved_wait_ends_with_its_generation(tmp_path: Path) -> None:
    awaited_survivor_file.write(tmp_path, 9, "n2")
    assert [awaited_survivor_file.read(tmp_path, generation_id) for generation_id in (9, 11)] == ["n2", ""]


@pytest.mark.parametrize(("is_holding", "awaited"), [(True, ""), (False, "n2")])
def test_restored_wait_stops_no_running_group(survivors: CompetingSurvivors, is_holding: bool, awaited: str) -> None:
    survivors.restore("n2")
    survivors.admit_guard("n1", OWN_TERM, is_holding=is_holding, has_joined=True)
    assert (survivors.present, survivors.awaited) == ("", awaited)
