"""Check that a fence empties a cgroup with stopped, forking and threaded processes.

``python -m tests.support.cgroup_kill [ROOT]`` runs the check in a hierarchy, by default the one that hasys uses.
"""

import contextlib
import ctypes
import os
import platform
import signal
import sys
import threading
import time
from pathlib import Path

from hasys.linux import cgroup

LIFETIME_SECONDS = 60.0
"""The time after which the processes exit by themselves, so that a failed check leaves none running."""
_SYS_EXIT = {"x86_64": 60, "aarch64": 93}


def check_kill(path: Path) -> int:
    """Fill a new cgroup, kill it as the guard does, and return the number of calls that this took."""
    (path / "below").mkdir(parents=True)
    reader, writer = os.pipe()
    children = [
        _start(path, writer, "stop"),
        _start(path / "below", writer, "hop"),
        _start(path, writer, "hop"),
        _start(path, writer, "thread"),
    ]
    os.close(writer)
    try:
        for _ in children:
            assert os.read(reader, 1)
        assert cgroup.is_populated(path)
        calls, deadline = 0, time.monotonic() + LIFETIME_SECONDS / 2
        while cgroup.has_live_processes(path):
            assert time.monotonic() < deadline, "processes survive"
            cgroup.kill(path)
            calls += 1
            time.sleep(0.05)
        os.set_blocking(reader, False)
        assert os.read(reader, 1) == b"", "a process still has the pipe open"
        return calls
    finally:
        os.close(reader)
        for pid in children:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
        cgroup.remove(path)


def _start(path: Path, ready: int, behavior: str) -> int:
    """Start a process that stops itself, loses its main thread, or keeps moving to a new PID and session."""
    if pid := os.fork():
        return pid
    with contextlib.suppress(BaseException):
        (path / "cgroup.procs").write_text("0")
        if behavior == "thread":
            threading.Thread(target=time.sleep, args=(LIFETIME_SECONDS,)).start()
        os.write(ready, b"+")
        if behavior == "thread":
            ctypes.CDLL(None).syscall(_SYS_EXIT[platform.machine()], 0)
        deadline = time.monotonic() + LIFETIME_SECONDS
        if behavior == "stop":
            os.kill(os.getpid(), signal.SIGSTOP)
        while time.monotonic() < deadline and not os.fork():
            os.setsid()
    os._exit(0)


if __name__ == "__main__":
    root = Path(sys.argv[1]) if sys.argv[1:] else cgroup.mount_point()
    assert root is not None
    print(root, "calls:", [check_kill(root / "hasys.kill-check") for _ in range(10)])
