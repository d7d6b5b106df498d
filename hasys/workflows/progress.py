"""Progress callbacks and time limits for workflows."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from hasys.model.coded_messages import msg
from hasys.model.errors import TimedOut

_Result = TypeVar("_Result")

ProgressCallback = Callable[[str], None]
"""Receives one line of English text for the user. The wording is not a stable interface."""


def ignore_progress(line: str) -> None:
    """Discard a progress message. This is the default of every optional progress callback."""


async def with_timeout(timeout: float, work: Awaitable[_Result], describe_pending: Callable[[], str]) -> _Result:
    """Await ``work`` for at most ``timeout`` seconds, then raise :class:`TimedOut` with the text of
    ``describe_pending``.
    """
    try:
        async with asyncio.timeout(timeout):
            return await work
    except TimeoutError:
        raise TimedOut(
            msg(
                "workflow.timed_out",
                "timed out after {seconds:g}s: {reason}",
                seconds=timeout,
                reason=describe_pending(),
            )
        ) from None
