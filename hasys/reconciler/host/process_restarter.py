"""Restart one of the hasys processes on this node at an operator's request."""

import contextlib
import os
import signal
from collections.abc import Callable
from pathlib import Path

from hasys.guard import agent_restart
from hasys.linux import syscalls
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.role_lock import ProcessIdentity, RoleLock
from hasys.util.waiting import Attempts

POLL_SECONDS = 0.05
"""The interval between checks for the new process."""
KILL_GRACE_SECONDS = 5.0
"""The time between SIGTERM and SIGKILL. Operators typically restart a process because it hangs."""
RESTART_TIMEOUT_SECONDS = 30.0
"""The time within which a new process must have taken over the role."""


class ProcessRestarter:
    """Restarts hasys processes by role. Tests replace ``send``, which signals a process if it is still alive."""

    def __init__(self, run_dir: Path, send: Callable[[ProcessIdentity, signal.Signals], None] | None = None) -> None:
        self._run_dir = run_dir
        self._send = send or _send_signal

    def pid_of(self, role: str) -> int:
        """Return the PID of the process that has the role, or 0 if there is none."""
        process = RoleLock(self._run_dir, role).recorded_holder()
        return process.pid if process else 0

    async def restart(self, role: str) -> str:
        """Stop the process that has the role, wait for its supervisor to replace it, and describe the outcome.

        When the agent restarts itself, the next agent reports the outcome. Raises ``Refused`` with the reason for a
        failure.
        """
        lock = RoleLock(self._run_dir, role)
        old = lock.recorded_holder()
        if old is None:
            raise Refused(msg("agent.process_not_running", "no {process} is running on this node", process=role))
        if not self._is_supervised():
            raise Refused(
                msg(
                    "agent.process_unsupervised",
                    "cannot restart the {process}: it is not supervised by systemd or 'hasys node run'",
                    process=role,
                )
            )
        if role == "agent":
            agent_restart.announce(self._run_dir)
        self._send(old, signal.SIGTERM)
        async for elapsed in Attempts(RESTART_TIMEOUT_SECONDS, POLL_SECONDS):
            current = lock.recorded_holder()
            if current == old and elapsed >= KILL_GRACE_SECONDS:
                self._send(old, signal.SIGKILL)
            elif current is not None and current != old:
                return msg(
                    "agent.process_replaced",
                    "pid {old_pid} exited and was replaced by pid {new_pid}",
                    old_pid=old.pid,
                    new_pid=current.pid,
                )
        raise Refused(
            msg(
                "agent.process_not_replaced",
                "pid {pid} was stopped, but no new {process} started within {seconds:g} s",
                pid=old.pid,
                process=role,
                seconds=RESTART_TIMEOUT_SECONDS,
            )
        )

    def _is_supervised(self) -> bool:
        by_systemd = "INVOCATION_ID" in os.environ
        return by_systemd or RoleLock(self._run_dir, "supervisor").recorded_holder() is not None


def _send_signal(process: ProcessIdentity, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        descriptor = syscalls.pidfd_open(process.pid)
        try:
            if process.alive:  # Otherwise the PID has been reused.
                syscalls.pidfd_send_signal(descriptor, number)
        finally:
            os.close(descriptor)
