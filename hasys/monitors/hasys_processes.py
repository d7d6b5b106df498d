"""Check and describe the hasys processes on this node.

The check runs in the agent, so the agent itself is known to be alive.
"""

import os
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import Check, CheckResult, combine_errors
from hasys.util.role_lock import RoleLock
from hasys.v1 import monitors_pb2 as mpb

_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


class StoreAndGuardCheck(Check):
    """Checks that this node's store and guard respond."""

    def __init__(self, spec: mpb.HasysMonitor, agent: AgentState) -> None:
        self._names = [mpb.HasysMonitor.Process.Name(process) for process in spec.processes if process]
        self._agent = agent

    async def run(self) -> CheckResult:
        errors = await self._agent.check_own_processes()
        return combine_errors(mpb.All, {name: errors.get(name, "") for name in self._names or errors})


def list_own_processes(run_dir: Path, roles: Sequence[str]) -> Iterator[mpb.OwnProcess]:
    """Yield the status of this node's hasys processes.

    A process that is not running has pid 0. The supervisor is included only if it is running.
    """
    now = time.clock_gettime(time.CLOCK_BOOTTIME)
    for role in ("supervisor", *roles):
        lock = RoleLock(run_dir, role).read_record()
        if lock is None or not lock.process.alive:
            if role != "supervisor":
                yield mpb.OwnProcess(role=role)
            continue
        process = mpb.OwnProcess(role=role, pid=lock.process.pid, restarts=max(0, lock.starts - 1))
        process.uptime.CopyFrom(duration(max(0, round(now - lock.process.start_time / _TICKS_PER_SECOND))))
        process.memory = _resident_bytes(lock.process.pid)
        yield process


def _resident_bytes(pid: int) -> int:
    """Return the resident memory of a process, or 0 if the process has exited."""
    try:
        return int(Path(f"/proc/{pid}/statm").read_bytes().split()[1]) * _PAGE_BYTES
    except OSError, IndexError:
        return 0
