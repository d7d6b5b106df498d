"""Announce a planned restart of the agent to the guard, which then waits longer for the next agent.

On a busy machine, a restart can take longer than the grace period that is meant for a failed agent. The announcement is
a file, so that an older guard ignores it and a restarted guard still sees it. A stop is announced likewise.
"""

import math
import time
from contextlib import suppress
from pathlib import Path

from hasys.util.files import replace_file

GRACE_SECONDS = 60.0
"""The time from an announcement within which the next agent must connect."""
_FILE_NAME, _STOP_FILE_NAME = "agent.restart", "agent.stop"


def announce(run_dir: Path) -> None:
    """Announce that the agent is about to be restarted. If that fails, the usual grace period applies."""
    with suppress(OSError):
        (run_dir / _FILE_NAME).write_text(repr(time.monotonic()))


def announced_at(run_dir: Path) -> float:
    """Return the time of the last announcement on the machine's monotonic clock, or minus infinity."""
    return _read_time(run_dir / _FILE_NAME)


def announce_stop(run_dir: Path) -> None:
    """Announce that the agent was stopped so that the guard fences all groups, even if no other node can take them.

    This lasts until another agent connects. May raise ``OSError``.
    """
    replace_file(run_dir / _STOP_FILE_NAME, repr(time.monotonic()).encode(), durable=False)


def stop_announced_at(run_dir: Path) -> float:
    """Return the time of the last :func:`announce_stop`, or minus infinity."""
    return _read_time(run_dir / _STOP_FILE_NAME)


def _read_time(path: Path) -> float:
    try:
        return float(path.read_bytes())
    except OSError, ValueError:
        return -math.inf
