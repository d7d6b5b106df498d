"""Test that a slot is shown as surviving only if every replica that can take over has a copy of it."""

import pytest

from hasys.api.schema.slot_survival import slot_survival
from hasys.cli.output.database_slots import describe_slots, slot_row
from hasys.v1 import api_pb2 as api
from tests.support.messages import english


def database(*standbys: tuple[bool, str | None]) -> api.DatabaseView:
    """Return a database with one slot. Each standby is given by whether it can take over, and its copy's problem."""
    view = api.DatabaseView(primary="n1")
    slots = view.replicas.add(node="n1").details.slots
    slots.add(name="hasys_member_n2", type="physical", member="n2")
    slots.add(name="hasys_archive", type="physical", archive=True)
    slots.add(name="reports", type="logical", database="shop", active=True, retained_bytes=2_000_000)
    for number, (can_take_over, problem) in enumerate(standbys, 2):
        replica = view.replicas.add(node=f"n{number}", can_take_over=can_take_over)
        if problem is not None:
            replica.details.slots.add(name="reports", problem=problem)
    return view


@pytest.mark.parametrize(
    ("standbys", "expected"),
    [
        ([(True, "")], ("n2", "yes", "")),
        ([(True, ""), (False, "no WAL")], ("n2", "yes", "n3: no WAL")),
        ([(True, ""), (True, "no WAL")], ("n2", "no", "n3: no WAL")),
        ([(True, None), (False, "")], ("n3", "no", english("slot_survival.no_copy", node="n2"))),
        ([(False, "")], ("n2", "no", english("slot_survival.no_successor"))),
    ],
)
def test_row_of_a_slot(standbys: list[tuple[bool, str | None]], expected: tuple[str, ...]) -> None:
    row = tuple(map(str, slot_row(slot_survival(database(*standbys))[0])))
    assert row == ("reports", "logical", "yes", "2 MB", *expected)


def test_summary_leaves_out_the_slots_of_hasys() -> None:
    expected = english("database_status.slots", name="db", count=1, total=1)
    assert list(describe_slots("db", database((True, "")))) == [expected]
    assert list(describe_slots("db", api.DatabaseView())) == []
