"""hasys's own processes on this node: one of them is restarted because an operator asks for it."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Callable
from pathlib import Path

import anyio

from hasys import syscalls
from hasys.model.errors import Refused
from hasys.processes import ProcessIdentity, RoleLock

POLL_SECONDS = 0.05
"""Seconds between looks for the new process."""
KILL_GRACE_SECONDS = 5.0
"""Seconds between SIGTERM and SIGKILL: a process that hangs is what people want to restart."""
RESTART_TIMEOUT_SECONDS = 30.0
"""Seconds until a new process must have the role."""


class ProcessRestarter:
    """``send`` signals a process, if it still lives; tests have another one."""

    def __init__(self, run_dir: Path, send: Callable[[ProcessIdentity, signal.Signals], None] | None = None) -> None:
        self._run_dir = run_dir
        self._send = send or _send_signal

    def pid_of(self, role: str) -> int:
        """Of the process that has the role; 0: none."""
        process = RoleLock(self._run_dir, role).recorded_holder()
        return process.pid if process else 0

    async def restart(self, role: str) -> str:
        """Stop the process; whoever started it starts it again. How it went; of our own role the next agent says it.
        Raises ``Refused`` with the reason."""
        lock = RoleLock(self._run_dir, role)
        old = lock.recorded_holder()
        if old is None:
            raise Refused(f"no {role} runs here")
        if not self._is_supervised():
            raise Refused(
                f"nothing would start the {role} again: neither systemd nor 'hasys node run' keeps it running"
            )
        self._send(old, signal.SIGTERM)
        with anyio.move_on_after(RESTART_TIMEOUT_SECONDS):
            kill_at = anyio.current_time() + KILL_GRACE_SECONDS
            while (current := lock.recorded_holder()) in (None, old):
                if current == old and anyio.current_time() >= kill_at:
                    self._send(old, signal.SIGKILL)
                await anyio.sleep(POLL_SECONDS)
            assert current is not None
            return f"pid {old.pid} ended, pid {current.pid} took over"
        raise Refused(f"pid {old.pid} was stopped, and no new {role} runs after {RESTART_TIMEOUT_SECONDS:g} s")

    def _is_supervised(self) -> bool:
        by_systemd = "INVOCATION_ID" in os.environ
        return by_systemd or RoleLock(self._run_dir, "supervisor").recorded_holder() is not None


def _send_signal(process: ProcessIdentity, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        descriptor = syscalls.pidfd_open(process.pid)
        try:
            if process.alive:  # else the pid is another's by now
                syscalls.pidfd_send_signal(descriptor, number)
        finally:
            os.close(descriptor)
