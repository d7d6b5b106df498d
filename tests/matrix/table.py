"""The tables of docs/matrix.md and docs/features.md, read back, with the tests that are marked with their ids."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.proofs import Proof, proofs

DOCS = Path(__file__).parents[2] / "docs"
_EXAMPLE = re.compile(r"\]\(\.\./examples/([\w.-]+)\)")


@dataclass(frozen=True)
class Row:
    """One line of a table: a fault, or a feature that a user gets."""

    id: str
    """As the marks on the tests have it: row-4, arbiter-3, A14."""
    tests: tuple[Proof, ...]
    state: str
    example: str = ""
    """File below examples/; empty: none."""


def matrix_rows() -> list[Row]:
    """Of the matrix, in the page's order."""
    proven = proofs()
    return [
        Row(id := f"row-{cells[0]}" if cells[0].isdecimal() else cells[0], tuple(proven.get(id, ())), cells[-1])
        for cells in _table_cells("matrix.md", r"\| (\d|\w+-\d)")
    ]


def feature_rows() -> list[Row]:
    """In the page's order."""
    proven = proofs()
    return [
        Row(cells[0], tuple(proven.get(cells[0], ())), cells[-1], "".join(_EXAMPLE.findall(cells[2])))
        for cells in _table_cells("features.md", r"\| [A-Z]\d")
    ]


def _table_cells(page: str, row_pattern: str) -> Iterator[list[str]]:
    for line in (DOCS / page).read_text("utf-8").splitlines():
        if re.match(row_pattern, line):
            yield [cell.strip() for cell in line.strip("|").split("|")]
