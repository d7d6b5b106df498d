"""Test what n1 does when it meets a generation that n2 has started without it."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.config import NodeConfig
from hasys.lease.wire import KeepAlive
from hasys.store.log.membership import Membership
from hasys.store.raft import awaited_survivor_file
from hasys.store.raft.awaited_survivor_file import Wait
from hasys.store.raft.competing_survivors import CompetingSurvivors, first_term_after
from hasys.v1.raft_pb2 import Hello
from tests.support.store.backups import config

__all__ = ["config"]

OWN_TERM, OTHER_TERM = first_term_after(7, 0), first_term_after(7, 1)
N2, WEB = frozenset({"n2"}), frozenset({"web"})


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
    return survivors.on_other_generation("n2", Hello(number=number, survivor_term=OTHER_TERM), is_past_grace=True)


def report(survivors: CompetingSurvivors, node: str, term: int, *held: str, joined: bool, frozen: str = "") -> bool:
    """Return whether a keep-alive gets an answer."""
    groups = tuple((group, 1) for group in held)
    keepalive = KeepAlive("demo", node, "boot", 1, 1, (term, 1), 0.0, groups, frozen=(*frozen.split(),))
    return survivors.admit_guard(keepalive, has_joined=joined)


def test_only_an_earlier_generation_yields_to_a_survivor(state: Any, survivors: CompetingSurvivors) -> None:
    state.membership = state.membership.with_learner_promoted("n2")
    assert [meet(survivors, number) for number in (1, 2, 3)] == [False, False, True]
    assert survivors.wait == Wait()


def test_learner_changes_sides_only_after_its_survivor_has_gone(state: Any, survivors: CompetingSurvivors) -> None:
    state.membership = replace(state.membership, learners={"n1", "n2"}, left_behind=frozenset({"n1", "n2"}))
    assert not meet(survivors)
    state.is_leader = False
    assert meet(survivors)


@pytest.mark.parametrize("number", [1, 2, 3])
def test_idle_survivor_waits_until_the_other_has_joined(state: Any, survivors: CompetingSurvivors, number: int) -> None:
    assert not meet(survivors, number)
    assert (survivors.present, survivors.wait) == ("n2", Wait(N2))
    state.now = 3600.0
    assert (survivors.present, survivors.wait, survivors.may_compete("n2")) == ("", Wait(N2), True)
    survivors.on_message("n2")
    assert (survivors.wait, survivors.may_compete("n2")) == (Wait(), False)


@pytest.mark.parametrize("served_alone", [True, False])
def test_member_of_the_old_generation_competes_only_if_it_says_so(
    survivors: CompetingSurvivors, served_alone: bool
) -> None:
    """An earlier version never says so."""
    hello = Hello(number=1, served_alone=served_alone, data_time=77)
    assert not survivors.on_other_generation("n2", hello, is_past_grace=True)
    assert (survivors.wait, survivors.get_hello("n2").data_time) == ((Wait(N2), 77) if served_alone else (Wait(), 0))


def test_survivor_that_serves_one_group_starts_no_other(survivors: CompetingSurvivors) -> None:
    report(survivors, "n1", OWN_TERM, "web", joined=True)
    meet(survivors)
    assert report(survivors, "n1", OWN_TERM, "web", "db", joined=True)
    assert survivors.wait == Wait(N2, WEB)


def test_first_report_names_groups_from_before_the_meeting(survivors: CompetingSurvivors) -> None:
    meet(survivors)
    for held in (["web"], []):
        assert report(survivors, "n1", OWN_TERM, *held, joined=True)
    assert survivors.wait == Wait(N2, WEB)


@pytest.mark.parametrize(("held", "is_answered"), [([], True), (["address"], True), (["web"], False)])
def test_guard_that_serves_data_is_not_revoked_before_its_store_has_given_up(
    survivors: CompetingSurvivors, held: list[str], is_answered: bool
) -> None:
    survivors.has_data = WEB.__contains__
    assert report(survivors, "n2", 7, *held, joined=False) == is_answered
    assert survivors.wait == (Wait() if is_answered else Wait(N2))
    survivors.on_message("n2")  # The store of an earlier version gives its log up in any case.
    assert report(survivors, "n2", 7, *held, joined=True)
    assert survivors.wait == Wait()


def test_guard_of_the_other_survivor_is_answered_only_after_it_has_yielded(survivors: CompetingSurvivors) -> None:
    admitted = [report(survivors, "n2", term, "web", joined=False) for term in (OWN_TERM + 1, OTHER_TERM + 1)]
    assert admitted == [True, False]
    assert report(survivors, "n2", OTHER_TERM + 1, joined=True)
    assert survivors.find_term_above(OTHER_TERM + 1) > OTHER_TERM + 1
    assert not survivors.find_term_above(OWN_TERM + 5), "a deposed leader must not disturb its successor"


def test_wait_lasts_until_every_competitor_has_joined(state: Any, survivors: CompetingSurvivors) -> None:
    state.membership = replace(state.membership, left_behind=frozenset({"n2", "n3"}))
    for peer in ("n2", "n3"):
        survivors.on_other_generation(peer, Hello(served_alone=True), is_past_grace=True)
    survivors.on_message("n3")
    assert survivors.wait == Wait(N2)


@pytest.mark.parametrize("wait", [Wait(N2), Wait(N2, WEB)])
def test_saved_wait_ends_with_its_generation(tmp_path: Path, wait: Wait) -> None:
    awaited_survivor_file.write(tmp_path, 9, wait)
    saved = [awaited_survivor_file.read(tmp_path, generation_id) for generation_id in (9, 11)]
    assert saved == [(wait, bool(wait.groups)), (Wait(), False)]


def test_wait_of_an_earlier_version_is_continued(tmp_path: Path) -> None:
    (tmp_path / awaited_survivor_file.FILE_NAME).write_text("9 n2\n")
    assert awaited_survivor_file.read(tmp_path, 9) == (Wait(N2), False)


def test_restored_wait_stops_no_running_group_and_thaws_no_other(survivors: CompetingSurvivors) -> None:
    survivors.restore(Wait(N2), is_same_boot=True)
    report(survivors, "n1", OWN_TERM, "web", joined=True, frozen="db")
    assert (survivors.present, survivors.wait) == ("", Wait(N2, WEB))


@pytest.mark.parametrize("is_same_boot", [True, False])
def test_groups_from_before_a_reboot_start_only_while_the_other_is_away(
    survivors: CompetingSurvivors, is_same_boot: bool
) -> None:
    survivors.restore(Wait(N2, WEB), is_same_boot=is_same_boot)
    assert survivors.wait == Wait(N2, WEB)
    meet(survivors)
    assert survivors.wait == (Wait(N2, WEB) if is_same_boot else Wait(N2))
