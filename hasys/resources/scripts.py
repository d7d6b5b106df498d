"""Runs a program to its end, within its time, and says how it ended."""

from __future__ import annotations

import contextlib
import os
import signal
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.resources import process
from hasys.resources.cgroup import Cgroup
from hasys.resources.process import CommandSpec, Process


@dataclass(frozen=True, slots=True)
class ScriptResult:
    """How it ended; ``code`` None: it did not end within its time and was killed."""

    code: int | None
    timeout: float

    @property
    def cause(self) -> str:
        """In words, for "start script ..."."""
        return f"did not end within {self.timeout:g} s" if self.code is None else process.describe_exit(self.code)


async def run(
    command: CommandSpec, cgroup: Cgroup, pipe: Path, timeout: float, *, keep_children: bool = False
) -> ScriptResult:
    """Run it in the cgroup with its output going to ``pipe``; ``keep_children``: what it leaves running stays, if it ended.

    Raises ``Permanent`` or ``Temporary`` when it cannot be started. Cancelled: it is killed.
    """
    child = await process.start(command, cgroup, pipe)
    try:
        with anyio.move_on_after(timeout) as scope:
            await child.wait()
    finally:
        if not child.exited or not keep_children:
            await _kill_script(child, cgroup)
    return ScriptResult(None if scope.cancelled_caught else child.code, timeout)


async def _kill_script(child: Process, cgroup: Cgroup) -> None:
    """Kill a script that was given up, and all that it started in its process group and cgroup."""
    with anyio.CancelScope(shield=True):
        with contextlib.suppress(ProcessLookupError):
            if not child.exited:  # else the number may mean another group by now
                os.killpg(child.pid, signal.SIGKILL)
        await cgroup.destroy()
        await child.wait()
