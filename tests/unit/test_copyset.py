"""Which copies of a group's directories count, and who may change that."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hasys.model.copyset import (
    Add,
    Begin,
    Change,
    CopySet,
    Drop,
    Notes,
    Report,
    Settle,
    alone,
    changed,
    formed,
    told,
    told_apart,
)  # fmt: skip
from hasys.model.errors import Refused

SET = CopySet({"n1": "a", "n2": "b"}, writer="n1", epoch=4, begun=7, generation=9, line="old")


def _after(change: Change, record: CopySet = SET, node: str = "n1", epoch: int = 4) -> CopySet:
    return changed(record, change, node, epoch, record.generation)


def test_each_change_raises_the_generation_and_a_late_one_is_refused() -> None:
    after = _after(Add("n3", "c"))
    assert (after.generation, set(after.members)) == (10, {"n1", "n2", "n3"})
    with pytest.raises(Refused, match="generation 10, not 9"):
        changed(after, Drop(("n2",)), "n1", 4, 9)


def test_settling_changes_nothing_but_makes_earlier_requests_harmless() -> None:
    assert _after(Settle()) == replace(SET, generation=10)


def test_only_who_began_last_changes_the_set() -> None:
    for node, epoch in (("n2", 4), ("n1", 3)):
        with pytest.raises(Refused, match="n1 does"):
            _after(Settle(), node=node, epoch=epoch)


def test_the_writer_cannot_leave_the_set() -> None:
    with pytest.raises(Refused, match="n1 writes"):
        _after(Drop(("n1",)))


def test_a_whole_copy_may_begin_and_the_line_goes_on() -> None:
    after = _after(Begin("b", "new"), node="n2", epoch=5)
    assert (after.writer, after.epoch, after.begun, after.line) == ("n2", 5, 10, "old")


@pytest.mark.parametrize(("node", "life"), [("n2", "after a reboot"), ("n3", "c"), ("n2", "")])
def test_a_copy_that_may_lack_something_does_not_begin(node: str, life: str) -> None:
    with pytest.raises(Refused, match="may lack confirmed changes"):
        _after(Begin(life, "new"), node=node, epoch=5)


def test_a_rebooted_copy_begins_when_it_is_permitted_on_a_new_line_if_a_whole_one_was_silent() -> None:
    for lives, line in (({"n2": "later"}, "new"), ({"n1": "later", "n2": "later"}, "old")):
        after = _after(Begin("later", "new"), SET.permitting("n2", lives), "n2", 5)
        assert (after.line, after.members["n2"], after.permitted) == (line, "later", "")


def test_nobody_outside_the_set_is_permitted_to_begin() -> None:
    with pytest.raises(Refused, match="n1, n2 have them"):
        SET.permitting("n3", {"n3": "c"})


def test_an_operator_may_let_any_copy_count_on_a_new_line() -> None:
    after = _after(Begin("c", "new"), SET.forcing("n3"), "n3", 5)
    assert (set(after.members), after.line) == ({"n3"}, "new")


def test_a_begin_on_an_oath_draws_a_new_line() -> None:
    assert _after(Begin("b", "new", on_oath=True), node="n2", epoch=5).line == "new"


def test_what_was_decided_alone_is_reported_and_outruns_what_the_store_did_late() -> None:
    here = alone(SET, Drop(("n2",)), "n1", 4)
    store = _after(Add("n3", "c"))  # asked for before the majority was lost
    after = changed(store, Report(here, SET.begun), "n1", 4, here.generation)
    assert set(after.members) == {"n1"}
    assert after.generation > here.generation > store.generation


def test_two_that_went_on_apart_are_not_merged() -> None:
    here = alone(SET, Drop(("n2",)), "n1", 4)
    other = _after(Begin("b", "new", on_oath=True), node="n2", epoch=5)
    with pytest.raises(Refused, match="say whose copy counts"):
        changed(other, Report(here, SET.begun), "n1", 4, here.generation)


KEPT = replace(SET, kept=True)


def test_of_two_nodes_nobody_else_begins_before_the_writer_gave_the_set_back() -> None:
    with pytest.raises(Refused, match="n1 may have gone on alone"):
        _after(Begin("b", "new", keeps=True), KEPT, "n2", 5)
    here = alone(KEPT, Drop(("n2",)), "n1", 4)
    given = changed(KEPT, KEPT.returned(Notes("d", here)), "n1", 0, 0)
    assert (set(given.members), given.kept) == ({"n1"}, False)
    with pytest.raises(Refused, match="may lack"):
        _after(Begin("b", "new", keeps=True), given, "n2", 5)
    assert _after(Begin("b", "new"), changed(KEPT, KEPT.returned(None), "n1", 0, 0), "n2", 5).writer == "n2"


def test_a_late_word_that_the_set_is_given_back_does_not_take_it_from_who_has_begun_again() -> None:
    late, again = KEPT.returned(Notes("d", KEPT)), _after(Begin("a", "new", keeps=True), KEPT, "n1", 6)
    with pytest.raises(Refused, match="nothing to give back"):
        changed(again, late, "n1", 0, 0)


def test_without_a_store_only_who_wrote_last_begins_also_after_a_reboot() -> None:
    after = alone(KEPT, Begin("rebooted", "new", keeps=True), "n1", 6)
    assert (after.members["n1"], after.line, after.kept) == ("rebooted", "new", True)
    for record, node in ((KEPT, "n2"), (SET, "n1")):
        with pytest.raises(Refused, match="when both nodes see each other"):
            alone(record, Begin("b", "new", keeps=True), node, 6)


def test_a_lost_record_is_formed_from_the_newest_notes_above_everything_that_was_noted() -> None:
    older, newer = Notes("d", SET, floor=30), Notes("d", replace(SET, members={"n1": "a"}, generation=12))
    after = formed({"n1": newer, "n2": older, "n3": None})
    assert set(after.members) == {"n1"}
    assert after.generation == 31


def test_the_first_copy_counts_only_where_none_has_notes() -> None:
    assert formed({"n1": Notes("d", SET), "n2": None}, first="n2").members == SET.members
    first = formed({"n1": None, "n2": None}, first="n2")
    assert _after(Begin("b", "new"), first, "n2", 1).members == {"n2": "b"}
    with pytest.raises(Refused, match="firstCopy"):
        formed({"n1": None, "n2": None})


def test_notes_of_two_histories_need_an_operator() -> None:
    other = replace(SET, line="other")
    with pytest.raises(Refused, match="apart from each other"):
        formed({"n1": Notes("d", SET), "n2": Notes("d", other)})


def test_notes_of_who_went_on_alone_and_died_are_newer_than_the_record() -> None:
    here = alone(SET, Drop(("n2",)), "n1", 4)
    after = told(SET, [Notes("d", SET), Notes("d", here)])
    assert (set(after.members), after.generation) == ({"n1"}, here.generation + 1)
    assert told(after, [Notes("d", SET), Notes("d", here)]) == after


def test_notes_of_who_went_on_alone_do_not_undo_another_writer() -> None:
    here = alone(SET, Drop(("n2",)), "n1", 4)
    with pytest.raises(Refused, match="n2 began to write while n1 went on alone"):
        told(_after(Begin("b", "new"), node="n2", epoch=5), [Notes("d", here)])


def test_an_operators_choice_outlives_the_notes_of_who_went_on_alone() -> None:
    here = alone(SET, Drop(("n2",)), "n1", 4)
    chosen = SET.forcing("n2")
    assert told(chosen, [Notes("d", here)]) is chosen
    with pytest.raises(Refused, match="went on alone"):
        told(_after(Begin("b", "new"), chosen, "n2", 5), [Notes("d", here)])


def test_of_two_that_went_on_apart_who_has_the_group_counts() -> None:
    mine = alone(SET, Drop(("n2",)), "n1", 4)
    theirs = alone(alone(SET, Begin("b", "new", on_oath=True), "n2", 5), Drop(("n1",)), "n2", 5)
    assert theirs.line != mine.line
    with pytest.raises(Refused, match="n1 has the group now"):
        changed(SET, Report(theirs, SET.begun), "n2", 5, 0, assigned="n1")
    after = changed(SET, Report(mine, SET.begun), "n1", 4, 0, assigned="n1")
    assert set(after.members) == {"n1"}
    lost = Notes("d", theirs, since=SET.generation)
    assert lost.newest(after) is after
    assert not lost.is_fit("n2", "b", after)


def test_while_nobody_writes_the_notes_say_who_went_on_and_the_last_writer_goes_first() -> None:
    mine = Notes("d", alone(SET, Drop(("n2",)), "n1", 4), since=SET.generation)
    theirs = alone(SET, Begin("b", "new", on_oath=True), "n2", 5)
    theirs = Notes("d", alone(theirs, Drop(("n1",)), "n2", 5), since=SET.generation)
    assert told_apart(SET, [Notes("d", SET)]) is SET
    assert told_apart(SET, [Notes("d", SET), theirs]).writer == "n2"
    assert told_apart(SET, [mine, theirs]).writer == "n1"


def test_who_was_given_the_group_by_the_disk_that_decides_stays_on_the_line() -> None:
    with pytest.raises(Refused, match="n2 did not write last"):
        alone(replace(SET, kept=True), Begin("b", "new"), "n2", 5)
    assert alone(replace(SET, kept=True), Begin("b", "new", won=True), "n2", 5).line == "old"


def test_a_leftover_first_copy_does_not_override_the_only_replica_that_was_used_since_the_deletion() -> None:
    unchanged = Notes("d", SET, released=True)
    notes = {"n1": unchanged, "n2": replace(unchanged, modified=True)}
    with pytest.raises(Refused, match="only the files on n2 changed"):
        formed(notes, first="n1")
    assert set(formed(notes, first="n2").members) == {"n2"}
