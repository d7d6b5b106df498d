"""Runs the programs of monitors: in cgroups of their own, and with an end.

What a look needs lives below the agent's cgroup and is killed when it has ended or was given up. What a restart command
starts belongs to the group: it stays, and the guard's plan names it.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.model.errors import HasysError
from hasys.resources import process
from hasys.resources.cgroup import Cgroup
from hasys.resources.port import TemporaryError
from hasys.resources.process import CommandSpec

MAX_OUTPUT_BYTES = 64 * 1024
"""Bytes kept of what a program prints: enough for what drbdsetup says of a volume on many nodes."""
KILL_TIMEOUT_SECONDS = 1.0
"""Seconds in which a killed program should be gone; one that is not (hung storage) is left behind and named."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """A command that has ended."""

    exit_code: int | None
    """Exit status, or minus the signal's number."""
    output: str
    """The end of what it printed."""


class MonitorCommandRunner:
    """Of one monitor; it runs one at a time. ``keep_processes``: what a program leaves running when it has ended well stays."""

    def __init__(self, cgroup: Cgroup, *, keep_processes: bool = False) -> None:
        self._cgroup = cgroup
        self._keep_processes = keep_processes

    async def run(
        self, argv: Sequence[str], *, user: str = "root", directory: str = "/", env: Mapping[str, str] | None = None
    ) -> CommandResult:
        """Run to its end. Cancelling kills it and all that it started. Raises ``HasysError`` when it cannot start."""
        if not self._keep_processes and self._cgroup.is_populated():
            self._cgroup.kill()
            raise HasysError(f"{argv[0]}: the last one still hangs and cannot be killed")
        read_fd, write_fd = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        output = bytearray()
        succeeded = False
        try:
            # opened anew by the program, for reading too: it never dies of a pipe that nobody reads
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
        """Kill it and all that it started."""
        child.signal(9)
        with anyio.move_on_after(KILL_TIMEOUT_SECONDS, shield=True), contextlib.suppress(TemporaryError):
            await self._cgroup.destroy(KILL_TIMEOUT_SECONDS)
            await child.wait()


async def _collect_output(read_fd: int, output: bytearray) -> None:
    while True:
        await anyio.wait_readable(read_fd)
        _read_output(read_fd, output)
        await anyio.sleep(0.02)  # a flood waits: the pipe is its bound


def _read_output(read_fd: int, output: bytearray) -> None:
    with contextlib.suppress(BlockingIOError):
        output += os.read(read_fd, 65536)
    del output[:-MAX_OUTPUT_BYTES]
