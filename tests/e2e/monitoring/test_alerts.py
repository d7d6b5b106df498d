"""Test the Prometheus alerting rules with ``promtool``, which ``make monitoring`` installs."""

import shutil
import subprocess

import pytest

from tests import ROOT


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs Prometheus: make monitoring")
def test_alerts_fire_on_faults_and_only_then() -> None:
    result = subprocess.run(
        ["promtool", "test", "rules", str(ROOT / "tests/e2e/monitoring/hasys.test.yaml")],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert result.returncode == 0, result.stdout + result.stderr
