"""Run the commands of monitors in dedicated cgroups, so that they can always be killed.

The command of a check runs below the agent's cgroup. All its processes are killed when it exits or is cancelled. The
processes that a restart command starts belong to the group instead: they keep running, and the guard's plan lists them.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.application import process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.process import CommandSpec
from hasys.resources.driver import TemporaryError

MAX_OUTPUT_BYTES = 64 * 1024
"""How much of the end of a command's output is kept. It fits ``drbdsetup``'s report of a volume on many nodes."""
KILL_TIMEOUT_SECONDS = 1.0
"""How long to wait for a killed command. One that survives (on hung storage) is abandoned and reported."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The exit code and output of a finished command."""

    exit_code: int | None
    """The exit status, or the negated signal number."""
    output: str
    """The last :data:`MAX_OUTPUT_BYTES` of the output."""


class MonitorCommandRunner:
    """Runs the commands of one monitor, one at a time.

    With ``keep_processes``, the processes that a successful command leaves behind are not killed.
    """

    def __init__(self, cgroup: Cgroup, *, keep_processes: bool = False) -> None:
        self._cgroup = cgroup
        self._keep_processes = keep_processes

    async def run(
        self, argv: Sequence[str], *, user: str = "root", directory: str = "/", env: Mapping[str, str] | None = None
    ) -> CommandResult:
        """Run a command to completion. Cancellation kills the command and all its descendants.

        Raises ``HasysError`` if the command cannot be started.
        """
        if not self._keep_processes and self._cgroup.is_populated():
            self._cgroup.kill()
            raise HasysError(
                msg(
                    "check.previous_command_hung",
                    "{command}: the previous run is still hung and cannot be killed",
                    command=argv[0],
                )
            )
        read_fd, write_fd = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        output = bytearray()
        succeeded = False
        try:
            # The child reopens the pipe for both reading and writing, so it never dies of SIGPIPE.
            path = Path(f"/proc/self/fd/{write_fd}")
            child = await process.start(CommandSpec(tuple(argv), user, directory, env or {}), self._cgroup, path)
            try:
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(_collect_output, read_fd, output)
                    await child.wait()
                    tasks.cancel_scope.cancel()
                succeeded = child.code == 0
            finally:
                if not (self._keep_processes and succeeded):
                    await self._kill(child)
        finally:
            with contextlib.suppress(OSError):
                _read_output(read_fd, output)
            os.close(read_fd)
            os.close(write_fd)
        return CommandResult(child.code, output.decode("utf-8", "replace").replace("\0", ""))

    async def _kill(self, child: process.Process) -> None:
        """Kill the command and all its descendants."""
        child.signal(9)
        with anyio.move_on_after(KILL_TIMEOUT_SECONDS, shield=True), contextlib.suppress(TemporaryError):
            await self._cgroup.destroy(KILL_TIMEOUT_SECONDS)
            await child.wait()


async def _collect_output(read_fd: int, output: bytearray) -> None:
    while True:
        await anyio.wait_readable(read_fd)
        _read_output(read_fd, output)
        await anyio.sleep(0.02)  # throttle floods: the full pipe blocks the writer


def _read_output(read_fd: int, output: bytearray) -> None:
    """Append the data available in the pipe to ``output``, keeping only the last :data:`MAX_OUTPUT_BYTES`."""
    with contextlib.suppress(BlockingIOError):
        output += os.read(read_fd, 65536)
    del output[:-MAX_OUTPUT_BYTES]
