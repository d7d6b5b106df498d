"""Test that the random faults are severe enough to find a lost commit when a rule of the design is violated."""

import re
import subprocess
import sys

import pytest

from tests.integration.postgresql.kernel.environment import SKIP_REASON
from tests.integration.postgresql.kernel.random import RULE_VIOLATIONS

MINUTES = 4
MAX_FAULTS = 60
"""The number of faults within which the lost commit must be found."""


@pytest.mark.lab
@pytest.mark.long
@pytest.mark.timeout(MINUTES * 60 + 120)
@pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)
@pytest.mark.parametrize("rule", RULE_VIOLATIONS)
def test_random_faults_soon_find_a_lost_commit_when_a_rule_is_violated(rule: str) -> None:
    argv = [
        sys.executable,
        "-m",
        "tests.integration.postgresql.kernel.random",
        "--minutes",
        str(MINUTES),
        "--break",
        rule,
    ]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    match = re.search(r"^LOST after (\d+) faults", result.stdout, re.M)
    assert match, result.stdout[-2000:] + result.stderr[-2000:]
    assert int(match[1]) <= MAX_FAULTS
