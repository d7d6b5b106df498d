"""Run other programs from anyio, by the rules of :mod:`hasys.util.commands`. No call occupies a thread.

anyio's own functions wait for a killed process, so one that hangs on a disk would keep its task from being cancelled.
:func:`run_abandonable` does the same for a function that may hang.
"""

from collections.abc import Callable, Hashable
from typing import Unpack

import anyio
import anyio.lowlevel
from anyio import to_thread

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


async def run_abandonable[*Arguments, ResultT](
    function: Callable[[*Arguments], ResultT], *arguments: *Arguments, limiter: anyio.CapacityLimiter | None = None
) -> ResultT:
    """Call a function that may hang in a thread, and leave the thread behind if the task is cancelled.

    Such a thread no longer counts toward ``limiter``. From anyio 4.17 on it would, so a few calls to a hung disk would
    keep the agent from doing anything in a thread, even from moving an address.
    """
    results: list[ResultT] = []
    errors: list[Exception] = []

    is_abandoned = False

    def call() -> None:
        if is_abandoned:  # From 4.17 on, anyio runs a call that was cancelled before it began.
            return
        try:
            results.append(function(*arguments))
        except Exception as error:  # asyncio would log the error of an abandoned thread.
            errors.append(error)

    async with limiter or to_thread.current_default_thread_limiter():
        try:
            await to_thread.run_sync(call, abandon_on_cancel=True, limiter=anyio.CapacityLimiter(1))
        finally:
            is_abandoned = True
    if errors:
        raise errors.pop()
    return results[0]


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
