"""Run system commands to completion, with a timeout."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping, Sequence
from typing import IO

import anyio
from anyio.abc import Process

from hasys.model.coded_messages import msg

KILL_TIMEOUT_SECONDS = 1.0
"""The time that a killed command may take to exit."""
MAX_OUTPUT_BYTES = 256 * 1024
"""The amount of a command's output that is kept."""


class CommandHung(Exception):
    """An earlier command with the same key hangs in the kernel and cannot be killed, so no other one is started."""

    def __init__(self, pid: int) -> None:
        super().__init__(msg("resource.command_not_exited", "process {pid} has not exited", pid=pid))
        self.pid = pid


class CommandRunner:
    """A runner for system commands. It abandons a command that hangs in the kernel, and remembers one per ``key``."""

    def __init__(self) -> None:
        self.hung: dict[object, Process] = {}

    async def run(
        self,
        argv: Sequence[str],
        timeout: float | None = None,
        *,
        key: object = "",
        stdin: int | IO[bytes] = subprocess.DEVNULL,
        new_session: bool = False,
        environment: Mapping[str, str] | None = None,
    ) -> tuple[int | None, str]:
        """Run a command, and return its exit status and its combined stdout and stderr.

        The status is None if the command was killed after ``timeout`` seconds. ``environment`` is added to the
        environment of this process. Raise :class:`CommandHung` if an earlier command with the same ``key`` still hangs,
        and ``OSError`` if the command cannot be started.
        """
        previous = self.hung.pop(key, None)
        if previous is not None and previous.returncode is None:
            self.hung[key] = previous
            raise CommandHung(previous.pid)
        with anyio.CancelScope(shield=True):  # Cancellation here would leak a process that is never reaped.
            process = await anyio.open_process(
                argv, stdin=stdin, stderr=subprocess.STDOUT, start_new_session=new_session,
                env={**os.environ, **(environment or {})},
            )  # fmt: skip
        output, code = b"", None
        try:
            with anyio.move_on_after(timeout):
                assert process.stdout is not None
                async for chunk in process.stdout:
                    output += chunk[: MAX_OUTPUT_BYTES - len(output)]
                code = await process.wait()
        finally:
            with anyio.CancelScope(shield=True):
                await self._kill_and_close(process, key)
        return code, output.decode(errors="replace")

    async def _kill_and_close(self, process: Process, key: object) -> None:
        if process.returncode is None:
            process.kill()
            with anyio.move_on_after(KILL_TIMEOUT_SECONDS):
                await process.wait()
        if process.returncode is None:
            self.hung[key] = process
        else:
            await process.aclose()
