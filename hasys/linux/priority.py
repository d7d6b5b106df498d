"""The scheduling priority of the processes that run consensus and grant leases."""

import contextlib
import os
from pathlib import Path

NICE = -10
"""Leases and heartbeats are due within milliseconds and are cheap, so they run before ordinary work where permitted."""


def raise_priority() -> None:
    """Raise the scheduling priority, if that is permitted.

    With the autogroups of ``sched(7)``, a nice value counts only within a session, and the session's own value counts
    between sessions. A process that leads its own session sets both.
    """
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    if os.getsid(0) == os.getpid():
        with contextlib.suppress(OSError):  # autogroups are disabled, or this is not permitted
            Path("/proc/self/autogroup").write_text(str(NICE))
