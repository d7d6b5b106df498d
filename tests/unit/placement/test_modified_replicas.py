"""A replica that other programs changed is not promoted, and the notes of a deleted group do not overrule the user."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from hasys.model.copyset import CopySet, Notes
from hasys.model.records import Assignment, GroupRecord
from hasys.model.view import Copied, Group, Operation, OperationType
from hasys.placement import directories
from tests.unit.placement.test_directories import BOOT, SET, WHOLE, decided, group, view

CLEAN = Copied(f"{BOOT}.8", Notes(copies=SET, line="line"))
DOUBTFUL = Copied(f"{BOOT}.9", Notes(copies=SET))
MODIFIED = Copied(f"{BOOT}.9", Notes(copies=SET, modified=True))


def after(made: Group) -> CopySet:
    return decided(made).groups["shop"].directories


@pytest.mark.parametrize("copies", [SET, replace(SET, kept=True), replace(SET, permitted="n1")])
def test_the_untouched_replica_is_promoted_in_place_of_the_modified_last_writer(copies: CopySet) -> None:
    made = group(copies, {"n1": MODIFIED, "n2": CLEAN})
    assert "was modified" in directories.why_not("n1", made, view(made))
    assert (after(made).permitted, after(made).lossy) == ("n2", False)


def test_if_every_replica_is_modified_only_a_user_can_choose_one() -> None:
    told = {"n1": MODIFIED, "n2": MODIFIED}
    assert not after(group(SET, told)).permitted
    chosen = group(SET.forcing("n2"), told)
    assert not directories.why_not("n2", chosen, view(chosen))
    assert after(chosen).permitted == "n2"


def test_a_stopped_group_can_be_forced_only_if_no_node_could_start_it() -> None:
    stopped = GroupRecord(Assignment("", 2, stopped=True), directories=SET)
    force = Operation("f", OperationType.FAILOVER, "shop", "n1", accept_loss=True)
    refused = decided(group(told={"n1": MODIFIED, "n2": Copied(WHOLE["n2"])}, record=stopped), force)
    assert "hasys start shop" in refused.operations["f"].message
    forced = decided(group(told={"n1": MODIFIED, "n2": MODIFIED}, record=stopped), force).groups["shop"]
    assert forced.assignment.node == "n1"
    assert forced.directories.is_chosen("n1")


def test_a_report_from_before_the_resync_does_not_count_once_the_set_has_accepted_the_replica() -> None:
    made = group(SET, {"n1": Copied(WHOLE["n1"]), "n2": replace(MODIFIED, life=WHOLE["n2"])})
    assert not directories.why_not("n2", made, view(made))


def test_a_doubtful_replica_is_the_last_resort_and_starts_a_new_line() -> None:
    assert after(group(SET, {"n1": DOUBTFUL, "n2": CLEAN})).permitted == "n2"
    last = after(group(SET, {"n1": DOUBTFUL, "n2": MODIFIED}))
    assert (last.permitted, last.lossy) == ("n1", True)


def created_again(first: str, modified: str = "", copies: CopySet = SET, **notes: Any) -> Group:
    """Return a new group on the directories of one that was deleted."""
    left = Notes(copies=copies, **{"released": True, **notes})
    told = {node: Copied(f"{BOOT}.9", replace(left, modified=node in modified)) for node in WHOLE}
    return group(told=told, record=GroupRecord(), first_copy=first)


@pytest.mark.parametrize(
    ("first", "modified", "members"),
    [("n2", "n2", ["n2"]), ("n2", "", ["n2"]), ("n2", "n1 n2", ["n2"]), ("", "n1", ["n1"]), ("", "", ["n1", "n2"])],
)
def test_a_group_that_is_created_again_starts_on_the_files_that_the_user_means(
    first: str, modified: str, members: list[str]
) -> None:
    formed = after(created_again(first, modified))
    assert sorted(formed.members) == members
    assert formed.generation > SET.generation
    assert bool(formed.line) == (len(members) == 2), "a new line makes the other node quarantine its files"


@pytest.mark.parametrize(
    ("made", "why"),
    [
        (created_again("", "n2"), "the files on n2 changed after the group was deleted"),
        (created_again("n2", copies=replace(SET, members={"n1": "x"})), "only n1 had all changes"),
    ],
)
def test_a_group_that_is_created_again_waits_if_the_choice_is_unclear(made: Group, why: str) -> None:
    assert not after(made).members
    assert why in directories.why_not("n1", made, view(made))


def test_first_copy_does_not_count_when_only_the_store_was_lost() -> None:
    assert after(created_again("n2", released=False, line="line")).members == SET.members
