"""Run the commands of monitors in dedicated cgroups, so that they can always be killed.

The command of a check runs below the agent's cgroup. All its processes are killed when it exits or is cancelled. The
processes that a restart command starts belong to the group instead: they keep running, and the guard's plan lists them.
Those that a tracking check starts belong to the machine, and are moved to a cgroup that is never killed.
"""

import contextlib
import os
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.linux.cgroup_migration import move_until_none_left
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.output_decoding import decode_output
from hasys.model.value_class import value_class
from hasys.resources.application import process
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.process import CommandSpec
from hasys.resources.driver import TemporaryError

MAX_OUTPUT_BYTES = 64 * 1024
"""How much of the end of a command's output is kept. It fits ``drbdsetup``'s report of a volume on many nodes."""
KILL_TIMEOUT_SECONDS = 1.0
"""How long to wait for a killed command. One that survives (on hung storage) is abandoned and reported."""
_DISCARD_OUTPUT = CommandSpec(("/bin/sh", "-c", "exec 3</proc/self/fd/1 >/dev/null 2>&1; cat <&3 &"))
"""Drains its own output pipe until the last writer has closed it. A daemon would block once the pipe is full."""


@value_class
class CommandResult:
    """The exit code and output of a finished command."""

    exit_code: int | None
    """The exit status, or the negated signal number."""
    output: str
    """The last :data:`MAX_OUTPUT_BYTES` of the output."""


class MonitorCommandRunner:
    """Runs the commands of one monitor, one at a time.

    With ``keep_processes``, the processes that a successful command leaves behind are not killed. With ``move_to``,
    those of any command move to that cgroup, and a cancellation kills only the command's process group.
    """

    def __init__(self, cgroup: Cgroup, *, keep_processes: bool = False, move_to: Cgroup | None = None) -> None:
        self._move_to = move_to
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
                if self._move_to is not None:
                    _read_output(read_fd, output)
                    await self._move_descendants(child, self._move_to, path)
                if not (self._keep_processes and succeeded):
                    await self._kill(child)
        finally:
            with contextlib.suppress(OSError):
                _read_output(read_fd, output)
            os.close(read_fd)
            os.close(write_fd)
        return CommandResult(child.code, decode_output(bytes(output)).replace("\0", ""))

    async def _move_descendants(self, child: process.Process, destination: Cgroup, pipe: Path) -> None:
        """End the command, and let the programs that it has started run on without the agent."""
        with anyio.move_on_after(KILL_TIMEOUT_SECONDS, shield=True):
            if not child.has_exited():
                os.killpg(child.pid, signal.SIGKILL)
                await child.wait()
        if child.exited and self._cgroup.is_populated():
            with anyio.CancelScope(shield=True):
                await to_thread.run_sync(move_until_none_left, self._cgroup.pids, destination.path)
                await (await process.start(_DISCARD_OUTPUT, destination, pipe)).wait()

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
