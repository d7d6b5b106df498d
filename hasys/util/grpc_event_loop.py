"""Run a coroutine in a process that uses gRPC in several event loops, one after another."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

_GRPC_POLLER = "PollerCompletionQueue"
_MAIN_TASK, _INTERRUPTED_TASK = "hasys-main", "hasys-main-interrupted"


class _Interrupted(BaseException):
    """Carries an interruption out of the event loop, which would stop abruptly on a ``KeyboardInterrupt``."""


def run[Result](coroutine: Coroutine[Any, Any, Result]) -> Result:
    """Run the coroutine in a new event loop, as :func:`asyncio.run` does, and return its result."""

    async def main() -> Result:
        asyncio.get_running_loop().set_exception_handler(_on_loop_exception)
        task = asyncio.current_task()
        assert task is not None
        task.set_name(_MAIN_TASK)
        try:
            return await coroutine
        except asyncio.CancelledError:
            if task.get_name() == _INTERRUPTED_TASK:
                raise _Interrupted from None
            raise

    try:
        return asyncio.run(main())
    except _Interrupted:
        raise KeyboardInterrupt from None


def interrupt() -> None:
    """Act like the first Ctrl-C: cancel the coroutine of :func:`run`, or else raise ``KeyboardInterrupt``.

    This is for signal handlers. They cannot send SIGINT instead, because background jobs ignore it.
    """
    with suppress(RuntimeError):  # No event loop is running.
        for task in asyncio.all_tasks():
            if task.get_name() == _MAIN_TASK:
                if not task.cancelling():
                    task.set_name(_INTERRUPTED_TASK)
                    task.get_loop().call_soon_threadsafe(task.cancel)
                return
    raise KeyboardInterrupt


def _on_loop_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Report an exception in an event loop callback, except for one harmless error of gRPC.

    gRPC tries to notify the closed loop of an earlier task that its calls have finished, although nothing waits for
    them any longer (https://github.com/grpc/grpc/issues/25364).
    """
    if not (isinstance(context.get("exception"), RuntimeError) and _GRPC_POLLER in str(context.get("message"))):
        loop.default_exception_handler(context)
