"""Runs programs that ask or change the machine, to their end and with a limit of time."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping, Sequence
from typing import IO

import anyio
from anyio.abc import Process

KILL_TIMEOUT_SECONDS = 1.0
"""Seconds for a program that was killed to be gone."""
MAX_OUTPUT_BYTES = 256 * 1024
"""Bytes of its output that are kept."""


class CommandHung(Exception):
    """An earlier program of this kind hangs in the kernel, where no kill reaches it: none is started beside it."""

    def __init__(self, pid: int) -> None:
        super().__init__(f"process {pid} has not ended")
        self.pid = pid


class CommandRunner:
    """What hangs in the kernel is left behind and remembered, one for each ``kind``."""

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
        """Exit status (None: it did not end within ``timeout`` seconds, and was killed) and output, errors included.
        ``stdin``: its standard input; ``environment``: what it has beside that of this process. Raises :class:`CommandHung`,
        and ``OSError`` when it cannot be started."""
        previous = self.hung.pop(key, None)
        if previous is not None and previous.returncode is None:
            self.hung[key] = previous
            raise CommandHung(previous.pid)
        with anyio.CancelScope(shield=True):  # a cancelled start would leave a process behind that nobody waits for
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
