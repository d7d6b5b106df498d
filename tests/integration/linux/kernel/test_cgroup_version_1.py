"""Kill processes in a real version 1 hierarchy, which has neither ``cgroup.kill`` nor ``cgroup.events``."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

NOT_SUPPORTED = 77


def test_kill_ends_stopped_and_forking_processes(tmp_path: Path) -> None:
    mount = f'mount -t cgroup -o none,name=hasys-test none "$0" || exit {NOT_SUPPORTED}; exec "$@" "$0"'
    namespaces = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    command = [*namespaces, "sh", "-c", mount, str(tmp_path), sys.executable, "-m", "tests.support.cgroup_kill"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if result.returncode == NOT_SUPPORTED:
        pytest.skip("this kernel has no cgroup v1")
    assert result.returncode == 0, result.stderr
