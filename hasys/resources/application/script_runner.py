"""Run a script to completion in a cgroup, with a timeout."""

import contextlib
import os
import signal
from pathlib import Path

import anyio

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.resources.application import process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.process import CommandSpec, Process
from hasys.resources.deadline import Deadline


@value_class
class ScriptResult:
    """The outcome of a script. ``code`` is None if the script timed out and was killed."""

    code: int | None
    timeout: float

    @property
    def cause(self) -> str:
        """A description of how the script ended."""
        return (
            msg("application.script_timeout", "timed out after {seconds:g} s", seconds=self.timeout)
            if self.code is None
            else process.describe_exit(self.code)
        )

    def describe(self, detail: str) -> str:
        """Return :attr:`cause`, followed by ``detail`` from the script's output if that is not empty."""
        return self.cause + (": " + detail if detail else "")


async def run(
    command: CommandSpec, cgroup: Cgroup, pipe: Path, timeout: float | Deadline, *, keep_children: bool = False
) -> ScriptResult:
    """Run the command in ``cgroup`` with its output going to ``pipe``.

    If ``keep_children`` is true and the script exits by itself, the processes that it leaves behind keep running.
    Cancellation kills the script. Raise ``PermanentError`` or ``TemporaryError`` if it cannot be started.
    """
    child = await process.start(command, cgroup, pipe)
    deadline = timeout if isinstance(timeout, Deadline) else Deadline(timeout)
    try:
        with deadline.scope() as scope:
            await child.wait()
    finally:
        if not child.exited or not keep_children:
            await _kill_script(child, cgroup)
    return ScriptResult(None if scope.cancelled_caught else child.code, deadline.timeout)


async def _kill_script(child: Process, cgroup: Cgroup) -> None:
    """Kill a script and everything that it started in its process group and cgroup."""
    with anyio.CancelScope(shield=True):
        with contextlib.suppress(ProcessLookupError):
            if not child.exited:  # Otherwise the process group ID may have been reused.
                os.killpg(child.pid, signal.SIGKILL)
        await cgroup.destroy()
        await child.wait()
