"""Protect this process from delays with locked memory, real-time priority and no automatic garbage collection.

Each step may fail. Failures are shown in the status, because a guard that can be delayed may have to give up a lease.
The docstring of each step is its failure message.
"""

from __future__ import annotations

import gc
import os
from pathlib import Path

from hasys.linux import memory_lock

PRIORITY = 40
"""The SCHED_FIFO priority (1 to 99): above ordinary processes and below the kernel's own threads (50)."""


def harden() -> list[str]:
    """Apply every protection, and return a message for each one that failed. Call this once, after all imports."""
    failures = []
    for step in (_lock_memory, _set_priority, _disable_oom_kill):
        try:
            step()
        except OSError as e:
            failures.append(f"{step.__doc__}: {e.strerror}")
    gc.collect()
    gc.freeze()
    gc.disable()
    return failures


def _lock_memory() -> None:
    """memory not locked"""
    memory_lock.lock()


def _set_priority() -> None:
    """no real-time priority"""
    os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(PRIORITY))


def _disable_oom_kill() -> None:
    """not exempt from the out-of-memory killer"""
    Path("/proc/self/oom_score_adj").write_text("-1000")
