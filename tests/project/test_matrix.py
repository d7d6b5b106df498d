"""Check that the failover matrix is complete and claims no more than its tests demonstrate."""

import re

import pytest

from tests.e2e.matrix.__main__ import select_tests
from tests.e2e.matrix.table import Row, matrix_rows

ROWS = matrix_rows()


def test_every_row_is_listed_in_order() -> None:
    assert [row.id for row in ROWS if row.id.startswith("row-")] == [f"row-{number}" for number in range(1, 41)]


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.id)
def test_row_is_proven_or_states_what_is_missing(row: Row) -> None:
    assert re.fullmatch(r"proven|(partly|not yet)(: .+)?", row.state)
    assert row.tests or row.state.startswith("not yet")


def test_row_number_in_test_name_matches_proven_row() -> None:
    mismatches = [
        (row.id, test)
        for row in ROWS
        for _, test in row.tests
        if (match := re.match(r"test_row_(\d+)_", test)) and f"row-{int(match[1])}" != row.id
    ]
    assert mismatches == []


def test_matrix_selection_lists_each_test_once() -> None:
    selected = select_tests()
    assert len(selected) == len(set(selected)) > 60
