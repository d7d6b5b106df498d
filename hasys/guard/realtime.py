"""Protect this process from delays with locked memory, real-time priority and no automatic garbage collection.

Each step may fail. Failures are shown in the status, because a guard that can be delayed may have to give up a lease.
"""

import gc
import os
from pathlib import Path

from hasys.linux import memory_lock
from hasys.model.coded_messages import concat, msg

PRIORITY = 40
"""The SCHED_FIFO priority (1 to 99): above ordinary processes and below the kernel's own threads (50)."""


def apply_realtime_protections() -> list[str]:
    """Lock this process in memory, give it real-time priority, and exempt it from the OOM killer.

    Automatic garbage collection is disabled too. Return a message for each protection that failed. Call this once,
    after all imports.
    """
    memory_lock.map_loaded_bytecode()  # After a crash, the next guard must load it before the lease expires.
    failures = []
    for step, consequence in (
        (memory_lock.lock, msg("guard.memory_not_locked", "memory not locked")),
        (_set_priority, msg("guard.no_realtime_priority", "no real-time priority")),
        (_disable_oom_kill, msg("guard.not_oom_exempt", "not exempt from the out-of-memory killer")),
    ):
        try:
            step()
        except OSError as e:
            failures.append(concat(consequence, ": ", e.strerror))
    gc.collect()
    gc.freeze()
    gc.disable()
    return failures


def _set_priority() -> None:
    os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(PRIORITY))


def _disable_oom_kill() -> None:
    Path("/proc/self/oom_score_adj").write_text("-1000")
