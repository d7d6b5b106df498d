"""Parse the tables in matrix.md and features.md of docs/development, and find the tests marked with each row's ID."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from tests import ROOT
from tests.proofs import Proof, proofs

DOCS = ROOT / "docs/development"
_EXAMPLE = re.compile(r"\]\(\.\./\.\./examples/([\w.-]+)\)")


@dataclass(frozen=True)
class Row:
    """One table row, which describes a fault or a feature."""

    id: str
    """The ID as it appears in test marks, such as ``row-4``, ``arbiter-3`` or ``A14``."""
    tests: tuple[Proof, ...]
    state: str
    example: str = ""
    """The name of a file in examples/, or empty if the row has no example."""


def matrix_rows() -> list[Row]:
    """Return the rows of the failover matrix in page order."""
    proven = proofs()
    return [
        Row(id := f"row-{cells[0]}" if cells[0].isdecimal() else cells[0], tuple(proven.get(id, ())), cells[-1])
        for cells in _table_cells("matrix.md", r"\| (\d|\w+-\d)")
    ]


def feature_rows() -> list[Row]:
    """Return the rows of the feature table in page order."""
    proven = proofs()
    return [
        Row(cells[0], tuple(proven.get(cells[0], ())), cells[-1], "".join(_EXAMPLE.findall(cells[2])))
        for cells in _table_cells("features.md", r"\| [A-Z]\d")
    ]


def _table_cells(page: str, row_pattern: str) -> Iterator[list[str]]:
    for line in (DOCS / page).read_text("utf-8").splitlines():
        if re.match(row_pattern, line):
            yield [cell.strip() for cell in line.strip("|").split("|")]
