"""Run a coroutine in a process that uses gRPC in several event loops, one after another."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

_Result = TypeVar("_Result")
_GRPC_POLLER = "PollerCompletionQueue"


def run(coroutine: Coroutine[Any, Any, _Result]) -> _Result:
    """Run the coroutine in a new event loop, as :func:`asyncio.run` does, and return its result."""

    async def main() -> _Result:
        asyncio.get_running_loop().set_exception_handler(_on_loop_exception)
        return await coroutine

    return asyncio.run(main())


def _on_loop_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Report an exception in an event loop callback, except for one harmless error of gRPC.

    gRPC tries to notify the closed loop of an earlier task that its calls have finished, although nothing waits for
    them any longer (https://github.com/grpc/grpc/issues/25364).
    """
    if not (isinstance(context.get("exception"), RuntimeError) and _GRPC_POLLER in str(context.get("message"))):
        loop.default_exception_handler(context)
