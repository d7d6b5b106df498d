"""Test that a user's program on a mount that hangs does not stop the event loop which starts it."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.lab

_SCRIPT = """
import os, subprocess, sys
import anyio
from hasys.resources import disk_threads, fence_agent
from hasys.resources.ocf_promotable import mysql, redis
from hasys.util import commands

directory, call = sys.argv[1:]
program, device = f"{directory}/program", os.open("/dev/fuse", os.O_RDWR)
options = f"fd={device},rootmode=40000,user_id=0,group_id=0"
subprocess.run(["mount", "-it", "fuse", "-o", options, "nas", directory], pass_fds=[device], check=True)
disk_threads.CANCEL_GRACE_SECONDS = 0.0

async def main():
    with anyio.move_on_after(0.5):
        await eval(call)
    print("alive", flush=True)
    os._exit(0)

anyio.run(main)
"""
_CALLS = {
    "fence agent": "fence_agent.run_agent(program, {}, 60)",
    "Redis client": "redis.query({'client_bin': program, 'config': '/dev/null'}, 'ping', timeout=60)",
    "MySQL client": "mysql.Client({'client_binary': program})._query('localhost', '', [])",
    "thread": "anyio.to_thread.run_sync(lambda: commands.run([program], timeout=60), abandon_on_cancel=True)",
}


@pytest.mark.parametrize("caller", _CALLS)
def test_event_loop_keeps_running(tmp_path: Path, caller: str) -> None:
    # Nothing serves the mount. The end of the PID namespace kills whatever waits for it.
    unshare = ["unshare", "--mount", "--pid", "--mount-proc", "--kill-child"]
    result = subprocess.run(
        [*unshare, sys.executable, "-c", _SCRIPT, tmp_path, _CALLS[caller]], capture_output=True, text=True, timeout=60
    )
    assert result.stdout == "alive\n", result.stderr
