"""Run every test that proves a row of docs/development/matrix.md: ``python -m tests.e2e.matrix [pytest options]``."""

import sys

import pytest

from tests.claims import claims_of
from tests.proofs import proofs


def select_tests() -> list[str]:
    """Return the pytest arguments that select each test once. Tests in VMs are left to ``make vm-test``."""
    tests = (test for id in claims_of("matrix") for test in proofs()[id] if not test.file.startswith("tests/e2e/vm/"))
    return list(dict.fromkeys(test.node_id() for test in tests))


if __name__ == "__main__":
    raise SystemExit(pytest.main(["-q", *sys.argv[1:], *select_tests()]))
