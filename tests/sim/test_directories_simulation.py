"""Random histories of replicated directories: the real writer, receiver and set of copies on disks that lose power."""

from __future__ import annotations

import random
from stat import S_IFDIR, S_IFREG

import pytest

from hasys.config import TAKING_OVER
from hasys.replication.changes import ROOT, Linked, Made
from hasys.replication.join import Join
from hasys.replication.messages import Listing, Step, ToReceiver, Wanted, Whole
from hasys.replication.outside import Mark, Record
from hasys.replication.places import Places
from hasys.replication.work import ALL
from tests.proofs import proves
from tests.sim.directories.broken import APART, RULES, SEEDS, TOLD
from tests.sim.directories.files import Disk, Objects
from tests.sim.directories.history import Violation
from tests.sim.directories.world import World, play
from tests.sim.histories import many


@proves("D2")
@pytest.mark.parametrize("first", range(3))
def test_nothing_confirmed_is_lost_and_all_copies_end_up_the_same(first: int) -> None:
    confirmed = sum(play(3 * seed + first).history.confirmations for seed in many(10))
    assert confirmed > 300


def test_a_hard_link_that_moved_into_a_directory_which_a_full_disk_refuses_stays_one_file(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert not _is_recreated_before_a_search()
    monkeypatch.setattr(Places, "doubt", lambda _: None)
    assert _is_recreated_before_a_search()


def _is_recreated_before_a_search() -> bool:
    """Run the first round of a resync in which the replica cannot create the directory with a file's second name.

    The replica may still have the file under an old name, so creating it again could split it into two files.
    """
    objects, sent = Objects(Disk(random.Random(1)), lambda _, then: then()), list[ToReceiver]()
    directory, file, newest = b"1" * 16, b"2" * 16, b"9" * 16
    objects.apply(Made(ROOT, b"directory", directory, S_IFDIR | 0o755, 0, 0, 1))
    objects.apply(Made(ROOT, b"first", file, S_IFREG | 0o644, 0, 0, 1))
    objects.apply(Linked(file, directory, b"second"))
    join = Join(objects, sent.append, set(), Mark(b"list", newest), [Record(ROOT)], newest)
    answered = 0
    for _ in range(100):
        join.step()
        asked = [message for message in sent if isinstance(message, Listing)]
        for question in asked[answered:]:
            if question.step == Step.CLEAR and answered:
                return any(isinstance(one, Whole) and one.present.id == file and one.missing for one in sent)
            if question.directory == directory:
                join.unable([Record(directory, count=ALL)], "no space left")
            join.answered(
                Wanted(question.directory, (b"directory", b"first") if question.directory == ROOT else (), ())
            )
            answered += 1
    raise AssertionError("the second round did not begin")


def test_copies_that_begin_with_the_same_backup_end_up_the_same() -> None:
    def restore(world: World) -> None:
        for node in world.nodes.values():
            node.disk.restore(mine=node.name == "n1")

    confirmed = sum(play(seed, 20, prepare=restore).history.confirmations for seed in many(5))
    assert confirmed > 100


@proves("D2", "arbiter-10", "alone-1")
@pytest.mark.parametrize("policy", TAKING_OVER)
def test_two_nodes_that_each_may_go_on_lose_nothing_or_keep_it_aside(policy: str) -> None:
    confirmed = sum(play(seed, count=2, policy=policy).history.confirmations for seed in many(5))
    assert confirmed > 150


@pytest.mark.parametrize("rule", APART)
def test_without_this_rule_two_nodes_lose_something(rule: str) -> None:
    policy, first, broken = APART[rule]
    with broken():
        assert any(_goes_wrong(seed, policy) for seed in range(first, first + 100))


@pytest.mark.deep
@pytest.mark.parametrize("rule", sorted(RULES.keys() - TOLD))
def test_without_this_rule_a_history_goes_wrong(rule: str) -> None:
    first = SEEDS.get(rule, 0)
    with RULES[rule]():
        assert any(_goes_wrong(seed) for seed in range(first, first + 100))


def _goes_wrong(seed: int, policy: str = "") -> bool:
    try:
        play(seed, count=2 if policy else 0, policy=policy)
    except Violation:
        return True
    return False
