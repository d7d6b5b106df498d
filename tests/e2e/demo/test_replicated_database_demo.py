"""Test the newcomer's path through replicated PostgreSQL, from ``hasys new`` to counting the surviving rows."""

import re
import subprocess

import pytest

from hasys.lab.cluster import hasys_command
from hasys.lab.database import version
from hasys.lab.lab import missing
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240), proves("J4")]


@pytest.mark.deep
@pytest.mark.skipif(bool(missing()) or not version(), reason="needs root and PostgreSQL")
def test_data_demo_loses_no_acknowledged_row_when_primary_loses_power():
    result = subprocess.run([*hasys_command(), "demo", "--data"], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert re.search(r"n1 lost power, n2 took over", result.stdout)
    assert re.search(r"(\d{3,}) rows were acknowledged, and none is missing", result.stdout)
