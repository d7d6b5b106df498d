"""Give the remaining processes of a program a chance to exit before they are killed.

The signal goes to processes whose parent is not in the cgroup, such as a daemon or the child of a shell that has
exited. Those are responsible for their own children. Children are signalled directly only if their parent ignores the
signal, as mysqld_safe does.
"""

import os
import signal
from contextlib import suppress
from typing import NamedTuple

from hasys.linux.procfs import read_value
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.deadline import Deadline
from hasys.util.waiting import Attempts

DEFAULT_STOP_SECONDS = 90.0
"""The time between a service's stop signal and SIGKILL when no setting specifies one. systemd allows the same."""
DEFAULT_GRACE_SECONDS = 10.0
"""The same for the processes that a finished command or a dead service has left behind."""


class _ProcessInfo(NamedTuple):
    parent: int
    accepts_signal: bool


async def signal_and_wait_for_exit(cgroup: Cgroup, signum: int, timeout: float | Deadline) -> bool:
    """Send the signal and wait for every process that does not ignore it. Return False on a timeout."""
    signalled = set[int]()
    deadline = timeout if isinstance(timeout, Deadline) else Deadline(timeout)
    async for _ in (attempts := Attempts(deadline.remaining, 0.05, first_interval=0.0005)):
        attempts.end_in(deadline.remaining)
        procs = _live_processes(cgroup, signum)
        if not any(proc.accepts_signal for proc in procs.values()):
            return True
        for pid, proc in procs.items():
            if pid not in signalled and not (proc.parent in procs and procs[proc.parent].accepts_signal):
                signalled.add(pid)
                with suppress(ProcessLookupError):
                    os.kill(pid, signum)
                    os.kill(pid, signal.SIGCONT)  # A stopped process would never handle the signal.
    return False


def _live_processes(cgroup: Cgroup, signum: int) -> dict[int, _ProcessInfo]:
    """Return the live processes of the cgroup, by PID."""
    procs = {}
    for pid in cgroup.pids():
        status = dict(line.partition(":\t")[::2] for line in read_value(f"/proc/{pid}/status").splitlines())
        if status.get("State", "Z")[0] not in "ZX":
            # A blocked signal is not ignored: MySQL, for example, receives it with sigwait(3).
            ignored = int(status["SigIgn"], 16) & ~int(status["SigBlk"], 16)
            procs[pid] = _ProcessInfo(int(status["PPid"]), not ignored >> (signum - 1) & 1)
    return procs
