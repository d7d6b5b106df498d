"""Run other programs from anyio, by the rules of :mod:`hasys.util.commands`. No call occupies a thread.

anyio's own functions wait for a killed process, so one that hangs on a disk would keep its task from being cancelled.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Unpack

import anyio
import anyio.lowlevel

from hasys.util import commands
from hasys.util.commands import Argv, CommandHung, CommandTimeout, Options, Process, Result

MAX_OUTPUT_BYTES = 256 * 1024
"""The amount of output that a :class:`CommandRunner` keeps."""


async def run(
    argv: Argv, *, timeout: float, check: bool = True, wait_after_kill: bool = True, **options: Unpack[Options]
) -> Result:
    """Run a program like :func:`hasys.util.commands.run`. Cancellation kills it and its descendants."""
    await anyio.lowlevel.checkpoint()
    process = Process(argv, timeout=timeout, **options)
    try:
        while (result := process.poll()) is None:
            with anyio.move_on_after(process.pause):
                await anyio.wait_readable(process.fileno())
    finally:
        try:
            process.kill()
            with anyio.CancelScope(shield=True):
                while wait_after_kill and process.is_dying():  # noqa: ASYNC110  # Old kernels have no pidfd.
                    await anyio.sleep(commands.KILL_POLL_SECONDS)
        finally:
            process.close()
    return result.check() if check else result


class CommandRunner:
    """Runs the commands of one subsystem. While one of them hangs in the kernel, none with the same key starts."""

    async def run(self, argv: Argv, timeout: float, *, key: Hashable = "") -> tuple[int | None, str]:
        """Return the exit status, which is None after a timeout, and the combined output.

        Raise :class:`CommandHung`, or another ``OSError`` if the command cannot be started.
        """
        try:
            result = await run(
                argv,
                timeout=timeout,
                check=False,
                merge_stderr=True,
                max_output_bytes=MAX_OUTPUT_BYTES,
                key=(self, key),
            )
        except CommandHung:
            raise
        except CommandTimeout:
            return None, ""
        return result.status, result.stdout
