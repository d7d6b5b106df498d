"""Test the scheduling priority of a store process."""

import os
import subprocess
import sys

from hasys.linux.priority import NICE

_SCRIPT = """
import asyncio, os
from types import SimpleNamespace
from hasys.config import LogConfig
from hasys.store import main
asyncio.run = lambda job: (job.close(), print(os.getpriority(os.PRIO_PROCESS, 0)))
main.run(SimpleNamespace(name="n1", log=LogConfig()))
"""


def test_store_raises_its_priority_if_permitted_and_runs_regardless() -> None:
    result = subprocess.run([sys.executable, "-c", _SCRIPT], capture_output=True, text=True, check=True)
    assert int(result.stdout) == (NICE if os.geteuid() == 0 else os.getpriority(os.PRIO_PROCESS, 0))
