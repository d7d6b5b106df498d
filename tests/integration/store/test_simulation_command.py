"""Test the command of ``make sim``, which spreads the store's simulation over worker processes."""

import subprocess
import sys

from tests import ROOT


def test_workers_run_the_histories():
    command = [sys.executable, "-m", "tests.sim.store", "--histories", "2", "--seconds", "5"]
    assert "2 histories of 5 virtual seconds, 0 failed" in subprocess.check_output(command, cwd=ROOT, text=True)
