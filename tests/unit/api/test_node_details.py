"""Test how the API derives the state of a rolling run from the plan file and its lock."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from hasys.api.server.node_details import describe_rolling_run
from hasys.config.state.rolling_plan import PlanFile, RollingPlan

PLAN = RollingPlan(("patch",), None, ("n1",), done=("w",), node="n2", step="run", waiting="n2 is slow")
HOLD_LOCK = """
import pathlib, sys
from hasys.config.state.rolling_plan import PlanFile
with PlanFile(pathlib.Path(sys.argv[1])).lock():
    print(flush=True)
    sys.stdin.read()
"""


@pytest.mark.parametrize(
    ("changes", "state", "message"),
    [
        ({}, "Stopped", ""),
        ({"error": "failed"}, "Stopped", "failed"),
        ({"resumes_at_boot": True}, "Resuming", ""),
        ({"resumes_at_boot": True, "error": "failed"}, "Stopped", "failed"),
        ({"is_finished": True}, "Finished", ""),
    ],
)
def test_run_without_a_process(tmp_path: Path, changes: dict[str, Any], state: str, message: str) -> None:
    file = PlanFile(tmp_path)
    assert describe_rolling_run(file) is None
    file.save(replace(PLAN, **changes))
    view = describe_rolling_run(file)
    assert view is not None
    assert (view.state, view.message, view.node, list(view.done)) == (state, message, "n2", ["w"])


def test_run_is_running_while_another_process_holds_the_lock(tmp_path: Path) -> None:
    file = PlanFile(tmp_path)
    file.save(PLAN)
    command = [sys.executable, "-c", HOLD_LOCK, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        view = describe_rolling_run(file)
    assert view is not None
    assert (view.state, view.message) == ("Running", "n2 is slow")
    assert not file.is_locked()
