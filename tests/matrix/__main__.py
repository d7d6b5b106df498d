"""Run every test that a row of docs/matrix.md rests on: ``python -m tests.matrix [pytest's options]``."""

from __future__ import annotations

import sys

import pytest

from tests.matrix.table import matrix_rows


def select_tests() -> list[str]:
    """What to hand to pytest, each test once. Those in guests are left out: make vm-test."""
    proofs = (proof for row in matrix_rows() for proof in row.tests if not proof.file.startswith("tests/vm/"))
    return list(dict.fromkeys(proof.node_id() for proof in proofs))


if __name__ == "__main__":
    raise SystemExit(pytest.main(["-q", *sys.argv[1:], *select_tests()]))
