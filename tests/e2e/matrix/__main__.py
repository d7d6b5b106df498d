"""Run every test that proves a row of docs/development/matrix.md: ``python -m tests.e2e.matrix [pytest options]``."""

import sys

import pytest

from tests.e2e.matrix.table import matrix_rows


def select_tests() -> list[str]:
    """Return the pytest arguments that select each test once. Tests in VMs are left to ``make vm-test``."""
    proofs = (proof for row in matrix_rows() for proof in row.tests if not proof.file.startswith("tests/e2e/vm/"))
    return list(dict.fromkeys(proof.node_id() for proof in proofs))


if __name__ == "__main__":
    raise SystemExit(pytest.main(["-q", *sys.argv[1:], *select_tests()]))
